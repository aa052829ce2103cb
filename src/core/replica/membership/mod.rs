//! Membership changes.
//!
//! A new member is added as a learner, which replicates but has no vote. The leader makes it a
//! voter when it has caught up and announced its data directory, so a quorum never waits for an
//! empty member. A standby stays a learner until it is promoted. Each change adds or removes a
//! single member, and only one change is in progress at a time (the simple protocol of `raft`).
//!
//! The leader queues, checks and proposes the requests (`propose`). `state::changes` applies them on
//! every member, and `removals` decides when a removal is answered. With `healing`, the leader also makes
//! changes by itself.
//!
//! Invariants:
//! - The state and raft's configuration list the same members.
//! - The id of a removed member is never used again.
//! - The last voter cannot be removed. Unless configured otherwise, a change that would leave no
//!   reachable quorum is refused (`roll_call`).
//! - A leader transfers leadership before it is removed or loses its vote.

pub(crate) mod healing;
pub(crate) mod propose;
mod removals;
pub(crate) mod roll_call;

use crate::proto::command::ChangeKind;
use crate::replica::fatal::FatalError;
use crate::replica::membership::removals::Removals;
use crate::replica::node::RaftNode;
use crate::replica::state::conf_change::{changes_members, decode_change};
use crate::replica::state::members::Changed;
use raft::eraftpb::Entry;

/// What every member knows about committed membership changes.
#[derive(Debug, Default)]
pub(crate) struct Reconfiguration {
    removals: Removals,
    is_own_removal_committed: bool,
}

impl Reconfiguration {
    /// Whether the next entry to apply removes this member.
    pub(crate) fn is_own_removal_committed(&self) -> bool {
        self.is_own_removal_committed
    }

    /// Returns whether this member must stop applying, because `next` would remove it.
    ///
    /// The remaining members may still need this member's vote and log until they know that the removal
    /// is committed. For example, when one of two voters is removed, the other one learns of the commit
    /// from it. They report the removal after they have applied it, see `participation`.
    pub(crate) fn stop_at_own_removal(&mut self, node: &RaftNode, next: &Entry) -> Result<bool, FatalError> {
        if !self.is_own_removal_committed && changes_members(next) {
            let (_, batch, number, change) = decode_change(next)?;
            if change.kind() == ChangeKind::Remove && change.member == node.id() {
                // The state may refuse the removal, or may have applied another copy of it.
                let applied = node.state().clone().apply_change_once(next.index, &batch, number, &change);
                self.is_own_removal_committed = matches!(applied, Some(Ok(_)));
            }
        }
        Ok(self.is_own_removal_committed)
    }

    /// A snapshot has replaced the entries that waited.
    pub(crate) fn on_snapshot_installed(&mut self) {
        self.is_own_removal_committed = false;
    }

    /// Takes the result of the change that was just applied. Returns it if its client can be answered
    /// now. A removal waits for [`Self::confirm_removals`].
    pub(crate) fn on_applied(&mut self, node: &RaftNode, changed: Changed) -> Option<Changed> {
        if changed.result.as_ref().is_ok_and(|(id, _)| !node.is_member(*id)) {
            self.removals.add(node.applied(), changed);
            return None;
        }
        Some(changed)
    }

    /// Returns the removals that can be answered after an entry was applied. The leader had applied the
    /// log up to `leader_applied` when it proposed that entry.
    pub(crate) fn confirm_removals(&mut self, leader_applied: u64) -> Vec<Changed> {
        self.removals.confirm(leader_applied)
    }

    /// See [`Removals::needs_entry`].
    pub(crate) fn removal_needs_entry(&self, proposed: u64) -> bool {
        self.removals.needs_entry(proposed)
    }
}
