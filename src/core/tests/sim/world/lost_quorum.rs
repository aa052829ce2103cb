//! Decides whether a cluster that does not converge has lost its quorum, and why.

use super::World;
use crate::excuses::{Excuse, Excuses};
use crate::invariants::durability::quorum;
use crate::member::Member;
use quorate_core::replica::Replica;

impl World {
    /// Returns whether no quorum is left for a known reason, and counts that reason.
    pub(super) fn excuse_lost_quorum(&mut self) -> bool {
        if self.has_quorum(Excuses::ALL) {
            return false;
        }
        let needed = Excuses::ALL.needed_by(|allowed| !self.has_quorum(allowed));
        needed.iter().for_each(|excuse| self.excuse(excuse));
        // A restored voter accepts only the members that it knows, or that one of those names.
        let is_stranded = |member: &Member| {
            member.restored && self.is_left_behind(member.id, Excuses::default().with(Excuse::KnowsNoMember))
        };
        if needed.has(Excuse::LostLiar)
            || (needed.has(Excuse::KnowsNoMember) && self.living().any(is_stranded))
        {
            return true;
        }

        let cause = if self.heals() {
            self.votes.cause_of_lost_quorum(&self.operator.lost)
        } else if self.had_accident {
            Excuse::QuorumLostInAccident
        } else {
            return false;
        };
        if cause == Excuse::ChangeUnknownToVoters {
            let voters = &self.votes.membership().voters;
            let mut living = self.living().filter(|member| voters.contains(&member.id));
            if living.any(|member| member.membership.voters == *voters) {
                return false;
            }
        }
        self.excuse(cause);
        true
    }

    fn has_quorum(&self, allowed: Excuses) -> bool {
        let Some(newest) = self.newest_state().filter(|state| state.applied.index > 0) else { return false };
        let can_vote = |id: &u64| self.can_vote(*id, allowed);

        // Standbys do not campaign. If only they know of a change, the voters wait for the quorum before it.
        let voters = newest.membership.voters.iter().filter(|id| can_vote(id));
        let replicas = voters.filter_map(|id| self.members[(*id - 1) as usize].replica.as_ref());
        let known = replicas.map(Replica::state).max_by_key(|state| state.applied);
        known.into_iter().chain([newest]).all(|state| quorum(&state.membership, can_vote))
    }

    /// A suspension alone does not count: it must end unless its cause lasts.
    fn can_vote(&self, id: u64, allowed: Excuses) -> bool {
        let (member, lost) = (&self.members[(id - 1) as usize], &self.operator.lost);
        let misses_answer =
            |replica: &Replica| lost.iter().any(|other| replica.roster().get(*other).is_some());
        let waits = member.disk.lost_entries && member.replica.as_ref().is_some_and(misses_answer);
        let participates = member.replica.as_ref().is_some_and(|replica| replica.report().participates);
        // A suspended member applies nothing, so any committed change in its log looks like its removal.
        let is_removed = self.is_removed(id) && !participates && !self.is_suspended_by_lost_liar(id);
        let is_missing = lost.contains(&id)
            || is_removed
            || (waits && allowed.has(Excuse::RestoredVoterWaits))
            || self.is_left_behind(id, allowed);
        !is_missing
    }
}
