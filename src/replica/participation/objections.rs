//! Members without data never overrule a member with data.
//!
//! Wiped members get their old ids from their flags. If they are a majority, they can form an empty
//! cluster, and confirm each other's new data directories:
//!
//! ```text
//!  survivor S   knows the data directories  S: s   A: a    B: b
//!  wiped A, B   know                        S: -   A: a'   B: b'
//! ```
//!
//! S *objects* to A: it reports that A was replaced, or removed. Only a state that contains the data
//! directories of both A and S refutes this, because it shows that they share one history. S never
//! joins the empty cluster, so B has no such state.
//!
//! A member is suspended while there is an objection. The objection stays if S stops or A restarts,
//! which both happen during the recovery. It ends when S no longer reports it.

use crate::proto::peer::Report;
use crate::proto::state::Membership;
use crate::replica::core::Replica;
use crate::replica::log::position::LogPosition;
use crate::replica::participation::verdict::{Participation, Problem, SplitSign, claim, incarnation_in};
use crate::replica::state::records;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl Replica {
    /// Returns the members that object after these reports.
    pub(crate) fn objectors_after(&self, reports: &BTreeMap<u64, &Report>) -> BTreeSet<u64> {
        let (own, incarnation) = (self.config.id, self.config.incarnation);
        let views = reports.iter().filter_map(|(from, report)| Some((*from, report.membership.as_ref()?)));
        let mut objectors = self.survey.objectors.clone();
        for (from, view) in views.clone() {
            // A learner was added by this history, so it has no older one.
            if claim(view, own, incarnation).is_some() && !self.state.membership.learners.contains(&from) {
                objectors.insert(from);
            } else {
                objectors.remove(&from);
            }
        }
        let own_view = records::membership(&self.state);
        let refutes = |view: &Membership, objector: u64| {
            incarnation_in(view, own) == incarnation
                && (incarnation_in(view, objector) != 0 || view.removed.contains(&objector))
        };
        objectors.retain(|id| !refutes(&own_view, *id) && !views.clone().any(|(_, view)| refutes(view, *id)));
        objectors
    }

    /// Whether this member has never received a log entry.
    pub(crate) fn has_empty_log(&self) -> bool {
        self.raw.raft.raft_log.last_index() <= LogPosition::FOUNDING.index
    }

    /// Suspends this member because these members object. At a start, the caller passes those of the
    /// last [`ParticipationChange`](crate::replica::ParticipationChange), before the first flush.
    pub fn suspend_for(&mut self, now: Duration, objectors: BTreeSet<u64>) {
        if !objectors.is_empty() {
            let answers = objectors.iter().map(|id| (*id, Some(Problem::Replaced))).collect();
            self.set_participation(now, Participation::Suspended(Problem::Replaced), objectors, answers);
        }
    }

    /// Processes [`Input::Called`](crate::replica::Input::Called). A wiped founder does not list the
    /// members that were added later, so it can only learn of its old cluster from their calls.
    pub(crate) fn on_called(&mut self, now: Duration, from: u64, incarnation: u64, verified: bool) {
        let is_unknown = self.roster().get(from).is_none() && !self.state.removed.contains(&from);
        let expects_other_data = incarnation != 0 && incarnation != self.config.incarnation;
        // No member can be added without the only voter.
        let knows_all = self.is_single_voter() && self.status.leads && !self.raw.raft.has_pending_conf();
        if !(expects_other_data || (is_unknown && knows_all)) {
            return;
        }
        self.on_unverified_claim();
        if !self.has_empty_log() {
            self.suspect_split(now, from, SplitSign::Call);
        }
        // A certificate alone must not stop a cluster whose voters all know each other.
        let may_be_wiped = self.is_single_voter()
            || self.state.membership.voters.iter().any(|id| self.incarnation_of(*id) == 0);
        let objects = verified && is_unknown && expects_other_data && may_be_wiped;
        if objects && self.participation == Participation::Full {
            self.suspend_for(now, BTreeSet::from([from]));
        }
    }
}
