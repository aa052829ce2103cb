//! Drops entries that neither a restart nor a follower needs.
//!
//! After a checkpoint, the log on disk could be cut. A leader postpones that while a follower still
//! needs those entries. Otherwise a follower that receives a snapshot during many writes would need
//! another snapshot after it, and so on.
//!
//! A follower that is faster than the writes receives and saves a snapshot before the log has grown by
//! the size of that snapshot. So the delay can be limited, and a stuck follower cannot fill the disk.

use crate::replica::core::Replica;
use crate::replica::log::position::LogPosition;
use raft::eraftpb::Entry;
use raft::{GetEntriesContext, ProgressState, Storage as _};

/// A compaction is postponed until the log has grown by this many times the size of the state.
const DELAY_STATES: u64 = 2;

/// Or by this many times [`ReplicaConfig::log_held_bytes`](crate::replica::ReplicaConfig), if that is more.
const DELAY_HELD_LOGS: u64 = 4;

/// The log is not kept for a follower that has been silent for this many election timeouts.
const SILENCE_TIMEOUTS: u64 = 10;

impl Replica {
    /// A restart no longer needs the log up to this position.
    pub(crate) fn on_compactable(&mut self, upto: LogPosition) {
        if upto.index > self.state.applied.index {
            return;
        }
        // Only a connected follower begins a delay. It then survives a short loss of the connection.
        if self.compactable.is_empty() && !self.followers_before(upto).any(|id| self.connected.contains(&id))
        {
            return self.cut_log(upto);
        }
        self.compactable.push_back((upto, self.raw.store().appended_bytes()));
        self.compact();
    }

    /// Cuts the log at the newest position that need not be postponed.
    pub(crate) fn compact(&mut self) {
        while let Some(&(upto, appended)) = self.compactable.front() {
            let grown = self.raw.store().appended_bytes() - appended;
            let may_wait = grown <= self.compaction_delay_max() && !self.capacity.own_disk_low;
            if may_wait && self.followers_before(upto).next().is_some() {
                return;
            }
            self.compactable.pop_front();
            self.cut_log(upto);
        }
    }

    fn cut_log(&mut self, upto: LogPosition) {
        if self.raw.mut_store().compact(upto) {
            self.effects.compact = Some(upto);
        }
    }

    /// In bytes of new entries.
    fn compaction_delay_max(&self) -> u64 {
        let state = self.state.store.byte_count() + self.state.store.revisions().memory_bytes();
        (state * DELAY_STATES).max(self.config.log_held_bytes.saturating_mul(DELAY_HELD_LOGS))
    }

    /// The followers that will continue from the log of this leader before a position.
    fn followers_before(&self, position: LogPosition) -> impl Iterator<Item = u64> {
        let silence_max = SILENCE_TIMEOUTS * self.config.election_ticks as u64;
        let on_disk = self.raw.store().disk_base().index..position.index;
        self.raw.raft.prs().iter().filter_map(move |(id, progress)| {
            let replicated = match progress.state {
                ProgressState::Snapshot => progress.pending_snapshot,
                ProgressState::Probe => progress.next_idx.saturating_sub(1),
                ProgressState::Replicate => progress.matched,
            };
            let silence = self.changes.ticks - self.changes.last_heard.get(id)?;
            (self.status.leads && silence <= silence_max && on_disk.contains(&replicated)).then_some(*id)
        })
    }

    /// Drops the oldest applied entries from memory. Followers then get them from the disk, see `backlog`.
    /// The only member of a cluster keeps none.
    pub(crate) fn trim_log(&mut self) {
        let held_bytes = if self.state.members.len() > 1 { self.config.log_held_bytes } else { 0 };
        self.raw.mut_store().trim(self.state.applied.index, held_bytes);
    }

    /// The entries of the log in memory, for tests that compare logs.
    #[doc(hidden)]
    pub fn log_entries(&self) -> Vec<Entry> {
        let log = self.raw.store();
        let (low, high) = (log.base().index + 1, log.last_position().index + 1);
        log.entries(low, high, None, GetEntriesContext::empty(false)).unwrap_or_default()
    }
}
