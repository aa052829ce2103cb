//! A run in which work takes time. A fleet of services needs most of the processor time of the members.
//!
//! The members must carry that load again after a stall. Meanwhile, no living service may lose its lease, and
//! the lease of a dead one must expire.

use super::World;
use super::sickness::write_v3;
use crate::excuses::Excuse;
use quorate_core::proto::peer::signal::Kind;
use quorate_core::replica::{
    BacklogStatus, Effect, HandoverReason, Input, LATE_GRANTS_MAX, Token, pause_after_renewal,
};
use quorate_core::store::v3::Command;
use rand::RngExt as _;
use std::collections::HashMap;
use std::time::Duration;

const FIRST_LEASE: i64 = 1 << 44;
const DEAD_LEASE: i64 = FIRST_LEASE - 1;
const SERVICES: u64 = 12_000;
const TTL_MS: u64 = 10_000;

/// The leases of a client that renews without a pause, and their TTL.
const FLOODERS: u64 = 6_000;
const FLOOD_TTL_MS: u64 = 30_000;

/// etcd's client for Go repeats an unanswered keep-alive after this time.
const REPEAT_MS: u64 = 500;

/// The same client gives up if the first keep-alive of a lease has no answer after this time.
const FIRST_TIMEOUT_MS: u64 = 5_000;

/// A grant fails if the backlog is long for this time.
const REQUEST_TIMEOUT_MS: u64 = 7_000;

const STEP_MS: u64 = 50;
const RECOVERY_MS: u64 = 60_000;

/// The further time for members that have almost no room.
const LATE_RECOVERY_MS: u64 = 120_000;

/// From this time for a unit of work on, the members have almost no room to work a backlog off.
const NO_ROOM_MICROS: u64 = 58;

/// A member that works for this share of its time is saturated. The usual load needs at most 80 %.
const SATURATED_PERCENT: u64 = 90;

/// This many bytes of log entries count as one unit of work. So a keep-alive costs about two units.
const BYTES_PER_UNIT: usize = 10;

/// The units of work that an input causes. Only the work that grows with the load counts.
pub(super) fn work_of_input(input: &Input) -> u64 {
    let units = match input {
        Input::WriteV3 { .. } => 2,
        Input::Frame { forwarded, .. } => forwarded.iter().map(|batch| batch.requests.len()).sum(),
        Input::Signals { signals, .. } => (signals.iter())
            .map(
                |signal| {
                    if let Some(Kind::SlowRenewals(late)) = &signal.kind { late.requests.len() } else { 0 }
                },
            )
            .sum(),
        _ => 0,
    };
    units as u64
}

/// The same for an effect. The write of an entry includes the work of applying it.
pub(super) fn work_of_effect(effect: &Effect) -> u64 {
    let units = match effect {
        Effect::Write(write) => write.entries.iter().map(|entry| entry.data.len() / BYTES_PER_UNIT).sum(),
        Effect::Reply(_) => 1,
        _ => 0,
    };
    units as u64
}

