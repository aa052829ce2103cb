//! The phases of a run. During the faults, all invariants must hold. Then a healed majority must
//! make progress. Finally, all members of the healed cluster must reach the same state.

use super::{TICK_MS, World};
use crate::invariants::same_state::SameState;
use quorate_core::replica::{Participation, Replica};
use raft::eraftpb::EntryType;
use rand::RngExt as _;
use std::collections::BTreeSet;

/// A write without an answer is sent to another member after this time, because a member that
/// cannot receive messages of the leader cannot serve its clients.
const RETRY_MS: u64 = 2_000;

impl World {
    /// Runs with all faults that the options allow.
    pub fn run_faults(&mut self, ms: u64) {
        let end = self.now + ms;
        while self.now < end {
            self.inject(end);
            self.step(self.faults.next_at().min(end));
        }
    }

    /// Heals a majority of the voters. The other members are down, partitioned, or partly
    /// partitioned. A write must succeed within a time limit.
    pub fn heal_majority(&mut self) {
        let Some(mut ids) = self.agreed_voters() else {
            self.coverage.note("no majority healed: membership change in progress");
            return;
        };
        let mut core = BTreeSet::new();
        let count = ids.len() / 2 + 1;
        while core.len() < count {
            core.insert(ids.swap_remove(self.rng.random_range(0..ids.len())));
        }
        let kind = self.rng.random_range(0..3);
        if !ids.is_empty() {
            let names = [
                "majority healed, rest down",
                "majority healed, rest partitioned",
                "majority healed, rest partly partitioned",
            ];
            self.coverage.note(names[kind]);
        }
        self.end_faults();
        let all = self.ids();
        let salt = self.rng.random_range(0..1 << 16);
        let apart = |a: u64, b: u64| kind != 2 || (salt >> ((a * 5 + b * 3) % 16)) & 1 == 0;
        self.network.heal_among(self.now, &core, apart, &all, &mut self.rng);
        for at in 0..self.members.len() {
            let in_core = core.contains(&self.members[at].id);
            self.reachable[at] = in_core;
            if in_core {
                self.heal_member(at);
            } else if kind == 0 {
                self.crash(at);
                self.members[at].down_until = u64::MAX;
            }
        }
        let took = self.wait_for_write().unwrap_or_else(|problem| panic!("a healed majority {problem}"));
        self.coverage.note_max("max ms until a healed majority accepted a write", took);
    }

    /// Ends all faults. All requests must then complete, and all members must reach the same state.
    pub fn heal_and_converge(&mut self) {
        self.network.heal(self.now, &mut self.rng);
        self.end_faults();
        for at in 0..self.members.len() {
            self.heal_member(at);
            self.reachable[at] = true;
        }
        if self.has_accidents() {
            self.meet_after_accidents();
        }
        self.clients.stop();
        match self.converge() {
            _ if self.may_have_forked => {}
            Ok(()) => self.check_end(),
            Err(_) if self.has_lost_quorum() => self.coverage.note("runs without a quorum"),
            Err(problem) => panic!("a healed cluster {problem}"),
        }
    }

    fn converge(&mut self) -> Result<(), String> {
        let took = self.wait_until_converged()?;
        self.coverage.note_max("max ms until a healed cluster converged", took);
        if self.heals() {
            self.check_no_flapping();
        }
        self.wait_for_write()?;
        self.step_for(1_000);
        // Late requests may have changed the state since then.
        self.wait_until_converged().map(drop)
    }

    fn wait_until_converged(&mut self) -> Result<u64, String> {
        let (healed, ms) = (self.now, self.converge_ms_max());
        loop {
            self.step(self.now + TICK_MS);
            let unfinished = self.unfinished();
            if self.now >= healed + ms || self.may_have_forked {
                return Err(format!("did not converge in {ms} ms: {unfinished}"));
            }
            if unfinished.is_empty() {
                return Ok(self.now - healed);
            }
        }
    }

