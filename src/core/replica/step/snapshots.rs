//! Accepts the snapshot of a leader.
//!
//! A member whose memory does not hold two states first drops its keys. Until the snapshot is
//! installed, it answers heartbeats and votes, because its log and its disk are unchanged. It takes
//! and applies no entries, answers no reads, and does not campaign. So its log still lacks the
//! snapshot when that has been built. A restart recovers the dropped keys from the disk. It is needed
//! only if the snapshot turns out to be invalid, or to come from another history.

use crate::replica::peers::validate::{announces_state, is_valid_snapshot};
use crate::replica::state::State;
use crate::replica::state::version::Unreadable;
use crate::replica::step::Replica;
use crate::store::Store;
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
    pub(super) fn receive_snapshot(&mut self, mut message: Message, state: Box<State>) {
        if !self.admit_snapshot(&message, &state) {
            return;
        }
        if !self.has_keys() && message.term < self.node.raft().term {
            // `raft` would ignore a former leader. Its snapshot is committed nevertheless.
            self.node.restore_from_former_leader(message.take_snapshot());
        } else {
            self.node.step(message);
        }

        // `raft` ignores a snapshot that is older than its log. It may also have accepted an
        // earlier snapshot that is not installed yet.
        if self
            .node
            .raft()
            .snap()
            .is_some_and(|accepted| accepted.get_metadata().index == state.applied.index)
        {
            self.log.on_snapshot_accepted(state);
        }
    }

    /// Whether a snapshot may be passed to `raft`. Records a newer program and a conflict.
    fn admit_snapshot(&mut self, message: &Message, state: &State) -> bool {
        if state.command_version > self.node.config().versions.newest {
            let reason = "the leader's state was written by a newer program".to_owned();
            let (index, needs) = (state.applied.index, state.command_version);
            self.effects.unreadable = Some(Unreadable { index, needs, reason });
            return false;
        }

        // The sender may have been removed while its snapshot was built.
        let is_known =
            self.roster().get(message.from).is_some() || self.node.keys_dropped_for() == Some(message.from);
        is_known
            && !self.participant.has_conflict(message.from)
            && announces_state(&self.node, message, state)
            && self.participant.check_snapshot(&mut self.node, message, state)
            && is_valid_snapshot(&self.node, message)
    }

    /// Gives up the keys and the histories, to make room for a snapshot. `head` is the state of that
    /// snapshot, which needs no keys.
    pub fn drop_keys(&mut self, message: &Message, head: &State) -> DroppedKeys {
        if !self.participant.takes_part() {
            return DroppedKeys::Unneeded;
        }
        if self.is_installing_snapshot() {
            return DroppedKeys::Busy;
        }

        // Nothing but this snapshot can replace the keys, so it must be certain that `raft` accepts it.
        let (at, own) = (head.applied, &self.node.id());
        let is_listed = head.membership.voters.contains(own) || head.membership.learners.contains(own);
        if !is_listed || !self.admit_snapshot(message, head) {
            return DroppedKeys::Unneeded;
        }
        let (raft, log) = (self.node.raft(), &self.node.raft().raft_log);
        if raft.state != StateRole::Follower || at.index <= log.committed || log.match_term(at.index, at.term)
        {
            return DroppedKeys::Unneeded;
        }

        let Some(old) = self.node.drop_keys(message.from) else { return DroppedKeys::Unneeded };
        DroppedKeys::Dropped { old: Box::new(old), empty: Box::new(self.state().store.clone()) }
    }

    /// Whether a snapshot was accepted, and is not on disk yet.
    pub fn is_installing_snapshot(&self) -> bool {
        self.log.has_incoming_snapshot() || self.log.writes().is_installing()
    }

    /// False from [`Self::drop_keys`] until the snapshot is installed. Meanwhile, the store of
    /// [`Self::state`] must be neither read nor saved.
    pub fn has_keys(&self) -> bool {
        self.node.has_keys()
    }

    /// Whether this member has dropped its keys, and has no snapshot that replaces them.
    pub fn awaits_snapshot(&self) -> bool {
        !self.has_keys() && !self.log.has_incoming_snapshot()
    }
}