fn lease_of(service: usize) -> i64 {
    FIRST_LEASE + (service as u64).cast_signed()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Habit {
    /// It sends a keep-alive after each third of the TTL.
    Regular,
    /// It waits that long after each answer, and repeats unanswered keep-alives.
    Repeats,
    Floods,
}

/// A lease on a stream. As in `RenewalQueue`, it has one running renewal, and later keep-alives share the next one.
struct Service {
    at: usize,
    habit: Habit,
    ttl_ms: u64,
    next_at: u64,
    /// `None` until the lease is granted.
    answered_at: Option<u64>,
    /// Number of successful requests: first the grant, then the keep-alives.
    answers: u64,
    /// Whether its unanswered grant has waited for the backlog.
    has_waited: bool,
    running_since: Option<u64>,
    has_next: bool,
    pauses_until: u64,
}

#[derive(Default)]
struct Fleet {
    services: Vec<Service>,
    /// The service of each unanswered request.
    running: HashMap<Token, usize>,
    /// The longest time that a service of the fleet has waited from one answer to the next.
    longest_gap_ms: u64,
    /// The longest time that the first keep-alive of a flooding client has taken.
    longest_first_ms: u64,
}

impl World {
    /// A member does nothing else until it has had the time for its work.
    pub(super) fn spend_work(&mut self, at: usize) {
        let member = &mut self.members[at];
        if member.work_micros >= 1_000 {
            member.paused_until = self.now + member.work_micros / 1_000;
            member.work.push((self.now, member.work_micros / 1_000));
            member.work_micros %= 1_000;
        }
    }

    /// Whether a member has worked almost without a break for this time.
    fn is_saturated(&self, at: usize, ms: u64) -> bool {
        let since = self.now.saturating_sub(ms);
        let recent = self.members[at].work.iter().rev().take_while(|(begun, took)| begun + took > since);
        let worked: u64 = recent.map(|(begun, took)| self.now.min(begun + took) - since.max(*begun)).sum();
        100 * worked >= SATURATED_PERCENT * ms
    }

    pub(super) fn note_hand_over(&mut self, at: usize, reason: HandoverReason) {
        if reason == HandoverReason::RoundTrip && self.is_saturated(at, 3_000) {
            self.coverage.note("hand-overs of a saturated leader");
            self.busy_terms.insert(self.status_of(at).term);
        }
    }

    /// Any four seeds in a row have both habits and both kinds of stalls.
    pub fn run_overload(&mut self, seed: u64) {
        self.clients.stop();
        self.v3.stop();
        self.live_for(3_000);
        let (mut fleet, habit) = (Fleet::default(), [Habit::Regular, Habit::Repeats][(seed % 2) as usize]);
        for number in 0..SERVICES {
            let first_at = self.now + number * TTL_MS / 3 / SERVICES;
            fleet.add(number as usize % self.members.len(), habit, TTL_MS, first_at);
        }

        // The fleet needs 65 to 80 % of the leader's time.
        let micros = self.rng.random_range(50..=60);
        self.options.work_micros = micros;
        self.serve(&mut fleet, TTL_MS / 3);
        self.expect_calm(&mut fleet);

        let at = self.leader();
        self.request(at, |token| write_v3(token, Command::Grant { id: DEAD_LEASE, ttl: 10 }));
        self.serve(&mut fleet, 1_000);
        assert!(self.has_lease(DEAD_LEASE));
        if (seed / 2).is_multiple_of(2) {
            self.options.work_micros = 7 * micros;
            self.serve(&mut fleet, 10_000);
            self.options.work_micros = micros;
        } else {
            for member in &mut self.members {
                member.paused_until = self.now + 4_000;
            }
            self.serve(&mut fleet, 4_000);
        }
        if !self.expect_recovery(&mut fleet) {
            assert!(
                micros >= NO_ROOM_MICROS,
                "the overload has not ended, with {micros} µs for a unit of work"
            );
            self.excuse(Excuse::LastingBacklog);
            self.expect_short_backlog(&mut fleet);
        } else if seed.is_multiple_of(3) {
            self.flood(&mut fleet);
        } else {
            self.hang_under_load(&mut fleet);
        }
        self.options.work_micros = 0;
    }

    /// Returns whether the backlog has ended too.
    fn expect_recovery(&mut self, fleet: &mut Fleet) -> bool {
        let begun = self.now;
        let is_behind = |world: &Self, at: usize| {
            let replica = world.members[at].replica.as_ref().expect("the member runs");
            world.backlog_of(at).waiting + replica.pending_writes() > 500 || !replica.status().healthy
        };
        // The members must first get the keep-alives that have waited for them.
        self.serve(fleet, 2_000);
        while (0..self.members.len()).any(|at| is_behind(self, at))
            || fleet.has_pauses(self.now)
            || self.has_lease(DEAD_LEASE)
        {
            if self.now >= begun + RECOVERY_MS {
                assert!(!self.has_lease(DEAD_LEASE), "the lease of a dead service has not expired");
                fleet.longest_gap_ms = 0;
                self.expect_calm(fleet);
                assert!(fleet.longest_gap_ms < TTL_MS / 2, "the services get too few answers");
                return false;
            }
            self.serve(fleet, STEP_MS);
        }
        self.coverage.note_max("max ms until an overload ended", self.now - begun);
        self.expect_calm(fleet);
        true
    }

    /// Keep-alives may still wait, but the members must grant leases again, for a whole TTL without a break.
    fn expect_short_backlog(&mut self, fleet: &mut Fleet) {
        let (deadline, mut short_since) = (self.now + LATE_RECOVERY_MS, self.now);
        while self.now < short_since + TTL_MS {
            assert!(self.now < deadline, "the backlog still holds up new leases");
            self.serve(fleet, STEP_MS);
            if (0..self.members.len()).any(|at| self.backlog_of(at).is_long) {
                short_since = self.now;
            }
        }
    }

    /// Writes succeed within a second, and the leader stays.
    fn expect_calm(&mut self, fleet: &mut Fleet) {
        let term = self.status_of(0).term;
        self.expect_quick_writes(fleet);
        self.expect_same_leader(term);
    }

    fn expect_same_leader(&mut self, term_before: u64) {
        for ended in term_before..self.status_of(0).term {
            assert!(self.busy_terms.contains(&ended), "an election has ended term {ended}");
            self.excuse(Excuse::BusyLeader);
        }
    }

    /// Each member must answer a write within a second, or two while a flooding client gets its leases.
    fn expect_quick_writes(&mut self, fleet: &mut Fleet) {
        for at in 0..self.members.len() {
            let token = self.write_sized(at, 100, None);
            self.serve(fleet, 1_000);
            let is_new = |service: &Service| service.answers < 2 && service.habit == Habit::Floods;
            if !self.patients.answers.contains_key(&token) && fleet.services.iter().any(is_new) {
                let is_involved = |other: &usize| *other == at || self.members[*other].leads();
                let mut involved = (0..self.members.len()).filter(is_involved);
                assert!(
                    involved.any(|other| self.is_saturated(other, 1_000)),
                    "a write waits for idle members"
                );
                self.excuse(Excuse::BusyMember);
                self.serve(fleet, 1_000);
            }
            assert_eq!(self.patients.answers.remove(&token), Some(true), "a write at member {}", at + 1);
        }
    }

    /// The flooding client gets only what the others leave.
    fn flood(&mut self, fleet: &mut Fleet) {
        let at = self.rng.random_range(0..self.members.len());
        for number in 0..FLOODERS {
            fleet.add(at, Habit::Floods, FLOOD_TTL_MS, self.now + number);
        }
        let (begun, term, mut most_waiting) = (self.now, self.status_of(0).term, 0);
        while !fleet.has_all_leases() && self.now < begun + RECOVERY_MS {
            self.expect_quick_writes(fleet);
            most_waiting = most_waiting.max(self.backlog_of(at).waiting);
        }
        assert!(most_waiting > 1_000, "the flood has no backlog");
        assert!(fleet.longest_first_ms < FIRST_TIMEOUT_MS, "a first keep-alive took too long");
        self.coverage.note_max("max ms until a flood had its leases", self.now - begun);
        self.coverage.note_max("max ms for a first keep-alive", fleet.longest_first_ms);

        let has_room = (0..REQUEST_TIMEOUT_MS / STEP_MS).any(|_| {
            self.serve(fleet, STEP_MS);
            !self.backlog_of(at).is_long
        });
        if !has_room || !fleet.has_all_leases() {
            // The further leases can exceed what the leader can renew.
            let is_saturated = self.is_saturated(self.leader(), REQUEST_TIMEOUT_MS);
            assert!(is_saturated, "the member refuses new leases, although the leader has time");
            self.excuse(Excuse::LeasesRefused);
        }
        self.expect_quick_writes(fleet);
        self.expect_same_leader(term);
    }

    /// The members have time for a second renewal of each lease. No client may give up.
    fn hang_under_load(&mut self, fleet: &mut Fleet) {
        self.options.work_micros /= 4;
        self.serve(fleet, TTL_MS / 3);
        for member in &mut self.members {
            member.disk.hangs_until = self.now + TTL_MS;
        }
        fleet.longest_gap_ms = 0;
        self.serve(fleet, TTL_MS + TTL_MS / 3);
        let gap = fleet.longest_gap_ms;
        self.coverage.note_max("max ms without an answer while the disks hung", gap);
        assert!(gap < TTL_MS * 2 / 3, "a service had no answer for {gap} ms while the disks hung");
    }

    fn backlog_of(&self, at: usize) -> BacklogStatus {
        let member = &self.members[at];
        member.replica.as_ref().expect("the member runs").backlog(member.clock.read(self.now))
    }

    /// `Patients::answer` fails if a lease has expired.
    fn serve(&mut self, fleet: &mut Fleet, ms: u64) {
        let end = self.now + ms;
        while self.now < end {
            self.patients.answers.retain(|token, succeeded| !fleet.on_answer(*token, *succeeded, self.now));
            // As in `GrantGate`, grants wait during a long backlog, and then few run at once.
            let is_late_grant = |service: &&Service| service.has_waited && service.running_since.is_some();
            let mut late_grants = fleet.services.iter().filter(is_late_grant).count();
            let is_long: Vec<bool> = (0..self.members.len()).map(|at| self.backlog_of(at).is_long).collect();
            for (number, service) in fleet.services.iter_mut().enumerate() {
                if service.answers == 0 && service.next_at <= self.now && service.running_since.is_none() {
                    service.has_waited |= is_long[service.at];
                    if service.has_waited && (is_long[service.at] || late_grants >= LATE_GRANTS_MAX) {
                        continue;
                    }
                    late_grants += usize::from(service.has_waited);
                }
                if let Some(command) = service.next_command(lease_of(number), self.now) {
                    fleet.running.insert(self.request(service.at, |token| write_v3(token, command)), number);
                }
            }
            self.live_for(STEP_MS);
        }
    }
}

impl Fleet {
    fn add(&mut self, at: usize, habit: Habit, ttl_ms: u64, next_at: u64) {
        let (answered_at, answers, has_waited, running_since, has_next, pauses_until) = Default::default();
        self.services.push(Service {
            at,
            habit,
            ttl_ms,
            next_at,
            answered_at,
            answers,
            has_waited,
            running_since,
            has_next,
            pauses_until,
        });
    }

    /// Whether streams hold keep-alives back after slow renewals. Those will arrive in a wave.
    fn has_pauses(&self, now: u64) -> bool {
        self.services.iter().any(|service| now < service.pauses_until)
    }

    /// Whether each lease was granted and renewed.
    fn has_all_leases(&self) -> bool {
        self.services.iter().all(|service| service.answers >= 2)
    }

    /// Returns whether a service has waited for this answer.
    fn on_answer(&mut self, token: Token, succeeded: bool, now: u64) -> bool {
        let Some(number) = self.running.remove(&token) else { return false };
        let leases = self.services.len();
        let service = &mut self.services[number];
        let took = Duration::from_millis(now - service.running_since.take().expect("a renewal runs"));
        if succeeded && service.has_next && service.answered_at.is_some() {
            let ttl = Duration::from_millis(service.ttl_ms);
            let pause = pause_after_renewal(lease_of(number), took, ttl, leases);
            service.pauses_until = now + pause.as_millis() as u64;
        }
        service.has_next |= !succeeded || service.habit == Habit::Floods;
        if succeeded {
            let last = service.answered_at.replace(now).unwrap_or(now);
            self.longest_gap_ms = self.longest_gap_ms.max(now - last);
            (service.answers, service.has_waited) = (service.answers + 1, false);
            if service.habit == Habit::Floods && service.answers == 2 {
                self.longest_first_ms = self.longest_first_ms.max(now - last);
            }
            if service.habit == Habit::Repeats {
                service.next_at = now + service.ttl_ms / 3;
            }
        }
        true
    }
}

impl Service {
    fn next_command(&mut self, id: i64, now: u64) -> Option<Command> {
        if self.next_at <= now {
            self.next_at += if self.habit == Habit::Repeats { REPEAT_MS } else { self.ttl_ms / 3 };
            self.has_next = true;
        }
        if self.running_since.is_some() || !self.has_next || now < self.pauses_until {
            return None;
        }
        (self.running_since, self.has_next) = (Some(now), false);
        let grant = Command::Grant { id, ttl: self.ttl_ms.cast_signed() / 1_000 };
        Some(if self.answered_at.is_some() { Command::KeepAlive(id) } else { grant })
    }
}
