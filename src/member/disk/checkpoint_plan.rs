//! Decides when to write a checkpoint, so that the log stays about as large as the state.
//!
//! A checkpoint is due when the log since the last one is as large as the state. Checkpoints then
//! write about as much data as the log itself, and the disk usage is proportional to the state.
//! The log is kept from the older of two checkpoints on, which is one to two times the size of the
//! state. A member that missed less than this catches up from the log.
//!
//! All members apply the same log, so they would write their checkpoints at the same time, and slow
//! down every write. Therefore, each voter writes its first checkpoint after a start at a different
//! log size, which depends on the order of the ids. Later checkpoints keep this distance.

use crate::replica::State;
use std::time::Duration;

/// Pause after a failed checkpoint, and between two checkpoints while space is low.
const PAUSE: Duration = Duration::from_secs(10);

/// Limits of the log between two checkpoints. A checkpoint is due when one of them is reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckpointPolicy {
    /// Maximum number of applied entries.
    pub entries: u64,
    /// The maximum size of the log is the size of the state, but at least this, in bytes.
    pub log_bytes_min: u64,
    /// Upper bound of the maximum size of the log, in bytes. `log_bytes_min` has priority.
    pub log_bytes_max: u64,
}

/// Counts the writes to the log since the last checkpoint.
#[derive(Debug)]
pub(crate) struct CheckpointPlan {
    policy: CheckpointPolicy,
    /// The id of this member.
    own_id: u64,
    /// The next checkpoint is the first one since the start.
    first: bool,
    running: bool,
    last_index: u64,
    bytes_since: u64,
    /// `last_index` and `bytes_since` before the running checkpoint started.
    before: (u64, u64),
    /// Disk space is low. Each checkpoint frees log files, and often a larger old checkpoint, so
    /// the next one does not wait for the limits.
    low_space: bool,
    not_before: Duration,
}

impl CheckpointPlan {
    /// `applied` is the index of the newest checkpoint, and `log_bytes` the size of the log.
    pub(crate) fn new(policy: CheckpointPolicy, own_id: u64, applied: u64, log_bytes: u64) -> Self {
        Self {
            policy,
            own_id,
            first: true,
            running: false,
            last_index: applied,
            bytes_since: log_bytes,
            before: (applied, log_bytes),
            low_space: false,
            not_before: Duration::ZERO,
        }
    }

    /// Counts bytes that are written to the log.
    pub(crate) fn on_write(&mut self, bytes: u64) {
        self.bytes_since += bytes;
    }

    /// Returns whether a checkpoint of this state is due. The caller must then write it and report
    /// the result.
    pub(crate) fn begin_if_due(&mut self, state: &State, now: Duration) -> bool {
        let entries = state.applied.index.saturating_sub(self.last_index);
        let CheckpointPolicy { entries: entries_max, log_bytes_min, log_bytes_max } = self.policy;
        let state_bytes = state.store.byte_count() + state.store.revisions().memory_bytes();
        let bytes_max = state_bytes.min(log_bytes_max).max(log_bytes_min);
        let due = entries >= self.staggered(state, entries_max)
            || self.bytes_since >= self.staggered(state, bytes_max)
            || self.low_space;
        if !due || entries == 0 || self.running || now < self.not_before {
            return false;
        }
        self.before = (self.last_index, self.bytes_since);
        (self.running, self.first) = (true, false);
        (self.last_index, self.bytes_since) = (state.applied.index, 0);
        if self.low_space {
            self.not_before = now + PAUSE;
        }
        true
    }

    /// Reduces the limit for the first checkpoint: with n voters, by 1/n for each voter with a
    /// smaller id.
    fn staggered(&self, state: &State, limit: u64) -> u64 {
        let voters = &state.membership.voters;
        if !self.first || voters.is_empty() {
            return limit;
        }
        let rank = voters.iter().filter(|voter| **voter < self.own_id).count().min(voters.len() - 1);
        limit - limit / voters.len() as u64 * rank as u64
    }

    pub(crate) fn set_low_space(&mut self, low_space: bool) {
        self.low_space = low_space;
    }

