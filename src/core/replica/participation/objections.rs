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
//!
//! A member whose removal is confirmed adds itself to the objectors. No report refutes them then, because a
//! restored member may have forgotten the removal. It stays suspended until all of them take it back.

use crate::proto::peer::Report;
use crate::proto::state::Membership;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::participation::verdict::{Problem, SplitSign, claim, incarnation_in};
use crate::replica::state::records;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The problem for which these objectors suspend a member.
pub(crate) fn objection(node: &RaftNode, objectors: &BTreeSet<u64>) -> Problem {
    if objectors.contains(&node.id()) { Problem::Removed } else { Problem::Replaced }
}

impl Participant {
    /// Returns the members that object after these reports.
    pub(super) fn objectors_after(&self, node: &RaftNode, reports: &BTreeMap<u64, &Report>) -> BTreeSet<u64> {
        let (own, incarnation) = (node.id(), node.config().incarnation);
        let views = reports.iter().filter_map(|(from, report)| Some((*from, report.membership.as_ref()?)));
        let mut objectors = self.objectors.clone();
        for (from, view) in views.clone() {
            // A learner was added by this history, so it has no older one.
            if claim(view, own, incarnation).is_some() && !node.state().membership.learners.contains(&from) {
                objectors.insert(from);
            } else {
                objectors.remove(&from);
            }
        }

        if objectors.contains(&own) {
            return if objectors.len() > 1 { objectors } else { BTreeSet::new() };
        }

        let own_view = records::membership(node.state());
        let refutes = |view: &Membership, objector: u64| {
            incarnation_in(view, own) == incarnation
                && (incarnation_in(view, objector) != 0 || view.removed.contains(&objector))
        };
        objectors.retain(|id| !refutes(&own_view, *id) && !views.clone().any(|(_, view)| refutes(view, *id)));
        objectors
    }

    /// Processes [`Input::Called`](crate::replica::Input::Called), and returns whether the call is an
    /// objection. A wiped founder does not list the members that were added later, so it can only learn of
    /// its old cluster from their calls.
    pub(crate) fn on_called(
        &mut self,
        node: &RaftNode,
        now: Duration,
        from: u64,
        incarnation: u64,
        verified: bool,
    ) -> bool {
        let is_unknown = self.roster(node).get(from).is_none() && !node.state().removed.contains(&from);
        let expects_other_data = incarnation != 0 && incarnation != node.config().incarnation;
        // No member can be added without the only voter. But with self-healing, it forgets those that it drops.
        let knows_all = node.is_single_voter()
            && node.status().leads
            && !node.raft().has_pending_conf()
            && node.state().healing.is_none();
        if !(expects_other_data || (is_unknown && knows_all)) {
            return false;
        }
        self.on_unverified_claim();
        if !node.has_empty_log() {
            self.suspect_split(node, now, from, SplitSign::Call);
        }

        // A certificate alone must not stop a cluster whose voters all know each other.
        let may_be_wiped =
            node.is_single_voter() || node.voters().iter().any(|id| node.state().incarnation_of(*id) == 0);
        verified && is_unknown && expects_other_data && may_be_wiped && self.takes_part()
    }
}
