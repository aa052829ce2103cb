//! What a member knows about recoveries. `recovery` has the rules.

use crate::proto::peer::{Recoveries, Recovery, Report};
use crate::replica::effects::Effects;
use crate::replica::node::RaftNode;
use std::collections::{BTreeMap, BTreeSet};

/// Number of recoveries, and of disputes, that a member remembers. A call has space for that many.
const REMEMBERED_MAX: usize = 16;

/// The recovered member to which this one gives way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Its id.
    pub member: u64,
    /// Number of entries in this member's log that the recovered cluster lacks. They may have been acknowledged.
    pub lost_entries: u64,
}

/// What this member knows about recoveries, and whether it could need one.
#[derive(Debug, Default)]
pub(crate) struct RecoveryWatch {
    pub(super) saved: Recoveries,
    /// The opposite of stranded.
    pub(super) expects_leader: bool,
    /// The candidates for which a stranded member may vote.
    pub(super) answered: BTreeSet<u64>,
    /// Another candidate, and the tick at which it first asked.
    pub(super) awaited: Option<(u64, u64)>,
    /// This member gives way unless the rest of the survey contradicts.
    pub(super) successor: Option<Successor>,
}

impl RecoveryWatch {
    pub(crate) fn saved(&self) -> &Recoveries {
        &self.saved
    }

    pub(crate) fn is_stranded(&self) -> bool {
        !self.expects_leader
    }

    pub(crate) fn successor(&self) -> Option<Successor> {
        self.successor
    }

    pub(crate) fn on_leader_known(&mut self) {
        (self.expects_leader, self.awaited, self.successor) = (true, None, None);
        self.answered.clear();
    }

    /// Takes what was saved before the start. A recovery is saved before it is carried out, so it may have been
    /// interrupted.
    pub(crate) fn restore(&mut self, node: &RaftNode, effects: &mut Effects, mut saved: Recoveries) {
        let count = saved.own.len();
        saved.own.retain(|recovery| !precedes(recovery, |id| node.state().removed.contains(id)));
        saved.own.drain(..saved.own.len().saturating_sub(REMEMBERED_MAX));
        effects.recoveries |= saved.own.len() != count;
        self.saved = saved;
    }

    pub(super) fn dispute(&mut self, effects: &mut Effects, id: u64) {
        let disputed = &mut self.saved.disputed;
        if !disputed.contains(&id) {
            disputed.push(id);
            disputed.drain(..disputed.len().saturating_sub(REMEMBERED_MAX));
            (effects.recoveries, effects.publish, effects.ask_members) = (true, true, true);
        }
    }

    pub(super) fn note_answers(&mut self, reports: &BTreeMap<u64, &Report>, complete: bool) {
        if complete {
            self.answered.clear();
        }
        // Beside a member that expects a leader, this one would not give way, so it need not wait for the others.
        self.answered.extend(reports.iter().filter(|(_, it)| complete || !it.is_stranded).map(|(id, _)| *id));
        self.awaited.take_if(|(candidate, _)| self.answered.contains(candidate));
    }
}

/// Whether a state is from before a recovery. Each later one has removed all members that the recovery abandoned.
pub(super) fn precedes(recovery: &Recovery, is_removed: impl Fn(&u64) -> bool) -> bool {
    !recovery.abandoned.iter().all(is_removed)
}

/// Returns the first recovery of a listed member that has left this one behind.
pub(crate) fn later_recovery<'a>(node: &RaftNode, from: u64, report: &'a Report) -> Option<&'a Recovery> {
    // A member that was dropped before the recovery may return with its data, if that has nothing newer.
    let has_returned = report.membership.as_ref()?.members.iter().any(|member| member.id == node.id());
    if has_returned || node.state().incarnation_of(from) == 0 {
        return None;
    }
    let mut own = report.recoveries.as_ref()?.own.iter();
    own.find(|recovery| precedes(recovery, |id| node.state().removed.contains(id)))
}
