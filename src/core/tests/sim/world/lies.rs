//! Records the false reports of the faulty follower, and checks that each suspension has a cause:
//! a lie, a removal or an accident.

use super::World;
use crate::excuses::Excuse;
use quorate_core::replica::{Participation, Problem, Replica};
use std::collections::BTreeSet;

/// The id of the faulty follower.
pub(super) const LIAR: u64 = 1;

/// What a false report says about the member that gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lie {
    Removed,
    Replaced,
    /// Its state differs from that of the liar.
    Diverged,
    /// Its history differs from that of the liar.
    Conflict,
}

impl Lie {
    fn explains(self, problem: Problem) -> bool {
        match self {
            // After a restart, a member only knows that somebody has objected.
            Self::Removed => matches!(problem, Problem::Removed | Problem::Replaced),
            Self::Replaced => problem == Problem::Replaced,
            // Members that have never met take different states for different histories.
            Self::Diverged => matches!(problem, Problem::Diverged | Problem::Conflict),
            Self::Conflict => problem == Problem::Conflict,
        }
    }
}

/// Each lie, with the member that has got it.
#[derive(Default)]
pub(super) struct Lies {
    told: BTreeSet<(u64, Lie)>,
    /// A lie stands until its member takes part after a true report of the liar.
    standing: BTreeSet<(u64, Lie)>,
}

impl Lies {
    pub(super) fn tell(&mut self, to: u64, lie: Lie) {
        self.told.insert((to, lie));
        self.standing.insert((to, lie));
    }

    pub(super) fn take_back(&mut self, to: u64) {
        self.standing.retain(|(of, _)| *of != to);
    }

    fn explain(&self, id: u64, problem: Problem) -> bool {
        if id == LIAR {
            // The others report the conflict that the liar has made up.
            return problem == Problem::Conflict && self.told.iter().any(|(_, lie)| lie.explains(problem));
        }
        self.standing.iter().any(|(to, lie)| *to == id && lie.explains(problem))
    }

    /// Whether the liar is one of two members, and has told the other one that they differ.
    pub(super) fn explain_alarm(&self, a: u64, b: u64) -> bool {
        let is_between = |to: u64| [(a, b), (b, a)].contains(&(LIAR, to));
        self.told.iter().any(|(to, lie)| is_between(*to) && lie.explains(Problem::Conflict))
    }
}

impl World {
    /// Checks the cause of a suspension that begins or changes.
    pub(super) fn check_suspension(&mut self, at: usize, problem: Problem) {
        let id = self.members[at].id;
        let is_objection = matches!(problem, Problem::Removed | Problem::Replaced);
        if !self.is_checked(at) || self.members[at].is_wiped() || (is_objection && self.is_removed(id)) {
            return;
        }
        let has_cause = self.lies.explain(id, problem);
        assert!(has_cause || self.options.black_box, "member {id} is suspended without a cause: {problem:?}");
        self.excuse(Excuse::SuspendedByLie);
    }

    pub(super) fn is_suspended_by_lie(&self, id: u64) -> bool {
        let participation = self.members[(id - 1) as usize].replica.as_ref().map(Replica::participation);
        matches!(participation, Some(Participation::Suspended(problem)) if self.lies.explain(id, problem))
    }

    /// Whether a lie has suspended a member, and nobody is left who could end that. Only an operator can help.
    pub(super) fn is_suspended_by_lost_liar(&self, id: u64) -> bool {
        let (member, lost) = (&self.members[(id - 1) as usize], &self.operator.lost);
        let Some(replica) = &member.replica else { return false };
        let Participation::Suspended(problem) = replica.participation() else { return false };
        let state = replica.state();
        let is_outvoted = problem == Problem::Conflict && state.membership.voters.contains(&LIAR);
        // Only the members that it lists can refute a false report about it.
        let lists_nobody = state.members.keys().all(|other| *other == id || lost.contains(other));
        // A refutation needs a state with the data directories of both.
        let refutes = |other: &u64| {
            [id, LIAR].iter().all(|of| self.members[(other - 1) as usize].incarnation_of(*of) != 0)
        };
        let has_objection = member.disk.objectors.contains(&LIAR) && !state.members.keys().any(refutes);
        lost.contains(&LIAR)
            && self.lies.explain(id, problem)
            && (is_outvoted || has_objection || lists_nobody)
    }
}
