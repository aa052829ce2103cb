//! Applies committed membership changes, and answers their clients.

use crate::proto::command::ChangeKind;
use crate::replica::core::Replica;
use crate::replica::effects::Reply;
use crate::replica::fatal::FatalError;
use crate::replica::log::position::LogPosition;
use crate::replica::state::conf_change::decode_change;
use crate::replica::state::members::Changed;
use raft::eraftpb::Entry;

impl Replica {
    /// Applies an entry that changes raft's configuration, and the request in it.
    pub(crate) fn change_membership(&mut self, entry: &Entry) -> Result<(), FatalError> {
        let (configuration, batch, number, change) = decode_change(entry)?;
        let applied = self.state.apply_change_once(entry.index, &batch, number, &change);
        self.state.applied = LogPosition::of(entry);
        let Some(result) = applied else { return Ok(()) };
        if result.is_ok() {
            let mut membership = self
                .raw
                .apply_conf_change(&configuration)
                .map_err(|error| FatalError::RejectedChange { index: entry.index, error })?;
            // `raft` returns the ids in the order of its hash tables, but the state must be
            // identical on all members.
            membership.voters.sort_unstable();
            membership.learners.sort_unstable();
            self.raw.mut_store().set_membership(membership.clone());
            self.state.membership = membership;
        }
        let changed = Changed { session: batch.session, number, result };
        if changed.result.is_ok() && change.kind() == ChangeKind::Remove {
            self.note_removal(entry.index, changed);
        } else {
            self.reply_to_change(changed);
        }
        Ok(())
    }

    /// Whether an entry would remove this member.
    ///
    /// Such an entry is not applied here. The remaining members may still need this member's vote
    /// and log until they know that the removal is committed. For example, when one of two voters
    /// is removed, the other one learns of the commit from it. They report the removal after they
    /// have applied it, see `participation`.
    pub(crate) fn removes_this_member(&self, entry: &Entry) -> Result<bool, FatalError> {
        let (_, batch, number, change) = decode_change(entry)?;
        if change.kind() != ChangeKind::Remove || change.member != self.config.id {
            return Ok(false);
        }
        // The state may refuse the removal, or may have applied another copy of it.
        let applied = self.state.clone().apply_change_once(entry.index, &batch, number, &change);
        Ok(matches!(applied, Some(Ok(_))))
    }

    pub(crate) fn reply_to_change(&mut self, changed: Changed) {
        if changed.session == self.pending.session()
            && let Some(token) = self.pending.remove(changed.number)
        {
            self.effects.replies.push(Reply::Changed { token, result: changed.result });
        }
    }

    /// Records a removal that was applied on this member.
    pub(crate) fn note_removal(&mut self, index: u64, changed: Changed) {
        self.removals.add(index, changed);
    }

    /// Whether this leader must propose an entry so that a removal can be answered.
    pub(crate) fn must_propose_for_removal(&self) -> bool {
        self.removals.needs_entry(self.raw.raft.term)
    }

    /// Records that this leader proposed an entry.
    pub(crate) fn note_proposed(&mut self) {
        self.removals.proposed = (self.raw.raft.term, self.state.applied.index);
    }

    /// Answers removals after an entry was applied. The leader had applied the log up to `applied`
    /// when it proposed that entry.
    pub(crate) fn confirm_removals(&mut self, applied: u64) {
        for changed in self.removals.confirm(applied) {
            self.reply_to_change(changed);
        }
    }
}
