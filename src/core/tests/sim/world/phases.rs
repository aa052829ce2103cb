//! The phases of a run. During the faults, all invariants must hold. Then a healed majority must
//! make progress. Finally, all members of the healed cluster must reach the same state.

use super::{TICK_MS, World};
use crate::excuses::Excuse;
use crate::invariants::same_state::SameState;
use quorate_core::replica::{MemberChange, Presence, Replica};
use raft::eraftpb::EntryType;
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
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
        self.run_majority(Excuse::UnclearMajority);
    }

    /// Returns the majority. Counts `if_unclear` instead, unless enough voters agree on the membership.
    fn run_majority(&mut self, if_unclear: Excuse) -> Option<BTreeSet<u64>> {
        let (mut ids, voters) = self.agreed_voters().unwrap_or_default();
        let count = voters / 2 + 1;
        if ids.len() < count {
            self.excuse(if_unclear);
            return None;
        }
        let mut core = BTreeSet::new();
        while core.len() < count {
            core.insert(ids.swap_remove(self.rng.random_range(0..ids.len())));
        }
        let kind = self.rng.random_range(0..3);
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
        let took = match self.wait_for_write() {
            Ok(took) => took,
            Err(_) if self.may_have_forked => return None,
            // A larger majority must refute the lie itself.
            Err(_) if count == 1 && core.iter().all(|id| self.is_suspended_by_lie(*id)) => {
                self.excuse(Excuse::OnlyVoterDeceived);
                return None;
            }
            Err(problem) => panic!("a healed majority {problem}"),
        };
        self.coverage.note_max("max ms until a healed majority accepted a write", took);

        // The phase counts only if the write has done without a living voter.
        let runs = |id: &u64| self.members[(id - 1) as usize].replica.is_some();
        assert!(kind != 0 || !ids.iter().any(runs), "a voter outside the majority has started");
        if !ids.is_empty() {
            let names = [
                "majority healed, rest down",
                "majority healed, rest partitioned",
                "majority healed, rest partly partitioned",
            ];
            self.coverage.note(names[kind]);
            self.coverage.note("majority healed, a voter left out");
        }
        Some(core)
    }

    /// Runs that phase in a cluster that has converged, if it was skipped. A fleet always repeats it. Right
    /// after the faults, its living voters are nearly always a bare majority, so that none can be left out.
    pub fn reduce_to_majority(&mut self) {
        let is_due = self.options.replace_every_ms > 0 || self.excuses.has(Excuse::UnclearMajority);
        if is_due
            && !self.may_have_forked
            && let Some(majority) = self.run_majority(Excuse::NoMajorityAtEnd)
        {
            self.take_voter_from(&majority);
        }
    }

    /// A voter of a bare majority leaves, or the operator removes it. That must fail if the others are no quorum,
    /// which `invariants::roll_calls` checks.
    fn take_voter_from(&mut self, majority: &BTreeSet<u64>) {
        let id = *majority.iter().choose(&mut self.rng).expect("a majority has a voter");
        let at = (id - 1) as usize;
        if self.heals() {
            self.begin_departure(at, Presence::Leaving, true);
        } else {
            self.change(at, MemberChange::Remove { id });
        }
        self.step_for(3 * self.options.election_ticks * TICK_MS);
    }

    pub(super) fn heal_all(&mut self) {
        self.network.heal(self.now, &mut self.rng);
        self.end_faults();
        for at in 0..self.members.len() {
            self.heal_member(at);
            self.reachable[at] = true;
        }
    }

    /// Ends all faults. All requests must then complete, and all members must reach the same state.
    pub fn heal_and_converge(&mut self) {
        self.heal_all();
        if self.has_accidents() {
            self.meet_after_accidents();
        }
        self.clients.stop();
        match self.converge() {
            _ if self.may_have_forked => {}
            Ok(()) => self.check_end(),
            Err(problem) => {
                assert!(self.excuse_lost_quorum(), "a healed cluster {problem}");
                self.recover_and_converge();
            }
        }
    }

    fn converge(&mut self) -> Result<(), String> {
        let took = self.wait_until_converged()?;
        self.coverage.note_max("max ms until a healed cluster converged", took);
        if self.heals() {
            self.check_votes_rest();
        }
        self.wait_for_write()?;
        self.step_for(1_000);
        // Late requests may have changed the state since then.
        self.wait_until_converged().map(drop)
    }

    /// Returns the voters that stay, and the number of all voters. They must have applied the same membership,
    /// because it is otherwise unclear which members are a quorum.
    fn agreed_voters(&self) -> Option<(Vec<u64>, usize)> {
        // A member that was restored from a copy does not vote until it has caught up.
        // One with an objection waits for the member that objects.
        let waits = |member: &crate::member::Member| member.restored || !member.disk.objectors.is_empty();
        if self.living().any(waits) || self.may_have_forked {
            return None;
        }
        if self.heals() {
            return Some((self.settled_voters()?, self.votes.membership().voters.len()));
        }
        if self.options.membership_every_ms == 0 && !self.has_accidents() {
            return Some((self.ids(), self.members.len()));
        }
        let newest = self.newest_state()?;
        let stays = |id: &u64| !self.operator.lost.contains(id);
        let voters: Vec<u64> = newest.membership.voters.iter().copied().filter(stays).collect();
        // No learner may be waiting for a vote, and no log may contain an unapplied change.
        let agrees = |id: &u64| {
            let Some(replica) = &self.members[(*id - 1) as usize].replica else { return false };
            let state = replica.state();
            let is_changing = replica.log_entries().iter().any(|entry| {
                entry.index > state.applied.index && entry.get_entry_type() != EntryType::EntryNormal
            });
            state.membership == newest.membership && !is_changing
        };
        let awaits_vote = |id: &u64| stays(id) && !newest.members[id].standby;
        let is_stable = !newest.membership.learners.iter().any(awaits_vote)
            && voters.iter().all(agrees)
            && !self.operator.is_waiting(self.now);
        is_stable.then_some((voters, newest.membership.voters.len()))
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
    pub(super) fn converge_ms_max(&self) -> u64 {
        self.majority_ms_max() + 10_000
    }

    /// Sends writes until one succeeds. Returns how long it took, in milliseconds.
    fn wait_for_write(&mut self) -> Result<u64, String> {
        let (begun, within) = (self.now, self.majority_ms_max());
        // An earlier write may have been committed already.
        let first = self.clients.next_token();
        self.clients.stop();
        let mut retry_at = 0;
        while self.clients.newest_written < Some(first) {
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
        let expected = self
            .expected_members(self.excuses)
            .into_iter()
            .filter_map(|at| self.members[at].replica.as_ref());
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
