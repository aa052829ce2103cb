//! A run in which one thing at a time goes wrong. Unlike the random faults, each of these has a promise
//! about the time until clients are served again.
//!
//! Meanwhile a machine keeps a key with a TTL and a lease, and renews each of them through any member. It
//! waits for each answer, as simple clients do. Neither may ever expire.

use super::{TICK_MS, World};
use crate::excuses::Excuse;
use crate::member::Member;
use bytes::Bytes;
use quorate_core::replica::{DiskHealth, Input, RaftStatus, Replica, Reply, Token};
use quorate_core::store::{Command, Key, v3};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use std::collections::HashMap;

/// The tokens of this module begin here.
const FIRST_TOKEN: u64 = 1 << 55;

const TTL_MS: u64 = 3_000;
const RENEW_EVERY_MS: u64 = 1_000;
const LEASE: i64 = 1 << 40;

/// How long a disk hangs; longer than the TTL and than the timeout of a request.
const HANG_MS: u64 = 8_000;

/// Time between two faults. The members trust a disk again after ten seconds.
const RECOVERY_MS: u64 = 13_000;

#[derive(Default)]
pub(super) struct Patients {
    requests: u64,
    /// Whether each answered request has succeeded.
    pub(super) answers: HashMap<Token, bool>,
    /// Of the key and of the lease.
    renewals: Vec<Renewal>,
}

#[derive(Clone, Copy, Default)]
struct Renewal {
    /// The token, the member, and the run of its process.
    sent: Option<(Token, usize, u64)>,
    next_at: u64,
}

impl Patients {
    pub(super) fn answer(&mut self, reply: &Reply) {
        let (token, succeeded) = match reply {
            Reply::Write { token, result } if token.0 >= FIRST_TOKEN => {
                assert!(result.is_ok(), "a renewed key has expired: {result:?}");
                (token, true)
            }
            Reply::WriteV3 { token, result } if token.0 >= FIRST_TOKEN => {
                assert!(result.is_ok(), "a renewed lease has expired: {result:?}");
                (token, true)
            }
            Reply::Read { token } if token.0 >= FIRST_TOKEN => (token, true),
            Reply::Failed { token, .. } if token.0 >= FIRST_TOKEN => (token, false),
            _ => return,
        };
        self.answers.insert(*token, succeeded);
    }
}

impl World {
    pub(super) fn begin_renewals(&mut self) {
        self.live_for(3_000);
        let announce = self.announcement(false);
        self.time_of(0, announce);
        self.time_of(0, |token| write_v3(token, v3::Command::Grant { id: LEASE, ttl: 3 }));
        self.patients.renewals = vec![Renewal::default(); 2];
    }

    pub(super) fn end_renewals(&mut self) {
        self.patients.renewals.clear();
    }

    /// Causes each fault once, in a random order.
    pub fn run_sicknesses(&mut self) {
        self.begin_renewals();
        let mut faults: [fn(&mut Self, usize, usize); 9] = [
            Self::leader_hangs,
            Self::leader_is_slow,
            Self::follower_hangs,
            Self::all_hang,
            Self::all_are_slow,
            Self::leader_is_killed,
            Self::leader_falls_silent,
            Self::one_link_is_refused,
            Self::follower_returns,
        ];
        faults.shuffle(&mut self.rng);
        for fault in faults {
            let leader = self.members.iter().position(Member::leads).expect("there is a leader");
            let follower = (leader + self.rng.random_range(1..self.members.len())) % self.members.len();
            fault(self, leader, follower);
            for member in &mut self.members {
                member.disk.sync_takes_ms = 0;
            }
            self.live_for(RECOVERY_MS);
            for at in 0..self.members.len() {
                let status = self.status_of(at);
                assert!(status.healthy && status.disk == DiskHealth::Normal, "member {}: {status:?}", at + 1);
            }
        }
        self.entries_are_held();
        self.end_renewals();
        self.live_for(2 * TTL_MS);
        self.dead_service_expires_despite_slow_disks();
        self.short_lease_outlasts_hanging_disks();
        self.early_ack_needs_no_word_from_a_dead_member();
        self.early_ack_outlasts_crashes();
        self.run_outages();
    }

    fn dead_service_expires_despite_slow_disks(&mut self) {
        // With shorter TTLs in use, the clock would wait for their renewals.
        self.clients.stop();
        self.v3.stop();
        self.live_for(RECOVERY_MS);
        let id = LEASE + 1;
        self.time_of(0, |token| write_v3(token, v3::Command::Grant { id, ttl: 10 }));
        let granted = self.now;
        for member in &mut self.members {
            member.disk.sync_takes_ms = 1_500;
        }
        while self.has_lease(id) {
            assert!(self.now < granted + 18_000, "a lease of 10 s has not expired");
            self.expect_write(0, 5_000);
        }
        for member in &mut self.members {
            member.disk.sync_takes_ms = 0;
        }
        self.live_for(RECOVERY_MS);
    }

