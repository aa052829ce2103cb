//! A run with one lasting fault of the network. Clients must be served *during* it.
//!
//! Where every member can answer in time, the key and the lease of `sickness` are renewed meanwhile. A lease
//! that nobody renews must always expire.

use super::sickness::write_v3;
use super::{TICK_MS, World};
use crate::member::Member;
use bytes::Bytes;
use quorate_core::replica::{Input, Token};
use quorate_core::store::{Command, Key, v3};
use rand::RngExt as _;

const ABANDONED_LEASE: i64 = 1 << 42;
const PINNED_LEASE: i64 = ABANDONED_LEASE + 1;
const VALUE_BYTES: u64 = 32 << 10;

/// 4 Mbit/s.
const THIN_BYTES_PER_MS: u64 = 500;

impl World {
    pub fn run_slow_network(&mut self, scenario: u64) {
        let scenarios: [fn(&mut Self, usize, usize); 21] = [
            Self::many_leases,
            Self::all_are_far,
            |world, leader, follower| world.links_are_full(leader, follower),
            |world, leader, _| world.links_are_full(leader, leader),
            Self::follower_has_a_thin_link,
            Self::follower_catches_up,
            Self::leader_is_far,
            Self::leader_is_throttled,
            Self::slowness_follows_the_leader,
            Self::operator_chooses_a_far_leader,
            Self::one_link_is_cut,
            Self::follower_is_cut_off,
            Self::only_a_slow_disk_reaches_all,
            |world, leader, follower| world.announcements_fill_the_links(leader, follower),
            |world, leader, _| world.announcements_fill_the_links(leader, leader),
            Self::short_lease_on_full_links,
            Self::leader_loses_large_packets,
            Self::large_writes_do_not_reach_the_leader,
            Self::follower_loses_large_packets,
            Self::only_quorum_loses_large_packets,
            Self::busy_leader_is_throttled,
        ];
        self.set_all_links(2, 0);
        self.begin_renewals();
        self.time_of(0, |token| write_v3(token, v3::Command::Grant { id: ABANDONED_LEASE, ttl: 5 }));
        let leader = self.leader();
        let follower = (leader + self.rng.random_range(1..self.members.len())) % self.members.len();
        scenarios[scenario as usize % scenarios.len()](self, leader, follower);
        assert!(!self.has_lease(ABANDONED_LEASE), "an abandoned lease has not expired");
        self.end_renewals();
        self.set_all_links(2, 0);
        (0..self.members.len()).for_each(|at| self.limit_frames(at, None));
    }

    fn many_leases(&mut self, _: usize, follower: usize) {
        self.set_all_links(150, 0);
        self.keep_many_leases(follower);
    }

    fn all_are_far(&mut self, leader: usize, _: usize) {
        let (term, round_trip) = (self.status_of(leader).term, self.rng.random_range(130..400));
        self.set_all_links(round_trip, 0);
        self.live_for(8_000);
        self.expect_service(2 * round_trip + 100);
        let took = self.time_of(leader, |token| Input::Read { token });
        assert!(took <= round_trip * 9 / 8 + 20, "a read at the leader took {took} ms");
        assert_eq!(self.status_of(leader).term, term, "there was an election");
    }

    /// The writes would fill the link for 2 to 10 s, which is longer than their timeout.
    fn links_are_full(&mut self, leader: usize, writer: usize) {
        const MS: u64 = 20_000;
        let (term, writers) = (self.status_of(leader).term, self.rng.random_range(32..160));
        self.set_all_links(40, THIN_BYTES_PER_MS);
        self.clients.queue_ms = writers * VALUE_BYTES / THIN_BYTES_PER_MS;
        let mut writes: Vec<Token> = (0..writers).map(|_| self.write_large(writer)).collect();
        let (end, mut written) = (self.now + MS, 0);
        while self.now < end {
            let reader = self.rng.random_range(0..self.members.len());
            let took = self.time_of(reader, |token| Input::Read { token });
            assert!(took <= 1_000, "a read took {took} ms");
            for token in &mut writes {
                let Some(succeeded) = self.patients.answers.remove(token) else { continue };
                assert!(succeeded, "a write failed");
                written += VALUE_BYTES;
                *token = self.write_large(writer);
            }
        }
        let percent = 100 * written / (MS * THIN_BYTES_PER_MS);
        assert!(percent >= 75, "the writes got {percent} % of the link");
        assert_eq!(self.status_of(leader).term, term, "there was an election");
    }

