//! The end of a run that has lost its quorum, or has several clusters. An operator follows the manual,
//! and one cluster must remain with all its keys.

use super::{TICK_MS, World};
use crate::excuses::Excuse;
use crate::invariants::same_state::SameState;
use crate::member::Member;
use bytes::Bytes;
use quorate_core::fleet::{Judgement, Verdict};
use quorate_core::replica::{MemberChange, Participation, Replica, State};
use quorate_core::store::Key;
use std::cmp::Reverse;

/// Time for a survey at its longest interval, on a slow clock.
const SURVEY_INTERVAL_MS: u64 = 3_000;

/// Nothing expires for this long after a recovery, if a machine that answered gets no place.
const RETURN_MS: u64 = 60_000;

/// The keys that never expire, with their values.
fn lasting_keys(state: &State) -> Vec<(Key, Bytes)> {
    let lasting = state.store.nodes().filter(|node| node.deadline().is_none() && node.lease() == 0);
    lasting.filter_map(|node| Some((node.to_key(), Bytes::copy_from_slice(node.value()?)))).collect()
}

impl World {
    /// Time until a member without a quorum knows that no leader can be elected.
    pub(super) fn stranded_ms(&self) -> u64 {
        6 * self.options.election_ticks * TICK_MS + SURVEY_INTERVAL_MS
    }

    /// Recovers the survivor with the newest log, and checks the cluster that results.
    pub(super) fn recover_and_converge(&mut self) {
        let lost = self.operator.lost.clone();
        let wiped: Vec<usize> = lost.iter().map(|id| (id - 1) as usize).collect();
        for at in wiped {
            if !self.members[at].stopped {
                self.lose(at);
            }
        }
        self.step_for(self.stranded_ms());
        // The machines of a list may have bootstrapped meanwhile.
        if let Some(keeper) = self.members.iter().position(Member::leads).filter(|_| self.has_list()) {
            return self.keep_cluster_of(keeper);
        }

        let has_data = |at: &usize| {
            let runs = |replica: &Replica| !matches!(replica.participation(), Participation::Ended(_));
            let replica = self.members[*at].replica.as_ref();
            replica.is_some_and(|replica| runs(replica) && replica.report().last_index > 1)
        };
        let mut survivors: Vec<usize> = (0..self.members.len()).filter(has_data).collect();
        survivors.sort_by_key(|at| {
            Reverse(
                self.members[*at]
                    .replica
                    .as_ref()
                    .map(Replica::report)
                    .map(|it| (it.last_term, it.last_index)),
            )
        });
        let Some(&newest) = survivors.first() else { return self.excuse(Excuse::NoSurvivor) };
        // Of two foundings, the operator keeps one. Members that know its ids with other data would object.
        for at in 0..self.members.len() {
            if self.options.errors.is_some() && !self.members[at].recognizes(&self.members[newest]) {
                self.lose(at);
            }
        }
        let mut recovered = survivors.into_iter().find(|at| !self.recover(&[*at]).is_empty());
        if recovered.is_none() {
            // A survivor that lags does not know that the member with the newest log is removed.
            let is_removed = |member: &Member| member.replica.is_some() && self.is_removed(member.id);
            let has_cause = self.may_have_forked || self.members.iter().any(is_removed);
            assert!(has_cause, "each survivor refuses a recovery");
            self.excuse(Excuse::RecoveryNeedsStops);
            for at in (0..self.members.len()).filter(|at| *at != newest) {
                if self.members[at].replica.is_some() {
                    self.lose(at);
                }
            }
            // The survivor remembers for a while that they have refused it.
            self.step_for(6 * self.stranded_ms());
            recovered = self.recover(&[newest]).pop();
        }
        let at = recovered.expect("the last survivor must be able to continue");
        self.step_for(TICK_MS);
        self.coverage.note("runs that end with a recovery");
        self.keep_cluster_of(at);
    }

    /// The operator keeps the cluster of this member, and stops the members that stay outside.
    pub(super) fn keep_cluster_of(&mut self, keeper: usize) {
        let keys = lasting_keys(self.state_of(keeper));
        let deadline = self.now + 3 * self.stranded_ms();
        while !self.outsiders(keeper).is_empty() && self.now < deadline {
            self.step_for(5 * TICK_MS);
        }
        self.check_followers();
        self.stop_outsiders(keeper);
        self.remove_causes_of_alarms(keeper);
        self.reinstall_list();
        if !self.heals() {
            let id = self.add_machine();
            self.change(
                keeper,
                MemberChange::Add { id, peer_urls: vec![format!("http://m{id}")], standby: false },
            );
            self.await_that("the new member is listed", |world| {
                world.state_of(keeper).members.contains_key(&id)
            });
        }

        self.is_settling = true;
        let (acknowledged, deadline) = (self.ledger.acknowledged(), self.now + self.converge_ms_max());
        while self.ledger.acknowledged() == acknowledged {
            assert!(self.now < deadline, "the remaining cluster accepts no write");
            self.write_to_ledger();
            self.step_for(5 * TICK_MS);
        }
        let held_until = self.now + RETURN_MS;
        while self.now < held_until && self.newest_state().is_some_and(|it| it.next_deadline().is_some()) {
            self.step_for(10 * TICK_MS);
        }
        self.wait_until_converged().unwrap_or_else(|problem| panic!("the remaining cluster {problem}"));

        self.check_copies();
        let states = || self.expected_members(self.excuses).into_iter().map(|at| self.state_of(at));
        SameState::check_final(states());
        let state = states().next().expect("the cluster has a member");
        let lacks_writes = self.ledger.check_final(state);
        for (key, value) in keys {
            let found = state.store.get(&key).ok();
            assert_eq!(
                found.as_ref().and_then(|node| node.value()),
                Some(&value[..]),
                "the value of {key:?}"
            );
        }
        if lacks_writes {
            self.excuse(Excuse::WriteOfOtherHistory);
        }
    }

