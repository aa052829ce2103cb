//! Processes messages of other members. `validate` drops messages that would make `raft` panic.

use crate::proto::command::Batch;
use crate::proto::peer::LeaderStatus;
use crate::replica::core::Replica;
use crate::replica::handover::placement::BY_OPERATOR;
use crate::replica::log::position::LogPosition;
use crate::replica::ttl::promises::OPEN_PROMISES;
use raft::eraftpb::{Message, MessageType};
use raft::{StateRole, eraftpb};
use std::time::Duration;

impl Replica {
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        from: u64,
        messages: Vec<Message>,
        forwarded: Vec<Batch>,
        leader_status: Option<LeaderStatus>,
    ) {
        // A frame with only signals does not show that the peer hears this member.
        let is_empty = messages.is_empty() && forwarded.is_empty() && leader_status.is_none();
        if is_empty || self.conflicts.contains(from) {
            return;
        }
        let is_member = self.state.members.contains_key(&from);
        if is_member {
            self.changes.on_heard(from);
        } else if self.roster().get(from).is_none() {
            return;
        }
        for message in messages {
            self.receive_message(now, from, is_member, message);
        }
        self.update_status(now);
        if self.status.leads && is_member {
            for batch in forwarded {
                self.enqueue_forwarded(now, from, batch);
            }
        }
        if let Some(leader_status) = leader_status.filter(|_| is_member) {
            self.on_leader_status(now, from, &leader_status);
        }
    }

    /// Passes a message to `raft` if it is valid.
    fn receive_message(&mut self, now: Duration, from: u64, is_member: bool, mut message: Message) {
        // A peer may only send messages in its own name, and only to this member.
        let kind = message.get_msg_type();
        let own = self.config.id;
        let foreign = message.from != from || message.to != own || from == own || from == 0;
        // Drop new entries while the disk is too slow, so that the log in memory cannot grow
        // without limit, and while memory is short. The leader sends them again.
        let is_full = self.writes.is_full() || self.holds_entries || !self.has_keys();
        let exceeds_limit = kind == MessageType::MsgAppend && !message.entries.is_empty() && is_full;
        if foreign || exceeds_limit || self.conflicts.contains(from) {
            return;
        }
        if kind == MessageType::MsgHeartbeat {
            self.reject_heartbeat_after_loss(&message, is_member);
        }
        if !self.is_valid_message(&message) || !self.fits_history(now, &message) {
            return;
        }
        match kind {
            MessageType::MsgHeartbeatResponse => self.changes.on_heartbeat_answered(from, &message.context),
            MessageType::MsgAppendResponse if self.status.leads => {
                if self.probes.may_be_stale(&message, self.changes.ticks) {
                    return;
                }
                if self.probes.forget(from)
                    && let Some(backlog) = self.backlogs.get_mut(&from)
                {
                    backlog.sent = None;
                }
            }
            MessageType::MsgRequestVoteResponse if self.raw.raft.state == StateRole::Candidate => {
                self.witness.has_note |= message.context == OPEN_PROMISES;
            }
            MessageType::MsgTimeoutNow if message.context == BY_OPERATOR => {
                self.on_chosen(now, message.term + 1);
            }
            _ => {}
        }
        if kind == MessageType::MsgAppend && !message.entries.is_empty() {
            self.truncate_unreadable(&mut message);
            if message.entries.is_empty() {
                return;
            }
        }
        let asks_for_vote = matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote);
        if asks_for_vote && !(self.may_vote() && self.may_vote_for(&message)) {
            return;
        }
        // A member without a state waits for the data of a cluster that exists already. A candidate that has only
        // the founding state has lost that data.
        if asks_for_vote
            && self.state.applied.index == 0
            && (LogPosition { index: message.index, term: message.log_term }) == LogPosition::FOUNDING
        {
            return;
        }
        if kind == MessageType::MsgRequestPreVote && !self.settle_turn(now, &message) {
            return;
        }
        self.restart_replication_after_loss(&message);
        if kind == MessageType::MsgReadIndex {
            // The answer will contain this commit index. The follower can answer its reads only
            // after it knows that the entries up to this index are committed.
            self.commit_broadcast.await_commit(self.raw.raft.raft_log.committed);
            if self.answer_read_index(&message) {
                return;
            }
        }
        if kind == MessageType::MsgAppend && !message.entries.is_empty() {
            self.pending.on_entry_received(now);
        }
        let only_commit = self.contains_only_commit(&message);
        // `raft` returns an error for messages that no longer concern this member.
        let _ = self.raw.step(message);
        if only_commit {
            self.drop_last_acknowledgement();
        }
    }

    /// Whether an append contains a new commit index and nothing that must be acknowledged.
    fn contains_only_commit(&self, message: &Message) -> bool {
        let log = &self.raw.raft.raft_log;
        message.get_msg_type() == MessageType::MsgAppend
            && message.entries.is_empty()
            && message.term == self.raw.raft.term
            && message.index == log.last_index()
            && message.commit > log.committed
    }

    /// Removes raft's answer to an append that contained only a new commit index. The answer has no
    /// new information for the leader, and each follower would send one per commit. If an earlier
    /// acknowledgement was lost, the leader sends an append without a new commit index after the
    /// next heartbeat, and gets an answer to that.
    fn drop_last_acknowledgement(&mut self) {
        let answer = self.raw.raft.msgs.last();
        if answer.is_some_and(|m| m.get_msg_type() == MessageType::MsgAppendResponse && !m.reject) {
            self.raw.raft.msgs.pop();
        }
    }

    /// Truncates an append before the first entry that this member cannot apply.
    pub(crate) fn truncate_unreadable(&mut self, message: &mut eraftpb::Message) {
        let versions = self.config.versions;
        let unreadable = message.entries.iter().enumerate().find_map(|(at, entry)| {
            let error = versions.check(entry).err()?;
            Some((at, error))
        });
        if let Some((at, error)) = unreadable {
            message.entries.truncate(at);
            self.effects.unreadable = Some(error);
        }
    }
}
