//! Accepts the snapshot of a leader.
//!
//! A member whose memory does not hold two states first drops its keys. Until the snapshot is
//! installed, it answers heartbeats and votes, because its log and its disk are unchanged. It takes
//! and applies no entries, answers no reads, and does not campaign. So its log still lacks the
//! snapshot when that has been built. A restart recovers the dropped keys from the disk. It is needed
//! only if the snapshot turns out to be invalid, or to come from another history.

use crate::replica::core::Replica;
use crate::replica::participation::verdict::Participation;
use crate::replica::state::State;
use crate::replica::state::version::Unreadable;
use crate::store::{Store, StoreBuilder};
use raft::StateRole;
use raft::eraftpb::Message;

/// The result of [`Replica::drop_keys`].
#[derive(Debug)]
pub enum DroppedKeys {
    /// The caller must now build the snapshot, and step the replica with it.
    Dropped {
        /// The caller frees it, because that takes long.
        old: Box<Store>,
        /// The store that the replica has instead.
        empty: Box<Store>,
    },
    /// An earlier snapshot is being installed. Try again later.
    Busy,
    /// The snapshot would not be installed.
    Unneeded,
}

impl Replica {
    pub(crate) fn receive_snapshot(&mut self, mut message: Message, state: Box<State>) {
        if !self.admit_snapshot(&message, &state) {
            return;
        }
        let index = state.applied.index;
        if !self.has_keys() && message.term < self.raw.raft.term {
            // `raft` would ignore a former leader. Its snapshot is committed nevertheless.
            self.raw.raft.restore(message.take_snapshot());
        } else {
            let _ = self.raw.step(message);
        }
        // `raft` ignores a snapshot that is older than its log. It may also have accepted an
        // earlier snapshot that is not installed yet.
        if self.raw.raft.snap().is_some_and(|accepted| accepted.get_metadata().index == index) {
            self.incoming = Some(state);
            // `raft` uses the configuration of the snapshot from now on. A membership change that
            // waits for the disk is already part of it, and must not be applied again.
            self.unapplied.clear();
        }
    }

    /// Whether a snapshot may be passed to `raft`. Records a newer program and a conflict.
    fn admit_snapshot(&mut self, message: &Message, state: &State) -> bool {
        let metadata = message.get_snapshot().get_metadata();
        let readable = state.command_version <= self.config.versions.newest;
        if !readable {
            let reason = "the leader's state was written by a newer program".to_owned();
            let (index, needs) = (state.applied.index, state.command_version);
            self.effects.unreadable = Some(Unreadable { index, needs, reason });
        }
        // The sender may have been removed while its snapshot was built.
        let is_known =
            self.roster().get(message.from).is_some() || self.keys_dropped_for == Some(message.from);
        let is_valid = readable
            && is_known
            && !self.conflicts.contains(message.from)
            && message.from != self.config.id
            && message.to == self.config.id
            && metadata.index == state.applied.index
            && metadata.term == state.applied.term
            && *metadata.get_conf_state() == state.membership
            && state.cluster_id == self.state.cluster_id;
        if is_valid && self.is_foreign_snapshot(message, state) {
            self.on_conflict(message.from);
            return false;
        }
        is_valid && self.is_valid_snapshot(message)
    }

    /// Gives up the keys and the histories, to make room for a snapshot. `head` is the state of that
    /// snapshot, which needs no keys.
    pub fn drop_keys(&mut self, message: &Message, head: &State) -> DroppedKeys {
        if self.participation != Participation::Full {
            return DroppedKeys::Unneeded;
        }
        if self.incoming.is_some() || self.writes.installing.is_some() {
            return DroppedKeys::Busy;
        }
        let (at, own) = (head.applied, &self.config.id);
        let is_listed = head.membership.voters.contains(own) || head.membership.learners.contains(own);
        if !is_listed || !self.admit_snapshot(message, head) {
            return DroppedKeys::Unneeded;
        }
        let (raft, log) = (&self.raw.raft, &self.raw.raft.raft_log);
        if raft.state != StateRole::Follower || at.index <= log.committed || log.match_term(at.index, at.term)
        {
            return DroppedKeys::Unneeded;
        }
        // Other members still compare the digest, and `replaced_bytes` must not decrease.
        let old = &self.state.store;
        let empty = StoreBuilder::new(old.history().limits(), old.index(), old.digest(), old.index() + 1);
        let Ok(empty) = empty.reuse_from(Some(old.clone())).build() else { return DroppedKeys::Unneeded };
        self.keys_dropped_for = Some(message.from);
        let old = std::mem::replace(&mut self.state.store, empty.clone());
        DroppedKeys::Dropped { old: Box::new(old), empty: Box::new(empty) }
    }

    /// False from [`Self::drop_keys`] until the snapshot is installed. Meanwhile, the store of
    /// [`Self::state`] must be neither read nor saved.
    pub fn has_keys(&self) -> bool {
        self.keys_dropped_for.is_none()
    }

    /// Whether this member has dropped its keys, and has no snapshot that replaces them.
    pub fn awaits_snapshot(&self) -> bool {
        !self.has_keys() && self.incoming.is_none()
    }
}
