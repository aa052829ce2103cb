//! An operator of a fleet who errs. A run has up to three of the errors below. Afterwards, all machines
//! start and meet, and two clusters that can find each other must both report that.

use super::machines::url_of;
use super::{TICK_MS, World};
use crate::excuses::Excuse;
use crate::member::Member;
use crate::options::{Error, Errors};
use quorate_core::replica::{Recovery, Replica};
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use std::collections::BTreeMap;

/// Time in which healed members start, elect their leaders, and look for other clusters.
const MEETING_MS: u64 = 12_000;

/// Further time until two clusters must have reported each other.
const REPORT_MS: u64 = 20_000;

/// The usual time between two writes.
pub(super) const WRITE_EVERY_MS: u64 = 300;

#[derive(Default)]
pub(super) struct Effects {
    /// Links that stay cut, whatever the random partitions do.
    cuts: Vec<(u64, u64)>,
    /// All recoveries, with the ids of their members.
    pub(super) recoveries: Vec<(u64, Recovery)>,
    /// When each member has saved the dispute of each recovery.
    pub(super) disputed_at: BTreeMap<(u64, u64), u64>,
}

impl World {
    pub fn run_errors(&mut self, errors: Errors) {
        self.form_fleet();
        for number in 0..self.rng.random_range(1..=3) {
            let error =
                if number == 0 { errors.first } else { *Error::ALL.choose(&mut self.rng).expect("errors") };
            self.trace.note_debug(self.now, 0, &error);
            match error {
                Error::EmptiesList if errors.has_list => self.empty_list(),
                Error::LosesQuorum if errors.is_calm && number == 0 => self.recover_by_the_book(),
                Error::LosesQuorum | Error::EmptiesList => self.recover_at_random(),
                Error::MissesRecovery if !errors.has_list => self.miss_recovery(),
                Error::RecoversMinority | Error::MissesRecovery => self.recover_minorities(),
                Error::LeavesFlag => self.leave_flag(),
            }
            self.live_up_to(5_000);
        }

        self.heal_all();
        self.step_for(MEETING_MS);
        self.check_copies();
        self.check_alarms();
        self.check_followers();
        let leaders = self.leaders();
        match leaders.choose(&mut self.rng) {
            Some(keeper) => self.keep_cluster_of(*keeper),
            None => self.recover_and_converge(),
        }
    }

    /// The ledger begins with the bootstrap, and the faults begin when the fleet is complete.
    fn form_fleet(&mut self) {
        self.clients.stop();
        let crashes = (self.options.crash_at_write, self.options.crash_at_effect);
        (self.options.crash_at_write, self.options.crash_at_effect) = (0, 0);
        self.step_for(TICK_MS);
        self.write_to_ledger();
        self.await_that("self-healing is on", |world| {
            world.newest_state().is_some_and(|state| state.healing.is_some())
        });
        let count = self.rng.random_range(2..=4).max(self.options.members.min(3) + 1);
        let further: Vec<u64> = (0..count).map(|_| self.add_machine()).collect();
        for id in further {
            self.start_machine(id);
        }
        self.step_for(4_000);
        (self.options.crash_at_write, self.options.crash_at_effect) = crashes;
        self.live_up_to(5_000);
    }

    fn live_up_to(&mut self, ms: u64) {
        let ms = self.rng.random_range(0..ms);
        self.live_and_write(ms, WRITE_EVERY_MS);
    }

    pub(super) fn live_and_write(&mut self, ms: u64, write_every_ms: u64) {
        let has_faults = self.options.errors.is_some_and(|errors| !errors.is_calm);
        let (end, mut write_at) = (self.now + ms, self.now);
        while self.now < end {
            if has_faults {
                self.inject(u64::MAX);
            }
            for (from, to) in &self.errors.cuts {
                self.network.cut(*from, *to);
            }
            if write_at <= self.now {
                write_at = self.now + write_every_ms;
                self.write_to_ledger();
            }
            self.step(end.min(write_at).min(if has_faults { self.faults.next_at() } else { end }));
        }
    }

    /// The members that run, in a random order.
    pub(super) fn running(&mut self) -> Vec<usize> {
        let mut running: Vec<usize> =
            (0..self.members.len()).filter(|at| self.members[*at].replica.is_some()).collect();
        running.shuffle(&mut self.rng);
        running
    }

