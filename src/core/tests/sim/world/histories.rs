//! Assigns each data directory to a history, so that Raft's invariants also hold beside a second cluster.
//!
//! Each bootstrap and each recovery begins a *history*, which has its own [`Raft`] invariants. The simulation
//! decides this by itself, and does not ask the product's `lineage`. A member changes its history when it installs
//! the snapshot of another one.
//!
//! An accident alone ends no check. Raft fails only if a member relies on what the accident has destroyed:
//!
//! | event | no longer checked | excuse |
//! | --- | --- | --- |
//! | a member takes entries or a commit index from another history | that member, until its next snapshot | `MixedLog` |
//! | a member counts a vote or an acknowledgement from another history | its history | `UnsoundQuorum` |
//! | a member counts an answer that the lost disk of the sender would have refused | its history | `UnsoundQuorum` |

use super::World;
use crate::excuses::Excuse;
use crate::invariants::Raft;
use crate::member::{Arrival, Member};
use quorate_core::replica::{Input, LogPosition, Replica};
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;

/// The history of the initial members. Clients are checked only against this one.
pub const FIRST: usize = 0;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    FirstBootstrap,
    LaterBootstrap,
    Recovery,
}

pub(super) struct History {
    origin: Origin,
    /// What each id had promised when its disk was replaced, or left this history.
    forgotten: BTreeMap<u64, Promised>,
    /// Each of its quorums has kept the rules of Raft.
    is_sound: bool,
}

impl History {
    pub(super) fn new(origin: Origin) -> Self {
        Self { origin, forgotten: BTreeMap::new(), is_sound: true }
    }
}

/// A disk with this term and log refuses the leaders of earlier terms, and candidates with older logs.
#[derive(Clone, Copy, Default)]
struct Promised {
    term: u64,
    log_end: (u64, u64),
}

impl Promised {
    /// Whether that disk could have voted for a candidate. It may have voted in its last term.
    fn allows_vote(self, term: u64, candidate: &Member) -> bool {
        term > self.term && candidate.disk.log_end() >= self.log_end
    }
}

impl World {
    /// The history whose invariants apply to a member, if any.
    pub(super) fn history_of(&self, at: usize) -> Option<usize> {
        let history = self.members[at].disk.history?;
        (self.histories[history].is_sound && !self.options.black_box).then_some(history)
    }

    pub(super) fn add_history(&mut self, origin: Origin) -> usize {
        self.histories.push(History::new(origin));
        self.invariants.raft.push(Raft::default());
        self.histories.len() - 1
    }

    /// The history of an initial member with a new disk. It joins the last bootstrap, unless its id has
    /// taken part in that one.
    pub(super) fn bootstrap_of(&mut self, id: u64) -> usize {
        let last = self.histories.iter().rposition(|history| history.origin == Origin::LaterBootstrap);
        let is_open = |last: &usize| {
            let History { forgotten, is_sound, .. } = &self.histories[*last];
            *is_sound && forgotten.get(&id).is_none_or(|promised| promised.term <= LogPosition::FOUNDING.term)
        };
        last.filter(is_open).unwrap_or_else(|| self.add_history(Origin::LaterBootstrap))
    }

    /// Call before the disk of a member is replaced.
    pub(super) fn leave_history(&mut self, at: usize) {
        let Member { id, disk, arrival, foreign_entries, .. } = &mut self.members[at];
        *arrival = None;
        foreign_entries.clear();
        if let Some(history) = disk.history.take() {
            let promised = self.histories[history].forgotten.entry(*id).or_default();
            promised.term = promised.term.max(disk.hard_state().term);
            promised.log_end = promised.log_end.max(disk.log_end());
            self.invariants.raft[history].confirmations.forget_reads();
        }
    }

    /// Whether an id may lack what it has promised in a history.
    pub(super) fn has_forgotten(&self, history: usize, id: u64) -> bool {
        self.forgotten(history, id).is_some()
    }

    /// The product must cope with a lost disk by itself, unless an accident or a recovery has happened too.
    fn forgotten(&self, history: usize, id: u64) -> Option<Promised> {
        let promised = self.histories[history].forgotten.get(&id);
        promised.copied().filter(|_| self.may_have_forked || history != FIRST)
    }

