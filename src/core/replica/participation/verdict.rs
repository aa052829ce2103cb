//! Decides from the answers of the other members whether this one takes part in the cluster.

use crate::proto::peer::{Report, StateDigest};
use crate::proto::state::Membership;
use crate::replica::state::State;
use std::collections::{BTreeSet, VecDeque};

/// Why a member cannot take part in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// It was removed from the cluster.
    Removed,
    /// Its data directory is not the one that it announced, so entries that it acknowledged are
    /// lost.
    Replaced,
    /// Its state differs from the others' at the same log index.
    Diverged,
    /// It has committed other entries than they have.
    Conflict,
    /// An operator has recovered its cluster from another member.
    Superseded,
}

/// Why there seem to be two clusters with one id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    /// A member of the other cluster.
    pub member: u64,
    /// What this member has noticed.
    pub sign: SplitSign,
}

/// A sign of a second cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitSign {
    /// The other member has committed other entries.
    Entries,
    /// The other member is the leader, and its state differs.
    State,
    /// The other member runs with a new data directory.
    DataDirectory,
    /// The other member calls, and knows of data that this one lacks.
    Call,
    /// The other member has the same token or list, but belongs to another founding.
    Founding,
    /// One of the two was recovered, but the cluster from before still runs.
    Recovery,
}

/// Whether a member takes part in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Participation {
    /// It votes, replicates and serves.
    #[default]
    Full,
    /// Some members confirm a problem and none contradicts. The member is inactive until the others
    /// decide.
    Suspended(Problem),
    /// The problem is confirmed. The member stops permanently.
    Ended(Problem),
}

/// A change of this member's participation, and the answers behind it.
#[derive(Clone, Debug)]
pub struct ParticipationChange {
    /// The new participation.
    pub now: Participation,
    /// The answers by member id; `None` if the member sees no problem.
    pub answers: Vec<(u64, Option<Problem>)>,
    /// The members whose objection stands, and this one if its removal was confirmed. Save them for a restart, see
    /// [`Replica::suspend_for`](crate::replica::Replica::suspend_for).
    pub objectors: BTreeSet<u64>,
}

/// Returns the opinion of another member about this one, from its report. `Ok` means that it sees
/// no problem, and `None` that it has no opinion.
pub(crate) fn opinion(
    report: &Report,
    own: &State,
    id: u64,
    incarnation: u64,
    digests: &VecDeque<StateDigest>,
) -> Option<Result<(), Problem>> {
    if !report.participates {
        return None;
    }
    let membership = report.membership.as_ref()?;
    if let Some(problem) = claim(membership, id, incarnation) {
        return Some(Err(problem));
    }
    // A member that does not list this one lags behind, and has no opinion.
    membership.members.iter().find(|member| member.id == id)?;
    Some(if digests_differ(report, own, digests) { Err(Problem::Diverged) } else { Ok(()) })
}

/// Returns why the member with this data directory does not belong to a membership.
pub(crate) fn claim(membership: &Membership, id: u64, incarnation: u64) -> Option<Problem> {
    if membership.removed.contains(&id) {
        return Some(Problem::Removed);
    }
    (![0, incarnation].contains(&incarnation_in(membership, id))).then_some(Problem::Replaced)
}

/// The data directory that a member has announced, or 0.
pub(crate) fn incarnation_in(membership: &Membership, id: u64) -> u64 {
    membership.members.iter().find(|member| member.id == id).map_or(0, |member| member.incarnation)
}

/// Whether a report has another digest than this member at some log index.
pub(crate) fn digests_differ(report: &Report, own: &State, digests: &VecDeque<StateDigest>) -> bool {
    let own_latest = StateDigest { index: own.applied.index, digest: own.store.digest() };
    let own_at = |index| digests.iter().chain([&own_latest]).find(|digest| digest.index == index);
    report.digests.iter().any(|theirs| own_at(theirs.index).is_some_and(|ours| ours.digest != theirs.digest))
}

/// Returns the new participation. `others` is the number of other listed members, of which some
/// have answered. `voters` includes this member if it is a voter.
pub(crate) fn decide_participation(
    before: Participation,
    others: usize,
    voters: usize,
    answers: &[Option<Problem>],
) -> Participation {
    let confirm = |problem: &Problem| answers.iter().filter(|answer| **answer == Some(*problem)).count();
    let problems = [Problem::Removed, Problem::Replaced, Problem::Diverged];
    // Whether the state has diverged is decided by a majority of all voters, including this one.
    // Otherwise both members of a cluster of two would leave it if their states differ.
    let electorate = |problem: &Problem| if *problem == Problem::Diverged { voters } else { others };
    if let Some(problem) = problems.into_iter().find(|problem| confirm(problem) > electorate(problem) / 2) {
        return Participation::Ended(problem);
    }
    if answers.contains(&None) {
        return Participation::Full;
    }
    // If there is no answer, the participation does not change.
    problems.into_iter().find(|problem| confirm(problem) > 0).map_or(before, Participation::Suspended)
}

#[cfg(test)]
mod tests {
    use super::Participation::{Ended, Full, Suspended};
    use super::Problem::{Diverged, Removed, Replaced};
    use super::*;

    #[test]
    fn a_majority_ends_participation_and_a_minority_can_only_suspend_it() {
        let table: [(Participation, usize, &[Option<Problem>], Participation); 14] = [
            (Full, 2, &[], Full),
            (Full, 2, &[None, None], Full),
            (Full, 2, &[Some(Removed)], Suspended(Removed)),
            (Full, 2, &[Some(Removed), None], Full),
            (Full, 2, &[Some(Removed), Some(Removed)], Ended(Removed)),
            (Full, 2, &[Some(Removed), Some(Diverged)], Suspended(Removed)),
            (Full, 1, &[Some(Replaced)], Ended(Replaced)),
            (Full, 1, &[Some(Diverged)], Suspended(Diverged)),
            (Full, 4, &[Some(Diverged), Some(Diverged)], Suspended(Diverged)),
            (Full, 4, &[Some(Diverged), Some(Diverged), None], Full),
            (Full, 4, &[Some(Diverged), Some(Diverged), Some(Diverged), None], Ended(Diverged)),
            (Suspended(Removed), 2, &[], Suspended(Removed)),
            (Suspended(Removed), 2, &[None], Full),
            (Suspended(Removed), 4, &[Some(Replaced)], Suspended(Replaced)),
        ];
        for (before, others, answers, after) in table {
            assert_eq!(
                decide_participation(before, others, others + 1, answers),
                after,
                "{before:?} {others} {answers:?}"
            );
        }
    }
}
