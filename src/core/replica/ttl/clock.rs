//! Cluster time: the clock by which keys expire.
//!
//! The leader's reading is a base plus the time that has passed on its monotonic clock since it
//! became ready to lead. Each log entry contains a reading, and it is never lower than that of the
//! previous entry. The leader also sends its reading with its heartbeats (`LeaderStatus`), so that
//! the next leader continues from there even if the log did not grow.
//!
//! A reading of a later term replaces one of an earlier term, even if it is lower. A new leader may
//! not have received the last reading of the previous leader, and may start lower. The deadlines of
//! keys that it sets are relative to its own readings:
//!
//! ```text
//! term 1, leader A   sends the reading 10 000 ms, which only C receives
//! term 2, leader B   starts at 5 100 ms, sets a key with a TTL of 5 s (deadline 10 100), and fails
//! term 3, leader C   from 5 100 ms: the key lives 5 s;  from 10 000 ms it would live 0.1 s
//! ```
//!
//! A leader sends readings only after it has applied an entry of its own term. By then it has
//! applied all committed entries of earlier terms, so its reading is not lower than theirs.
//!
//! Consequences:
//! - Wall clocks are not used, and cluster time stops while there is no leader that makes progress
//!   (`leader_clock`).
//! - Cluster time never advances faster than real time. Under one such leader, it loses less than
//!   a millisecond in total.
//! - A key expires only when the reading is greater than its deadline (`state`), so no key expires
//!   early.

use crate::replica::ttl::leader_clock::{LeaderClock, Reading};
use crate::store::ClusterTime;
use std::time::Duration;

/// If the reading in a heartbeat is further ahead of the local estimate than this, in milliseconds,
/// it is accepted only after the leader has repeated it for [`REPEATED_FOR`].
const AHEAD_MS_MAX: u64 = 1_000;

/// See [`AHEAD_MS_MAX`].
const REPEATED_FOR: Duration = Duration::from_secs(1);

/// A member's knowledge of cluster time. All `now` arguments are readings of its monotonic clock.
#[derive(Debug)]
pub(crate) struct Clock {
    /// The last reading received from a leader.
    received: Reading,
    /// The term of a leader whose readings are too far ahead, and when the first of them arrived.
    ahead: Option<(u64, Duration)>,
}

impl Clock {
    /// `time` is the last reading that this member knows, and `term` the term of its leader.
    pub(crate) fn new(term: u64, time: ClusterTime, now: Duration) -> Self {
        Self { received: Reading { term, time, at: now }, ahead: None }
    }

    pub(crate) fn received(&self) -> Reading {
        self.received
    }

    /// Starts the clock of a leader. `applied` is the time of the last applied entry.
    pub(crate) fn lead(&self, term: u64, applied: ClusterTime, now: Duration) -> LeaderClock {
        LeaderClock::new(Reading { term, time: applied.max(self.received.time), at: now })
    }

    /// Stops the clock of a leader.
    pub(crate) fn on_step_down(&mut self, mut clock: LeaderClock, now: Duration) {
        self.received = Reading { term: clock.origin().term, time: clock.stamp(now), at: now };
    }

    /// Processes a reading of the leader of `term`, from its status or from a committed entry. A
    /// reading of a later term replaces one of an earlier term, even if it is lower.
    pub(crate) fn observe(&mut self, term: u64, time: ClusterTime, now: Duration) {
        if (term, time) >= (self.received.term, self.received.time) {
            self.received = Reading { term, time, at: now };
        }
    }