    /// Only early acknowledgements keep this lease. The clock runs past the deadline that the applied state shows.
    fn short_lease_outlasts_hanging_disks(&mut self) {
        let (id, at) = (LEASE + 3, self.rng.random_range(0..self.members.len()));
        self.time_of(at, |token| write_v3(token, v3::Command::Grant { id, ttl: 2 }));
        for round in 0..16 {
            if round == 6 {
                // The others may commit one more entry, which the leader then cannot apply.
                if self.rng.random_range(0..2) == 0 {
                    let leader = self.leader();
                    self.hang(leader);
                    self.expect_write((leader + 1) % self.members.len(), 400);
                }
                (0..self.members.len()).for_each(|other| _ = self.hang(other));
            }
            self.live_for(660);
            if round != 6 || !self.leader_lacks_renewal(id) {
                self.expect_keep_alive(at, id, 2);
            } else if !self.try_keep_alive(at, id) {
                break;
            }
        }
        self.live_for(RECOVERY_MS);
    }

    fn leader_lacks_renewal(&self, id: i64) -> bool {
        let newest = self.newest_state().expect("the members run");
        self.state_of(self.leader()).store.lease(id) != newest.store.lease(id)
    }

    /// Such a leader may propose an expiry before it hears that the keep-alive is late. It then gives no early
    /// answer, but the lease must still be there when the disks continue. Returns whether the answer came early.
    fn try_keep_alive(&mut self, at: usize, id: i64) -> bool {
        let (sent, deadline) = (self.invariants.ttl.now(), self.now + 1_200);
        let token = self.request(at, |token| write_v3(token, v3::Command::KeepAlive(id)));
        while self.now < deadline {
            self.live_for(1);
            if self.patients.answers.remove(&token) == Some(true) {
                self.invariants.leases.renewed(id, sent, 2);
                return true;
            }
        }
        self.excuse(Excuse::LeaderLacksRenewal);
        self.live_for(self.members[at].disk.hangs_until + 2 * TICK_MS - self.now);
        assert!(self.has_lease(id), "a lease has expired while its keep-alive waited for the disks");
        false
    }

    /// The others have restarted since that member died, so they have never heard which program it runs.
    fn early_ack_needs_no_word_from_a_dead_member(&mut self) {
        let id = LEASE + 4;
        self.time_of(1, |token| write_v3(token, v3::Command::Grant { id, ttl: 15 }));
        for at in 0..self.members.len() {
            self.stop(at, self.now + if at == 0 { 15_000 } else { 500 }, false);
        }
        self.live_for(5_000);
        (1..self.members.len()).for_each(|at| _ = self.hang(at));
        self.expect_keep_alive(1, id, 15);
        self.live_for(HANG_MS + RECOVERY_MS);
    }

    fn expect_keep_alive(&mut self, at: usize, id: i64, ttl: i64) {
        let sent = self.invariants.ttl.now();
        let took = self.time_of(at, |token| write_v3(token, v3::Command::KeepAlive(id)));
        assert!(took <= 1_200, "a keep-alive took {took} ms");
        self.invariants.leases.renewed(id, sent, ttl);
    }

    /// A keep-alive is answered while all disks hang. Then the leader and any others lose their memory.
    fn early_ack_outlasts_crashes(&mut self) {
        let (id, at) = (LEASE + 2, self.rng.random_range(0..self.members.len()));
        self.time_of(at, |token| write_v3(token, v3::Command::Grant { id, ttl: 15 }));
        self.live_for(9_000);
        let lacks_entries = self.rng.random_range(0..2) == 0;
        for other in 0..self.members.len() {
            let end = self.hang(other);
            if lacks_entries && !self.members[other].leads() {
                self.members[other].holds_until = end;
            }
        }
        self.expect_keep_alive(at, id, 15);
        for other in 0..self.members.len() {
            if self.members[other].leads() || self.rng.random_range(0..2) == 0 {
                self.stop(other, self.now + 500, true);
            }
        }
        self.live_for(HANG_MS + 15_000);
    }

    pub(super) fn has_lease(&self, id: i64) -> bool {
        self.newest_state().is_some_and(|state| state.store.lease(id).is_some())
    }

