//! The pauses of clients between failed attempts.
//!
//! With a fixed pause, the retries of a fleet can keep an overloaded cluster down. So each pause is longer than
//! the last one. It also has a random part, so that clients that have failed together do not return together.

use std::time::Duration;
use tokio::time::Instant;

/// The first and the longest pause of a service that cannot renew its key.
const RENEWAL_PAUSE_MIN: Duration = Duration::from_millis(500);
const RENEWAL_PAUSE_MAX: Duration = Duration::from_secs(4);

/// Pauses that double after each failure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// For the calls of a library.
    pub(crate) const SHORT: Self = Self::new(Duration::from_millis(100), Duration::from_millis(500));

    /// For a client that waits for the end of an outage.
    pub(crate) const OUTAGE: Self = Self::new(Duration::from_millis(250), Duration::from_secs(2));

    pub(crate) const fn new(first: Duration, max: Duration) -> Self {
        Self { first, next: first, max }
    }

    /// Returns the next pause. It is shortened at random, by up to half.
    pub(crate) fn pause(&mut self) -> Duration {
        let pause = self.next.min(self.max);
        self.next = pause * 2;
        pause.mul_f64(rand::random_range(0.5..=1.0))
    }

    /// Returns the time of the next attempt. The pauses shrink again as `deadline` comes near, so that an
    /// attempt can still succeed before it.
    pub(crate) fn next_attempt(&mut self, deadline: Instant) -> Instant {
        let (now, pause) = (Instant::now(), self.pause());
        if now >= deadline {
            return now + pause;
        }
        now + pause.min(self.first.max((deadline - now) / 2))
    }
}

/// When a service renews its key.
#[derive(Debug)]
pub(crate) struct RenewalSchedule {
    /// A third of the TTL.
    interval: Duration,
    backoff: Backoff,
    /// The key exists until then.
    deadline: Instant,
}

impl RenewalSchedule {
    pub(crate) fn new(ttl: Duration) -> Self {
        // After an outage, the key gets a new TTL, in which an attempt must fall.
        let (interval, deadline) = (ttl / 3, Instant::now());
        let backoff = Backoff::new(RENEWAL_PAUSE_MIN.min(interval / 4), RENEWAL_PAUSE_MAX.min(interval));
        Self { interval, backoff, deadline }
    }

    /// A renewal has succeeded, and the next one is `due` after a third of the TTL. Returns that time.
    pub(crate) fn after_success(&mut self, due: Instant) -> Instant {
        self.backoff.next = self.backoff.first;
        self.deadline = due.checked_add(self.interval * 2).unwrap_or(due);
        due
    }

    pub(crate) fn after_failure(&mut self) -> Instant {
        self.backoff.next_attempt(self.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn pauses_grow_up_to_a_limit_and_differ() {
        let mut backoff = Backoff::new(MS * 100, MS * 500);
        for longest in [100, 200, 400, 500, 500] {
            assert!((MS * longest / 2..=MS * longest).contains(&backoff.pause()), "{longest}");
        }
        assert!((0..10).map(|_| backoff.pause()).collect::<BTreeSet<_>>().len() > 1);
    }

    #[test]
    fn a_long_pause_leaves_time_before_the_deadline() {
        let deadline = Instant::now() + MS * 60_000;
        let mut backoff = Backoff { next: MS * 600_000, ..Backoff::new(MS, MS * 600_000) };
        assert!(backoff.next_attempt(deadline) < deadline);
        assert!(backoff.next_attempt(Instant::now()) > deadline, "a past deadline shortens no pause");
    }

    #[test]
    fn a_service_tries_in_each_third_of_its_ttl_and_begins_again_after_a_success() {
        let mut schedule = RenewalSchedule::new(MS * 6_000);
        for _ in 0..10 {
            assert!(schedule.after_failure() <= Instant::now() + MS * 2_000);
        }
        let now = Instant::now();
        assert!(schedule.after_failure() >= now + MS * 1_000);
        assert_eq!(schedule.after_success(now), now);
        assert!(schedule.after_failure() <= Instant::now() + MS * 500);
    }
}