    /// Returns the voters if all of them have applied the same membership and no machine is lost.
    /// Otherwise it is unclear which members are a quorum.
    fn agreed_voters(&self) -> Option<Vec<u64>> {
        // A member that was restored from a copy does not vote until it has caught up.
        // One with an objection waits for the member that objects.
        let waits = |member: &crate::member::Member| member.restored || !member.disk.objectors.is_empty();
        if self.members.iter().any(waits)
            || !self.operator.lost.is_empty()
            || self.may_have_forked
            || self.heals()
        {
            return None;
        }
        if self.options.membership_every_ms == 0 && !self.has_accidents() {
            return Some(self.ids());
        }
        let newest = self.newest_state()?;
        let voters = newest.membership.voters.clone();
        // No learner may be waiting for a vote, and no log may contain an unapplied change.
        let agrees = |id: &u64| {
            let Some(replica) = &self.members[(*id - 1) as usize].replica else { return false };
            let state = replica.state();
            let is_changing = replica.log_entries().iter().any(|entry| {
                entry.index > state.applied.index && entry.get_entry_type() != EntryType::EntryNormal
            });
            state.membership == newest.membership && state.membership.learners.is_empty() && !is_changing
        };
        let is_stable =
            !voters.is_empty() && voters.iter().all(agrees) && !self.operator.is_waiting(self.now);
        is_stable.then_some(voters)
    }

    /// Returns the members that must reach the same state: those of the newest membership, without
    /// lost machines.
    pub(super) fn expected_members(&self) -> Vec<usize> {
        let newest = self.newest_state().map(|state| state.members.keys().copied().collect::<Vec<u64>>());
        let newest = newest.unwrap_or_default();
        // A member that knows none of the current members cannot return without an operator. Nor can
        // a suspended one, if no listed member is left to end the suspension. With self-healing, the token
        // leads it to the others.
        let knows_some = |id: u64| {
            let (member, lost) = (&self.members[(id - 1) as usize], &self.operator.lost);
            let Some(replica) = &member.replica else { return true };
            let (roster, takes_part) = (replica.roster(), replica.participation() == Participation::Full);
            let knows = |other: &u64| {
                roster.members.contains_key(other) || (takes_part && roster.get(*other).is_some())
            };
            let mut others = newest.iter().filter(|other| **other != id && !lost.contains(other));
            let is_alone = takes_part && replica.state().membership.voters == [id];
            member.disk.objectors.is_disjoint(lost) && (newest.len() == 1 || is_alone || others.any(knows))
        };
        let expected = newest
            .iter()
            .copied()
            .filter(|id| !self.operator.lost.contains(id) && !self.is_suspended_by_lost_liar(*id))
            .filter(|id| self.heals() || knows_some(*id));
        expected.map(|id| (id - 1) as usize).collect()
    }

