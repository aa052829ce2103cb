//! Applies the committed part of the log while a member reads it from disk.
//!
//! The log on disk can be larger than the state. With this module, a member that starts holds no
//! more of it in memory than one that runs. The core then starts as if there was a checkpoint at
//! the commit index.

use super::memory::size;
use crate::replica::config::Recovered;
use crate::replica::fatal::FatalError;
use crate::replica::log::position::LogPosition;
use crate::replica::state::State;
use crate::replica::state::conf_change::changes_members;
use raft::eraftpb::{Entry, HardState};
use std::collections::VecDeque;

/// Builds the state from which the core starts.
#[derive(Debug)]
pub struct Replay {
    id: u64,
    state: State,
    hard_state: HardState,
    /// The position before `entries`.
    base: LogPosition,
    entries: VecDeque<Entry>,
    bytes: u64,
    held_bytes: u64,
}

impl Replay {
    /// Begins with the checkpoint of the member `id`, and a log that continues after `base`. Keeps at
    /// most `held_bytes` of applied entries for slow followers.
    pub fn new(id: u64, state: State, base: LogPosition, hard_state: HardState, held_bytes: u64) -> Self {
        Self { id, state, hard_state, base, entries: VecDeque::new(), bytes: 0, held_bytes }
    }

    /// Adds the next entry of the log, which this program must be able to read.
    ///
    /// # Errors
    /// The entry is invalid.
    pub fn push(&mut self, entry: Entry) -> Result<(), FatalError> {
        if entry.index == self.state.applied.index + 1 && entry.index <= self.hard_state.commit {
            self.apply(&entry)?;
        }
        self.bytes += size(&entry);
        self.entries.push_back(entry);
        while self.bytes > self.held_bytes
            && self.base.index < self.state.applied.index
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= size(&oldest);
            self.base = LogPosition::of(&oldest);
        }
        Ok(())
    }

    /// Returns the result, without a clock reading and without lost entries.
    pub fn finish(self) -> Recovered {
        let Self { state, base, entries, hard_state, .. } = self;
        Recovered { state, base, entries: entries.into(), hard_state, clock: None, lost_entries: false }
    }

    /// Applies an entry, unless it removes this member; see `Reconfiguration::stop_at_own_removal`.
    fn apply(&mut self, entry: &Entry) -> Result<(), FatalError> {
        if !changes_members(entry) {
            return self.state.apply(entry).map(drop);
        }
        let mut state = self.state.clone();
        state.replay_change(entry)?;
        if state.removed.contains(&self.id) == self.state.removed.contains(&self.id) {
            self.state = state;
        }
        Ok(())
    }
}
