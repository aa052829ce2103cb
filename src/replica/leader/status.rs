//! The leader's status, which it sends to its followers in addition to raft's messages.

use crate::proto::peer::LeaderStatus;
use crate::replica::core::Replica;
use crate::replica::log::position::LogPosition;
use crate::store::ClusterTime;
use std::time::Duration;

impl Replica {
    /// Returns the current status of this leader.
    pub(crate) fn leader_status(&mut self, now: Duration) -> LeaderStatus {
        let mut leader_status = LeaderStatus {
            term: self.raw.raft.term,
            time_ms: self.clock.stamp(now).0,
            digest_index: self.state.applied.index,
            digest: self.state.store.digest(),
            commit: self.raw.raft.raft_log.committed,
            ..LeaderStatus::default()
        };
        self.report_capacity(&mut leader_status);
        leader_status
    }

    /// Must only be called after this leader has applied an entry of its term.
    pub(crate) fn send_leader_status(&mut self, now: Duration) {
        self.on_log_accepted();
        let leader_status = self.leader_status(now);
        // After it has transferred its leadership, this member is still up to date.
        self.catch_up.on_report(leader_status.commit, self.changes.ticks);
        if self.is_healthy() {
            self.on_leader_contact(now, self.has_quorum_without(self.config.id));
        }
        let others = self.raw.raft.prs().iter().filter(|(id, _)| **id != self.config.id);
        let others: Vec<_> = others.map(|(id, progress)| (*id, progress.matched)).collect();
        for (peer, matched) in others {
            let can_stop = self.has_quorum_without(peer);
            let queued = &mut self.outgoing(peer).leader_status;
            let own = LeaderStatus { matched, can_stop, ..leader_status.clone() };
            *queued = Some(own.merge_unsent(queued.take()));
        }
    }

    /// Sends the commit index if it is due. Must run after `propose`, because new entries are sent
    /// together with the commit index.
    pub(crate) fn broadcast_commit(&mut self, now: Duration) {
        let log = &self.raw.raft.raft_log;
        if self.status.leads && self.commit_broadcast.is_due(log.committed, now) {
            self.raw.raft.bcast_append();
        }
    }

    pub(crate) fn on_leader_status(&mut self, now: Duration, from: u64, leader_status: &LeaderStatus) {
        self.on_peer_capacity(from, leader_status);
        self.on_follower_status(from, leader_status);
        let is_from_leader = leader_status.term == self.raw.raft.term && from == self.raw.raft.leader_id;
        if !is_from_leader || self.status.leads {
            return;
        }
        // A leader sends its commit index only after it has committed an entry of its term.
        let committed = LogPosition { index: leader_status.commit, term: leader_status.term };
        if committed.index > 0 && self.history.excludes(committed) {
            return self.on_conflict(from);
        }
        self.clock.observe_leader_status(leader_status.term, ClusterTime(leader_status.time_ms), now);
        self.check_matched(leader_status);
        self.on_leader_contact(now, leader_status.can_stop);
        self.catch_up.on_report(leader_status.commit, self.changes.ticks);
        if leader_status.digest_index == self.state.applied.index
            && leader_status.digest != self.state.store.digest()
        {
            self.on_unverified_claim();
        }
    }
}
