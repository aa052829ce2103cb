//! Decides when to write a checkpoint, so that its cost follows the writes and not the state.
//!
//! A checkpoint is due when the log since the last one has 60 % of the size of the state. The log
//! writes each byte twice, because its files are first filled with zeros. So a member writes less
//! than 4 bytes for each byte of a client, at any size. A start applies at most this much log, plus
//! what was written during one checkpoint.
//!
//! The disk holds two checkpoints, and the log since the older one. While the next checkpoint is
//! written, the log grows further. A checkpoint normally yields to the clients. It stops doing so
//! if the log would otherwise outgrow the state.
//!
//! All members apply the same log, so they would write their checkpoints at the same time, and slow
//! down every write. Therefore, each voter writes its first checkpoint after a start at a different
//! log size, which depends on the order of the ids. Later checkpoints keep this distance.

use crate::replica::State;
use std::time::Duration;

/// Pause after a failed checkpoint, and between two checkpoints while space is low.
const PAUSE: Duration = Duration::from_secs(10);

/// The log between two checkpoints, in percent of the state.
const LOG_PERCENT: u64 = 60;

/// A large state gets at least one log entry between two checkpoints for this many of its bytes.
/// Applying a small entry at a start takes no longer than loading these bytes.
const STATE_BYTES_PER_ENTRY: u64 = 1024;

/// Limits of the log between two checkpoints. A checkpoint is due when one of them is reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckpointPolicy {
    /// Maximum number of applied entries, unless the state is much larger than `log_bytes_min`.
    pub entries: u64,
    /// The maximum size of the log follows the size of the state, but is at least this, in bytes.
    pub log_bytes_min: u64,
    /// Upper bound of the maximum size of the log, in bytes. `log_bytes_min` has priority.
    pub log_bytes_max: u64,
}

impl CheckpointPolicy {
    /// The number of entries after which a checkpoint is due. Without its growth, a cluster that only
    /// renews leases would write a large state again and again.
    fn entries_limit(&self, state_bytes: u64) -> u64 {
        self.entries.max(state_bytes.saturating_sub(self.log_bytes_min) / STATE_BYTES_PER_ENTRY)
    }

    /// The size of the log at which a checkpoint is due, in bytes. The log may have a small disk of
    /// its own, so the limit also follows the free space.
    fn bytes_limit(&self, state_bytes: u64, free_bytes: u64) -> u64 {
        (state_bytes / 100 * LOG_PERCENT).min(free_bytes / 2).min(self.log_bytes_max).max(self.log_bytes_min)
    }
}

/// How much of the processor a checkpoint takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointPriority {
    /// It pauses until it [is late](CheckpointPlan::is_late).
    Gentle,
    /// The log grows too fast for that.
    Urgent,
}

/// A checkpoint that is being written.
#[derive(Clone, Copy, Debug)]
struct Running {
    priority: CheckpointPriority,
    state_bytes: u64,
    bytes_limit: u64,
    /// `last_index` and `bytes_since` before it started.
    before: (u64, u64),
}

/// Counts the writes to the log since the last checkpoint.
#[derive(Debug)]
pub(crate) struct CheckpointPlan {
    policy: CheckpointPolicy,
    /// The id of this member.
    own_id: u64,
    /// When the last checkpoint began. `None` before the first one since the start.
    last_begin: Option<Duration>,
    running: Option<Running>,
    last_index: u64,
    bytes_since: u64,
    /// The duration of the last gentle checkpoint, in seconds for each byte of its state.
    gentle_seconds_per_byte: f64,
    /// Disk space is low. Each checkpoint frees log files, and often a larger old checkpoint, so
    /// the next one does not wait for the limits.
    low_space: bool,
    not_before: Duration,
}

