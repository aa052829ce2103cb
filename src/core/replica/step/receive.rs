//! Processes the frames of other members. `peers::validate` drops messages that would make `raft` panic.

use crate::proto::command::Batch;
use crate::proto::peer::LeaderStatus;
use crate::replica::borrowed;
use crate::replica::elections;
use crate::replica::membership::roll_call;
use crate::replica::peers::validate::is_valid_message;
use crate::replica::replication;
use crate::replica::requests::read_index;
use crate::replica::step::Replica;
use crate::store::ClusterTime;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use std::time::Duration;

impl Replica {
    pub(super) fn receive(
        &mut self,
        now: Duration,
        from: u64,
        messages: Vec<Message>,
        forwarded: Vec<Batch>,
        leader_status: Option<LeaderStatus>,
    ) {
        // A frame with only signals does not show that the peer hears this member.
        let is_empty = messages.is_empty() && forwarded.is_empty() && leader_status.is_none();
        if is_empty || self.participant.has_conflict(from) {
            return;
        }

        // A member that others have introduced may send raft's messages, but nothing else.
        let is_member = self.node.is_member(from);
        if is_member {
            self.peers.on_heard(&self.node, from);
        } else if self.roster().get(from).is_none() {
            return;
        }
        for message in messages {
            self.receive_message(now, from, message);
        }
        self.elections.failover().on_heard(&self.node, now, from);
        self.update_status(now);
        if !is_member {
            return;
        }

        if let Some((leader, mut parts)) = self.leader_with_parts() {
            for batch in forwarded {
                leader.enqueue_forwarded(&mut parts, now, from, batch);
            }
        }
        if let Some(status) = leader_status {
            self.receive_status(now, from, &status);
        }
    }

    /// Passes a message to `raft` if it is valid.
    fn receive_message(&mut self, now: Duration, from: u64, mut message: Message) {
        // A peer may only send messages in its own name, and only to this member.
        let own = self.node.id();
        let is_foreign = message.from != from || message.to != own || from == own || from == 0;
        if is_foreign || self.participant.has_conflict(from) {
            return;
        }

        // A heartbeat that shows lost entries is invalid for `raft`, but needs an answer.
        if message.get_msg_type() == MessageType::MsgHeartbeat
            && !self.participant.check_heartbeat(&self.node, &mut self.effects, &mut message)
        {
            return;
        }
        if !is_valid_message(&self.node, &message, self.log.writes().durable_term())
            || !self.intercept(now, &mut message)
        {
            return;
        }

        if self.contains_only_commit(&message) {
            self.node.step_without_acknowledgement(message);
        } else {
            self.node.step(message);
        }
    }

    /// Shows a valid message to the parts that it concerns. Returns whether `raft` should get it too.
    fn intercept(&mut self, now: Duration, message: &mut Message) -> bool {
        match message.get_msg_type() {
            // Replication and reads.
            MessageType::MsgAppend => self.admit_append(now, message),
            MessageType::MsgAppendResponse => self
                .leader
                .as_mut()
                .is_none_or(|leader| leader.replication().on_append_response(&mut self.node, message)),
            MessageType::MsgHeartbeat if self.participant.has_lost_entries() => {
                roll_call::stay_absent(message);
                true
            }
            MessageType::MsgHeartbeatResponse => {
                if let Some(leader) = &mut self.leader {
                    leader.changes().on_heartbeat_response(message);
                }
                true
            }
            MessageType::MsgReadIndex => !self.answer_read_index(message),

            // Elections.
            MessageType::MsgRequestPreVote => {
                self.participant.may_vote_for(&mut self.node, &mut self.effects, message)
                    && self.elections.failover().settle_turn(&mut self.node, now, message)
            }
            MessageType::MsgRequestVote => {
                self.participant.may_vote_for(&mut self.node, &mut self.effects, message)
            }
            MessageType::MsgRequestVoteResponse if self.node.raft().state == StateRole::Candidate => {
                self.ttl.early_ack_note().on_vote(message);
                true
            }
            MessageType::MsgTimeoutNow => self.admit_transfer(now, message),
            _ => true,
        }
    }