    pub(super) fn state_of(&self, at: usize) -> &State {
        self.members[at].replica.as_ref().expect("the member runs").state()
    }

    /// Whether a member runs in the cluster of another one, or is joining it.
    pub(super) fn belongs_to(&self, member: &Member, of: usize) -> bool {
        let (Some(replica), state) = (&member.replica, self.state_of(of)) else { return false };
        state.members.contains_key(&member.id)
            && self.members[of].recognizes(member)
            && replica.participation() == Participation::Full
            && (replica.state().applied.index == 0 || replica.state().foundings == state.foundings)
    }

    fn outsiders(&self, keeper: usize) -> Vec<usize> {
        let is_outside = |member: &Member| match &member.replica {
            _ if self.operator.lost.contains(&member.id) => false,
            Some(_) => !self.belongs_to(member, keeper),
            // A forwarder would return with its objection, which a stopped member cannot take back.
            None if !member.disk.objectors.is_empty() => true,
            None if self.is_outside(member.id) => matches!(
                self.judgement_of(member.id, keeper),
                Some(Judgement::Answer(Verdict::Foreign { .. } | Verdict::Refused { .. }))
            ),
            None => member.stopped && member.run > 0,
        };
        (0..self.members.len()).filter(|at| is_outside(&self.members[*at])).collect()
    }

    /// In a healed network, a member without a leader must have given way to a recovery, or have disputed it.
    pub(super) fn check_followers(&mut self) {
        let active = || {
            let running = self.members.iter().filter_map(|member| Some((member, member.replica.as_ref()?)));
            running.filter(|(_, replica)| !matches!(replica.participation(), Participation::Ended(_)))
        };
        let leaderless =
            active().filter(|(_, it)| it.has_lost_leader() || it.participation() != Participation::Full);
        let mut is_excused = false;
        for ((member, waiting), (survivor, replica)) in
            leaderless.flat_map(|one| active().map(move |other| (one, other)))
        {
            let has_returned = replica.state().members.contains_key(&member.id);
            let recovery = Self::later_recovery(member, survivor).filter(|_| !has_returned);
            let is_due =
                recovery.is_some_and(|it| it.invites && !member.disk.recoveries.disputed.contains(&it.id));
            // The member cannot verify the recovery of this rival, so it sees an old member with a leader.
            let is_unknown_rival = |(other, rival): (&Member, &Replica)| {
                waiting.roster().get(other.id).is_some()
                    && member.incarnation_of(other.id) == 0
                    && rival.state().removed.contains(&survivor.id)
                    && !rival.report().is_stranded
            };
            assert!(
                !is_due || active().any(is_unknown_rival),
                "member {} does not give way to member {}",
                member.id,
                survivor.id
            );
            is_excused |= is_due;
        }
        if is_excused {
            self.excuse(Excuse::RivalUnknown);
        }
    }

    fn stop_outsiders(&mut self, keeper: usize) {
        for at in self.outsiders(keeper) {
            // A removed member stops by itself, and the manual says how to choose between two clusters.
            let member = &self.members[at];
            if !member.removed && self.options.errors.is_none() {
                let survivor = &self.members[keeper];
                assert!(
                    member.incarnation_of(survivor.id) != survivor.incarnation,
                    "member {} knows the recovered member {}, but stays outside",
                    member.id,
                    survivor.id
                );
                self.excuse(Excuse::SurvivorUnknown);
            }
            self.lose(at);
        }
    }

    /// If no machine of the list is left, the operator installs them again. They must find the cluster.
    fn reinstall_list(&mut self) {
        if self.has_list() && !self.living().any(|member| self.is_in_list(member.id)) {
            self.coverage.note("lists that are installed again");
            for address in 1..=self.options.members {
                let id = self.add_machine_at(address);
                self.start_machine(id);
            }
        }
    }

    /// The alarm lasts while the cluster lists a member of another one.
    fn remove_causes_of_alarms(&mut self, keeper: usize) {
        let listed: Vec<u64> = self.state_of(keeper).members.keys().copied().collect();
        for id in listed {
            let has_alarm =
                self.members.iter().any(|member| member.replica.as_ref().and_then(Replica::split).is_some());
            if has_alarm && self.operator.lost.contains(&id) && self.members[keeper].runs(self.now) {
                self.change(keeper, MemberChange::Remove { id });
                self.step_for(self.stranded_ms());
            }
        }
    }
}
