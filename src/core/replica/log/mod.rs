//! The raft log on its way to the disk and into the state.
//!
//! ```text
//!  raft's Ready -> in memory (`memory`) -> a write in progress (`writes`) -> on disk
//!                       committed entries -> unapplied -> applied by `step::ready`
//! ```
//!
//! `latency` measures the writes, `compaction` drops old entries, and `replay` applies the log at a start.

pub(crate) mod compaction;
pub(crate) mod latency;
pub(crate) mod memory;
pub(crate) mod position;
pub(crate) mod replay;
mod writes;

use crate::replica::config::ReplicaConfig;
use crate::replica::effects::{Effects, LogWrite};
use crate::replica::fatal::FatalError;
use crate::replica::log::compaction::Compactions;
use crate::replica::log::latency::{DiskHealth, DiskLatency};
use crate::replica::log::writes::Writes;
use crate::replica::node::RaftNode;
use crate::replica::state::State;
use crate::replica::state::conf_change::changes_members;
use raft::eraftpb::{Entry, HardState, Message};
use raft::{Ready, StateRole};
use std::collections::VecDeque;
use std::time::Duration;

/// An idle disk that was slow is tried again after this many election timeouts.
const PROBE_TIMEOUTS: u32 = 3;

/// What is not on disk yet, and what is not applied yet.
#[derive(Debug)]
pub(crate) struct Log {
    writes: Writes,
    disk: DiskLatency,
    /// The commit index must be written even if there is nothing else to write.
    is_commit_due: bool,
    /// Committed entries that are not applied yet. A membership change waits for the disk, see
    /// [`Writes::may_apply`].
    unapplied: VecDeque<Entry>,
    /// A received snapshot that `raft` has accepted, but not installed yet.
    incoming: Option<Box<State>>,
    /// The caller is short of memory, and wants no new entries.
    holds_entries: bool,
    compactions: Compactions,
}

impl Log {
    /// `recovered` is what is on disk at the start.
    pub(crate) fn new(config: &ReplicaConfig, recovered: &HardState) -> Self {
        Self {
            writes: Writes::new(config.thresholds, recovered),
            disk: DiskLatency::new(config.tick, config.election_timeout()),
            is_commit_due: false,
            unapplied: VecDeque::new(),
            incoming: None,
            holds_entries: false,
            compactions: Compactions::default(),
        }
    }

    pub(crate) fn disk(&self) -> &DiskLatency {
        &self.disk
    }

    pub(crate) fn writes(&self) -> &Writes {
        &self.writes
    }

    pub(crate) fn compactions(&mut self) -> &mut Compactions {
        &mut self.compactions
    }

    /// The last index on disk. `None` while `raft` takes unwritten entries for persisted.
    pub(crate) fn persisted(&self, node: &RaftNode) -> Option<u64> {
        (!self.writes.is_presuming()).then_some(node.raft().raft_log.persisted)
    }

    /// The state of the disk, for the status of this member.
    pub(crate) fn reported_health(&self, now: Duration) -> DiskHealth {
        // The wait for space says nothing about the speed of the disk, and has its own alarm.
        if self.writes.is_disk_full() { DiskHealth::Normal } else { self.disk.health(now) }
    }

    pub(crate) fn on_disk_full(&mut self) {
        self.writes.on_disk_full();
    }

    pub(crate) fn hold_entries(&mut self, holds: bool) {
        self.holds_entries = holds;
    }

    pub(crate) fn holds_entries(&self) -> bool {
        self.holds_entries
    }

    /// Whether this follower accepts new entries. It drops them while its disk is too slow, so that the
    /// log in memory cannot grow without limit, and while memory is short. The leader sends them again.
    pub(crate) fn accepts_entries(&self, node: &RaftNode) -> bool {
        !self.writes.is_full() && !self.holds_entries && node.has_keys()
    }

    /// Whether this leader keeps requests queued, so that they share the next write of its disk. If that
    /// disk is slow, the pace of the quorum counts instead.
    pub(crate) fn should_batch(&self, node: &RaftNode, now: Duration) -> bool {
        self.writes.in_progress() && !(node.committed() == node.last_index() && self.disk.is_lagging(now))
    }

    /// Whether there is a `Ready` to process, or a commit index to write.
    pub(crate) fn has_work(&self, node: &RaftNode) -> bool {
        self.is_commit_due || node.has_ready()
    }

    /// Adds the entries of a `Ready` to the log in memory, and queues its committed entries. Returns what
    /// must be written.
    pub(crate) fn append(
        &mut self,
        node: &mut RaftNode,
        ready: &mut Ready,
        install: Option<Box<State>>,
    ) -> LogWrite {
        let entries = ready.take_entries();
        node.log_mut().append(entries.clone());
        if let Some(hard_state) = ready.hs() {
            node.log_mut().set_hard_state(hard_state.clone());
        }

        // A new commit index alone is written only when the member is idle or stops, see `tick`.
        // But every write of entries contains the current commit index. The reason is membership
        // changes: a leader proposes a change only after the previous one was committed. A member
        // that forgot this commit would campaign with a membership that is two changes old, and a
        // majority of that need not overlap with a majority of the current one. The commit index is
        // also written before a change is applied, see `Writes::may_apply`.
        let committed = ready.take_committed_entries();
        let must_sync = std::mem::take(&mut self.is_commit_due) || ready.must_sync();
        let sync = must_sync || committed.iter().any(changes_members);
        let hard_state = (install.is_some() || sync).then(|| node.raft().hard_state());
        self.unapplied.extend(committed);
        LogWrite { number: ready.number(), install, entries, hard_state, sync }
    }

