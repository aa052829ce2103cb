//! What the other members do after an operator has let one member continue alone.
//!
//! In a *survey*, a member asks all others for a report. The recovered member S names the recovery in its report,
//! and signs it with its data directory's key. An old member trusts the report only if it lists S with this key,
//! and has asked at the listed address. So a trial recovery on a copy has no effect on the cluster. The other
//! reports show whether the recovery was needed:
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
//! the recovery before they elect each other.
//!
//! A dispute lasts, also through restarts. The member names it in each call, and S then names it in its report.
//! Nobody gives way to a disputed recovery, and both sides raise the alarm while they meet. Two members that were
//! both recovered are disputed too.
//!
//! A call is not verified, so any host that reaches the peer port can dispute a recovery. The operator must
//! then stop the old members by hand.

use crate::proto::peer::{Recovery, Report};
use crate::replica::effects::Effects;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::participation::recovery_watch::{Successor, later_recovery, precedes};
use crate::replica::participation::verdict::SplitSign;
use crate::replica::survivors::can_elect;
use std::collections::BTreeMap;
use std::time::Duration;

/// A stranded member waits this many election timeouts for a survey that the candidate answers. The candidate may
/// be reachable in only one direction.
const SURVEY_TIMEOUTS: u64 = 2;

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
        self.ticks >= since + SURVEY_TIMEOUTS * node.election_ticks()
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
        let own = self.recovery.saved.own.iter().map(|recovery| recovery.id);
        let disputed: Vec<u64> = own.filter(|id| ids.contains(id) && !node.is_member(from)).collect();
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
        mut reports: BTreeMap<u64, &'a Report>,
        Survey { now, is_complete, has_lost_leader }: Survey,
    ) -> BTreeMap<u64, &'a Report> {
        let found =
            reports.iter().filter_map(|(from, report)| Some((*from, later_recovery(node, *from, report)?)));
        let found: Vec<(u64, &Recovery)> = found.collect();

        // Only the old cluster counts. This member may also know members of the recovered one.
        let mut old = reports.clone();
        old.retain(|from, report| {
            let is_removed = |id: &u64| report.membership.as_ref().is_some_and(|it| it.removed.contains(id));
            !self.conflicts.contains(*from)
                && found.iter().all(|(_, recovery)| precedes(recovery, is_removed))
        });
        self.recovery.note_answers(&old, is_complete);
        let others_expect_leader = old.values().any(|report| report.participates && !report.is_stranded);
        old.insert(node.id(), own);
        let can_elect = can_elect(&old);
        if is_complete && has_lost_leader && !can_elect {
            self.recovery.expects_leader = false;
        }
        let expects_leader = others_expect_leader || self.recovery.expects_leader;

        self.recovery.successor = None;
        for (from, recovery) in &found {
            let mut known = reports.values().copied().chain([own]).filter_map(|it| it.recoveries.as_ref());
            if known.any(|it| it.disputed.contains(&recovery.id))
                || found.len() > 1
                || (expects_leader && can_elect)
            {
                self.recovery.dispute(effects, recovery.id);
                // The recovered member refuses all messages anyway. The alarm must end when it is stopped.
                self.conflicts.on_report(*from, false, false);
                self.suspect_split(node, now, *from, SplitSign::Recovery);
            } else if recovery.invites && !expects_leader {
                self.recovery.successor =
                    Some(Successor { member: *from, lost_entries: lost_entries(node, recovery) });
            }
            self.schedule.hurry();
        }
        let disputed = &self.recovery.saved.disputed;
        reports.retain(|id, _| {
            !found
                .iter()
                .any(|(from, recovery)| from == id && (recovery.invites || disputed.contains(&recovery.id)))
        });
        reports
    }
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

fn lost_entries(node: &RaftNode, recovery: &Recovery) -> u64 {
    let last = node.log().last_position();
    if (last.term, last.index) <= (recovery.last_term, recovery.last_index) {
        return 0;
    }
    last.index.saturating_sub(recovery.last_index).max(1)
}
