//! Injects faults at random times.

use super::World;
use quorate_core::replica::{Input, LogWrite};
use rand::RngExt as _;
use std::ops::Range;

pub(super) const PAUSE_MS: Range<u64> = 100..4_000;
pub(super) const JUMP_MS: Range<u64> = 1..10_000;
/// The operator stops this long before the end of the fault phase, so that its requests can
/// complete or time out.
const OPERATOR_STOPS_MS: u64 = 10_000;
const SLOW_MS: Range<u64> = 100..5_000;
const HANG_MS: Range<u64> = 200..9_000;
pub(super) const SPACE_MS: Range<u64> = 100..5_000;
/// Often longer than the TTL of a service.
const SHORTAGE_MS: Range<u64> = 500..12_000;

/// Time of the next fault of each kind.
#[derive(Default)]
pub(super) struct Faults {
    crash: u64,
    pause: u64,
    partition: u64,
    transfer: u64,
    clock_jump: u64,
    disk_fault: u64,
    membership: u64,
    non_member: u64,
    restore: u64,
    accident: u64,
    copy: u64,
    hang: u64,
    false_refusal: u64,
    fleet: u64,
    shortage: u64,
    users: u64,
}

impl Faults {
    pub(super) fn next_at(&self) -> u64 {
        let all = [
            self.crash,
            self.pause,
            self.partition,
            self.transfer,
            self.clock_jump,
            self.disk_fault,
            self.membership,
            self.non_member,
            self.restore,
            self.accident,
            self.copy,
            self.hang,
            self.false_refusal,
            self.fleet,
            self.shortage,
            self.users,
        ];
        all.into_iter().min().unwrap_or(u64::MAX)
    }
}

impl World {
    /// Returns whether a fault that was planned for `at` must occur now, and the time of the next
    /// one.
    fn due(&mut self, at: u64, every_ms: u64) -> (bool, u64) {
        match every_ms {
            0 => (false, u64::MAX),
            _ if at > self.now => (false, at),
            _ => (at != 0, self.now + self.rng.random_range(1..2 * every_ms)),
        }
    }

    /// Injects all faults that are due. The fault phase ends at `end`.
    pub(super) fn inject(&mut self, end: u64) {
        let target = self.rng.random_range(0..self.members.len());
        let options = self.options.clone();
        let (is_due, next) = self.due(self.faults.crash, options.crash_every_ms);
        self.faults.crash = next.min(end);
        if is_due {
            self.crash_one_or_all(target);
        }
        let (is_due, next) = self.due(self.faults.pause, options.pause_every_ms);
        self.faults.pause = next.min(end);
        if is_due && self.members[target].runs(self.now) {
            self.pause(target);
        }
        let (is_due, next) = self.due(self.faults.partition, options.partition_every_ms);
        self.faults.partition = next.min(end);
        if is_due {
            let ids = self.ids();
            self.network.partition(self.now, &ids, &mut self.rng, &mut self.coverage);
        }
        let (is_due, next) = self.due(self.faults.transfer, options.transfer_every_ms);
        self.faults.transfer = next.min(end);
        if is_due && self.members[target].runs(self.now) {
            self.coverage.note_many("leadership transfers", u64::from(self.members[target].leads()));
            self.input(target, Input::TransferLeadership);
            self.flush(target);
        }
        let (is_due, next) = self.due(self.faults.clock_jump, options.clock_jump_every_ms);
        self.faults.clock_jump = next.min(end);
        if is_due {
            self.disturb_clock(target);
        }
        let (is_due, next) = self.due(self.faults.disk_fault, options.disk_fault_every_ms);
        self.faults.disk_fault = next.min(end);
        if is_due {
            self.start_disk_fault(target);
        }
        let (is_due, next) = self.due(self.faults.membership, options.membership_every_ms);
        self.faults.membership = next.min(end);
        if is_due && self.now + OPERATOR_STOPS_MS < end {
            self.operate();
        }
        let (is_due, next) = self.due(self.faults.non_member, options.non_member_every_ms);
        self.faults.non_member = next.min(end);
        if is_due && self.members[target].runs(self.now) {
            self.receive_from_non_member(target);
        }
        let (is_due, next) = self.due(self.faults.restore, options.restore_every_ms);
        self.faults.restore = next.min(end);
        if is_due {
            self.copy_or_restore(target);
        }
        let (is_due, next) = self.due(self.faults.copy, options.accident_every_ms / 3);
        self.faults.copy = next.min(end);
        if is_due {
            self.copy_disks();
        }
        let (is_due, next) = self.due(self.faults.accident, options.accident_every_ms);
        self.faults.accident = next.min(end);
        if is_due {
            self.cause_accident();
        }
        let (is_due, next) = self.due(self.faults.hang, options.hang_every_ms);
        self.faults.hang = next.min(end);
        if is_due {
            self.hang_disks(target);
        }
        let (is_due, next) = self.due(self.faults.false_refusal, options.false_refusal_every_ms);
        self.faults.false_refusal = next.min(end);
        if is_due && self.members[target].runs(self.now) {
            self.refuse_falsely(target);
        }
        let (is_due, next) = self.due(self.faults.fleet, options.replace_every_ms);
        self.faults.fleet = next.min(end);
        if is_due {
            self.change_fleet();
        }
        let (is_due, next) = self.due(self.faults.shortage, options.shortage_every_ms);
        self.faults.shortage = next.min(end);
        if is_due {
            self.fill_disks();
        }
        let (is_due, next) = self.due(self.faults.users, options.users_every_ms);
        self.faults.users = next.min(end);
        if is_due {
            self.change_users(target);
        }
    }

