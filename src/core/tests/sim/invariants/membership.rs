//! All members have the same membership at each index, and it changes by simple changes only.
//! Removed members do not return, and a learner becomes a voter only after it has caught up and
//! announced its data directory.

use quorate_core::replica::State;
use raft::eraftpb::ConfState;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of entries that a new voter may lack: the limit of `replica`, and entries that
/// were proposed in the meantime.
const MISSING_MAX: u64 = 256;

#[derive(Default)]
pub struct Membership {
    /// Voters and learners, by the log index at which they were first seen.
    applied: BTreeMap<u64, (BTreeSet<u64>, BTreeSet<u64>)>,
    removed: BTreeSet<u64>,
}

fn sets(membership: &ConfState) -> (BTreeSet<u64>, BTreeSet<u64>) {
    (membership.voters.iter().copied().collect(), membership.learners.iter().copied().collect())
}

impl Membership {
    /// Whether any member has applied the removal of `id`.
    pub fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Call after each step of a member. Returns whether its membership was not seen before.
    pub fn check(&mut self, state: &State, last_on_disk: impl Fn(u64) -> u64) -> bool {
        if state.membership.voters.is_empty() {
            // Only a new member that has no state yet.
            assert_eq!(state.applied.index, 0, "there are no voters");
            return false;
        }
        let now = sets(&state.membership);
        let index = state.applied.index;
        let known = self.applied.range(..=index).next_back();
        if known.is_some_and(|(_, known)| *known == now) {
            return false;
        }
        assert!(
            known.is_none_or(|(at, _)| *at < index),
            "different memberships at {index}: {known:?} and {now:?}"
        );
        let first = self.applied.range(index..).next().is_none();
        let joint =
            !state.membership.voters_outgoing.is_empty() || !state.membership.learners_next.is_empty();
        assert!(!joint, "joint configurations are never used");
        let ids: BTreeSet<u64> = now.0.union(&now.1).copied().collect();
        assert!(
            ids.iter().eq(state.members.keys()),
            "the state and raft's configuration list different members at {index}"
        );
        assert!(ids.is_disjoint(&state.removed), "a removed member returned");
        if let Some((_, before)) = known.filter(|_| first) {
            for voter in now.0.difference(&before.0) {
                assert_ne!(state.members[voter].incarnation, 0, "any disk could be the new voter {voter}");
                let last = last_on_disk(*voter);
                assert!(
                    last + MISSING_MAX >= index,
                    "member {voter} became a voter at {index}, but its log ends at {last}"
                );
            }
        }
        self.removed.extend(&*state.removed);
        self.applied.insert(index, now);
        true
    }

    /// Checks that a new leader is a voter.
    pub fn leads(member: u64, state: &State) {
        let voters = &state.membership.voters;
        assert!(voters.contains(&member), "member {member} leads, but the voters are {voters:?}");
    }
}
