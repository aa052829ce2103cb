//! Asks the other members for reports, and creates this member's report.

use crate::proto::peer::{Position, Report, StateDigest};
use crate::replica::core::Replica;
use crate::replica::effects::Effects;
use crate::replica::failure::Failure;
use crate::replica::participation::verdict::{
    Participation, ParticipationChange, Problem, SplitSign, decide_participation, opinion,
};
use crate::replica::state::members::{MEMBERS_MAX, MemberInfo, Roster};
use crate::replica::state::records;
use raft::StateRole;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The digest of the state is kept at log indexes that are multiples of this, so that members can
/// compare theirs.
const DIGEST_EVERY: u64 = 64;

/// Number of digests that are kept.
const DIGESTS_MAX: usize = 256;

impl Replica {
    /// Whether this member takes part in its cluster.
    pub fn participation(&self) -> Participation {
        self.participation
    }

    /// The members that may send messages to this one.
    pub fn roster(&self) -> Roster {
        let introduced = Arc::clone(&self.survey.introduced);
        Roster { introduced, ..self.state.roster() }
    }

    /// This member's view of the cluster, which it sends to members that ask for it.
    pub fn report(&self) -> Report {
        let latest = StateDigest { index: self.state.applied.index, digest: self.state.store.digest() };
        let log_end = self.raw.store().last_position();
        Report {
            membership: Some(records::membership(&self.state)),
            digests: self.survey.digests.iter().copied().chain([latest]).collect(),
            participates: self.is_credible(),
            last_index: log_end.index,
            last_term: log_end.term,
            committed: self
                .history
                .positions()
                .map(|at| Position { index: at.index, term: at.term })
                .collect(),
            conflicts: self.conflicts.found(),
            entry_hash: self.entry_hash(self.state.applied).unwrap_or(0),
            drops_old_state: true,
        }
    }

    /// Whether the opinion of this member counts for others.
    ///
    /// That of a suspended member does, if another member's confirmation could end the suspension. Otherwise
    /// two members that were suspended because of a single wrong answer would wait for each other forever.
    /// It does not if there is better evidence against this member, because it could then keep another
    /// removed member running.
    fn is_credible(&self) -> bool {
        !self.removal_pending
            && match self.participation {
                Participation::Full => true,
                Participation::Suspended(_) => {
                    self.survey.objectors.is_empty() && !self.survey.is_reported_removed
                }
                Participation::Ended(_) => false,
            }
    }

    /// Starts a survey soon, because someone made a claim that contradicts the state of this
    /// member.
    pub(crate) fn on_unverified_claim(&mut self) {
        self.survey.urgent = true;
    }

    /// Whether this member may vote. After a start, it must first receive answers of other members,
    /// or wait for an election timeout.
    pub(crate) fn may_vote(&self) -> bool {
        self.survey.may_vote || self.state.members.len() < 2
    }

    pub(crate) fn tick_survey(&mut self) {
        self.survey.ticks += 1;
        self.survey.may_vote |= self.survey.ticks > self.config.election_ticks;
        let suspended = matches!(self.participation, Participation::Suspended(_));
        // If this member knows no leader, the leader may be a new member that it does not list yet.
        // If the removal of this member is committed, another member must confirm it.
        self.survey.urgent |= suspended || self.removal_pending || self.status.leader == 0;
        self.survey.urgent |= self.conflicts.alarm.is_some();
        if self.survey.tick() && self.state.members.len() > 1 {
            self.effects.ask_members = true;
        }
    }

    /// Stores the applied position, and its digest if the index is a multiple of [`DIGEST_EVERY`].
    pub(crate) fn note_digest(&mut self) {
        self.history.push(self.state.applied);
        let index = self.state.applied.index;
        if index.is_multiple_of(DIGEST_EVERY) {
            let digests = &mut self.survey.digests;
            digests.push_back(StateDigest { index, digest: self.state.store.digest() });
            if digests.len() > DIGESTS_MAX {
                digests.pop_front();
            }
        }
    }

    /// Processes the answers of a survey.
    pub(crate) fn on_reports(&mut self, now: Duration, reports: &[(u64, Report)], complete: bool) {
        // The slowest member may be the only one that knows that this one has lost its data.
        self.survey.may_vote |= complete || !self.has_empty_log();
        let own = self.config.id;
        // One answer per member.
        let all: BTreeMap<u64, &Report> =
            reports.iter().filter(|(from, _)| *from != own).map(|(from, report)| (*from, report)).collect();
        for (from, report) in &all {
            self.compare_history(*from, report);
        }
        let mut reports = all.clone();
        reports.retain(|from, _| self.state.members.contains_key(from));
        for (from, report) in &reports {
            self.older_members.on_report(*from, report);
        }
        self.introduce(&reports);
        let others = self.state.members.keys().filter(|id| **id != own).count();
        self.update_longest_log(&all);
        let answers = self.opinions(&reports);
        let problems: Vec<_> = answers.iter().map(|(_, problem)| *problem).collect();
        let objectors = self.objectors_after(&reports);
        let participation = self.verdict(others, &problems, !objectors.is_empty());
        self.survey.is_reported_removed = participation != Participation::Full
            && (self.survey.is_reported_removed || is_reported_removed(own, &reports));
        if participation == Participation::Full {
            // If the answers contradict each other, some members may lag behind. Ask again.
            self.survey.urgent |= problems.iter().any(Option::is_some);
            if answers.contains(&(self.status.leader, Some(Problem::Diverged))) {
                self.suspect_split(now, self.status.leader, SplitSign::State);
            }
        }
        self.set_participation(now, participation, objectors, answers);
    }

