//! Scenarios of `slow_network` in which a member's links lose large packets, as with a wrong MTU. Heartbeats
//! still pass on their own connection, but the first large write blocks the connection for data.

use super::World;

/// A write that is too large for these links.
const LARGE_BYTES: usize = 4_000;

/// The transport needs 5 s to notice a blocked connection. An election follows.
const RECOVERY_MS: u64 = 8_000;

/// A follower stays unhealthy for this long after its writes have stalled.
const REMEMBERED_MS: u64 = 15_000;

impl World {
    pub(super) fn leader_loses_large_packets(&mut self, leader: usize, follower: usize) {
        self.lose_large_packets(leader);
        self.write_sized(leader, LARGE_BYTES, None);
        self.live_for(RECOVERY_MS);
        self.expect_other_leader(leader, follower);
    }

    /// The leader gets no entry that it cannot replicate, so only the followers notice the fault.
    pub(super) fn large_writes_do_not_reach_the_leader(&mut self, leader: usize, follower: usize) {
        self.lose_large_packets(leader);
        for at in (0..self.members.len()).filter(|at| *at != leader) {
            self.write_sized(at, LARGE_BYTES, None);
        }
        self.live_for(RECOVERY_MS);
        self.expect_other_leader(leader, follower);
    }

    /// The others work well without this member, so the leader stays.
    pub(super) fn follower_loses_large_packets(&mut self, leader: usize, follower: usize) {
        let term = self.status_of(leader).term;
        self.lose_large_packets(follower);
        self.write_sized(follower, LARGE_BYTES, None);
        self.live_for(RECOVERY_MS);
        assert!(!self.status_of(follower).healthy, "its writes do not reach the leader");
        for _ in 0..20 {
            self.write_sized(leader, LARGE_BYTES, None);
            self.expect_write(leader, 100);
            self.live_for(1_000);
            assert!(self.status_of(leader).healthy && !self.status_of(follower).healthy);
        }
        assert_eq!(self.status_of(leader).term, term, "there was an election");

        self.limit_frames(follower, None);
        self.live_for(RECOVERY_MS + REMEMBERED_MS);
        assert!(self.status_of(follower).healthy, "its links work again");
    }

    /// No quorum exists without the leader. It stays, so that reads continue, but no member is healthy.
    pub(super) fn only_quorum_loses_large_packets(&mut self, leader: usize, _: usize) {
        let (term, count) = (self.status_of(leader).term, self.members.len());
        let (running, stopped): (Vec<_>, Vec<_>) =
            (0..count).partition(|at| (at + count - leader) % count <= count / 2);
        for at in stopped {
            self.stop(at, self.now + 4 * RECOVERY_MS, false);
        }
        self.lose_large_packets(leader);
        self.write_sized(leader, LARGE_BYTES, None);
        self.live_for(RECOVERY_MS);
        for _ in 0..10 {
            self.live_for(1_000);
            assert!(running.iter().all(|at| !self.status_of(*at).healthy), "no write can succeed");
        }
        assert_eq!((self.leader(), self.status_of(leader).term), (leader, term));

        self.limit_frames(leader, None);
        self.live_for(RECOVERY_MS + REMEMBERED_MS);
        self.expect_write(leader, 100);
        assert!(running.iter().all(|at| self.status_of(*at).healthy), "the links work again");
    }

    /// The new leader must serve large writes, and must stay.
    fn expect_other_leader(&mut self, old: usize, follower: usize) {
        assert_ne!(self.leader(), old, "a leader that cannot replicate keeps leading");
        let term = self.status_of(follower).term;
        for _ in 0..30 {
            let large = self.write_sized(follower, LARGE_BYTES, None);
            self.live_for(1_000);
            assert_eq!(self.patients.answers.remove(&large), Some(true), "a large write has not succeeded");
        }
        assert_eq!(self.status_of(follower).term, term, "there was another election");
        assert!(self.status_of(follower).healthy && !self.status_of(old).healthy);
    }

    /// The renewals end, because they may wait for a member that fails.
    fn lose_large_packets(&mut self, at: usize) {
        self.end_renewals();
        self.limit_frames(at, Some(1_400));
    }

    pub(super) fn limit_frames(&mut self, at: usize, bytes_max: Option<usize>) {
        let own = self.members[at].id;
        for (from, to) in self.ids().into_iter().flat_map(|other| [(own, other), (other, own)]) {
            self.network.path(from, to).frame_bytes_max = bytes_max;
        }
    }
}
