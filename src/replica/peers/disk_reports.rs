//! What a follower reports when its disk is nearly full or slow.
//!
//! `raft` sends more entries when earlier ones are acknowledged, and an acknowledgement waits for the disk.
//! So a follower with a hanging disk would soon receive nothing, and could not answer its clients. It
//! therefore reports what it has received. The leader uses that for flow control, never for a commit.

use crate::proto::peer::LeaderStatus;
use crate::replica::core::Replica;
use crate::replica::effects::RaftStatus;
use crate::replica::log::position::LogPosition;
use raft::ProgressState;
use std::time::Duration;

impl Replica {
    /// Reports to the leader, unless the disk is in good order.
    pub(crate) fn send_follower_status(&mut self, now: Duration) {
        let (low_space, slow_disk) = (self.capacity.own_disk_low, self.pace.is_unreliable(now));
        if self.status.leads || self.status.leader == 0 || !(low_space || slow_disk) {
            return;
        }
        let received = self.unsynced_end(now).unwrap_or_default();
        self.reported_end = received;
        self.outgoing(self.status.leader).leader_status = Some(LeaderStatus {
            term: self.status.term,
            low_space,
            slow_disk,
            received_index: received.index,
            received_term: received.term,
            ..LeaderStatus::default()
        });
    }

    /// Reports new entries at once if their acknowledgement will be late.
    pub(crate) fn report_received(&mut self, now: Duration) {
        if self.unsynced_end(now).is_some_and(|end| end != self.reported_end) {
            self.send_follower_status(now);
        }
    }

    fn unsynced_end(&self, now: Duration) -> Option<LogPosition> {
        self.pace.is_lagging(now).then(|| self.raw.store().last_position())
    }

    pub(crate) fn on_follower_status(&mut self, from: u64, status: &LeaderStatus) {
        if status.slow_disk {
            self.slow_peers.insert(from, self.config.election_ticks);
        }
        let (raft, index) = (&mut self.raw.raft, status.received_index);
        // `raft` returns the term 0 for an entry that it does not have.
        let is_own_log = status.received_term != 0 && raft.raft_log.term(index) == Ok(status.received_term);
        if !self.status.leads || status.term != raft.term || !is_own_log {
            return;
        }
        let Some(progress) = raft.mut_prs().get_mut(from).filter(|known| known.matched < index) else {
            return;
        };
        let was_paused = progress.is_paused();
        match progress.state {
            ProgressState::Replicate => progress.ins.free_to(index),
            ProgressState::Probe if progress.next_idx != index + 1 => {
                progress.next_idx = index + 1;
                progress.resume();
            }
            ProgressState::Probe | ProgressState::Snapshot => return,
        }
        if was_paused {
            raft.send_append(from);
        }
    }

    /// A report is valid for an election timeout.
    pub(crate) fn tick_follower_status(&mut self, now: Duration) {
        self.slow_peers.retain(|_, ticks| {
            *ticks -= 1;
            *ticks > 0
        });
        self.send_follower_status(now);
        self.report_low_space_to_followers();
    }

    /// The next leader must know from its start whether a quorum has space.
    fn report_low_space_to_followers(&mut self) {
        let RaftStatus { term, leader, leads, .. } = self.status;
        if leads || leader == 0 || !self.capacity.own_disk_low {
            return;
        }
        for voter in self.state.membership.voters.clone() {
            if voter != leader && voter != self.config.id {
                let report = LeaderStatus { term, low_space: true, ..LeaderStatus::default() };
                self.outgoing(voter).leader_status = Some(report);
            }
        }
    }
}