    /// Any of the members take entries only for a part of each second.
    fn entries_are_held(&mut self) {
        let (term, end) = (self.status_of(0).term, self.now + 2 * TTL_MS);
        for member in &mut self.members {
            member.holds_until = if self.rng.random_range(0..3) > 0 { end } else { 0 };
        }
        self.live_for(2 * TTL_MS + RENEW_EVERY_MS);
        assert_eq!(self.status_of(0).term, term, "there was an election");
    }

    fn leader_hangs(&mut self, leader: usize, follower: usize) {
        let end = self.hang(leader);
        self.expect_write(follower, 400);
        self.live_for(1_500);
        assert!(!self.members[leader].leads(), "the leader has not handed over");
        self.expect_service_despite_disk(leader, end);
    }

    fn follower_hangs(&mut self, leader: usize, follower: usize) {
        let (term, end) = (self.status_of(leader).term, self.hang(follower));
        self.expect_write(follower, 400);
        self.live_for(1_500);
        self.expect_service_despite_disk(follower, end);
        assert_eq!(self.status_of(leader).term, term, "there was an election");
    }

    fn expect_service_despite_disk(&mut self, sick: usize, end: u64) {
        while self.now + 1_000 < end {
            let status = self.status_of(sick);
            assert!(!status.healthy && status.disk == DiskHealth::Stalled, "{status:?}");
            for at in 0..self.members.len() {
                // A message that overtakes another one can cost a heartbeat.
                self.expect_write(at, 250);
                let took = self.time_of(at, |token| Input::Read { token });
                assert!(took <= 250, "a read at member {} took {took} ms", at + 1);
            }
            self.live_for(500);
        }
    }

    fn leader_is_slow(&mut self, leader: usize, follower: usize) {
        self.members[leader].disk.sync_takes_ms = 300;
        self.live_for(5_000);
        assert!(!self.members[leader].leads(), "the leader has not handed over");
        let term = self.status_of(follower).term;
        self.live_for(5_000);
        self.expect_write(follower, 150);
        self.expect_write(leader, 250);
        assert_eq!((self.status_of(leader).disk, self.status_of(leader).term), (DiskHealth::Slow, term));
    }

    fn all_hang(&mut self, leader: usize, follower: usize) {
        let term = self.status_of(leader).term;
        for at in 0..self.members.len() {
            self.hang(at);
        }
        self.live_for(HANG_MS / 2);
        assert!(self.time_of(follower, |token| Input::Read { token }) <= 100, "reads need no disk");
        self.live_for(HANG_MS);
        assert_eq!(self.status_of(leader).term, term, "there was an election");
        // No disk counts as reliable now.
        let end = self.hang(leader);
        self.expect_write(follower, 400);
        self.live_for(2_700);
        assert!(!self.members[leader].leads(), "the leader has not handed over");
        self.expect_service_despite_disk(leader, end);
    }

    fn all_are_slow(&mut self, leader: usize, _: usize) {
        let (term, ms) = (self.status_of(leader).term, self.rng.random_range(100..2_500));
        for member in &mut self.members {
            member.disk.sync_takes_ms = ms + self.rng.random_range(0..ms / 2);
        }
        self.live_for(15_000);
        assert_eq!(self.status_of(leader).term, term, "there was an election");
        for member in &mut self.members {
            member.disk.sync_takes_ms = 0;
        }
        // The disks finish their writes at different times, so a leader that is last may hand over.
        self.live_for(3 * ms);
    }

    fn leader_is_killed(&mut self, leader: usize, follower: usize) {
        let (term, killed) = (self.status_of(leader).term, self.now);
        self.stop(leader, killed + 2_000, false);
        self.expect_write(follower, 2_500);
        self.check_failover(follower, term, self.now - killed, 250);
    }

    /// The limits allow for the last heartbeat, and for clocks that are 10 % off.
    fn leader_falls_silent(&mut self, leader: usize, follower: usize) {
        let (term, killed) = (self.status_of(leader).term, self.now);
        self.stop(leader, killed + 3_000, true);
        self.live_for(750);
        assert_eq!(self.status_of(follower).leader, self.members[leader].id, "a campaign before the timeout");
        self.expect_write(follower, 2_500);
        self.check_failover(follower, term, self.now - killed, 1_300);
    }

    /// Four voters can split two against two. The next election then follows after the normal timeout.
    fn check_failover(&mut self, follower: usize, old_term: u64, took: u64, within_ms: u64) {
        if took > within_ms {
            let was_split = self.members.len() > 3 && self.status_of(follower).term > old_term + 1;
            assert!(was_split, "a write took {took} ms");
            self.excuse(Excuse::SplitVote);
        }
    }