impl CheckpointPlan {
    /// `applied` is the index of the newest checkpoint, and `log_bytes` the size of the log after it.
    pub(crate) fn new(policy: CheckpointPolicy, own_id: u64, applied: u64, log_bytes: u64) -> Self {
        Self {
            policy,
            own_id,
            last_begin: None,
            running: None,
            last_index: applied,
            bytes_since: log_bytes,
            gentle_seconds_per_byte: 0.0,
            low_space: false,
            not_before: Duration::ZERO,
        }
    }

    /// Counts bytes that are written to the log.
    pub(crate) fn on_write(&mut self, bytes: u64) {
        self.bytes_since += bytes;
    }

    /// The snapshot of a leader replaces the state. It becomes a checkpoint itself, so the log counts from here.
    pub(crate) fn on_snapshot(&mut self, index: u64) {
        (self.last_index, self.bytes_since) = (index, 0);
        if let Some(running) = &mut self.running {
            // The snapshot can only be saved after it.
            (running.priority, running.before) = (CheckpointPriority::Urgent, (index, 0));
        }
    }

    /// Returns a priority if a checkpoint of this state is due. The caller must then write it and report
    /// the result. `free_bytes` is the free space of the disk.
    pub(crate) fn begin_if_due(
        &mut self,
        state: &State,
        free_bytes: u64,
        now: Duration,
    ) -> Option<CheckpointPriority> {
        let state_bytes = state.store.byte_count() + state.store.revisions().memory_bytes();
        self.begin_for_size(state, state_bytes, free_bytes, now)
    }

    fn begin_for_size(
        &mut self,
        state: &State,
        state_bytes: u64,
        free_bytes: u64,
        now: Duration,
    ) -> Option<CheckpointPriority> {
        let entries = state.applied.index.saturating_sub(self.last_index);
        let bytes_limit = self.policy.bytes_limit(state_bytes, free_bytes);
        let due = entries >= self.staggered(state, self.policy.entries_limit(state_bytes))
            || self.bytes_since >= self.staggered(state, bytes_limit)
            || self.low_space;
        if !due || entries == 0 || self.running.is_some() || now < self.not_before {
            return None;
        }
        let log_seconds = now.saturating_sub(self.last_begin.unwrap_or_default()).as_secs_f64();
        let gentle_seconds = self.gentle_seconds_per_byte * state_bytes as f64;
        let would_be_overtaken = self.bytes_since as f64 * gentle_seconds > bytes_limit as f64 * log_seconds;
        let priority =
            if would_be_overtaken { CheckpointPriority::Urgent } else { CheckpointPriority::Gentle };
        self.running =
            Some(Running { priority, state_bytes, bytes_limit, before: (self.last_index, self.bytes_since) });
        (self.last_begin, self.last_index, self.bytes_since) = (Some(now), state.applied.index, 0);
        if self.low_space {
            self.not_before = now + PAUSE;
        }
        Some(priority)
    }

    /// How much of the log the running checkpoint replaces, in bytes.
    pub(crate) fn replaced_bytes(&self) -> u64 {
        self.running.map_or(0, |running| running.before.1)
    }

    /// Whether the running checkpoint must not pause, because half of the log until the next one is written.
    pub(crate) fn is_late(&self) -> bool {
        self.running.is_some_and(|running| {
            running.priority == CheckpointPriority::Urgent || self.bytes_since > running.bytes_limit / 2
        })
    }

    /// Reduces the limit for the first checkpoint: with n voters, by 1/n for each voter with a
    /// smaller id.
    fn staggered(&self, state: &State, limit: u64) -> u64 {
        let voters = &state.membership.voters;
        if self.last_begin.is_some() || voters.is_empty() {
            return limit;
        }
        let rank = voters.iter().filter(|voter| **voter < self.own_id).count().min(voters.len() - 1);
        limit - limit / voters.len() as u64 * rank as u64
    }

    pub(crate) fn set_low_space(&mut self, low_space: bool) {
        self.low_space = low_space;
    }

