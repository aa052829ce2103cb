//! Limits the memory for old states, so that the keys can have half of all memory.
//!
//! A checkpoint, and a snapshot for another member, read a copy-on-write clone of the state. It keeps
//! the keys that clients replace meanwhile. As these fill the [room](MemoryBudget::room), the member
//!
//! 1. stops the pauses of the checkpoint, at a quarter;
//! 2. takes new entries only for a part of each second, at half. A checkpoint is never aborted, because
//!    the log would then fill the disk;
//! 3. aborts the snapshot, when the room is full. A slow member must not delay the clients.

use crate::store::Store;
use std::time::Duration;

/// While a checkpoint needs too much memory, entries are taken for this long in each second, in
/// milliseconds. That is enough for renewals, and for a follower to get a heartbeat and ask for entries.
const OPEN_MS: u32 = 200;

/// The memory for the present keys and for older versions of them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryBudget {
    /// For all of them together, in the bytes that the quota counts.
    pub total_bytes: u64,
    /// Older versions get at least this much, also if the quota exceeds `total_bytes`.
    pub room_bytes_min: u64,
}

impl MemoryBudget {
    /// The memory that remains beside keys of this size, in bytes.
    fn room(self, used: u64) -> u64 {
        self.total_bytes.saturating_sub(used).max(self.room_bytes_min)
    }

    /// Whether two states of these sizes fit.
    pub(crate) fn holds_both(self, one: u64, other: u64) -> bool {
        one.min(other) <= self.room(one.max(other))
    }
}

/// The counters of a store, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    used: u64,
    replaced: u64,
}

impl Usage {
    pub(crate) fn of(store: &Store) -> Self {
        Self { used: store.memory_bytes(), replaced: store.replaced_bytes() }
    }
}

/// Describes a clone of the state that a background task reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldState {
    then: Usage,
    room: u64,
}

impl OldState {
    pub(crate) fn new(then: Usage, budget: MemoryBudget) -> Self {
        Self { then, room: budget.room(then.used) }
    }

    /// By how much the clone and the present state together have grown, at most. Deleted keys only
    /// move to the clone.
    fn growth(&self, now: Usage) -> u64 {
        let kept = now.replaced.saturating_sub(self.then.replaced).min(self.then.used);
        // New keys alone would need their memory without the clone too.
        (now.used + kept).saturating_sub(self.then.used).min(kept)
    }

    /// Whether a checkpoint must not pause any more.
    pub(crate) fn must_hurry(&self, now: Usage) -> bool {
        self.growth(now) > self.room / 4
    }

    /// Whether new entries must wait for a checkpoint at this time.
    pub(crate) fn holds_entries(&self, now: Usage, time: Duration) -> bool {
        self.growth(now) > self.room / 2 && time.subsec_millis() >= OPEN_MS
    }

    /// Whether a snapshot must be aborted.
    pub(crate) fn is_too_large(&self, now: Usage) -> bool {
        self.growth(now) > self.room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: MemoryBudget = MemoryBudget { total_bytes: 1400, room_bytes_min: 200 };

    #[test]
    fn only_replaced_keys_that_need_more_memory_count() {
        let steps = |before, used, replaced: u64| {
            let old = OldState::new(Usage { used: before, replaced: 7 }, BUDGET);
            let now = Usage { used, replaced: replaced + 7 };
            assert!(!old.holds_entries(now, Duration::from_secs(9)), "renewals pass in each second");
            [old.must_hurry(now), old.holds_entries(now, Duration::from_millis(9500)), old.is_too_large(now)]
                .into_iter()
                .filter(|step| *step)
                .count()
        };
        assert_eq!([100, 101, 201, 401].map(|replaced| steps(1000, 1000, replaced)), [0, 1, 2, 3]);
        assert_eq!(steps(1000, 0, 1000), 0, "all keys were deleted");
        assert_eq!(steps(1000, 1000, 1000), 3, "and written again");
        assert_eq!(steps(500, 1400, 0), 0, "only new keys");
        assert_eq!(steps(100, 100, 1 << 40), 0, "a small state is replaced again and again");
        assert_eq!(steps(5000, 5000, 51), 1, "the quota exceeds the budget");
    }

    #[test]
    fn a_small_state_fits_beside_any_other() {
        assert!(BUDGET.holds_both(700, 700) && BUDGET.holds_both(200, 5000));
        assert!(!BUDGET.holds_both(700, 701) && !BUDGET.holds_both(5000, 201));
    }
}