    /// Describes why a healed cluster has not converged yet; empty if it has.
    fn unfinished(&self) -> String {
        if let Some(problem) = self.heals().then(|| self.unhealed()).flatten() {
            return problem;
        }
        let expected = self.expected_members();
        let states = || expected.iter().map(|at| self.members[*at].replica.as_ref().map(Replica::state));
        let applied: BTreeSet<_> = states().map(|s| s.map(|s| s.applied)).collect();
        if applied.len() != 1 || applied.contains(&None) {
            return format!("applied {applied:?}");
        }
        if expected.iter().any(|at| self.members[*at].view.is_none()) {
            return "a member has no keys".into();
        }
        if !self.clients.idle() {
            return "some requests are unanswered".into();
        }
        for state in states().flatten() {
            if state.store.ttl_count() > 0 {
                return format!("{} keys should have expired", state.store.ttl_count());
            }
            if state.store.lease_count() > 0 {
                return format!("{} leases should have expired", state.store.lease_count());
            }
            let awaits_vote = |id: &u64| state.members.get(id).is_none_or(|info| !info.standby);
            if state.membership.learners.iter().any(awaits_vote) && self.operator.lost.is_empty() {
                return format!("learners have no vote: {:?}", state.membership);
            }
        }
        let last = self.invariants.history.last_index();
        // A removed member that does not know of its removal receives no new events.
        let receives_events = |at: usize| expected.contains(&at);
        if self.watchers.iter().any(|w| w.at.is_none_or(receives_events) && w.next() != last + 1) {
            return "watchers have not received all events".into();
        }
        let newest = self.newest_state();
        let listed =
            |m: &&crate::member::Member| newest.is_some_and(|state| state.members.contains_key(&m.id));
        if let Some(member) = self.members.iter().filter(listed).find(|m| m.removed) {
            return format!("member {} stopped as if it was removed", member.id);
        }
        let is_unaware = |m: &&crate::member::Member| {
            let Some(replica) = &m.replica else { return false };
            if replica.participation() != Participation::Full {
                return false;
            }
            let is_removed = newest.is_some_and(|state| {
                state.removed.contains(&m.id) || !(self.heals() || state.members.contains_key(&m.id))
            });
            let knows_some = |at: &usize| replica.state().members.contains_key(&(*at as u64 + 1));
            // Two removed members that do not know of their removal may confirm each other's
            // membership.
            let confirms = |other: &crate::member::Member| {
                let full = |r: &Replica| r.participation() == Participation::Full;
                other.id != m.id
                    && !expected.contains(&((other.id - 1) as usize))
                    && replica.state().members.contains_key(&other.id)
                    && other.replica.as_ref().is_some_and(full)
            };
            (is_removed || self.operator.lost.contains(&m.id))
                && expected.iter().any(knows_some)
                && !self.members.iter().any(confirms)
        };
        self.members
            .iter()
            .find(is_unaware)
            .map_or_else(String::new, |m| format!("member {} does not know that it was removed", m.id))
    }

    fn end_faults(&mut self) {
        self.healing = true;
        (self.options.install_ms, self.options.crash_at_write) = (0, 0);
        self.options.sync_ms = self.options.sync_ms.min(10);
        self.options.load_ms = self.options.load_ms.min(100);
        self.options.checkpoint_ms = self.options.checkpoint_ms.min(10);
    }

    fn heal_member(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.paused_until = 0;
        member.down_until = 0;
        member.crash_at = None;
        member.holds_until = 0;
        member.clock.resume(self.now);
        member.disk.heal(self.now);
    }

    /// Enough time for ten elections, a slow fsync and a pending request.
    fn majority_ms_max(&self) -> u64 {
        20 * self.options.election_ticks * TICK_MS + 20_000
    }

    /// Also allows for the longest TTL that clients use, on the slowest clock.
    fn converge_ms_max(&self) -> u64 {
        self.majority_ms_max() + 10_000
    }

    /// Sends writes until one succeeds. Returns how long it took, in milliseconds.
    fn wait_for_write(&mut self) -> Result<u64, String> {
        let (begun, within) = (self.now, self.majority_ms_max());
        let before = self.clients.written;
        self.clients.stop();
        let mut retry_at = 0;
        while self.clients.written == before {
            if retry_at <= self.now || self.clients.idle() {
                retry_at = self.now + RETRY_MS;
                self.clients.force_write(self.now);
            }
            self.step(self.now + TICK_MS);
            if self.now >= begun + within {
                return Err(format!("accepted no write within {within} ms"));
            }
        }
        Ok(self.now - begun)
    }

    pub(super) fn step_for(&mut self, ms: u64) {
        let end = self.now + ms;
        while self.now < end {
            self.step(end);
        }
    }

    fn check_end(&mut self) {
        let expected = self.expected_members().into_iter().filter_map(|at| self.members[at].replica.as_ref());
        let states: Vec<_> = expected.map(Replica::state).collect();
        for state in &states {
            self.invariants.history.check_final(&state.store);
            self.invariants.revisions.check_final(&state.store);
            self.invariants.linearizable.check_final(state.store.index());
        }
        if !self.options.black_box {
            SameState::check_final(states.into_iter());
        }
    }
}