    /// It falls behind further and further, but keeps its leader, and answers keep-alives.
    fn follower_has_a_thin_link(&mut self, leader: usize, follower: usize) {
        self.end_renewals();
        self.time_of(follower, |token| write_v3(token, v3::Command::Grant { id: PINNED_LEASE, ttl: 3 }));
        self.set_links(follower, 2, THIN_BYTES_PER_MS / 4);
        for _ in 0..8 {
            for _ in 0..12 {
                self.write_large(leader);
            }
            let took = self.time_of(follower, |token| write_v3(token, v3::Command::KeepAlive(PINNED_LEASE)));
            assert!(took <= 1_000, "a keep-alive took {took} ms");
            self.live_for(1_000);
            assert_eq!(self.status_of(follower).leader, self.members[leader].id);
        }
        assert!(!self.status_of(follower).healthy, "its reads would starve");
    }

    fn follower_catches_up(&mut self, leader: usize, follower: usize) {
        const VALUES: u64 = 100;
        self.stop(follower, self.now + 2_000, false);
        self.live_for(TICK_MS);
        for _ in 0..VALUES {
            self.write_large(leader);
        }
        self.live_for(1_800);
        self.set_links(follower, 40, THIN_BYTES_PER_MS);
        self.live_for(VALUES * VALUE_BYTES / THIN_BYTES_PER_MS + 3_000);
        assert!(self.status_of(follower).healthy, "it has not caught up");
    }

    fn leader_is_far(&mut self, leader: usize, follower: usize) {
        let (term, round_trip) = (self.status_of(leader).term, self.rng.random_range(100..=400));
        self.set_links(leader, round_trip, 0);
        self.live_for(7_000);
        self.expect_write(follower, 60);
        self.live_for(10_000);
        self.expect_service(2 * round_trip + 100);
        assert_eq!(self.status_of(follower).term, term + 1);
    }

    fn leader_is_throttled(&mut self, leader: usize, follower: usize) {
        for _ in 0..20 {
            self.members[leader].paused_until = self.now + 400;
            self.live_for(500);
        }
        assert_ne!(self.leader(), leader);
        self.expect_write(follower, 60);
    }

    /// At first, the load may be the cause, and the next leader would have it too. The evidence takes more than
    /// 30 s, because some pings arrive while the leader runs.
    fn busy_leader_is_throttled(&mut self, leader: usize, follower: usize) {
        self.end_renewals();
        self.time_of(follower, |token| write_v3(token, v3::Command::Grant { id: PINNED_LEASE, ttl: 3 }));
        for (seconds, stays) in [(10, true), (50, false)] {
            for _ in 0..2 * seconds {
                self.members[leader].paused_until = self.now + 400;
                for _ in 0..600 {
                    self.request(follower, |token| write_v3(token, v3::Command::KeepAlive(PINNED_LEASE)));
                }
                self.live_for(500);
            }
            assert_eq!(self.leader() == leader, stays);
        }
        self.expect_write(follower, 60);
    }

    /// Each member tries once. Then the leadership stays.
    fn slowness_follows_the_leader(&mut self, leader: usize, _: usize) {
        let term = self.status_of(leader).term;
        for _ in 0..50 {
            self.set_all_links(2, 0);
            if let Some(leader) = self.members.iter().position(Member::leads) {
                self.set_links(leader, 100, 0);
            }
            self.live_for(1_000);
        }
        let elections = self.status_of(leader).term - term;
        assert!(elections < self.members.len() as u64, "there were {elections} elections");
    }

