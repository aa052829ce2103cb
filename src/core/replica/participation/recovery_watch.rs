//! What a member knows about recoveries. `recovery` has the rules.

use crate::proto::peer::{RECOVERIES_MAX, Recoveries, Recovery, Report};
use crate::replica::effects::Effects;
use crate::replica::node::RaftNode;
use crate::replica::participation::recovery_proofs::{LaterRecovery, precedes, proofs_in};
use crate::replica::state::members::MEMBERS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// The recovered member to which this one gives way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Its id.
    pub member: u64,
    /// Where the members of its cluster run.
    pub peer_urls: Vec<String>,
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
    /// The tick at which another member last refused this one as removed.
    pub(super) refused_at: Option<u64>,
    /// This member gives way to that recovery, unless the rest of a survey contradicts.
    pub(super) followed: Option<LaterRecovery>,
}

impl RecoveryWatch {
    pub(crate) fn saved(&self) -> &Recoveries {
        &self.saved
    }

    pub(crate) fn is_stranded(&self) -> bool {
        !self.expects_leader
    }

    pub(crate) fn successor(&self, node: &RaftNode) -> Option<Successor> {
        let LaterRecovery { member, recovery, report } = self.followed.as_ref()?;
        let members = report.membership.iter().flat_map(|it| &it.members).map(|it| &it.peer_urls);
        let listed = node.state().members.get(member).map(|info| &info.peer_urls);
        let peer_urls = listed.into_iter().chain(members).flatten().take(MEMBERS_MAX).cloned().collect();
        Some(Successor { member: *member, peer_urls, lost_entries: lost_entries(node, recovery) })
    }

    /// The recoveries from which the cluster of this member descends.
    pub(crate) fn past(&self) -> impl Iterator<Item = &Recovery> {
        self.saved.own.iter().chain(self.saved.proofs.iter().flat_map(|proof| &proof.recovery))
    }

    pub(super) fn is_past(&self, id: u64) -> bool {
        self.past().any(|recovery| recovery.id == id)
    }

    /// Keeps the proofs in the report of another member of this cluster, and the disputes about them.
    pub(super) fn inherit(&mut self, effects: &mut Effects, report: &Report) {
        let mut proofs = self.saved.proofs.clone();
        for (proof, _) in proofs_in(report) {
            if !proofs.contains(proof) {
                proofs.insert(0, proof.clone());
            }
        }
        proofs.sort_by_key(|proof| proof.recovery.as_ref().map(|recovery| recovery.last_term));
        proofs.drain(..proofs.len().saturating_sub(RECOVERIES_MAX));
        effects.recoveries |= proofs != self.saved.proofs;
        self.saved.proofs = proofs;

        for id in report.recoveries.iter().flat_map(|recoveries| &recoveries.disputed) {
            if self.is_past(*id) {
                self.dispute(effects, *id);
            }
        }
    }

    pub(crate) fn on_leader_known(&mut self) {
        (self.expects_leader, self.awaited, self.refused_at, self.followed) = (true, None, None, None);
        self.answered.clear();
    }

    /// Takes what was saved before the start. A recovery is saved before it is carried out, so it may have been
    /// interrupted.
    pub(crate) fn restore(&mut self, node: &RaftNode, effects: &mut Effects, mut saved: Recoveries) {
        let count = saved.own.len();
        saved.own.retain(|recovery| !precedes(recovery, |id| node.state().removed.contains(id)));
        saved.own.drain(..saved.own.len().saturating_sub(RECOVERIES_MAX));
        effects.recoveries |= saved.own.len() != count;
        // A member without the recovered data fetches the proofs again. If that data is lost, they must not keep
        // an operator from going back to the old data.
        if node.log().last_position().index == 0 {
            effects.recoveries |= !std::mem::take(&mut saved.proofs).is_empty();
        }
        self.saved = saved;
    }

    pub(super) fn dispute(&mut self, effects: &mut Effects, id: u64) {
        let disputed = &mut self.saved.disputed;
        if !disputed.contains(&id) {
            disputed.push(id);
            disputed.drain(..disputed.len().saturating_sub(RECOVERIES_MAX));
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

fn lost_entries(node: &RaftNode, recovery: &Recovery) -> u64 {
    let last = node.log().last_position();
    if (last.term, last.index) <= (recovery.last_term, recovery.last_index) {
        return 0;
    }
    last.index.saturating_sub(recovery.last_index).max(1)
}
