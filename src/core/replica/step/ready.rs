//! Processes raft's `Ready`: writes entries, sends messages, and applies committed entries.

use crate::replica::fatal::FatalError;
use crate::replica::state::State;
use crate::replica::state::conf_change::changes_members;
use crate::replica::state::healed::Healed;
use crate::replica::step::Replica;
use raft::StateRole;
use raft::eraftpb::Entry;
use std::time::Duration;

impl Replica {
    pub(super) fn process_ready(&mut self, now: Duration) -> Result<(), FatalError> {
        // A snapshot comes first, because the entries of the same `Ready` follow it.
        let mut ready = self.node.ready();
        let mut install = None;
        if !ready.snapshot().is_empty() {
            install = Some(self.install_snapshot(ready.snapshot().get_metadata().index, now)?);
        }
        let write = self.log.append(&mut self.node, &mut ready, install);
        self.requests.confirm_reads(ready.read_states());

        // A leader sends its entries while its own disk writes them. Acknowledgements and votes wait for
        // the disk.
        self.send(ready.take_messages());
        let promises_disk = self.send_without_fsync(ready.take_persisted_messages());
        self.node.advance_append_async(ready);
        let released = self.log.write(&mut self.node, &mut self.effects, now, write, promises_disk);
        self.send(released);

        self.apply_committed(now)
    }

    /// Replaces the state with the received snapshot at `index`. Returns a copy for the disk.
    fn install_snapshot(&mut self, index: u64, now: Duration) -> Result<Box<State>, FatalError> {
        let state = self.log.take_snapshot(index)?;
        self.node.install(State::clone(&state));
        self.membership.on_snapshot_installed();
        self.participant.on_snapshot_installed(&state);
        self.ttl.on_applied(&self.node, now);
        self.requests.answer_from_snapshot(&mut self.effects, &state);
        // The watchers continue from the history of the snapshot.
        self.effects.watchers_cleared = true;
        self.effects.publish = true;
        Ok(state)
    }

    /// Applies committed entries, up to a membership change or a slow entry that must wait.
    pub(super) fn apply_committed(&mut self, now: Duration) -> Result<(), FatalError> {
        let before = self.node.applied();
        while self.node.has_keys()
            && let Some(next) = self.log.first_unapplied()
            && !self.membership.stop_at_own_removal(&self.node, next)?
            && !self
                .leader
                .as_mut()
                .is_some_and(|leader| leader.replication().delays_applying(next.index, now))
            && let Some(entry) = self.log.take_unapplied(now)
        {
            if changes_members(&entry) {
                self.apply_membership_change(&entry)?;
            } else {
                self.apply_requests(&entry, now)?;
            }
            self.requests.on_entry_applied(entry.data.len());
            self.participant.on_applied(&self.node);
        }

        if self.node.applied() != before {
            self.node.finish_applying();
            self.effects.publish = true;
            if let Some(leader) = &mut self.leader {
                leader.on_applied(self.node.applied());
            }
        }
        Ok(())
    }

    fn apply_requests(&mut self, entry: &Entry, now: Duration) -> Result<(), FatalError> {
        let outcome = self.node.apply(entry)?;
        // An empty entry, such as the first one of a term, has no time.
        if !entry.data.is_empty() {
            self.ttl.on_applied(&self.node, now);
        }
        let confirmed = self.membership.confirm_removals(outcome.leader_applied);
        self.requests.answer_entry(&mut self.effects, outcome);
        for removal in confirmed {
            self.requests.answer_change(&mut self.effects, removal);
        }
        Ok(())
    }

    fn apply_membership_change(&mut self, entry: &Entry) -> Result<(), FatalError> {
        let Some((change, changed)) = self.node.apply_membership_change(entry)? else { return Ok(()) };
        self.effects.healed.extend(Healed::of(&change, &changed));
        if let Some(changed) = self.membership.on_applied(&self.node, changed) {
            self.requests.answer_change(&mut self.effects, changed);
        }

        // An earlier leader may have proposed to take the vote of this one. `raft` would let it lead on.
        if self.node.raft().state != StateRole::Follower && !self.node.is_voter(self.node.id()) {
            self.node.become_leaderless();
        }
        Ok(())
    }
}
