//! Creates the report of this member, and draws a verdict from the reports of the others.

use crate::proto::peer::{Position, Recoveries, Report, StateDigest};
use crate::replica::effects::Effects;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::participation::objections::objection;
use crate::replica::participation::split::entry_hash;
use crate::replica::participation::verdict::{
    Participation, ParticipationChange, Problem, SplitSign, decide_participation, opinion,
};
use crate::replica::state::records;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl Participant {
    /// This member's view of the cluster, which it sends to members that ask for it.
    pub(crate) fn report(&self, node: &RaftNode, is_own_removal_committed: bool) -> Report {
        let state = node.state();
        let latest = StateDigest { index: state.applied.index, digest: state.store.digest() };
        let log_end = node.log().last_position();
        Report {
            membership: Some(records::membership(state)),
            digests: self.digests.iter().copied().chain([latest]).collect(),
            participates: !is_own_removal_committed && self.is_credible(),
            last_index: log_end.index,
            last_term: log_end.term,
            term: node.raft().term,
            committed: self
                .history
                .positions()
                .map(|at| Position { index: at.index, term: at.term })
                .collect(),
            conflicts: self.conflicts.found(),
            entry_hash: entry_hash(node, state.applied).unwrap_or(0),
            is_stranded: self.recovery.is_stranded(),
            abstains: !self.takes_part() || self.has_lost_entries,
            recoveries: Some(self.recovery.saved().clone()).filter(|saved| *saved != Recoveries::default()),
        }
    }

    /// Whether the opinion of this member counts for others.
    ///
    /// That of a suspended member does, if another member's confirmation could end the suspension. Otherwise
    /// two members that were suspended because of a single wrong answer would wait for each other forever.
    /// It does not if there is better evidence against this member, because it could then keep another
    /// removed member running.
    fn is_credible(&self) -> bool {
        match self.participation {
            Participation::Full => true,
            Participation::Suspended(_) => self.objectors.is_empty() && !self.is_reported_removed,
            Participation::Ended(_) => false,
        }
    }

    /// Some members have answered a survey, or all that will if it is `complete`.
    pub(crate) fn on_answered(&mut self, node: &RaftNode, complete: bool) {
        // The slowest member may be the only one that knows that this one has lost its data.
        self.has_surveyed |= complete || !node.has_empty_log();
    }

    /// Returns the verdict after these reports of other members. The caller must [`Self::accept`] it.
    pub(crate) fn judge(
        &mut self,
        node: &mut RaftNode,
        effects: &mut Effects,
        now: Duration,
        reports: &BTreeMap<u64, &Report>,
        is_own_removal_committed: bool,
    ) -> ParticipationChange {
        // Every report says something about the log of its sender. Only listed members may introduce
        // others, or judge this one.
        for (from, report) in reports {
            self.compare_history(node, *from, report);
        }
        let mut listed = reports.clone();
        listed.retain(|from, _| node.is_member(*from));
        effects.publish |= self.introductions.update(node, &listed);
        self.compare_with_all(node, reports);

        let answers = self.opinions(node, &listed);
        let problems: Vec<_> = answers.iter().map(|(_, problem)| *problem).collect();
        let mut objectors = self.objectors_after(node, &listed);
        let verdict = self.verdict(node, &problems, &objectors, is_own_removal_committed);
        if verdict == Participation::Ended(Problem::Removed) {
            let confirming = answers.iter().filter(|(_, problem)| *problem == Some(Problem::Removed));
            objectors.extend(confirming.map(|(id, _)| *id).chain([node.id()]));
        }
        self.is_reported_removed = verdict != Participation::Full
            && (self.is_reported_removed || is_reported_removed(node.id(), &listed));

        // If the answers contradict each other, some members may lag behind. Ask again.
        if verdict == Participation::Full && problems.iter().any(Option::is_some) {
            self.schedule.hurry();
            let leader = node.status().leader;
            if answers.contains(&(leader, Some(Problem::Diverged))) {
                self.suspect_split(node, now, leader, SplitSign::State);
            }
        }
        ParticipationChange { now: verdict, answers, objectors }
    }

    /// Returns the problem that each member with an opinion sees.
    fn opinions(&self, node: &RaftNode, reports: &BTreeMap<u64, &Report>) -> Vec<(u64, Option<Problem>)> {
        let opinions = reports.iter().filter_map(|(from, report)| {
            match opinion(report, node.state(), node.id(), node.config().incarnation, &self.digests)?.err() {
                // The state of another history says nothing about this one.
                None | Some(Problem::Diverged) if self.conflicts.contains(*from) => {
                    Some((*from, Some(Problem::Conflict)))
                }
                // A learner whose state differs must not stop a voter.
                Some(Problem::Diverged) if !node.is_voter(*from) => None,
                Some(Problem::Removed) if may_be_needed(node, *from, report) => None,
                None if is_reported_removed(*from, reports) => None,
                problem => Some((*from, problem)),
            }
        });
        opinions.collect()
    }

    /// Applies the table in the documentation of `participation`.
    fn verdict(
        &self,
        node: &RaftNode,
        problems: &[Option<Problem>],
        objectors: &BTreeSet<u64>,
        is_own_removal_committed: bool,
    ) -> Participation {
        use Participation::{Ended, Full, Suspended};
        let has_objection = !objectors.is_empty();
        let is_reported = |problem| problems.contains(&Some(problem));
        if is_own_removal_committed && is_reported(Problem::Removed) {
            return Ended(Problem::Removed);
        }
        if has_objection && is_reported(Problem::Replaced) && node.has_empty_log() {
            return Ended(Problem::Replaced);
        }

        let others = node.state().members.keys().filter(|id| **id != node.id()).count();
        match decide_participation(self.participation, others, node.voters().len(), problems) {
            Full | Suspended(_) if has_objection && is_reported(Problem::Removed) => {
                Suspended(Problem::Removed)
            }
            Full | Suspended(Problem::Conflict) if has_objection => Suspended(objection(node, objectors)),
            Full | Suspended(Problem::Conflict) if self.is_outvoted(node) => Suspended(Problem::Conflict),
            Suspended(Problem::Conflict) => Full,
            decided => decided,
        }
    }
}

/// Whether a learner reports that this member was the second of two voters. The remaining voter may have
/// lost the commit of the removal in a crash, and then needs this member's vote. Only its report counts.
fn may_be_needed(node: &RaftNode, reporter: u64, report: &Report) -> bool {
    let remaining = report.membership.as_ref().map(|membership| &membership.voters[..]);
    node.is_voter(node.id()) && matches!(remaining, Some([only]) if *only != reporter && node.is_voter(*only))
}

/// Whether two members that list each other report the removal of `id`. A single report does not
/// count, or a faulty member could silence all that contradict it. Neither do the reports of
/// members that were each started with `-force-new-cluster`.
fn is_reported_removed(id: u64, reports: &BTreeMap<u64, &Report>) -> bool {
    let reports_and_lists = |from: u64, other: u64| {
        let report = reports.get(&from).filter(|report| report.participates);
        report.and_then(|report| report.membership.as_ref()).is_some_and(|membership| {
            membership.removed.contains(&id) && membership.members.iter().any(|member| member.id == other)
        })
    };
    let mut pairs = reports.keys().flat_map(|a| reports.range(..a).map(move |(b, _)| (*a, *b)));
    pairs.any(|(a, b)| reports_and_lists(a, b) && reports_and_lists(b, a))
}