    fn admit_append(&mut self, now: Duration, append: &mut Message) -> bool {
        let has_entries = !append.entries.is_empty();
        if (has_entries && !self.log.accepts_entries(&self.node))
            || !self.participant.check_append(&mut self.node, now, append)
        {
            return false;
        }
        if has_entries {
            self.truncate_unreadable(append);
            if append.entries.is_empty() {
                return false;
            }
            self.requests.on_entry_received(now);
        }
        true
    }

    /// Truncates an append before the first entry that this member cannot apply.
    fn truncate_unreadable(&mut self, append: &mut Message) {
        let versions = self.node.config().versions;
        let unreadable = append.entries.iter().enumerate().find_map(|(at, entry)| {
            let error = versions.check(entry).err()?;
            Some((at, error))
        });
        if let Some((at, error)) = unreadable {
            append.entries.truncate(at);
            self.effects.unreadable = Some(error);
        }
    }

    /// Returns whether the request was answered without `raft`.
    fn answer_read_index(&mut self, request: &mut Message) -> bool {
        // The answer will contain this commit index. The follower can answer its reads only
        // after it knows that the entries up to this index are committed.
        if let Some(leader) = &mut self.leader {
            leader.replication().await_commit(self.node.committed());
        }
        let Some(answer) = read_index::answer_at_once(&self.node, request) else {
            self.read_rounds.add_to(request);
            return false;
        };
        self.effects.send_message(answer);
        true
    }

    /// The leader asks this member to campaign at once.
    fn admit_transfer(&mut self, now: Duration, request: &Message) -> bool {
        let may_campaign = elections::may_campaign(&self.node, &self.log, &self.participant);
        if may_campaign && borrowed::is_by_operator(request) {
            self.on_chosen(now, request.term + 1);
        }
        may_campaign
    }

    /// Whether an append contains a new commit index and nothing that must be acknowledged.
    ///
    /// The answer would tell the leader nothing new, and each follower would send one per commit. If
    /// an earlier acknowledgement was lost, the leader sends an append without a new commit index
    /// after the next heartbeat, and gets an answer to that.
    fn contains_only_commit(&self, message: &Message) -> bool {
        let log = &self.node.raft().raft_log;
        message.get_msg_type() == MessageType::MsgAppend
            && message.entries.is_empty()
            && message.term == self.node.raft().term
            && message.index == log.last_index()
            && message.commit > log.committed
    }

    /// Processes the status of the leader, or the report of a follower, which has the same form.
    fn receive_status(&mut self, now: Duration, from: u64, status: &LeaderStatus) {
        if let Some(reason) = self.admission.on_status(&self.node, from, status) {
            self.requests.on_refusals(&mut self.effects, status, reason);
        }
        self.peers.disk_reports_mut().on_report(&self.node, from, status);
        if self.leader.is_some() {
            return replication::resume_after_report(&mut self.node, from, status);
        }

        // Only the present leader of the same history may set the clock, or count as a contact.
        let is_from_leader = status.term == self.node.raft().term && from == self.node.raft().leader_id;
        if is_from_leader && self.participant.check_leader_status(&mut self.node, from, status) {
            self.ttl.on_leader_time(status.term, ClusterTime(status.time_ms), now);
            let on_disk = self.log.persisted(&self.node);
            self.participant.check_matched(&mut self.node, &mut self.effects, status, on_disk);
            self.health.on_leader_contact(&self.node, now, status.can_stop);
            self.participant.recovery_mut().on_leader_known();
            self.health.set_reserve(status.reserve);
            self.health.on_leader_commit(&self.node, status.commit);
            self.on_outlook(status.outlook.clone());
        }
    }
}
