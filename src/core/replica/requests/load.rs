//! Decides how many keep-alives may run, and when they are late.
//!
//! Slow keep-alives have two kinds of causes, which need opposite remedies:
//!
//! | cause | what helps |
//! | --- | --- |
//! | a disk or a link | more keep-alives at once, and a second renewal by the leader (`ttl::early_acks`) |
//! | a lack of processor time | fewer keep-alives at once, and no further work |
//!
//! With the wrong remedy, late keep-alives would cost more than timely ones, and an overload would never end.
//! The *lag* tells the causes apart. It is the round trip of a ping, or the delay of a tick if that is longer.
//! Both wait for the cores, and neither waits for a disk or for entries on a link.

use crate::replica::config::ReplicaConfig;
use crate::replica::requests::window::Window;
use std::time::Duration;

/// The limit of running keep-alives. More would delay other writes for longer.
const RUNNING_MAX: usize = 4096;

/// The lowest limit. So few keep-alives are too little work to cause a lag.
pub(crate) const RUNNING_MIN: usize = 512;

/// For how many election timeouts a lag lowers the limit.
const BUSY_TIMEOUTS: u32 = 5;

/// With a lag, the limit is this part of the answers in the last election timeout. A keep-alive then takes about
/// that part of the timeout, and so do other writes.
const ROUNDS_PER_TIMEOUT: usize = 4;

/// A keep-alive waits for the cores at most this many times as long as a ping.
const LAGS_PER_WRITE: u32 = 4;

/// What a member observes at a tick.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) now: Duration,
    /// The round trip to the leader, or that of a leader to its quorum. `None` if pings get no answer.
    pub(super) round_trip: Option<Duration>,
    /// The last applied entry.
    pub(super) applied: u64,
    /// Number of pending keep-alives.
    pub(super) running: usize,
}

/// The load that the keep-alives of this member put on the cluster.
#[derive(Debug)]
pub(super) struct Load {
    last: Option<Sample>,
    /// Counts answered keep-alives.
    answered: Window,
    busy_until: Duration,
    /// Number of ticks for which keep-alives have been running, and no entry was applied.
    stalled_ticks: u32,
    limit: usize,
}

impl Load {
    pub(super) fn new() -> Self {
        let (answered, busy_until) = Default::default();
        Self { last: None, answered, busy_until, stalled_ticks: 0, limit: RUNNING_MAX }
    }

    /// Number of running keep-alives from which further ones wait.
    pub(super) fn limit(&self, config: &ReplicaConfig, now: Duration) -> usize {
        // After a pause, requests arrive before the tick that measures the lag.
        let has_paused = self.last.is_some_and(|last| now >= last.now + config.tick * 2);
        if has_paused { self.limit.min(RUNNING_MIN) } else { self.limit }
    }

    pub(super) fn on_answered(&mut self) {
        self.answered.on_completed(1);
    }

    /// Sets the limit. Returns the time after which a write is late.
    pub(super) fn tick(&mut self, config: &ReplicaConfig, sample: Sample) -> Duration {
        let (now, timeout) = (sample.now, config.election_timeout());
        let last = self.last.replace(sample).unwrap_or(sample);
        let lag = sample.round_trip.unwrap_or(timeout).max(now.saturating_sub(last.now + config.tick));
        if lag >= config.tick / 2 {
            self.busy_until = now + timeout * BUSY_TIMEOUTS;
        }
        let lags = if sample.running >= RUNNING_MIN { LAGS_PER_WRITE } else { 0 };
        let patience = timeout / 2 + lag * lags;

        // While the disks hang, only the leader can answer, so it must get all keep-alives. A pause of the
        // process has no ticks, and does not count.
        let is_stalled = sample.running > 0 && sample.applied == last.applied;
        self.stalled_ticks = if is_stalled { self.stalled_ticks.saturating_add(1) } else { 0 };
        self.answered.tick(now, Some(timeout));
        self.limit = if config.tick.saturating_mul(self.stalled_ticks) >= patience * 2 {
            usize::MAX
        } else if now < self.busy_until {
            (self.answered.recent().unwrap_or_default() / ROUNDS_PER_TIMEOUT).clamp(RUNNING_MIN, RUNNING_MAX)
        } else {
            RUNNING_MAX
        };
        patience
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::{CommandVersions, Thresholds};

    const MS: Duration = Duration::from_millis(1);

    struct Member {
        load: Load,
        config: ReplicaConfig,
        sample: Sample,
    }

    impl Member {
        fn new(round_trip_ms: u32, running: usize) -> Self {
            let config = ReplicaConfig {
                id: 1,
                session: 1,
                seed: 1,
                tick: MS * 100,
                election_ticks: 10,
                request_timeout: MS * 7_000,
                incarnation: 1,
                strict_reconfig: true,
                hands_over: true,
                log_held_bytes: 0,
                quota_bytes: 0,
                versions: CommandVersions::default(),
                thresholds: Thresholds::DEFAULT,
            };
            let sample = Sample { now: MS, round_trip: Some(MS * round_trip_ms), applied: 0, running };
            Self { load: Load::new(), config, sample }
        }

        /// Each tick applies an entry if it has answers. Returns the limit, and the patience in milliseconds.
        fn run(&mut self, ticks: u32, answers_per_tick: usize) -> (usize, u128) {
            let mut patience = Duration::ZERO;
            for _ in 0..ticks {
                self.sample.now += self.config.tick;
                self.sample.applied += u64::from(answers_per_tick > 0);
                (0..answers_per_tick).for_each(|_| self.load.on_answered());
                patience = self.load.tick(&self.config, self.sample);
            }
            (self.load.limit(&self.config, self.sample.now), patience.as_millis())
        }
    }

    #[test]
    fn only_a_lag_lowers_the_limit_to_the_recent_rate() {
        assert_eq!(Member::new(1, 4_096).run(20, 400), (RUNNING_MAX, 504));
        assert_eq!(Member::new(200, 4_096).run(20, 400), (1_100, 1_300));
        assert_eq!(Member::new(200, 4_096).run(20, 4_000), (RUNNING_MAX, 1_300));
        assert_eq!(
            Member::new(200, 10).run(20, 1),
            (RUNNING_MIN, 500),
            "a few keep-alives are late as soon as ever"
        );
    }

    #[test]
    fn keep_alives_that_end_together_are_not_followed_by_as_many() {
        let mut member = Member::new(200, 4_096);
        member.run(20, 0);
        assert_eq!(member.run(1, 4_096).0, 1_024);
    }

    #[test]
    fn a_pause_lowers_the_limit_at_once_and_for_a_while() {
        let mut member = Member::new(0, 4_096);
        member.run(20, 1);
        member.sample.now += MS * 4_000;
        assert_eq!(member.load.limit(&member.config, member.sample.now), RUNNING_MIN);
        assert_eq!(member.run(2, 0).0, RUNNING_MIN);
        assert_eq!([member.run(48, 1).0, member.run(1, 1).0], [RUNNING_MIN, RUNNING_MAX]);
    }

    #[test]
    fn hanging_disks_lift_the_limit() {
        for (round_trip_ms, running, limit) in
            [(0, 4_096, usize::MAX), (200, 4_096, RUNNING_MIN), (0, 0, RUNNING_MAX)]
        {
            assert_eq!(Member::new(round_trip_ms, running).run(10, 0).0, limit);
        }
    }
}