    /// Passes a frame or a snapshot to a member. Its sender belonged to the history `sent_in`.
    pub(super) fn receive(&mut self, at: usize, sent_in: Option<usize>, input: Input) {
        if let Input::Frame { from, messages, .. } = &input {
            self.follow_answers(at, *from, sent_in, messages);
        }
        let member = &mut self.members[at];
        let snapshot = if let Input::Snapshot { state, .. } = &input { Some(state.applied) } else { None };
        let own = member.disk.history.or(member.arrival.as_ref().map(|arrival| arrival.history));
        if own.is_some() && own == sent_in {
            member.arrival.iter_mut().for_each(|arrival| arrival.snapshots.extend(snapshot));
            return self.input(at, input);
        }

        // The core takes entries at its next flush.
        let Some(replica) = &member.replica else { return };
        let log = positions_in(replica);
        if let Input::Frame { messages, .. } = &input {
            let offered = messages.iter().filter(|it| it.get_msg_type() == MessageType::MsgAppend);
            let offered = offered.flat_map(|append| &append.entries).map(LogPosition::of);
            member.foreign_entries.extend(offered.filter(|it| own.is_some() && !log.contains(it)));
        }
        let commit = replica.status().commit;
        self.input(at, input);

        // A snapshot whose position is in the log only commits that log.
        let replica = self.members[at].replica.as_ref().expect("the member runs");
        let commits_log = snapshot.is_some_and(|position| position.index > commit && log.contains(&position));
        let installed = snapshot.filter(|_| replica.is_installing_snapshot());
        if let Some((history, position)) = sent_in.zip(installed) {
            self.leave_history(at);
            self.members[at].arrival = Some(Arrival { history, snapshots: vec![position] });
        } else if installed.is_some() || commits_log || replica.status().commit != commit {
            self.mix_log(at);
        }
    }

    /// Call when a snapshot may have reached the disk of a member.
    pub(super) fn finish_arrival(&mut self, at: usize) {
        let Member { disk, arrival, .. } = &mut self.members[at];
        let newest = disk.checkpoints().last().expect("there is always a checkpoint").applied;
        if let Some(arrival) = arrival.take_if(|arrival| arrival.snapshots.contains(&newest)) {
            disk.history = Some(arrival.history);
        }
    }

    /// Call after each flush of a member, before its invariants are checked.
    pub(super) fn follow_history(&mut self, at: usize) {
        let member = &self.members[at];
        let Some(replica) = &member.replica else { return };
        let (status, foreign) = (replica.status(), &member.foreign_entries);
        if !foreign.is_empty() && positions_in(replica).iter().any(|position| foreign.contains(position)) {
            return self.mix_log(at);
        }

        // A leader has counted its own vote.
        let Some(history) = self.history_of(at).filter(|_| status.leads) else { return };
        if self.forgotten(history, member.id).is_some_and(|it| !it.allows_vote(status.term, member)) {
            self.end_checks_of(at, history);
        }
    }

    /// Looks for the answers in a frame on which no quorum may rely.
    fn follow_answers(&mut self, at: usize, from: u64, sent_in: Option<usize>, messages: &[Message]) {
        let member = &self.members[at];
        let (Some(history), Some(replica)) = (self.history_of(at), &member.replica) else { return };
        let (status, is_foreign) = (replica.status(), sent_in != Some(history));
        let forgotten = self.forgotten(history, from);
        let knew_later_term = forgotten.is_some_and(|promised| promised.term > status.term);

        // A request for a read index has no term.
        let mut counted = messages.iter().filter(|it| !it.reject && [0, status.term].contains(&it.term));
        let is_unsound = counted.any(|message| match message.get_msg_type() {
            MessageType::MsgRequestVoteResponse if !status.leads => {
                is_foreign || forgotten.is_some_and(|promised| !promised.allows_vote(status.term, member))
            }
            MessageType::MsgAppendResponse => (is_foreign || knew_later_term) && message.index > 0,
            MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex => knew_later_term,
            _ => false,
        });
        if is_unsound {
            self.end_checks_of(at, history);
        } else if is_foreign {
            let raft = &mut self.invariants.raft[history];
            raft.confirmations.received_foreign(self.now, from, messages);
            raft.roll_calls.received_foreign(from, messages);
        }
    }

    fn mix_log(&mut self, at: usize) {
        if self.history_of(at).is_some() {
            self.note_unchecked(at, Excuse::MixedLog);
        }
        self.leave_history(at);
    }

    fn end_checks_of(&mut self, at: usize, history: usize) {
        self.histories[history].is_sound = false;
        self.note_unchecked(at, Excuse::UnsoundQuorum);
    }

    fn note_unchecked(&mut self, at: usize, excuse: Excuse) {
        assert!(self.may_have_forked || self.had_accident, "{excuse:?} without an accident or a recovery");
        self.trace.note_debug(self.now, at, &excuse);
        self.coverage.note("members or histories outside the invariants of Raft");
        self.excuse(excuse);
    }

    /// Counts the entries that a history has committed under its invariants.
    pub(super) fn count_commits(&mut self, history: usize, count: u64) {
        let name = match self.histories[history].origin {
            Origin::FirstBootstrap if self.may_have_forked => "commits beside a possible second history",
            Origin::FirstBootstrap => "commits",
            Origin::LaterBootstrap => "commits after a second bootstrap",
            Origin::Recovery => "commits after a recovery",
        };
        self.coverage.note_many(name, count);
    }
}

/// The entries that a member has in memory.
fn positions_in(replica: &Replica) -> Vec<LogPosition> {
    replica.log_entries().iter().map(LogPosition::of).collect()
}