    /// Machines from one image fill up together: most disks fall below their reserve, and some much further.
    fn fill_disks(&mut self) {
        let until = self.now + self.rng.random_range(SHORTAGE_MS);
        let exhausted_percent = [0, 50, 100][self.rng.random_range(0..3)];
        for member in &mut self.members {
            if self.rng.random_range(0..4) > 0 {
                member.disk.low_space_until = until;
                if self.rng.random_range(0..100) < exhausted_percent {
                    member.disk.exhausted_until = until;
                }
            }
        }
    }

    /// Lets one disk hang, or the leader's, or all of them.
    fn hang_disks(&mut self, target: usize) {
        self.coverage.note("disk hangs");
        let (kind, until) = (self.rng.random_range(0..5), self.now + self.rng.random_range(HANG_MS));
        for (at, member) in self.members.iter_mut().enumerate() {
            if [at == target, at == target, member.leads(), member.leads(), true][kind] {
                member.disk.hangs_until = until;
            }
        }
    }

    /// A member believes that the port of its leader is closed, although that may still run.
    fn refuse_falsely(&mut self, target: usize) {
        let peer = self.members[target].replica.as_ref().map_or(0, |replica| replica.status().leader);
        if peer != 0 && peer != self.members[target].id {
            self.coverage.note("false refusals");
            for input in [Input::Unreachable { peer }, Input::PortClosed { peer }, Input::Connected { peer }]
            {
                self.input(target, input);
            }
            self.flush(target);
        }
    }

    fn crash_one_or_all(&mut self, target: usize) {
        // Sometimes all members lose power at once.
        if self.rng.random_range(0..4) == 0 {
            self.coverage.note("crashes of all members");
            (0..self.members.len()).for_each(|at| self.crash(at));
        } else {
            self.crash(target);
        }
    }

    /// Stops the process while its clock continues, or suspends the machine with its clock.
    pub(super) fn pause(&mut self, target: usize) {
        let ms = self.rng.random_range(PAUSE_MS);
        let suspended = self.rng.random_range(0..3) == 0;
        self.coverage.note(if suspended { "suspensions" } else { "pauses" });
        let member = &mut self.members[target];
        member.paused_until = self.now + ms;
        if suspended {
            member.clock.suspend(self.now, self.now + ms);
        }
        self.clients.on_member_paused(target, ms);
        self.note_delay(self.now + ms);
    }

    /// Changes the rate of a member's clock. In half of the cases, the clock also jumps ahead.
    fn disturb_clock(&mut self, target: usize) {
        self.coverage.note("clock jumps");
        let clock = &mut self.members[target].clock;
        let drift = self.options.drift_permille;
        let rate = self.rng.random_range(1_000 - drift..=1_000 + drift);
        clock.set_rate(self.now, rate);
        if self.rng.random_range(0..2) == 0 {
            let ms = self.rng.random_range(JUMP_MS);
            clock.jump(self.now, ms);
            self.invariants.ttl.clock_jumped(ms);
            self.note_delay(self.now);
        }
    }

    fn start_disk_fault(&mut self, target: usize) {
        let disk = &mut self.members[target].disk;
        match self.rng.random_range(0..3) {
            0 => {
                self.coverage.note("disk slow");
                disk.slow_until = self.now + self.rng.random_range(SLOW_MS);
            }
            1 => disk.next_sync_fails = true,
            _ => {
                self.coverage.note("disk space low");
                disk.low_space_until = self.now + self.rng.random_range(SPACE_MS);
                if self.rng.random_range(0..2) == 0 {
                    disk.full_until = self.now + self.rng.random_range(SPACE_MS);
                }
                let until = disk.low_space_until.max(disk.full_until);
                self.note_delay(until);
            }
        }
    }

    /// Sometimes crashes the member between two effects. `likely` makes this ten times as likely;
    /// it is true before writes and answers. Returns `None` if the member is down.
    pub(super) fn maybe_crash_between(&mut self, at: usize, likely: bool) -> Option<()> {
        let one_in = match self.options.crash_at_effect {
            0 => return Some(()),
            n if likely => n.div_ceil(10),
            n => n,
        };
        if self.rng.random_range(0..one_in) == 0 && !self.healing {
            self.coverage.note("crashes between effects");
            self.crash(at);
        }
        self.members[at].replica.as_ref().map(|_| ())
    }

    /// Sometimes crashes the member soon after a write of a term, a vote or a snapshot. Such
    /// crashes find most bugs in which a member forgets what it promised.
    pub(super) fn maybe_crash_soon(&mut self, at: usize, write: &LogWrite, latency: u64) {
        let one_in = match self.options.crash_at_write {
            0 => return,
            n if write.install.is_some() => n.div_ceil(4),
            n if write.hard_state.is_some() => n,
            _ => return,
        };
        if self.rng.random_range(0..one_in) == 0 {
            self.members[at].crash_at = Some(self.now + self.rng.random_range(1..2 * latency + 50));
        }
    }
}
