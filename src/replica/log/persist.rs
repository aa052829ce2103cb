//! Issues log writes, and tells `raft` when they are on disk.

use crate::replica::core::Replica;
use crate::replica::effects::LogWrite;
use crate::replica::log::latency::DiskHealth;
use raft::StateRole;
use raft::eraftpb::Message;
use std::time::Duration;

/// An idle disk that was slow is tried again after this many election timeouts.
const PROBE_TIMEOUTS: u32 = 3;

impl Replica {
    /// Issues a write, and sends `messages` when it is on disk. An empty write is complete at once
    /// if no other write is in progress.
    pub(crate) fn log_write(&mut self, now: Duration, write: LogWrite, messages: Vec<Message>) {
        let empty = write.entries.is_empty() && write.hard_state.is_none() && write.install.is_none();
        if empty && !self.writes.in_progress() {
            self.raw.on_persist_ready(write.number);
            self.send(messages);
            return;
        }
        if empty && messages.is_empty() {
            return; // nothing to write and nothing to send
        }
        self.writes.hold(write.number, messages);
        self.writes.on_issued(&write);
        self.effects.writes.push(write);
        self.pace.set_busy(self.writes.is_appending(), now);
    }

    /// Tells `raft` that all writes are on disk, if this member is a follower whose clients would
    /// otherwise wait for a full or slow disk. `writes` explains why that is safe.
    pub(crate) fn presume_persisted(&mut self, now: Duration) {
        let (raft, writes) = (&self.raw.raft, &mut self.writes);
        let waits = raft.raft_log.committed > raft.raft_log.persisted || !self.unapplied.is_empty();
        let is_needed = writes.disk_full || (waits && self.pace.is_lagging(now));
        if is_needed && raft.state == StateRole::Follower && writes.is_appending() {
            writes.presumed = Some(writes.issued);
            self.raw.on_persist_ready(writes.issued);
        }
    }

    pub(crate) fn on_persisted(&mut self, now: Duration, number: u64) {
        if self.writes.has_sync_upto(number) {
            self.pace.on_synced(now);
        }
        let installed = self.writes.on_persisted(number);
        self.pace.set_busy(self.writes.is_appending(), now);
        // Tell `raft` before sending the messages. Otherwise this member could win an election
        // while `raft` still considers some of its entries unpersisted, and `raft` would panic.
        self.raw.on_persist_ready(number);
        let messages = self.writes.release(number);
        self.send(messages);
        if let Some(index) = installed {
            // `raft` learns that a snapshot is applied only after it is on disk. This member may
            // have applied later entries by then.
            self.raw.advance_apply_to(index.max(self.raw.raft.raft_log.applied));
        }
    }

    /// Writes the commit index when the log is idle. A member that restarts without a quorum then
    /// serves everything that it served before. The same write shows whether a slow disk has recovered.
    pub(crate) fn tick_disk(&mut self, now: Duration) {
        self.pace.tick();
        let (idle, timeout) = (self.pace.idle(), self.config.election_timeout());
        if idle >= timeout && !self.writes.in_progress() {
            self.save_commit();
            self.writes.commit_due |=
                idle >= timeout * PROBE_TIMEOUTS && self.pace.health(now) != DiskHealth::Normal;
        }
    }

    /// Lets the next flush write the commit index, unless the disk has it.
    pub(crate) fn save_commit(&mut self) {
        self.writes.commit_due |= self.raw.raft.raft_log.committed > self.writes.durable_commit();
    }
}
