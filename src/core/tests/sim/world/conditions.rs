//! Counts the situations in which a safety condition of the core decides. Without them, a missing condition would
//! change nothing, and no invariant could notice it. `coverage` requires each of them.

use super::{FIRST, World};
use crate::member::Member;
use quorate_core::replica::{Input, LogPosition, Replica, Token};
use raft::eraftpb::{Message, MessageType};

/// This bit marks the tokens of the reads at deposed leaders.
const DEPOSED: u64 = 1 << 53;

impl World {
    /// Call before a member gets an input.
    pub(super) fn count_input(&mut self, at: usize, input: &Input) {
        let Self { members, coverage, invariants, .. } = self;
        let member = &members[at];
        let Some(replica) = &member.replica else { return };
        let (status, state) = (replica.status(), replica.state());
        match input {
            Input::Read { .. } | Input::SharedRead { .. } => {
                let lags = state.applied.index < invariants.raft[FIRST].durability.committed();
                coverage.note_if(lags, "reads at a member that lacks a committed entry");
                if status.leads {
                    let mut others = members.iter().filter_map(|it| it.replica.as_ref()).map(Replica::status);
                    let is_deposed = others.any(|other| other.leads && other.term > status.term);
                    coverage.note_if(is_deposed, "reads at a deposed leader");
                    coverage
                        .note_if(state.applied.term < status.term, "reads before a leader's first commit");
                }
            }
            Input::Write { .. } | Input::WriteV3 { .. } => {
                let is_new = state.foundings.is_empty();
                coverage.note_if(status.leads && is_new, "writes before the bootstrap is complete");
            }
            Input::Frame { messages, .. } => {
                for name in messages.iter().filter_map(|message| situation_of(member, status.term, message)) {
                    coverage.note(name);
                }
            }
            _ => {}
        }
    }

    /// Call when a member is elected. Each former leader that has not noticed this gets a read, because the
    /// clients rarely hit that moment.
    pub(super) fn read_at_deposed_leaders(&mut self, elected: usize, term: u64) {
        for (at, member) in self.members.iter_mut().enumerate() {
            if at != elected && member.leads() {
                member.inputs.push(Input::Read { token: Token(DEPOSED | term << 8 | member.id) });
            }
        }
    }

    /// Call after each step of a member, before its `membership` is updated.
    pub(super) fn count_step(&mut self, at: usize) {
        let Member { replica: Some(replica), disk, membership, .. } = &self.members[at] else { return };
        let (status, state) = (replica.status(), replica.state());
        if state.applied.index > disk.last_index() && !status.leads && state.membership.voters.len() > 1 {
            let installs = disk.queue.iter().any(|(_, job)| job.installs());
            self.coverage.note_if(!installs, "entries applied before their fsync");
            let has_changed = !membership.voters.is_empty() && *membership != state.membership;
            self.coverage.note_if(!installs && has_changed, "membership changes applied before their fsync");
        }
        if status.commit > self.invariants.raft[FIRST].durability.committed() {
            let lacks = |id: &u64| self.members[(id - 1) as usize].disk.last_index() < status.commit;
            self.coverage.note_if(state.membership.voters.iter().any(lacks), "commits that a voter lacks");
            self.coverage.note_if(disk.last_index() < status.commit, "commits that the leader's disk lacks");
        }
    }
}

fn situation_of(member: &Member, term: u64, message: &Message) -> Option<&'static str> {
    let (disk, kind) = (&member.disk, message.get_msg_type());
    let has_older_log = || {
        let last = disk.entries().last().map(LogPosition::of);
        last.is_some_and(|last| (message.log_term, message.index) < (last.term, last.index))
    };
    let has_voted =
        || disk.hard_state().term == message.term && ![0, message.from].contains(&disk.hard_state().vote);
    let conflicts =
        || message.entries.iter().any(|new| disk.term_at(new.index).is_some_and(|old| old != new.term));
    Some(match kind {
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote if message.term >= term => {
            if disk.lost_entries {
                "candidates that ask a restored member"
            } else if has_older_log() {
                "candidates with an older log"
            } else if kind == MessageType::MsgRequestVote && has_voted() {
                "second candidates in a term"
            } else {
                return None;
            }
        }
        MessageType::MsgRequestVoteResponse if !message.reject && !message.context.is_empty() => {
            "votes with an open note"
        }
        MessageType::MsgAppend if message.term < term => "appends of a deposed leader",
        MessageType::MsgAppend if conflicts() => "appends that replace stored entries",
        MessageType::MsgHeartbeat if !disk.queue.is_empty() => "heartbeats during an fsync",
        _ => return None,
    })
}
