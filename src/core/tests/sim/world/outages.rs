//! Scenarios of `sickness` in which a service renews rarely, and does not repeat a renewal that has failed.

use super::World;
use super::sickness::write_v3;
use crate::excuses::Excuse;
use bytes::Bytes;
use quorate_core::replica::Input;
use quorate_core::store::{Command, Key, v3};
use rand::RngExt as _;

const TTL_MS: u64 = 10_000;
const OUTAGE_MS: u64 = 5_000;

/// Allows for a clock that is 10 % slow, and for the expiry itself.
const LATE_MS: u64 = 2_500;

/// A key and a lease that nobody renews.
struct Service {
    key: Key,
    lease: i64,
}

impl World {
    pub(super) fn run_outages(&mut self) {
        let outages: [fn(&mut Self); 4] =
            [Self::quorum_restarts, Self::all_are_cut_off, Self::disks_hang, Self::disks_are_exhausted];
        for (number, outage) in (0..).zip(outages) {
            let service = self.register(number);
            self.live_for(TTL_MS * 2 / 3);
            outage(self);
            self.wait_for_writes();

            // The next heartbeat would come now.
            self.live_for(TTL_MS * 2 / 3);
            assert_eq!(self.has(&service), [true; 2], "outage {number} has ended a living service");
            self.live_for(TTL_MS / 3 + LATE_MS);
            assert_eq!(
                self.has(&service),
                [false; 2],
                "a dead service outlives its TTL after outage {number}"
            );
        }

        let service = self.register(4);
        for _ in 0..7 {
            let outage = outages[self.rng.random_range(0..outages.len())];
            outage(self);
            self.wait_for_writes();
            self.live_for(TTL_MS / 3);
        }
        assert_eq!(self.has(&service), [false; 2], "repeated outages keep a dead service");

        self.live_for(TTL_MS);
        let service = self.register(5);
        self.live_for(TTL_MS * 2 / 3);
        let (leader, killed) = (self.leader(), self.now);
        self.stop(leader, killed + TTL_MS, false);
        self.wait_for_writes();
        let was_ordinary = self.now - killed < 2_500;
        self.live_for(TTL_MS / 3 + LATE_MS);
        if self.has(&service) != [false; 2] {
            assert!(!was_ordinary, "an election has prolonged a TTL");
            self.excuse(Excuse::LongElection);
        }
    }

    fn register(&mut self, number: i64) -> Service {
        let (key, lease) = (Key::parse(format!("/rare/{number}").as_bytes()), (1 << 43) + number);
        self.invariants.ttl.requested(key.clone(), TTL_MS);
        let command = Command::Set {
            key: key.clone(),
            value: Bytes::new(),
            dir: false,
            ttl: Some(TTL_MS),
            refresh: false,
        };
        let at = self.leader();
        self.time_of(at, |token| Input::Write { token, command });
        let ttl = TTL_MS.cast_signed() / 1_000;
        self.time_of(at, |token| write_v3(token, v3::Command::Grant { id: lease, ttl }));
        Service { key, lease }
    }

    fn has(&self, service: &Service) -> [bool; 2] {
        [
            self.newest_state().is_some_and(|state| state.store.contains(&service.key)),
            self.has_lease(service.lease),
        ]
    }

    fn wait_for_writes(&mut self) {
        let end = self.now + 4 * OUTAGE_MS;
        let serves = |world: &Self, at: usize| world.members[at].leads() && world.status_of(at).healthy;
        while !(0..self.members.len()).any(|at| serves(self, at)) {
            assert!(self.now < end, "the cluster has not recovered");
            self.live_for(50);
        }
    }

    /// Any one member keeps running.
    fn quorum_restarts(&mut self) {
        let survivor = self.rng.random_range(0..self.members.len());
        for at in (0..self.members.len()).filter(|at| *at != survivor) {
            self.stop(at, self.now + OUTAGE_MS, false);
        }
        self.live_for(OUTAGE_MS);
    }

    fn all_are_cut_off(&mut self) {
        let ids = self.ids();
        for from in &ids {
            ids.iter().filter(|to| *to != from).for_each(|to| self.network.cut(*from, *to));
        }
        self.live_for(OUTAGE_MS);
        self.network.heal(self.now, &mut self.rng);
    }

    /// Deletes and expiries would still commit.
    fn disks_are_exhausted(&mut self) {
        for member in &mut self.members {
            let until = self.now + OUTAGE_MS;
            (member.disk.low_space_until, member.disk.exhausted_until) = (until, until);
        }
        self.live_for(OUTAGE_MS);
    }

    /// The write of another client is the first to wait.
    fn disks_hang(&mut self) {
        for member in &mut self.members {
            member.disk.hangs_until = self.now + OUTAGE_MS;
        }
        self.write_sized(self.leader(), 100, None);
        self.live_for(OUTAGE_MS);
    }
}
