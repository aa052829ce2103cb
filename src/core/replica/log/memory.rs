//! The raft log in memory, which `raft` reads.
//!
//! It keeps only the end of the log on disk. `replication::catch_up` serves followers that need older entries.
//!
//! Invariants: entries are contiguous from `base.index + 1`; terms never decrease.

use crate::replica::log::position::LogPosition;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, StorageError};
use std::collections::VecDeque;

/// The log, and the position and membership of the applied state, which `raft` reads too.
#[derive(Debug)]
pub(crate) struct MemLog {
    base: LogPosition,
    /// The base of the log on disk; never after `base`.
    disk_base: LogPosition,
    entries: VecDeque<Entry>,
    bytes: u64,
    appended_bytes: u64,
    offers_snapshot: bool,
    hard_state: HardState,
    /// Position of the applied state. A snapshot taken now has this position and `membership`.
    applied: LogPosition,
    membership: ConfState,
}

/// Estimated memory of an entry without its data, in bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

pub(crate) fn size(entry: &Entry) -> u64 {
    entry.data.len() as u64 + entry.context.len() as u64 + ENTRY_OVERHEAD_BYTES
}

impl MemLog {
    pub(crate) fn new(
        base: LogPosition,
        entries: Vec<Entry>,
        hard_state: HardState,
        applied: LogPosition,
        membership: ConfState,
    ) -> Self {
        let mut log = Self {
            base,
            disk_base: base,
            entries: VecDeque::new(),
            bytes: 0,
            appended_bytes: 0,
            offers_snapshot: false,
            hard_state,
            applied,
            membership,
        };
        log.append(entries);
        log
    }

    pub(crate) fn last_position(&self) -> LogPosition {
        self.entries.back().map_or(self.base, LogPosition::of)
    }

    pub(crate) fn get(&self, index: u64) -> Option<&Entry> {
        self.entries.get(self.offset(index)?)
    }

    pub(crate) fn base(&self) -> LogPosition {
        self.base
    }

    pub(crate) fn disk_base(&self) -> LogPosition {
        self.disk_base
    }

    /// Size of all entries that were appended since the start, in bytes.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Size of all entries, in bytes.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends entries. Removes existing entries from the first new index on.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        assert!(
            first.index > self.base.index,
            "entry {} is not after the log's base {}",
            first.index,
            self.base.index
        );
        assert!(
            first.index <= self.last_position().index + 1,
            "entry {} leaves a gap after {}",
            first.index,
            self.last_position().index
        );
        while self.entries.back().is_some_and(|last| last.index >= first.index) {
            let dropped = self.entries.pop_back().expect("the log is not empty");
            self.bytes -= size(&dropped);
        }
        for entry in entries {
            assert_eq!(entry.index, self.last_position().index + 1, "entries must be contiguous");
            self.bytes += size(&entry);
            self.appended_bytes += size(&entry);
            self.entries.push_back(entry);
        }
    }

    pub(crate) fn set_disk_base(&mut self, disk_base: LogPosition) {
        self.disk_base = disk_base;
    }

    /// Whether `raft` may start a snapshot. `replication::catch_up` decides that.
    pub(crate) fn offer_snapshot(&mut self, offers: bool) {
        self.offers_snapshot = offers;
    }

    pub(crate) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(crate) fn set_applied(&mut self, applied: LogPosition) {
        self.applied = applied;
    }

    pub(crate) fn set_membership(&mut self, membership: ConfState) {
        self.membership = membership;
    }

    /// Drops the entries up to `base`. Returns whether the disk must do the same.
    pub(crate) fn compact(&mut self, base: LogPosition) -> bool {
        assert!(base.index <= self.applied.index, "only applied entries may be dropped");
        while self.entries.front().is_some_and(|first| first.index <= base.index) {
            self.drop_first();
        }
        if base.index > self.base.index {
            self.base = base;
        }
        let disk_must_compact = base.index > self.disk_base.index;
        if disk_must_compact {
            self.disk_base = base;
        }
        disk_must_compact
    }

    /// Drops entries up to `upto` from memory, but not from disk, while there are more than
    /// `bytes_max` bytes.
    pub(crate) fn trim(&mut self, upto: u64, bytes_max: u64) {
        assert!(upto <= self.applied.index, "only applied entries may be dropped");
        while self.bytes > bytes_max && self.entries.front().is_some_and(|first| first.index <= upto) {
            self.base = self.drop_first();
        }
    }

    fn drop_first(&mut self) -> LogPosition {
        let dropped = self.entries.pop_front().expect("the log is not empty");
        self.bytes -= size(&dropped);
        LogPosition::of(&dropped)
    }

    /// Replaces the whole log with a snapshot.
    pub(crate) fn reset(&mut self, base: LogPosition, membership: ConfState) {
        self.entries.clear();
        self.bytes = 0;
        self.base = base;
        self.disk_base = base;
        self.applied = base;
        self.membership = membership;
        self.hard_state.commit = self.hard_state.commit.max(base.index);
    }

    fn offset(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.base.index + 1)?).ok()
    }
}

impl raft::Storage for MemLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.membership.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let (Some(from), Some(to)) = (self.offset(low), self.offset(high)) else {
            return Err(raft::Error::Store(StorageError::Unavailable));
        };
        if to > self.entries.len() {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        let budget = max_size.into().unwrap_or(u64::MAX);
        let mut taken = Vec::new();
        let mut bytes = 0;
        for entry in self.entries.range(from..to) {
            bytes += size(entry);
            if bytes > budget && !taken.is_empty() {
                break;
            }
            taken.push(entry.clone());
        }
        Ok(taken)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.index {
            return Ok(self.base.term);
        }
        if index < self.base.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        self.get(index).map(|entry| entry.term).ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_position().index)
    }

    /// Returns only the position and the membership. The state itself is sent separately, see
    /// `Effect::SendSnapshot`.
    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        if !self.offers_snapshot || self.applied.index < request_index {
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.applied.index;
        metadata.term = self.applied.term;
        metadata.set_conf_state(self.membership.clone());
        Ok(snapshot)
    }
}