    /// Processes a reading from a heartbeat. A single wrong message must not make keys expire
    /// early, so a reading that is far ahead must be repeated. Such a reading can be correct, for
    /// example after the process of this member was suspended.
    pub(crate) fn observe_leader_status(&mut self, term: u64, time: ClusterTime, now: Duration) {
        let is_ahead = time > self.received.advanced_to(now).plus(AHEAD_MS_MAX);
        let since = match self.ahead {
            Some((leader, since)) if is_ahead && leader == term => since,
            _ => now,
        };
        self.ahead = is_ahead.then_some((term, since));
        if !is_ahead || now.saturating_sub(since) >= REPEATED_FOR {
            self.observe(term, time, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::ttl::leader_clock::AwaitedTtls;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    const fn awaited(ttl_ms: u64) -> AwaitedTtls {
        AwaitedTtls { with_commits: Some(ms(ttl_ms)), with_stalls: ms(ttl_ms) }
    }

    #[test]
    fn a_new_leader_continues_from_the_last_received_reading() {
        let mut clock = Clock::new(0, ClusterTime(1_000), ms(0));
        clock.observe(3, ClusterTime(5_000), ms(10));
        let mut clock = clock.lead(4, ClusterTime(4_000), ms(2_010));
        assert_eq!(clock.stamp(ms(2_010)), ClusterTime(5_000));
        assert_eq!(clock.stamp(ms(2_110)), ClusterTime(5_100));
        assert_eq!(clock.when(ClusterTime(6_000)), Some(ms(3_010)));
    }

    #[test]
    fn a_reading_of_a_later_term_replaces_a_higher_one_of_an_earlier_term() {
        let mut clock = Clock::new(0, ClusterTime(0), ms(0));
        clock.on_step_down(clock.lead(1, ClusterTime(0), ms(0)), ms(60_000)); // partitioned for a minute, during which its clock advanced
        clock.observe(2, ClusterTime(7), ms(60_001));
        let mut clock = clock.lead(3, ClusterTime(5), ms(60_002));
        assert_eq!(clock.stamp(ms(60_002)), ClusterTime(7));
    }

    #[test]
    fn the_time_of_an_entry_of_a_later_term_replaces_a_higher_leader_status_of_an_earlier_term() {
        let mut clock = Clock::new(0, ClusterTime(0), ms(0));
        clock.observe(1, ClusterTime(10_000), ms(10_000));
        // The leader of term 2 did not receive this reading. It sets a key with a TTL of 5 s, and
        // fails before its first heartbeat.
        clock.observe(2, ClusterTime(5_100), ms(10_100));
        let mut clock = clock.lead(3, ClusterTime(5_100), ms(11_000));
        assert!(clock.stamp(ms(11_000)) < ClusterTime(10_100), "the key would expire too early");
    }

    #[test]
    fn a_reading_that_is_far_ahead_is_accepted_after_it_was_repeated() {
        const DAYS: ClusterTime = ClusterTime(10 * 86_400_000);
        let mut clock = Clock::new(3, ClusterTime(1_000), ms(0));
        clock.observe_leader_status(3, DAYS, ms(10));
        clock.observe_leader_status(3, ClusterTime(1_100), ms(100));
        clock.observe_leader_status(3, DAYS, ms(900));
        clock.observe_leader_status(3, DAYS, ms(1_800));
        assert!(
            clock.received().advanced_to(ms(1_800)) < ClusterTime(3_000),
            "a normal reading in between restarts the wait"
        );
        clock.observe_leader_status(4, DAYS, ms(1_900));
        clock.observe_leader_status(4, DAYS, ms(2_800));
        assert!(
            clock.received().advanced_to(ms(2_800)) < ClusterTime(4_000),
            "a new leader restarts the wait"
        );
        clock.observe_leader_status(4, DAYS.plus(1_000), ms(2_900));
        assert_eq!(clock.received().advanced_to(ms(2_900)), DAYS.plus(1_000), "repeated for long enough");
    }

    #[test]
    fn the_clock_stops_while_an_entry_is_not_applied_and_while_the_core_does_not_run() {
        let mut clock = Clock::new(0, ClusterTime(0), ms(0)).lead(1, ClusterTime(0), ms(0));
        clock.stamp(ms(100));
        clock.on_proposed(7);
        (1..=80).for_each(|tick| clock.advance_limit(6, ms(100), awaited(1_000), ms(100 * tick)));
        assert_eq!((clock.read(ms(8_000)), clock.when(ClusterTime(601))), (ClusterTime(600), None));
        clock.advance_limit(7, ms(100), awaited(1_000), ms(8_000));
        assert_eq!(clock.read(ms(8_100)), ClusterTime(700));
        clock.advance_limit(7, ms(100), awaited(60_000), ms(60_000));
        assert_eq!(clock.read(ms(60_100)), ClusterTime(1_200));
    }

    #[test]
    fn slow_commits_stop_the_clock_only_for_clients_that_wait_for_them() {
        for (with_commits, expected) in [(None, 6_000), (Some(ms(10_000)), 2_500)] {
            let mut clock = Clock::new(0, ClusterTime(0), ms(0)).lead(1, ClusterTime(0), ms(0));
            (1..=4).for_each(|index| clock.on_proposed(index));
            // Each entry needs two seconds on the link.
            for tick in 0..=60 {
                clock.advance_limit(
                    tick / 20,
                    ms(100),
                    AwaitedTtls { with_commits, ..awaited(10_000) },
                    ms(100 * tick),
                );
            }
            assert_eq!(clock.read(ms(6_000)), ClusterTime(expected));
        }
    }

    #[test]
    fn readings_do_not_overflow() {
        let clock = Clock::new(3, ClusterTime(u64::MAX), ms(5));
        assert_eq!(clock.received().advanced_to(ms(1_000)), ClusterTime(u64::MAX));
        assert!(clock.received().offset_micros() > 0);
        let mut clock = clock.lead(4, ClusterTime(u64::MAX), ms(6));
        assert_eq!(clock.stamp(ms(2_000)), ClusterTime(u64::MAX));
        assert!(clock.when(ClusterTime(u64::MAX)).is_some());
    }

    #[test]
    fn readings_of_one_term_never_decrease_and_those_of_older_terms_are_ignored() {
        let mut clock = Clock::new(0, ClusterTime(50), ms(0));
        clock.observe(5, ClusterTime(100), ms(0));
        clock.observe(4, ClusterTime(900), ms(1));
        clock.observe(5, ClusterTime(90), ms(2));
        assert_eq!((clock.received().term, clock.received().time), (5, ClusterTime(100)));
        let mut clock = clock.lead(6, ClusterTime(0), ms(3));
        let first = clock.stamp(ms(10));
        assert!(clock.stamp(ms(9)) >= first);
    }
}