    fn one_link_is_refused(&mut self, leader: usize, follower: usize) {
        let (term, peer) = (self.status_of(leader).term, self.members[leader].id);
        for _ in 0..20 {
            self.input(follower, Input::Unreachable { peer });
            self.input(follower, Input::PortClosed { peer });
            self.live_for(TICK_MS);
            self.input(follower, Input::Connected { peer });
        }
        assert_eq!(self.status_of(leader).term, term, "there was an election");
    }

    /// It needs a snapshot only if the leader has compacted its log, and then only one.
    fn follower_returns(&mut self, leader: usize, follower: usize) {
        self.stop(follower, self.now + 15_000, false);
        let (missed, before) =
            (self.members[follower].disk.last_index(), self.coverage.count("snapshots sent"));
        // From then on, the leader keeps its log for this member.
        self.live_for(15_000 + 2 * TICK_MS);
        let is_compacted = self.members[leader].disk.term_at(missed).is_none();
        self.live_for(2_000 + self.options.install_ms);
        assert!(self.status_of(follower).healthy, "it has not caught up");
        let snapshots = self.coverage.count("snapshots sent") - before;
        assert!(snapshots <= u64::from(is_compacted), "it got {snapshots} snapshots");
    }

    /// Returns when the disk continues.
    fn hang(&mut self, at: usize) -> u64 {
        self.members[at].disk.hangs_until = self.now + HANG_MS;
        self.now + HANG_MS
    }

    pub(super) fn status_of(&self, at: usize) -> RaftStatus {
        self.members[at].replica.as_ref().expect("the member runs").status()
    }

    pub(super) fn expect_write(&mut self, at: usize, within_ms: u64) {
        let key = Key::parse(b"/probe");
        let command = Command::Set { key, value: Bytes::new(), dir: false, ttl: None, refresh: false };
        let took = self.time_of(at, |token| Input::Write { token, command });
        assert!(took <= within_ms, "a write at member {} took {took} ms", at + 1);
    }

    /// Sends a request, and returns the milliseconds until it has succeeded.
    pub(super) fn time_of(&mut self, at: usize, request: impl FnOnce(Token) -> Input) -> u64 {
        let (token, begun) = (self.request(at, request), self.now);
        loop {
            if let Some(succeeded) = self.patients.answers.remove(&token) {
                assert!(succeeded, "a request to member {} failed", at + 1);
                return self.now - begun;
            }
            self.live_for(1);
        }
    }

    pub(super) fn request(&mut self, at: usize, request: impl FnOnce(Token) -> Input) -> Token {
        self.patients.requests += 1;
        let token = Token(FIRST_TOKEN + self.patients.requests);
        self.members[at].inputs.push(request(token));
        token
    }

    pub(super) fn live_for(&mut self, ms: u64) {
        let end = self.now + ms;
        while self.now < end {
            (0..self.patients.renewals.len()).for_each(|number| self.renew(number));
            self.step(end.min(self.now + TICK_MS));
        }
    }

    fn renew(&mut self, number: usize) {
        let Renewal { sent, next_at } = self.patients.renewals[number];
        let is_waiting = sent.is_some_and(|(token, at, run)| {
            let is_alive = self.members[at].replica.is_some() && self.members[at].run == run;
            is_alive && !self.patients.answers.contains_key(&token)
        });
        if is_waiting || self.now < next_at {
            return;
        }
        let at = self.rng.random_range(0..self.members.len());
        // A load balancer does not use a member that has just started.
        let status = self.members[at].replica.as_ref().map(Replica::status);
        if !status.is_some_and(|status| status.healthy || status.disk == DiskHealth::Stalled) {
            return;
        }
        let token = if number == 0 {
            let announce = self.announcement(true);
            self.request(at, announce)
        } else {
            self.request(at, |token| write_v3(token, v3::Command::KeepAlive(LEASE)))
        };
        let sent = Some((token, at, self.members[at].run));
        self.patients.renewals[number] = Renewal { sent, next_at: self.now + RENEW_EVERY_MS };
    }

    fn announcement(&mut self, refresh: bool) -> impl FnOnce(Token) -> Input + use<> {
        // `TimesToLive` needs another TTL for each request.
        let (key, ttl) = (Key::parse(b"/announced"), TTL_MS + self.patients.requests);
        self.invariants.ttl.requested(key.clone(), ttl);
        let command = Command::Set { key, value: Bytes::new(), dir: false, ttl: Some(ttl), refresh };
        |token| Input::Write { token, command }
    }
}

pub(super) fn write_v3(token: Token, command: v3::Command) -> Input {
    Input::WriteV3 { token, write: v3::Write::new(command) }
}