    fn operator_chooses_a_far_leader(&mut self, leader: usize, follower: usize) {
        self.set_links(follower, 70, 0);
        self.live_for(4_000);
        self.input(leader, Input::MoveLeader { to: self.members[follower].id });
        self.live_for(20_000);
        assert_eq!(self.leader(), follower);
        self.set_links(follower, 450, 0);
        self.live_for(10_000);
        assert_ne!(self.leader(), follower, "the operator has not chosen this delay");
    }

    fn one_link_is_cut(&mut self, leader: usize, follower: usize) {
        self.end_renewals();
        self.time_of(follower, |token| write_v3(token, v3::Command::Grant { id: PINNED_LEASE, ttl: 6 }));
        let term = self.status_of(leader).term;
        self.cut_link(leader, follower);
        let took = self.time_of(follower, |token| write_v3(token, v3::Command::KeepAlive(PINNED_LEASE)));
        assert!(took <= 5_000, "a keep-alive took {took} ms");
        self.live_for(5_000 - took);
        self.expect_service(100);
        self.live_for(10_000);
        assert_eq!(self.status_of(leader).term, term + 1);
    }

    fn follower_is_cut_off(&mut self, leader: usize, follower: usize) {
        self.end_renewals();
        for other in (0..self.members.len()).filter(|other| *other != follower) {
            self.cut_link(follower, other);
        }
        self.live_for(3_000);
        for (at, member) in self.members.iter().enumerate() {
            let replica = member.replica.as_ref().expect("the member runs");
            assert_eq!((replica.is_cut_off(), replica.status().healthy), (at == follower, at != follower));
        }
        self.live_for(5_000);
        assert_eq!(self.leader(), leader);
    }

    /// The rules for disks and for the network must not pass the leadership back and forth.
    fn only_a_slow_disk_reaches_all(&mut self, leader: usize, follower: usize) {
        let term = self.status_of(leader).term;
        for other in (0..self.members.len()).filter(|other| ![leader, follower].contains(other)) {
            self.cut_link(follower, other);
        }
        self.live_for(3_000);
        self.members[leader].disk.sync_takes_ms = 70;
        for _ in 0..200 {
            self.expect_write(follower, 500);
            self.live_for(50);
        }
        self.members[leader].disk.sync_takes_ms = 0;
        assert_eq!(self.status_of(leader).term, term, "there was an election");
    }

    /// These writes overtake others, but must starve neither them nor the heartbeats.
    fn announcements_fill_the_links(&mut self, leader: usize, writer: usize) {
        self.end_renewals();
        self.set_all_links(40, THIN_BYTES_PER_MS);
        self.clients.queue_ms = 5_000;
        // All announcements have one key and one TTL, so the first one bounds the expiry.
        self.invariants.ttl.requested(Key::parse(b"/large"), 20_000);
        let announce = |world: &mut Self| world.write_sized(writer, 3 << 10, Some(20_000));
        let mut announcements: Vec<Token> = (0..400).map(|_| announce(self)).collect();
        let (mut ordinary, mut written) = (self.write_sized(leader, 100, None), 0);
        // A commit takes up to 2.5 s, of which 0.5 s count for TTLs. So the abandoned lease needs 25 s.
        for _ in 0..700 {
            self.live_for(50);
            for token in &mut announcements {
                if let Some(succeeded) = self.patients.answers.remove(token) {
                    assert!(succeeded, "an announcement failed");
                    *token = announce(self);
                }
            }
            if let Some(succeeded) = self.patients.answers.remove(&ordinary) {
                assert!(succeeded, "an ordinary write failed");
                written += 1;
                ordinary = self.write_sized(leader, 100, None);
            }
        }
        assert!(written >= 3, "only {written} ordinary writes were answered");
        assert_eq!(self.leader(), leader);
    }

