//! Applies the verdict of `participation`, which can suspend or stop this member.

use crate::proto::peer::{Recoveries, Report};
use crate::replica::participation::objections::objection;
use crate::replica::participation::recovery::{Survey, by_member};
use crate::replica::participation::recovery_proofs::later_recovery;
use crate::replica::participation::recovery_watch::Successor;
use crate::replica::participation::verdict::{Participation, ParticipationChange, Problem, Split, SplitSign};
use crate::replica::state::members::Roster;
use crate::replica::step::Replica;
use crate::replica::survivors::{self, Obstacle, Survivors};
use raft::StateRole;
use std::collections::BTreeSet;
use std::time::Duration;

impl Replica {
    /// Whether this member takes part in its cluster.
    pub fn participation(&self) -> Participation {
        self.participant.participation()
    }

    /// The members that may send messages to this one.
    pub fn roster(&self) -> Roster {
        self.participant.roster(&self.node)
    }

    /// The members to which this one needs no lasting connection: a standby talks only to voters. It must
    /// still answer the others, because one of them may have got a vote without its knowledge.
    pub fn fellow_standbys(&self) -> BTreeSet<u64> {
        let learners = &self.state().membership.learners;
        if learners.contains(&self.node.id()) { learners.iter().copied().collect() } else { BTreeSet::new() }
    }

    /// The members that a survey asks. A standby asks the other standbys only if something is wrong.
    pub fn surveyed(&self) -> BTreeSet<u64> {
        let is_well = self.participant.takes_part() && self.is_working();
        let skipped = if is_well { self.fellow_standbys() } else { BTreeSet::new() };
        let roster = self.roster();
        let known = roster.members.keys().chain(roster.introduced.keys());
        known.copied().filter(|id| *id != self.node.id() && !skipped.contains(id)).collect()
    }

    /// Whether a survey also asks at the addresses in the settings, where a recovered cluster may answer.
    pub fn looks_for_recovery(&self) -> bool {
        self.participant.recovery().is_stranded()
    }

    /// This member's view of the cluster, which it sends to members that ask for it.
    pub fn report(&self) -> Report {
        self.participant.report(&self.node, self.membership.is_own_removal_committed())
    }

    /// Why there seem to be two clusters with the id of this one.
    pub fn split(&self) -> Option<Split> {
        self.participant.split()
    }

    /// Suspends this member because these members object. At a start, the caller passes those of the
    /// last [`ParticipationChange`], before the first flush.
    pub fn suspend_for(&mut self, now: Duration, objectors: BTreeSet<u64>) {
        if !objectors.is_empty() {
            let problem = objection(&self.node, &objectors);
            let others = objectors.iter().filter(|id| **id != self.node.id());
            let answers = others.map(|id| (*id, Some(problem))).collect();
            self.obey(
                now,
                ParticipationChange { now: Participation::Suspended(problem), answers, objectors },
            );
        }
    }

    /// What [`Effect::Recoveries`](crate::replica::Effect::Recoveries) must save.
    pub fn recoveries(&self) -> &Recoveries {
        self.participant.recovery().saved()
    }

    /// At a start, the caller passes what it has saved, before the first flush.
    pub fn restore_recoveries(&mut self, saved: Recoveries) {
        self.participant.recovery_mut().restore(&self.node, &mut self.effects, saved);
    }

    /// The member to which this one has given way, after [`Problem::Superseded`].
    pub fn successor(&self) -> Option<Successor> {
        self.participant.recovery().successor(&self.node)
    }

    /// Decides from a complete survey whether this member may continue alone.
    ///
    /// # Errors
    /// Why it must not.
    pub fn assess_recovery(&self, reports: &[(u64, Report)]) -> Result<Survivors, Obstacle> {
        if matches!(self.participation(), Participation::Ended(_)) {
            return Err(Obstacle::NoData);
        }
        let later = reports.iter().find_map(|(from, report)| later_recovery(&self.node, *from, report));
        let (mut own, mut reports) = (self.report(), by_member(&self.node, reports));
        // The only member has nobody to ask, so no survey finds it stranded. Once suspended, it cannot lead.
        own.is_stranded |= self.state().members.len() == 1 && !self.participant.takes_part();
        reports.insert(self.node.id(), &own);
        let is_refused = self.participant.is_refused(&self.node);
        survivors::assess(&self.node, &reports, later.map(|later| later.member), is_refused)
    }

    pub(super) fn tick_survey(&mut self) {
        let (is_removed, has_lost_leader) =
            (self.membership.is_own_removal_committed(), self.has_lost_leader());
        self.participant.tick(&self.node, &mut self.effects, is_removed, has_lost_leader);
    }

    pub(super) fn suspect_split(&mut self, now: Duration, member: u64, sign: SplitSign) {
        self.participant.suspect_split(&self.node, now, member, sign);
    }

    pub(super) fn on_called(&mut self, now: Duration, from: u64, incarnation: u64, verified: bool) {
        if self.participant.on_called(&self.node, now, from, incarnation, verified) {
            self.suspend_for(now, BTreeSet::from([from]));
        }
    }

    pub(super) fn on_reports(&mut self, now: Duration, reports: &[(u64, Report)], complete: bool) {
        self.participant.on_answered(&self.node, complete);
        if complete {
            self.participant
                .forget_silent_strangers(&self.node, |id| reports.iter().any(|(from, _)| *from == id));
        }
        let has_lost_leader = self.has_lost_leader() || !self.participant.takes_part();
        let (own, survey) = (self.report(), Survey { now, is_complete: complete, has_lost_leader });
        let reports =
            self.participant.watch_for_recovery(&self.node, &mut self.effects, &own, reports, survey);
        if let Some(successor) = self.successor() {
            // Votes for this member may be on their way.
            if matches!(self.node.raft().state, StateRole::PreCandidate | StateRole::Candidate) {
                self.node.become_leaderless();
            }
            // The slowest member may be the only one that has a leader.
            if complete {
                let answers = vec![(successor.member, Some(Problem::Superseded))];
                let ended = Participation::Ended(Problem::Superseded);
                self.obey(now, ParticipationChange { now: ended, answers, objectors: BTreeSet::new() });
            }
            return;
        }

        let is_removed = self.membership.is_own_removal_committed();
        let term = self.node.raft().term;
        let verdict = self.participant.judge(&mut self.node, &mut self.effects, now, &reports, is_removed);
        if self.node.raft().term != term {
            self.update_status(now);
        }
        self.obey(now, verdict);
    }

    fn obey(&mut self, now: Duration, verdict: ParticipationChange) {
        if !self.participant.accept(&mut self.effects, verdict) || self.participant.takes_part() {
            return;
        }
        // A leader that stops serving must also stop advancing cluster time.
        if self.node.raft().state == StateRole::Leader {
            self.node.become_leaderless();
        }
        self.update_status(now);
        self.requests.fail_all(&mut self.effects, self.participant.failure());
    }
}