    /// The running checkpoint is on disk.
    pub(crate) fn on_done(&mut self, now: Duration) {
        if let Some(Running { priority: CheckpointPriority::Gentle, state_bytes, .. }) = self.running.take() {
            let took = now.saturating_sub(self.last_begin.unwrap_or_default());
            // A small checkpoint mostly waits for its fsyncs, which says nothing about a large one.
            self.gentle_seconds_per_byte =
                took.as_secs_f64() / state_bytes.max(self.policy.log_bytes_min).max(1) as f64;
        }
    }

    /// The running checkpoint could not be written. The next one is due after a pause.
    pub(crate) fn on_failed(&mut self, now: Duration) {
        if let Some(Running { before: (last_index, bytes), .. }) = self.running.take() {
            (self.last_index, self.bytes_since) = (last_index, bytes + self.bytes_since);
        }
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

    impl CheckpointPlan {
        fn is_due(&mut self, state: &State, now: Duration) -> bool {
            self.begin_if_due(state, u64::MAX, now).is_some()
        }
    }

    const MIB: u64 = 1 << 20;
    const DEFAULT: CheckpointPolicy =
        CheckpointPolicy { entries: 100_000, log_bytes_min: 64 * MIB, log_bytes_max: u64::MAX };

    /// Writes this many entries and bytes in each second, while checkpoints end at once. Returns the
    /// bytes of all checkpoints.
    fn checkpoint_bytes(
        policy: CheckpointPolicy,
        state_bytes: u64,
        seconds: u64,
        (entries, bytes): (u64, u64),
    ) -> u64 {
        let (mut plan, mut state) = (CheckpointPlan::new(policy, 1, 0, 0), state(0));
        let is_due = |second: &u64| {
            let now = Duration::from_secs(*second);
            state.applied.index += entries;
            plan.on_write(bytes);
            let priority = plan.begin_for_size(&state, state_bytes, u64::MAX, now);
            plan.on_done(now);
            priority.is_some()
        };
        (1..=seconds).filter(is_due).count() as u64 * state_bytes
    }

    #[test]
    fn checkpoints_write_less_than_twice_as_much_as_the_log_at_any_size() {
        for state_mib in [1, 100, 1 << 10, 8 << 10, 64 << 10] {
            let (seconds, per_second) = (50_000, 8 * MIB);
            let written = checkpoint_bytes(DEFAULT, state_mib * MIB, seconds, (128, per_second));
            assert!(written > 0 && written < 2 * seconds * per_second, "{state_mib} MiB: {written}");
        }
    }

    #[test]
    fn renewals_alone_do_not_rewrite_a_large_state() {
        // kubeadm sets this count.
        let policy = CheckpointPolicy { entries: 10_000, ..DEFAULT };
        let per_hours =
            |state_bytes, hours: u64| checkpoint_bytes(policy, state_bytes, hours * 3600, (100, 15_000));
        assert_eq!(per_hours(8192 * MIB, 20), 0);
        assert_eq!(per_hours(8192 * MIB, 24), 8192 * MIB, "the log that a start applies is bounded");
        assert_eq!(per_hours(MIB, 1), 36 * MIB, "a small state follows the count");
    }

    #[test]
    fn the_log_follows_the_state_and_the_free_space() {
        for (state, free, max, expected) in [
            (10, 9999, 9999, 64),
            (1000, 9999, 9999, 600),
            (1000, 9999, 128, 128),
            (1000, 256, 9999, 128),
            (1000, 0, 9999, 64),
        ] {
            let policy = CheckpointPolicy { log_bytes_max: max * MIB, ..DEFAULT };
            assert_eq!(policy.bytes_limit(state * MIB, free * MIB), expected * MIB, "{state}, {free}, {max}");
        }
    }

    #[test]
    fn a_checkpoint_yields_to_clients_only_while_the_log_leaves_it_time() {
        let mut plan = CheckpointPlan::new(DEFAULT, 1, 0, 0);
        // Each takes 40 s, and the next one is due after 600 MiB.
        for (begin, expected) in [
            (100, CheckpointPriority::Gentle),
            (200, CheckpointPriority::Gentle),
            (241, CheckpointPriority::Urgent),
            (400, CheckpointPriority::Gentle),
        ] {
            plan.on_write(if expected == CheckpointPriority::Urgent { 700 } else { 600 } * MIB);
            let priority =
                plan.begin_for_size(&state(begin), 1000 * MIB, u64::MAX, Duration::from_secs(begin));
            assert_eq!(
                (priority, plan.is_late()),
                (Some(expected), expected == CheckpointPriority::Urgent),
                "at {begin} s"
            );
            plan.on_done(Duration::from_secs(begin + 40));
        }
        plan.on_write(600 * MIB);
        assert_eq!(
            plan.begin_for_size(&state(900), 1000 * MIB, u64::MAX, Duration::from_mins(15)),
            Some(CheckpointPriority::Gentle)
        );
        plan.on_write(301 * MIB);
        assert!(plan.is_late());
    }

    #[test]
    fn a_checkpoint_is_due_by_entries_or_bytes_and_never_while_one_is_running() {
        let mut plan = CheckpointPlan::new(POLICY, 1, 1, 0);
        assert!(!plan.is_due(&state(100), MS));
        plan.on_write(999);
        assert!(!plan.is_due(&state(100), MS));
        plan.on_write(1);
        assert!(plan.is_due(&state(100), MS), "by bytes");
        plan.on_write(10_000);
        assert!(!plan.is_due(&state(300), MS), "one at a time");
        plan.on_done(MS);
        assert!(!plan.is_due(&state(100), MS), "no new entries");
        assert!(plan.is_due(&state(101), MS));
        plan.on_done(MS);
        assert!(!plan.is_due(&state(200), MS));
        assert!(plan.is_due(&state(201), MS), "by entries");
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
                let due = plan.is_due(&members(*applied), MS);
                plan.on_done(MS);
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
        assert!(!plan.is_due(&members(1), MS));
        plan.on_write(1);
        assert!(plan.is_due(&members(1), MS));
        plan.on_done(MS);
        plan.on_write(999);
        assert!(!plan.is_due(&members(2), MS));
    }

    #[test]
    fn the_state_of_a_snapshot_is_not_written_again() {
        let ends: [fn(&mut CheckpointPlan, Duration); 2] =
            [CheckpointPlan::on_done, CheckpointPlan::on_failed];
        for end in ends {
            let mut plan = CheckpointPlan::new(POLICY, 1, 0, 0);
            assert!(plan.is_due(&state(100), MS));
            assert!(!plan.is_late());
            plan.on_snapshot(800);
            assert!(plan.is_late(), "the snapshot waits for the running checkpoint");
            end(&mut plan, MS);
            plan.set_low_space(true);
            assert!(!plan.is_due(&state(800), MS + PAUSE));
            plan.set_low_space(false);
            assert!(!plan.is_due(&state(899), MS + PAUSE));
            assert!(plan.is_due(&state(900), MS + PAUSE));
        }
    }

    #[test]
    fn a_failed_checkpoint_is_retried_and_low_space_makes_one_due() {
        let mut plan = CheckpointPlan::new(POLICY, 1, 1, 0);
        plan.on_write(1000);
        assert!(plan.is_due(&state(5), MS));
        plan.on_failed(MS);
        assert!(!plan.is_due(&state(5), PAUSE), "before the pause has ended");
        assert!(plan.is_due(&state(5), PAUSE + MS), "for the same state");
        plan.on_done(MS);
        plan.set_low_space(true);
        assert!(!plan.is_due(&state(5), PAUSE + MS), "no new entries");
        assert!(plan.is_due(&state(6), PAUSE + MS));
        plan.on_done(MS);
        assert!(!plan.is_due(&state(7), PAUSE + 2 * MS), "before the pause has ended");
        assert!(plan.is_due(&state(7), PAUSE + MS + PAUSE));
    }
}
