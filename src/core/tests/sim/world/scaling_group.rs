//! A scaling group replaces one machine at a time, and waits only for a signal of each new one. That must never
//! cost the quorum, also beside the `group_faults`. Afterwards, a zone fails and returns.

use super::{TICK_MS, World};
use crate::excuses::Excuse;
use crate::invariants::durability::quorum;
use crate::options::{Group, Signal};
use quorate_core::replica::Presence;
use rand::RngExt as _;
use std::collections::VecDeque;

pub(super) const ZONES: u64 = 3;

/// The time without power for a zone that the quorum needs.
const ZONE_DOWN_MS: u64 = 5_000;

impl World {
    pub fn run_scaling_group(&mut self, group: Group) {
        let mut machines: VecDeque<u64> = (1..=self.options.members).collect();
        self.await_health(&Vec::from(machines.clone()));
        self.await_that("self-healing is on", |world| {
            world.newest_state().is_some_and(|state| state.healing.is_some())
        });
        let further: Vec<u64> =
            (0..group.further).map(|zone| self.start_in_zone(zone % ZONES, None)).collect();
        self.await_health(&further);
        machines.extend(further);

        self.restart_standby();
        if self.rng.random_range(0..6) == 0 {
            self.slow_down_all_disks();
        }

        for _ in 0..group.replacements {
            let old = machines.pop_front().expect("the group has machines");
            let zone = self.zone_of(old);
            if !group.starts_first {
                self.end_machine(old, group.kills);
            }
            self.disturb_update(if group.starts_first { old } else { machines[0] });
            let has_old_address = !group.starts_first && self.rng.random_range(0..4) == 0;
            let new = self.start_in_zone(zone, has_old_address.then_some(old));
            self.pause_newcomer(new, group.signal);
            self.await_that(&format!("machine {new} gives its signal"), |world| {
                world.gives_signal(new, group.signal)
            });
            self.check_stalled_voter();
            self.step_for(group.pause_ms);
            if group.starts_first {
                self.end_machine(old, group.kills);
            }
            machines.push_back(new);
            self.coverage.note("replacements");
        }
        self.repair_disk();
        self.machines.blocked_client_port = None;
        if self.has_zones() && self.options.members == ZONES {
            self.lose_and_regain_zone(&Vec::from(machines));
        }
    }

    /// The other zones take all places while one is down. When it returns, it must get a vote again.
    fn lose_and_regain_zone(&mut self, machines: &[u64]) {
        let has_vote_in = |world: &Self, zone| {
            let Some(state) = world.newest_state() else { return false };
            let is_there = |id: &u64| world.zone_of(*id) == zone && !world.operator.lost.contains(id);
            state.membership.voters.len() as u64 == ZONES && state.membership.voters.iter().any(is_there)
        };
        let in_zone: Vec<u64> = machines.iter().copied().filter(|id| self.zone_of(*id) == 2).collect();
        loop {
            self.await_that("each zone has a vote", |world| (0..ZONES).all(|zone| has_vote_in(world, zone)));
            if self.has_quorum_without(&in_zone) {
                break;
            }
            self.switch_off_and_on(&in_zone);
        }
        for id in in_zone {
            self.end_machine(id, true);
        }
        let count = self.options.members_max.min(6);
        let others: Vec<u64> = (0..count).map(|zone| self.start_in_zone(zone % 2, None)).collect();
        self.await_health(&others);
        self.await_that("the lost zone has no place", |world| {
            world.newest_state().is_some_and(|state| state.members.keys().all(|id| world.zone_of(*id) != 2))
        });
        // The machines that wait take the free places.
        self.step_for(7_000);

        if self.rng.random_range(0..2) == 0 {
            self.start_unreachable_machine(2);
        }
        self.start_in_zone(2, None);
        self.await_that("the zone has a vote again", |world| has_vote_in(world, 2));
        let members = self.newest_state().map_or(0, |state| state.members.len() as u64);
        assert!(members <= self.options.members_max.max(ZONES + 1) + ZONES, "there are {members} members");
        self.coverage.note("zones that returned");
    }

    /// Whether the other machines are a quorum of the voters that they know. They may not know of the last vote transfer yet.
    fn has_quorum_without(&self, gone: &[u64]) -> bool {
        let stays = |id: &u64| !gone.contains(id) && !self.operator.lost.contains(id);
        let others = self.members.iter().filter(|member| stays(&member.id));
        let states = others.filter_map(|member| Some(member.replica.as_ref()?.state()));
        states.max_by_key(|state| state.applied).is_some_and(|state| quorum(&state.membership, stays))
    }

    /// Without a quorum, the cluster only promises to continue when the members return.
    fn switch_off_and_on(&mut self, machines: &[u64]) {
        for at in machines.iter().map(|id| (id - 1) as usize) {
            if self.members[at].replica.is_some() {
                self.stop(at, self.now + ZONE_DOWN_MS, true);
            }
        }
        self.step_for(ZONE_DOWN_MS);
        self.await_health(machines);
        self.excuse(Excuse::ZoneFailedDuringTransfer);
    }

    pub(super) fn start_in_zone(&mut self, zone: u64, at_address_of: Option<u64>) -> u64 {
        let id = self.add_machine();
        self.fleet.zones.insert(id, zone);
        if let Some(address) = at_address_of.map(|old| self.address_of(old)) {
            self.machines.strangers.remove(&address);
            self.machines.addresses.insert(id, address);
        }
        self.start_machine(id);
        id
    }

    /// Ends a machine for good, with SIGKILL or with SIGTERM. Another cluster may get its address at once.
    pub(super) fn end_machine(&mut self, id: u64, kills: bool) {
        let at = (id - 1) as usize;
        if kills || self.members[at].replica.is_none() {
            self.operator.lost.insert(id);
            let is_silent = self.rng.random_range(0..4) != 0;
            self.stop(at, u64::MAX, is_silent);
            self.members[at].stopped = true;
        } else {
            self.begin_departure(at, Presence::Stopping, true);
            // The machine may begin to forward instead, and then stops at once.
            self.await_that("the machine has stopped", |world| world.members[at].replica.is_none());
            self.operator.lost.insert(id);
            self.members[at].stopped = true;
        }
        if self.rng.random_range(0..2) == 0 {
            self.machines.strangers.insert(self.address_of(id));
        }

        let state = self.newest_state().expect("a member has the data");
        let stores =
            |voter: &u64| !self.operator.lost.contains(voter) && self.group_faults.stalled != Some(*voter);
        assert!(
            quorum(&state.membership, stores),
            "the end of machine {id} has cost the quorum of {:?}",
            state.membership
        );
        self.repair_disk();
    }

    pub(super) fn await_health(&mut self, ids: &[u64]) {
        for id in ids {
            self.await_that(&format!("machine {id} is healthy"), |world| {
                world.gives_signal(*id, Signal::Health)
            });
        }
    }

    pub(super) fn await_that(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        assert!(self.comes_true(holds), "not in time: {what}");
    }

    fn comes_true(&mut self, holds: impl Fn(&Self) -> bool) -> bool {
        let start = self.now.max(self.machines.service_down_until);
        let deadline = start + self.options.remove_delay_ms + 2 * self.options.vote_delay_ms + 20_000;
        while !holds(self) && self.now < deadline {
            self.step(self.now + TICK_MS);
        }
        holds(self)
    }
}
