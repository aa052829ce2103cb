//! What a cluster must reach after all faults have ended. An excuse counts only if the cluster
//! still needs it when its time is up.

use super::{TICK_MS, World};
use crate::excuses::{Excuse, Excuses};
use crate::member::Member;
use quorate_core::replica::{Participation, Replica};
use std::collections::BTreeSet;

/// How long a new standby must answer before it gets the vote of a silent voter.
const STABLE_AFTER_MS: u64 = 10_000;

impl World {
    /// Returns how long the cluster took, in milliseconds.
    pub(super) fn wait_until_converged(&mut self) -> Result<u64, String> {
        let (healed, ms) = (self.now, self.converge_ms_max() + self.ms_for_further_successors());
        loop {
            self.step(self.now + TICK_MS);
            if self.may_have_forked && !self.is_settling {
                return Err("may have two histories".into());
            }
            let is_late = self.now >= healed + ms;
            // A full cluster stays full, so waiting would show nothing.
            let allowed = if is_late { Excuses::ALL } else { self.excuses.with(Excuse::NoPlace) };
            match self.unfinished(allowed) {
                Some(problem) if is_late => return Err(format!("did not converge in {ms} ms: {problem}")),
                Some(_) => {}
                None => {
                    let needed = allowed.needed_by(|fewer| self.unfinished(fewer).is_none());
                    needed.iter().for_each(|excuse| self.excuse(excuse));
                    return Ok(self.now - healed);
                }
            }
        }
    }

    /// A full cluster replaces its dead voters one after the other, because each successor needs the place of the last one.
    fn ms_for_further_successors(&self) -> u64 {
        let Some(state) = self.newest_state() else { return 0 };
        let is_full = state.healing.is_some_and(|healing| state.members.len() >= healing.members_max);
        let dead = state.membership.voters.iter().filter(|id| self.operator.lost.contains(id)).count();
        if is_full { STABLE_AFTER_MS * dead.saturating_sub(1) as u64 } else { 0 }
    }

    /// Returns the members that must reach the same state: those of the newest membership, without
    /// lost machines.
    pub(super) fn expected_members(&self, allowed: Excuses) -> Vec<usize> {
        let listed = self.newest_state().into_iter().flat_map(|state| state.members.keys().copied());
        let expected =
            listed.filter(|id| !self.operator.lost.contains(id) && !self.is_left_behind(*id, allowed));
        expected.map(|id| (id - 1) as usize).collect()
    }

    /// Whether a member cannot return without an operator.
    pub(super) fn is_left_behind(&self, id: u64, allowed: Excuses) -> bool {
        (allowed.has(Excuse::LostLiar) && self.is_suspended_by_lost_liar(id))
            || (allowed.has(Excuse::KnowsNoMember) && self.knows_no_member(id))
    }

    /// With self-healing, the token leads such a member to the others.
    fn knows_no_member(&self, id: u64) -> bool {
        let (Some(replica), Some(newest)) = (&self.members[(id - 1) as usize].replica, self.newest_state())
        else {
            return false;
        };
        // Only a listed member can end a suspension.
        let (roster, takes_part) = (replica.roster(), replica.participation() == Participation::Full);
        let knows =
            |other: &u64| roster.members.contains_key(other) || (takes_part && roster.get(*other).is_some());
        let mut others =
            newest.members.keys().filter(|other| **other != id && !self.operator.lost.contains(other));
        let is_alone = takes_part && replica.state().membership.voters == [id];
        !(self.heals() || newest.members.len() == 1 || is_alone || others.any(knows))
    }

    /// Describes why a healed cluster has not converged yet.
    fn unfinished(&self, allowed: Excuses) -> Option<String> {
        if let Some(problem) = self.heals().then(|| self.unhealed(allowed)).flatten() {
            return Some(problem);
        }
        let expected = self.expected_members(allowed);
        let states = || expected.iter().map(|at| self.members[*at].replica.as_ref().map(Replica::state));
        let applied: BTreeSet<_> = states().map(|s| s.map(|s| s.applied)).collect();
        if applied.len() != 1 || applied.contains(&None) {
            return Some(format!("applied {applied:?}"));
        }
        if expected.iter().any(|at| self.members[*at].view.is_none()) {
            return Some("a member has no keys".into());
        }
        if !self.clients.idle() {
            return Some("some requests are unanswered".into());
        }
        for state in states().flatten() {
            if state.store.ttl_count() > 0 {
                return Some(format!("{} keys should have expired", state.store.ttl_count()));
            }
            if state.store.lease_count() > 0 {
                return Some(format!("{} leases should have expired", state.store.lease_count()));
            }
            let awaits_vote =
                |id: &u64| expected.contains(&((id - 1) as usize)) && !state.members[id].standby;
            if state.membership.learners.iter().any(awaits_vote) {
                return Some(format!("learners have no vote: {:?}", state.membership));
            }
        }
        if self.is_settling {
            // Watchers do not follow a second history.
            let has_alarm =
                |at: &&usize| self.members[**at].replica.as_ref().and_then(Replica::split).is_some();
            return expected.iter().find(has_alarm).map(|at| format!("member {} has the alarm", at + 1));
        }
        let last = self.invariants.history.last_index();
        // A removed member that does not know of its removal receives no new events.
        let receives_events = |at: usize| expected.contains(&at);
        if self.watchers.iter().any(|w| w.at.is_none_or(receives_events) && w.next() != last + 1) {
            return Some("watchers have not received all events".into());
        }
        let newest = self.newest_state()?;
        if let Some(member) = self.members.iter().find(|m| m.removed && newest.members.contains_key(&m.id)) {
            return Some(format!("member {} stopped as if it was removed", member.id));
        }
        let unaware =
            self.members.iter().find(|member| self.misses_its_removal(member, &expected, allowed))?;
        Some(format!("member {} does not know that it was removed", unaware.id))
    }

    fn misses_its_removal(&self, member: &Member, expected: &[usize], allowed: Excuses) -> bool {
        let takes_part = |replica: &&Replica| replica.participation() == Participation::Full;
        let Some(replica) = member.replica.as_ref().filter(takes_part) else { return false };
        let is_removed = self.newest_state().is_some_and(|state| {
            state.removed.contains(&member.id) || !(self.heals() || state.members.contains_key(&member.id))
        });
        let lists = |id: u64| id != member.id && replica.state().members.contains_key(&id);
        let knows_some = expected.iter().any(|at| lists(*at as u64 + 1));
        // One report may be false, and so may the members that it introduces. Two listed members discredit another.
        let is_discredited = |id: u64| {
            let reporters = expected.iter().filter(|at| lists(**at as u64 + 1));
            reporters.filter(|at| self.state_of(**at).removed.contains(&id)).count() >= 2
        };
        let confirms = |other: &Member| {
            !expected.contains(&((other.id - 1) as usize))
                && lists(other.id)
                && !is_discredited(other.id)
                && other.replica.as_ref().is_some_and(|replica| takes_part(&replica))
        };
        let is_excused = if knows_some {
            allowed.has(Excuse::RemovedConfirmEachOther) && self.members.iter().any(confirms)
        } else {
            allowed.has(Excuse::KnowsNoMember)
        };
        (is_removed || self.operator.lost.contains(&member.id)) && !is_excused
    }
}
