//! Detects that a member has lost entries, on this member and on its leader. See `rollback`.

use crate::proto::command::Acknowledged;
use crate::proto::peer::{LeaderStatus, Report};
use crate::replica::core::Replica;
use crate::replica::log::position::LogPosition;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;
use std::time::Duration;

/// Minimum time between two entries that record what the members have on disk.
const RECORD_EVERY: Duration = Duration::from_secs(1);

impl Replica {
    /// Detects lost entries: another member reports that this one had the log up to `upto` on disk,
    /// but the log is shorter now.
    fn check_acknowledged(&mut self, upto: u64) {
        if upto > self.raw.raft.raft_log.last_index() {
            self.set_lost_entries(true);
        }
    }

    fn set_lost_entries(&mut self, lost: bool) {
        if self.rollback.lost_entries != lost {
            self.rollback.lost_entries = lost;
            self.effects.lost_entries = Some(lost);
        }
    }

    /// Adds to a vote request the last log index that the voter was known to have on disk.
    pub(crate) fn add_acknowledged(&self, request: &mut Message) {
        request.reject_hint = self.state.acknowledged.get(&request.to).copied().unwrap_or(0);
    }

    /// Whether this member may vote for the sender of this request.
    pub(crate) fn may_vote_for(&mut self, request: &Message) -> bool {
        self.check_acknowledged(request.reject_hint);
        self.rollback.may_lead(LogPosition { index: request.index, term: request.log_term })
    }

    /// Records the longest reported log if all other members have answered. These include the members
    /// that joined after the copy was made: one of them may be the only one with the lost entries.
    pub(crate) fn update_longest_log(&mut self, reports: &BTreeMap<u64, &Report>) {
        let ends = reports.values().map(|report| (report.last_term, report.last_index));
        let longest = ends.max().map(|(term, index)| LogPosition { index, term });
        let mut members = self.state.members.keys().chain(self.survey.introduced.keys());
        let is_complete = members.all(|id| *id == self.config.id || reports.contains_key(id));
        self.rollback.longest_log = longest.filter(|_| is_complete);
    }

    /// Compares the leader's status with the log on this member's disk.
    pub(crate) fn check_matched(&mut self, leader_status: &LeaderStatus) {
        self.check_acknowledged(leader_status.matched);
        if self.writes.presumed.is_some() {
            return; // `raft` does not know what is on disk
        }
        let on_disk = self.raw.raft.raft_log.persisted;
        if self.rollback.lost_entries && leader_status.commit <= on_disk && leader_status.matched <= on_disk {
            self.set_lost_entries(false);
            self.record_vote_for_leader();
        }
    }

    /// This member may have voted in this term and forgotten it. It must not vote for a member other
    /// than the leader.
    pub(crate) fn record_vote_for_leader(&mut self) {
        let raft = &mut self.raw.raft;
        if raft.vote == raft::INVALID_ID {
            raft.vote = raft.leader_id;
        }
    }

    /// This member leads, and a quorum has accepted its log by committing an entry of its term. So the
    /// cluster has no entries that this member lacks.
    pub(crate) fn on_log_accepted(&mut self) {
        self.set_lost_entries(false);
    }

    /// Rejects a heartbeat whose commit index is beyond the log of this member. A leader sends at
    /// most the index that this member has acknowledged, so entries were lost.
    ///
    /// The leader may have joined after the copy was made from which this member was restored. Then
    /// this member does not list it yet, and must not stop voting because of its message. But the
    /// leader must learn that it has to send the entries again.
    pub(crate) fn reject_heartbeat_after_loss(&mut self, heartbeat: &Message, is_member: bool) {
        let last = self.raw.raft.raft_log.last_index();
        if heartbeat.term < self.raw.raft.term || heartbeat.commit <= last {
            return;
        }
        if is_member {
            self.check_acknowledged(heartbeat.commit);
        }
        let mut answer =
            Message { term: heartbeat.term, from: self.config.id, to: heartbeat.from, ..Message::default() };
        answer.set_msg_type(MessageType::MsgAppendResponse);
        (answer.reject, answer.index, answer.reject_hint) = (true, heartbeat.commit, last);
        answer.log_term = self.raw.raft.raft_log.term(last).unwrap_or_default();
        self.send(vec![answer]);
    }

    /// Restarts replication if the answer shows that the follower lacks entries that it
    /// acknowledged.
    pub(crate) fn restart_replication_after_loss(&mut self, answer: &Message) {
        let raft = &mut self.raw.raft;
        if answer.get_msg_type() != MessageType::MsgAppendResponse
            || !answer.reject
            || answer.term != raft.term
        {
            return;
        }
        let Some(progress) = raft.mut_prs().get_mut(answer.from) else { return };
        if answer.reject_hint < progress.matched {
            progress.matched = 0;
            progress.become_probe();
            progress.next_idx = answer.reject_hint + 1;
            raft.send_append(answer.from);
        }
    }

    /// Returns the log indexes on the disks of the members that the next entry must record. Usually
    /// there are none.
    pub(crate) fn record_acknowledged(&mut self, now: Duration) -> Vec<Acknowledged> {
        if self.rollback.recorded.is_some_and(|last| now < last + RECORD_EVERY) {
            return Vec::new();
        }
        self.rollback.recorded = Some(now);
        let known = |member: u64| self.state.acknowledged.get(&member).copied().unwrap_or(0);
        let on_disk = self.raw.raft.prs().iter().map(|(id, progress)| (*id, progress.matched));
        let mut advanced: Vec<_> = on_disk
            .filter(|(member, index)| *index > known(*member))
            .map(|(member, index)| Acknowledged { member, index })
            .collect();
        advanced.sort_unstable_by_key(|acknowledged| acknowledged.member);
        advanced
    }
}