    /// Issues a write, and holds `messages` until it is on disk. Returns them at once if the write is
    /// empty and no other one is in progress.
    #[must_use]
    pub(crate) fn write(
        &mut self,
        node: &mut RaftNode,
        effects: &mut Effects,
        now: Duration,
        write: LogWrite,
        messages: Vec<Message>,
    ) -> Vec<Message> {
        let is_empty = write.entries.is_empty() && write.hard_state.is_none() && write.install.is_none();
        if is_empty && !self.writes.in_progress() {
            node.on_persist_ready(write.number);
            self.writes.assert_votes_are_durable(&messages);
            return messages;
        }
        if !is_empty || !messages.is_empty() {
            self.writes.hold(write.number, messages);
            self.writes.on_issued(&write);
            effects.writes.push(write);
            self.disk.set_busy(self.writes.is_appending(), now);
        }
        Vec::new()
    }

    /// The writes up to `number` are on disk. Returns the messages that have waited for them.
    #[must_use]
    pub(crate) fn on_persisted(&mut self, node: &mut RaftNode, now: Duration, number: u64) -> Vec<Message> {
        if self.writes.has_sync_upto(number) {
            self.disk.on_synced(now);
        }
        let installed = self.writes.on_persisted(number);
        self.disk.set_busy(self.writes.is_appending(), now);

        // Tell `raft` before the messages are sent. Otherwise this member could win an election
        // while `raft` still considers some of its entries unpersisted, and `raft` would panic.
        node.on_persist_ready(number);
        if let Some(index) = installed {
            node.on_snapshot_persisted(index);
        }
        self.writes.release(number)
    }

    /// Tells `raft` that all writes are on disk, if this member is a follower whose clients would
    /// otherwise wait for a full or slow disk. `writes` explains why that is safe.
    pub(crate) fn presume_persisted(&mut self, node: &mut RaftNode, now: Duration) {
        let raft = node.raft();
        let waits = raft.raft_log.committed > raft.raft_log.persisted || !self.unapplied.is_empty();
        let is_needed = self.writes.is_disk_full() || (waits && self.disk.is_lagging(now));
        if is_needed && raft.state == StateRole::Follower && self.writes.is_appending() {
            node.presume_persisted(self.writes.presume_persisted());
        }
    }

    /// Writes the commit index when the log is idle. A member that restarts without a quorum then
    /// serves everything that it served before. The same write shows whether a slow disk has recovered.
    pub(crate) fn tick(&mut self, node: &RaftNode, now: Duration) {
        self.disk.tick();
        let (idle, timeout) = (self.disk.idle(), node.config().election_timeout());
        if idle >= timeout && !self.writes.in_progress() {
            self.save_commit(node);
            self.is_commit_due |=
                idle >= timeout * PROBE_TIMEOUTS && self.disk.health(now) != DiskHealth::Normal;
        }
    }

    /// Lets the next flush write the commit index, unless the disk has it.
    pub(crate) fn save_commit(&mut self, node: &RaftNode) {
        self.is_commit_due |= node.committed() > self.writes.durable_commit();
    }

    /// The oldest committed entry that is not applied yet.
    pub(crate) fn first_unapplied(&self) -> Option<&Entry> {
        self.unapplied.front()
    }

    /// Removes and returns that entry, unless it is a membership change that must wait for the disk.
    pub(crate) fn take_unapplied(&mut self, now: Duration) -> Option<Entry> {
        let entry = self.unapplied.front()?;
        if changes_members(entry) && !self.writes.may_apply(entry.index, self.disk.health(now)) {
            return None;
        }
        self.unapplied.pop_front()
    }

    /// Keeps the state of a snapshot that `raft` has accepted, until `raft` installs it.
    pub(crate) fn on_snapshot_accepted(&mut self, state: Box<State>) {
        self.incoming = Some(state);
        // `raft` uses the configuration of the snapshot from now on. A membership change that
        // waits for the disk is already part of it, and must not be applied again.
        self.unapplied.clear();
    }

    pub(crate) fn has_incoming_snapshot(&self) -> bool {
        self.incoming.is_some()
    }

    /// Returns the state of the snapshot at `index`, which `raft` installs now.
    pub(crate) fn take_snapshot(&mut self, index: u64) -> Result<Box<State>, FatalError> {
        self.unapplied.clear();
        let state = self.incoming.take().filter(|state| state.applied.index == index);
        state.ok_or(FatalError::MissingSnapshot { index })
    }
}