    fn leaders(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|at| self.members[*at].leads()).collect()
    }

    fn switch_off(&mut self, at: usize) {
        if self.members[at].replica.is_some() {
            self.stop(at, u64::MAX, true);
        }
        (self.members[at].down_until, self.members[at].must_recover) = (u64::MAX, None);
    }

    /// Switches off a majority of the voters of any cluster. They keep their disks.
    pub(super) fn switch_off_quorum(&mut self) -> Vec<usize> {
        let Some(any) = self.leaders().into_iter().chain(self.running()).next() else { return vec![] };
        let mut voters = self.state_of(any).membership.voters.clone();
        voters.shuffle(&mut self.rng);
        voters.truncate(voters.len() / 2 + 1);
        let off: Vec<usize> = voters.into_iter().map(|id| (id - 1) as usize).collect();
        for at in &off {
            self.switch_off(*at);
        }
        off
    }

    /// Starts each of these machines at any moment of the next time.
    fn switch_on_within(&mut self, machines: &[usize], ms: u64) {
        for at in machines {
            self.members[*at].down_until = self.now + self.rng.random_range(1..ms);
        }
    }

    /// The operator repeats the command on any machines, while the lost voters may start at any moment.
    fn recover_at_random(&mut self) {
        let off = self.switch_off_quorum();
        if self.rng.random_range(0..4) != 0 {
            self.switch_on_within(&off, 3 * self.stranded_ms());
        }
        for _ in 0..4 {
            self.live_up_to(self.stranded_ms());
            let mut machines = self.running();
            machines.truncate(self.rng.random_range(1..6));
            self.recover(&machines);
        }
    }

    /// One or two small groups are cut off, and the operator recovers each of them.
    fn recover_minorities(&mut self) {
        let mut running = self.running();
        let mut cut_off = Vec::new();
        for _ in 0..self.rng.random_range(1..=2) {
            let group = running.split_off(running.len().saturating_sub(self.rng.random_range(1..=2)));
            self.cut_off(&group);
            cut_off.extend(group);
        }
        self.live_and_write(self.stranded_ms(), WRITE_EVERY_MS);
        if !self.recover(&cut_off).is_empty() {
            self.coverage.note("recoveries in a partition");
        }
        self.live_up_to(8_000);
        self.end_cuts();
    }

    fn cut_off(&mut self, group: &[usize]) {
        let (inside, outside): (Vec<u64>, Vec<u64>) =
            self.ids().into_iter().partition(|id| group.contains(&((id - 1) as usize)));
        for a in inside {
            self.errors.cuts.extend(outside.iter().flat_map(|b| [(a, *b), (*b, a)]));
        }
    }

    fn end_cuts(&mut self) {
        self.errors.cuts.clear();
        self.network.reconnect(self.now, &mut self.rng);
    }

    /// One member is switched off while another one is recovered needlessly, and gets a new machine. The first
    /// member returns while only new machines run, so it must learn of the dispute from a stranger.
    fn miss_recovery(&mut self) {
        let mut running = self.running();
        running.sort_by_key(|at| self.state_of(*at).membership.voters.contains(&(*at as u64 + 1)));
        let [absent, survivor, _, ..] = running[..] else { return };
        self.switch_off(absent);
        let new = self.add_machine();
        let new_at = (new - 1) as usize;
        self.cut_off(&[survivor, new_at]);
        self.live_and_write(self.stranded_ms(), WRITE_EVERY_MS);
        self.recover(&[survivor]);
        self.live_and_write(1_000, WRITE_EVERY_MS);
        self.machines.follows.insert(new, vec![url_of(self.address_of(survivor as u64 + 1))]);
        self.start_machine(new);
        self.live_and_write(2_000, WRITE_EVERY_MS);
        self.end_cuts();
        self.live_and_write(4_000, WRITE_EVERY_MS);

        let mut known = self.running();
        known.retain(|at| *at < new_at);
        for at in &known {
            self.switch_off(*at);
        }
        self.switch_on_within(&[absent], 1_000);
        self.live_and_write(3_000, WRITE_EVERY_MS);
        self.switch_on_within(&known, 1_000);
    }

    /// The operator uses `-force-new-cluster`, and leaves it in the settings. Later, that machine restarts.
    fn leave_flag(&mut self) {
        let off = self.switch_off_quorum();
        self.live_up_to(3_000);
        let mut others = self.running();
        let has_data = |at: &usize| self.state_of(*at).applied.index > 1 && !self.members[*at].has_flag;
        let Some(forced) = others.iter().position(has_data).map(|number| others.remove(number)) else {
            return;
        };
        self.stop_in_order(forced);
        self.members[forced].has_flag = true;
        if self.rng.random_range(0..4) == 0 {
            self.switch_on_within(&off, 10_000);
        } else {
            others.into_iter().chain(off).for_each(|at| self.empty_machine(at));
        }
        self.live_and_write(8_000, WRITE_EVERY_MS);
        if self.members[forced].replica.is_none() {
            return;
        }

        let before = self.state_of(forced).foundings.clone();
        let has_others = self.state_of(forced).members.len() > 1;
        self.stop_in_order(forced);
        self.live_and_write(2_000, WRITE_EVERY_MS);
        if let Some(replica) = self.members[forced].replica.as_ref().filter(|_| has_others) {
            assert_eq!(replica.state().foundings, before, "a restart has split the cluster");
            self.coverage.note("restarts with a left-over flag");
        }
    }

    pub(super) fn empty_machine(&mut self, at: usize) {
        let id = self.members[at].id;
        if !self.operator.lost.contains(&id) {
            self.lose(at);
            let new = self.add_machine_at(id);
            self.start_machine(new);
        }
    }

    /// All machines of the list start empty, and found a second cluster. Often the first one has dropped
    /// them before, is switched off meanwhile, and returns when the second one has a longer log.
    fn empty_list(&mut self) {
        let listed = |world: &Self| -> Vec<usize> {
            let ids = world.living().map(|member| member.id).filter(|id| world.is_in_list(*id));
            ids.map(|id| (id - 1) as usize).collect()
        };
        if self.rng.random_range(0..4) != 0 {
            for at in listed(self) {
                self.switch_off(at);
                self.live_and_write(self.options.vote_delay_ms + 3_000, WRITE_EVERY_MS);
            }
            self.live_and_write(self.options.remove_delay_ms, WRITE_EVERY_MS);
        }
        let mut old = self.running();
        old.retain(|at| !self.is_in_list(self.members[*at].id));
        let old_term = old.iter().map(|at| self.status_of(*at).term).max().unwrap_or(0);
        if self.rng.random_range(0..4) == 0 {
            old.clear();
        }
        for at in &old {
            self.switch_off(*at);
        }
        for at in listed(self) {
            self.empty_machine(at);
        }

        self.live_and_write(4_000, WRITE_EVERY_MS);
        for _ in 0..old_term.min(6) {
            self.restart_leaders();
        }
        self.live_and_write(5_000, 20);
        self.running().into_iter().for_each(|at| self.stop_in_order(at));
        let gap_ms = *[300, 3_000, 6_000].choose(&mut self.rng).expect("gaps");
        for at in old {
            self.live_and_write(gap_ms, WRITE_EVERY_MS);
            self.members[at].down_until = self.now;
        }
    }

    fn restart_leaders(&mut self) {
        self.leaders().into_iter().for_each(|at| self.stop_in_order(at));
        self.live_and_write(2 * self.options.election_ticks * TICK_MS, WRITE_EVERY_MS);
    }

    fn check_alarms(&mut self) {
        let deadline = self.now + REPORT_MS;
        loop {
            let leaders = self.leaders();
            let is_silent = |at: &usize| {
                !self.cluster_of(*at).any(|member| member.replica.as_ref().and_then(Replica::split).is_some())
            };
            let silent: Vec<usize> = leaders.iter().copied().filter(is_silent).collect();
            let mut pairs = silent.iter().flat_map(|a| leaders.iter().map(move |b| (*a, *b)));
            let Some((a, b)) =
                pairs.find(|(a, b)| a != b && (self.can_find(*a, *b) || self.can_find(*b, *a)))
            else {
                if leaders.len() > 1 && silent.is_empty() {
                    self.coverage.note("clusters that report each other");
                } else if leaders.len() > 1 {
                    self.excuse(Excuse::ClustersNeverMeet);
                }
                return;
            };
            assert!(self.now < deadline, "the cluster of member {} does not report that of {}", a + 1, b + 1);
            self.step_for(5 * TICK_MS);
        }
    }

    fn cluster_of(&self, leader: usize) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| self.belongs_to(member, leader))
    }

    /// Whether the cluster of one leader lists a member of another one, or its token or list leads there.
    fn can_find(&self, leader: usize, other: usize) -> bool {
        let searches = self.state_of(leader).healing.is_some_and(|healing| healing.is_on);
        self.cluster_of(other).any(|member| {
            self.state_of(leader).members.contains_key(&member.id)
                || (searches && (!self.has_list() || self.is_in_list(member.id)))
        })
    }
}