    /// Returns the problem that each member with an opinion sees.
    fn opinions(&self, reports: &BTreeMap<u64, &Report>) -> Vec<(u64, Option<Problem>)> {
        let (own, incarnation) = (self.config.id, self.config.incarnation);
        let opinions = reports.iter().filter_map(|(from, report)| {
            match opinion(report, &self.state, own, incarnation, &self.survey.digests)?.err() {
                // The state of another history says nothing about this one.
                None | Some(Problem::Diverged) if self.conflicts.contains(*from) => {
                    Some((*from, Some(Problem::Conflict)))
                }
                // A learner whose state differs must not stop a voter.
                Some(Problem::Diverged) if !self.state.membership.voters.contains(from) => None,
                Some(Problem::Removed) if self.may_be_needed(*from, report) => None,
                None if is_reported_removed(*from, reports) => None,
                problem => Some((*from, problem)),
            }
        });
        opinions.collect()
    }

    /// Whether a learner reports that this member was the second of two voters. The remaining voter may have
    /// lost the commit of the removal in a crash, and then needs this member's vote. Only its report counts.
    fn may_be_needed(&self, reporter: u64, report: &Report) -> bool {
        let was_voter = |id: &u64| self.state.membership.voters.contains(id);
        let remaining = report.membership.as_ref().map(|membership| &membership.voters[..]);
        was_voter(&self.config.id)
            && matches!(remaining, Some([only]) if *only != reporter && was_voter(only))
    }

    /// Applies the table in the documentation of `participation`.
    fn verdict(&self, others: usize, problems: &[Option<Problem>], has_objection: bool) -> Participation {
        use Participation::{Ended, Full, Suspended};
        let is_reported = |problem| problems.contains(&Some(problem));
        if self.removal_pending && is_reported(Problem::Removed) {
            return Ended(Problem::Removed);
        }
        if has_objection && is_reported(Problem::Replaced) && self.has_empty_log() {
            return Ended(Problem::Replaced);
        }
        match decide_participation(self.participation, others, self.state.membership.voters.len(), problems) {
            Full | Suspended(_) if has_objection && is_reported(Problem::Removed) => {
                Suspended(Problem::Removed)
            }
            Full | Suspended(Problem::Conflict) if has_objection => Suspended(Problem::Replaced),
            Full | Suspended(Problem::Conflict) if self.is_outvoted() => Suspended(Problem::Conflict),
            Suspended(Problem::Conflict) => Full,
            decided => decided,
        }
    }

    /// Stores the members that others reported and that this one does not list.
    ///
    /// The reports of each member are stored separately, so that a faulty member cannot remove or
    /// change the reports of others.
    fn introduce(&mut self, reports: &BTreeMap<u64, &Report>) {
        let own = self.config.id;
        let state = &self.state;
        let unlisted =
            |id: u64| id != own && !state.members.contains_key(&id) && !state.removed.contains(&id);
        let reported_by = &mut self.survey.reported_by;
        for (from, report) in reports {
            let members = report.membership.as_ref().map(records::members_from).unwrap_or_default();
            let members = members.into_iter().filter(|(id, _)| unlisted(*id)).take(MEMBERS_MAX);
            reported_by.insert(*from, members.collect());
        }
        reported_by.retain(|from, _| state.members.contains_key(from));
        let mut known: BTreeMap<u64, MemberInfo> = BTreeMap::new();
        for (id, info) in reported_by.values().flatten().filter(|(id, _)| unlisted(**id)) {
            // Only the log determines the data directory of a member.
            let entry = known.entry(*id).or_insert_with(|| MemberInfo {
                peer_urls: Vec::new(),
                incarnation: 0,
                ..info.clone()
            });
            let new = info.peer_urls.iter().filter(|url| !entry.peer_urls.contains(url));
            let new: Vec<_> = new.cloned().collect();
            entry.peer_urls.extend(new);
        }
        if known != *self.survey.introduced {
            self.survey.introduced = Arc::new(known);
            self.effects.publish = true;
        }
    }

    pub(crate) fn set_participation(
        &mut self,
        now: Duration,
        participation: Participation,
        objectors: BTreeSet<u64>,
        answers: Vec<(u64, Option<Problem>)>,
    ) {
        if participation == self.participation && objectors == self.survey.objectors {
            return;
        }
        self.participation = participation;
        self.survey.objectors.clone_from(&objectors);
        self.effects.participation = Some(ParticipationChange { now: participation, answers, objectors });
        if self.participation == Participation::Full {
            return;
        }
        // A leader that stops serving must also stop advancing cluster time.
        if self.raw.raft.state == StateRole::Leader {
            self.raw.raft.become_follower(self.raw.raft.term, raft::INVALID_ID);
        }
        self.update_status(now);
        let mut tokens = Vec::new();
        self.pending.drain(|token| tokens.push(token));
        self.reads.drain(|token| tokens.push(token));
        for token in tokens {
            self.fail(token, self.participation_failure());
        }
    }

    /// The error for requests while this member does not take part.
    pub(crate) fn participation_failure(&self) -> Failure {
        match self.participation {
            Participation::Ended(Problem::Removed) => Failure::Removed,
            Participation::Ended(_) => Failure::Diverged,
            _ => Failure::Suspended,
        }
    }

    /// The effects of a member that does not take part: no messages and no log writes.
    pub(crate) fn idle_effects(&mut self) -> Effects {
        let Effects { publish, participation, lost_entries, split, ask_members, replies, .. } =
            std::mem::take(&mut self.effects);
        Effects { publish, participation, lost_entries, split, ask_members, replies, ..Effects::default() }
    }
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