    /// Large writes make each commit take seconds. A client that renews a lease of 2 s must keep it, and must
    /// not delay the expiry of a lease of 10 s that nobody renews.
    fn short_lease_on_full_links(&mut self, leader: usize, follower: usize) {
        const SHORT_MS: u64 = 2_000;
        const DEAD_LEASE: i64 = PINNED_LEASE + 1;
        // No key with a TTL may remain, because its refresh would need a commit.
        self.end_renewals();
        self.clients.stop();
        self.v3.stop();
        self.live_for(15_000);
        let at = if self.rng.random_range(0..2) == 0 { leader } else { follower };
        self.time_of(at, |token| write_v3(token, v3::Command::Grant { id: PINNED_LEASE, ttl: 2 }));
        for _ in 0..6 {
            self.renew_in_time(at, SHORT_MS);
        }

        self.time_of(leader, |token| write_v3(token, v3::Command::Grant { id: DEAD_LEASE, ttl: 10 }));
        let granted = self.now;
        self.set_all_links(40, THIN_BYTES_PER_MS);
        self.clients.queue_ms = 5_000;
        let mut writes = [(); 2].map(|()| self.write_sized(leader, 1 << 20, None));
        while self.has_lease(DEAD_LEASE) {
            assert!(self.now < granted + 16_000, "a lease of 10 s has not expired");
            self.renew_in_time(at, SHORT_MS);
            for token in &mut writes {
                if self.patients.answers.remove(token).is_some() {
                    *token = self.write_sized(leader, 1 << 20, None);
                }
            }
        }
    }

    /// Waits for a third of the TTL, and renews the lease. Its client gives up after the whole TTL.
    fn renew_in_time(&mut self, at: usize, ttl_ms: u64) {
        self.live_for(ttl_ms / 3);
        let sent = self.invariants.ttl.now();
        let took = self.time_of(at, |token| write_v3(token, v3::Command::KeepAlive(PINNED_LEASE)));
        assert!(ttl_ms / 3 + took < ttl_ms, "a keep-alive took {took} ms");
        self.invariants.leases.renewed(PINNED_LEASE, sent, ttl_ms.cast_signed() / 1_000);
    }

    /// Cuts one direction or both.
    fn cut_link(&mut self, one: usize, other: usize) {
        let (one, other) = (self.members[one].id, self.members[other].id);
        let directions = self.rng.random_range(0..3);
        if directions != 0 {
            self.network.cut(one, other);
        }
        if directions != 1 {
            self.network.cut(other, one);
        }
    }

    fn expect_service(&mut self, within_ms: u64) {
        for at in 0..self.members.len() {
            self.expect_write(at, within_ms);
            let took = self.time_of(at, |token| Input::Read { token });
            assert!(took <= within_ms, "a read at member {} took {took} ms", at + 1);
            assert!(self.status_of(at).healthy, "member {} is not healthy", at + 1);
        }
    }

    fn write_large(&mut self, at: usize) -> Token {
        self.write_sized(at, VALUE_BYTES as usize, None)
    }

    pub(super) fn write_sized(&mut self, at: usize, bytes: usize, ttl: Option<u64>) -> Token {
        let mut value = format!("{:x}", self.rng.random::<u64>()).into_bytes();
        value.resize(bytes, b'v');
        let value = Bytes::from(value);
        self.invariants.exactly_once.requested(value.clone());
        let command = Command::Set { key: Key::parse(b"/large"), value, dir: false, ttl, refresh: false };
        self.request(at, |token| Input::Write { token, command })
    }

    pub(super) fn leader(&self) -> usize {
        self.members.iter().position(Member::leads).expect("there is a leader")
    }

    fn set_all_links(&mut self, round_trip_ms: u64, bytes_per_ms: u64) {
        (0..self.members.len()).for_each(|at| self.set_links(at, round_trip_ms, bytes_per_ms));
    }

    fn set_links(&mut self, at: usize, round_trip_ms: u64, bytes_per_ms: u64) {
        let own = self.members[at].id;
        for (from, to) in self.ids().into_iter().flat_map(|other| [(own, other), (other, own)]) {
            let path = self.network.path(from, to);
            path.delay_ms = round_trip_ms / 2;
            path.bytes_per_ms = bytes_per_ms;
        }
    }
}
