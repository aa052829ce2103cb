//! What the other members do after an operator has let one member continue alone.
//!
//! In a *survey*, a member asks all others for a report. Any member of the recovered cluster can prove the recovery
//! in its report (`recovery_proofs`). The other reports show whether the recovery was needed:
//!
//! | the old members that answer, including this one | this member |
//! | --- | --- |
//! | are all stranded | gives way: it stops, and its data is set aside |
//! | can elect a leader, and one of them is not stranded | disputes the recovery |
//! | anything else | asks again |
//!
//! A member is *stranded* from its start until it knows a leader. It is stranded again when it has lost its leader,
//! and a survey shows that none can be elected. So no election strands a member, however long it takes. A stranded
//! member votes only after a survey that the candidate has answered. Lost voters that boot again therefore hear of
//! the recovery before they elect each other. The only voter, and a member that was refused as removed, also
//! campaign only after a complete survey.
//!
//! A dispute lasts, also through restarts. The member names it in each call, and the recovered cluster then names
//! it in its reports. Nobody gives way to a disputed recovery, and both sides raise the alarm while they meet. Two
//! members that were both recovered are disputed too.
//!
//! A call is not verified, so any host that reaches the peer port can dispute a recovery. The operator must
//! then stop the old members by hand.

use crate::proto::peer::{Report, UNLISTED};
use crate::replica::effects::Effects;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::participation::recovery_proofs::{is_before, later_recovery};
use crate::replica::participation::verdict::SplitSign;
use crate::replica::survivors::can_elect;
use std::collections::BTreeMap;
use std::time::Duration;

/// A stranded member waits this many election timeouts for a survey that the candidate answers, because a frozen
/// member delays its end. After a refusal, it waits without a limit.
const SURVEY_TIMEOUTS: u64 = 2;

/// For this many election timeouts, a refusal shows that the cluster runs. That covers the silent addresses which
/// a member tries before it gets the next one.
const REFUSAL_TIMEOUTS: u64 = 30;

impl Participant {
    /// Whether this member has looked for a recovery since the candidate has become reachable.
    pub(super) fn has_looked_for_recovery(&mut self, node: &RaftNode, candidate: u64) -> bool {
        let watch = &mut self.recovery;
        if watch.expects_leader || node.has_empty_log() || watch.answered.contains(&candidate) {
            return true;
        }
        if watch.awaited.is_none() {
            self.schedule.start_now();
        }
        let (_, since) = *watch.awaited.get_or_insert((candidate, self.ticks));
        watch.refused_at.is_none() && self.ticks >= since + SURVEY_TIMEOUTS * node.election_ticks()
    }

    /// Whether this member needs a complete survey before it votes for itself. Other candidates need not wait,
    /// because their voters do.
    pub(super) fn awaits_survey(&self, node: &RaftNode) -> bool {
        let watch = &self.recovery;
        watch.is_stranded()
            && node.state().members.len() > 1
            && (watch.refused_at.is_some() || node.is_single_voter())
            && !watch.answered.contains(&node.id())
    }

    /// Processes [`Input::Refused`](crate::replica::Input::Refused).
    pub(crate) fn on_refused(&mut self) {
        // The earlier surveys have missed the cluster that refuses this member.
        if self.recovery.refused_at.replace(self.ticks).is_none() {
            self.recovery.answered.clear();
        }
        self.schedule.hurry();
    }

    /// Whether a cluster has recently refused this member.
    pub(crate) fn is_refused(&self, node: &RaftNode) -> bool {
        self.recovery.refused_at.is_some_and(|at| self.ticks < at + REFUSAL_TIMEOUTS * node.election_ticks())
    }

    /// Processes [`Input::Disputed`](crate::replica::Input::Disputed).
    pub(crate) fn on_disputed(
        &mut self,
        node: &RaftNode,
        effects: &mut Effects,
        now: Duration,
        from: u64,
        ids: &[u64],
    ) {
        let past = self.recovery.past().map(|recovery| recovery.id);
        let disputed: Vec<u64> = past.filter(|id| ids.contains(id) && !node.is_member(from)).collect();
        for id in disputed {
            self.recovery.dispute(effects, id);
            self.suspect_split(node, now, from, SplitSign::Recovery);
        }
    }

    /// Applies the table in the documentation of this module. Returns the reports that the other rules may use:
    /// a recovered member calls all old ones removed, which must not stop them.
    pub(crate) fn watch_for_recovery<'a>(
        &mut self,
        node: &RaftNode,
        effects: &mut Effects,
        own: &Report,
        answers: &'a [(u64, Report)],
        Survey { now, is_complete, has_lost_leader }: Survey,
    ) -> BTreeMap<u64, &'a Report> {
        let mut reports = by_member(node, answers);
        for (from, report) in &reports {
            if report.lists(node.id()) && !self.conflicts.contains(*from) {
                self.recovery.inherit(effects, report);
            }
        }
        // Surveys overlap, so the answer that has shown a recovery may be missing in this one.
        let earlier = self.recovery.followed.take().map(|later| (UNLISTED, later));
        let shown = answers.iter().filter_map(|(from, it)| Some((*from, later_recovery(node, *from, it)?)));
        let found: Vec<_> = earlier.into_iter().chain(shown).collect();

        // Only the old cluster counts. This member may also know members of the recovered one.
        let mut old = reports.clone();
        old.retain(|from, report| {
            !self.conflicts.contains(*from)
                && found.iter().all(|(sender, later)| sender != from && is_before(report, &later.recovery))
        });
        let others_expect_leader = old.values().any(|report| report.participates && !report.is_stranded);
        old.insert(node.id(), own);
        self.recovery.note_answers(&old, is_complete);
        let can_elect = can_elect(&old);
        if is_complete && has_lost_leader && !can_elect {
            self.recovery.expects_leader = false;
        }
        let expects_leader = others_expect_leader || self.recovery.expects_leader;

        let known = reports.values().copied().chain([own]).chain(found.iter().map(|(_, it)| &it.report));
        let disputed: Vec<u64> =
            known.flat_map(|it| &it.recoveries).flat_map(|it| it.disputed.clone()).collect();
        let is_disputed = (expects_leader && can_elect)
            || found.iter().any(|(_, later)| {
                disputed.contains(&later.recovery.id) || found.iter().any(|(_, other)| later.rivals(other))
            });
        for (from, later) in found {
            if is_disputed || later.recovery.invites {
                reports.remove(&from);
            }
            if is_disputed {
                self.recovery.dispute(effects, later.recovery.id);
                // The recovered cluster refuses all messages anyway. The alarm must end when it is stopped.
                self.conflicts.on_report(from, false, false);
                self.suspect_split(node, now, later.member, SplitSign::Recovery);
            } else if later.recovery.invites && !expects_leader {
                self.recovery.followed = Some(later);
            }
            self.schedule.hurry();
        }
        reports
    }
}

/// Keeps one answer of each other member that was asked.
pub(crate) fn by_member<'a>(node: &RaftNode, answers: &'a [(u64, Report)]) -> BTreeMap<u64, &'a Report> {
    let others = answers.iter().filter(|(from, _)| ![UNLISTED, node.id()].contains(from));
    others.map(|(from, report)| (*from, report)).collect()
}

/// The circumstances of some answers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Survey {
    pub(crate) now: Duration,
    /// Whether no more members will answer.
    pub(crate) is_complete: bool,
    /// Whether this member has been without a leader for longer than an election usually takes.
    pub(crate) has_lost_leader: bool,
}