    /// The running checkpoint is on disk.
    pub(crate) fn on_done(&mut self) {
        self.running = false;
    }

    /// The running checkpoint could not be written. The next one is due after a pause.
    pub(crate) fn on_failed(&mut self, now: Duration) {
        let (last_index, bytes) = self.before;
        (self.running, self.last_index, self.bytes_since) = (false, last_index, bytes + self.bytes_since);
        self.not_before = now + PAUSE;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::MemberInfo;
    use crate::store::HistoryLimits;
    use std::collections::BTreeMap;

    const MS: Duration = Duration::from_millis(1);
    const POLICY: CheckpointPolicy =
        CheckpointPolicy { entries: 100, log_bytes_min: 1000, log_bytes_max: 5000 };

    fn state(applied: u64) -> State {
        let members = BTreeMap::from([(1, MemberInfo::default())]);
        let mut state =
            State::founding(7, members, HistoryLimits { events: 10, bytes: 1000, v3_bytes: 1000 });
        state.applied.index = applied;
        state
    }

    #[test]
    fn a_checkpoint_is_due_by_entries_or_bytes_and_never_while_one_is_running() {
        let mut plan = CheckpointPlan::new(POLICY, 1, 1, 0);
        assert!(!plan.begin_if_due(&state(100), MS));
        plan.on_write(999);
        assert!(!plan.begin_if_due(&state(100), MS));
        plan.on_write(1);
        assert!(plan.begin_if_due(&state(100), MS), "by bytes");
        plan.on_write(10_000);
        assert!(!plan.begin_if_due(&state(300), MS), "one at a time");
        plan.on_done();
        assert!(!plan.begin_if_due(&state(100), MS), "no new entries");
        assert!(plan.begin_if_due(&state(101), MS));
        plan.on_done();
        assert!(!plan.begin_if_due(&state(200), MS));
        assert!(plan.begin_if_due(&state(201), MS), "by entries");
    }

    #[test]
    fn members_write_checkpoints_at_different_times() {
        let members = |applied| {
            let mut state = state(applied);
            state.membership.voters = vec![30, 10, 20];
            state
        };
        let taken = |own| -> Vec<u64> {
            let mut plan = CheckpointPlan::new(POLICY, own, 0, 0);
            let due = |applied: &u64| {
                let due = plan.begin_if_due(&members(*applied), MS);
                plan.on_done();
                due
            };
            (1..=300).filter(due).collect()
        };
        assert_eq!(taken(10), [100, 200, 300]);
        assert_eq!(taken(20), [67, 167, 267]);
        assert_eq!(taken(30), [34, 134, 234]);
        assert_eq!(taken(40), [34, 134, 234], "not a voter yet");
        // The limit in bytes is staggered too.
        let mut plan = CheckpointPlan::new(POLICY, 30, 0, 0);
        plan.on_write(333);
        assert!(!plan.begin_if_due(&members(1), MS));
        plan.on_write(1);
        assert!(plan.begin_if_due(&members(1), MS));
        plan.on_done();
        plan.on_write(999);
        assert!(!plan.begin_if_due(&members(2), MS));
    }

    #[test]
    fn a_failed_checkpoint_is_retried_and_low_space_makes_one_due() {
        let mut plan = CheckpointPlan::new(POLICY, 1, 1, 0);
        plan.on_write(1000);
        assert!(plan.begin_if_due(&state(5), MS));
        plan.on_failed(MS);
        assert!(!plan.begin_if_due(&state(5), PAUSE), "before the pause has ended");
        assert!(plan.begin_if_due(&state(5), PAUSE + MS), "for the same state");
        plan.on_done();
        plan.set_low_space(true);
        assert!(!plan.begin_if_due(&state(5), PAUSE + MS), "no new entries");
        assert!(plan.begin_if_due(&state(6), PAUSE + MS));
        plan.on_done();
        assert!(!plan.begin_if_due(&state(7), PAUSE + 2 * MS), "before the pause has ended");
        assert!(plan.begin_if_due(&state(7), PAUSE + MS + PAUSE));
    }
}
