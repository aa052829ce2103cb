//! Decides from the answers of the other members whether this one takes part in the cluster.

use crate::proto::peer::{Report, StateDigest};
use crate::proto::state::Membership;
use crate::replica::state::State;
use crate::replica::state::members::MemberInfo;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Ticks between two surveys if none is urgent.
const ASK_EVERY: u32 = 300;

/// Minimum number of ticks between two urgent surveys. The interval doubles with each of them.
const ASK_AGAIN_MIN: u32 = 2;

/// Upper bound of the doubled interval, in ticks.
const ASK_AGAIN_MAX: u32 = 20;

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
    /// The members whose objection stands. Save them for a restart, see
    /// [`Replica::suspend_for`](crate::replica::Replica::suspend_for).
    pub objectors: BTreeSet<u64>,
}

/// Results of asking the other members, and when to ask again.
#[derive(Debug, Default)]
pub(crate) struct MemberSurvey {
    /// Members that other listed members reported, and that this one does not list.
    pub(crate) introduced: Arc<BTreeMap<u64, MemberInfo>>,
    /// The same members in the last report of each reporting member.
    pub(crate) reported_by: BTreeMap<u64, BTreeMap<u64, MemberInfo>>,
    /// Digests of this member's state at recent log indexes.
    pub(crate) digests: VecDeque<StateDigest>,
    /// See `objections`.
    pub(crate) objectors: BTreeSet<u64>,
    /// During this suspension, two members of one cluster have reported the removal of this one.
    pub(crate) is_reported_removed: bool,
    /// The next survey must start soon, for example because of an unverified claim.
    pub(crate) urgent: bool,
    /// Whether this member has received answers since it started, or has waited long enough.
    pub(crate) may_vote: bool,
    /// Ticks since this member started.
    pub(crate) ticks: usize,
    /// Ticks until the next survey may start.
    ticks_to_next: u32,
    /// Ticks until the next survey starts even if it is not urgent.
    ticks_to_routine: u32,
    /// Value of `ticks_to_next` after the next survey.
    pause: u32,
}

impl MemberSurvey {
    /// Returns whether a survey must start now.
    pub(crate) fn tick(&mut self) -> bool {
        self.ticks_to_next = self.ticks_to_next.saturating_sub(1);
        self.ticks_to_routine = self.ticks_to_routine.saturating_sub(1);
        if self.ticks_to_next > 0 || !(self.urgent || self.ticks_to_routine == 0) {
            return false;
        }
        self.pause = if self.urgent { (2 * self.pause).clamp(ASK_AGAIN_MIN, ASK_AGAIN_MAX) } else { 0 };
        (self.urgent, self.ticks_to_next, self.ticks_to_routine) = (false, self.pause, ASK_EVERY);
        true
    }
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
    let membership = report.membership.as_ref().filter(|_| report.participates)?;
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

    #[test]
    fn urgent_surveys_start_at_increasing_intervals() {
        let mut survey = MemberSurvey::default();
        assert!(survey.tick(), "the first survey starts at once");
        let surveys = |survey: &mut MemberSurvey, urgent: bool| {
            let ticks = (1..=2 * ASK_EVERY).filter(|_| {
                survey.urgent |= urgent;
                survey.tick()
            });
            ticks.collect::<Vec<_>>()
        };
        assert_eq!(surveys(&mut survey, false), [ASK_EVERY, 2 * ASK_EVERY]);
        let asked = surveys(&mut survey, true);
        assert_eq!(asked[..4], [1, 3, 7, 15]);
        assert!(asked.windows(2).all(|pair| pair[1] - pair[0] <= ASK_AGAIN_MAX));
    }
}
