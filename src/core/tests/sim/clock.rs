//! The monotonic clock of a member. It has its own rate, may jump ahead, and stops while the
//! machine is suspended. It never goes backwards, because operating systems guarantee that.

use std::time::Duration;

#[derive(Debug)]
pub struct Clock {
    /// Microseconds that the clock advances in one real millisecond.
    rate: u64,
    /// The real time at which the clock advances from `base`, in milliseconds. It is in the future
    /// while the machine is suspended.
    since: u64,
    base: Duration,
}

impl Clock {
    pub fn new(rate: u64) -> Self {
        Self { rate, since: 0, base: Duration::ZERO }
    }

    /// Resets the clock to zero, because the process starts.
    pub fn start(&mut self, now: u64) {
        (self.since, self.base) = (now, Duration::ZERO);
    }

    pub fn read(&self, now: u64) -> Duration {
        self.base + Duration::from_micros(now.saturating_sub(self.since) * self.rate)
    }

    /// The real time at which the clock reaches a reading, if it does not jump or change its rate.
    pub fn when(&self, reading: Duration) -> u64 {
        let ahead = reading.saturating_sub(self.base).as_nanos().div_ceil(1_000) as u64;
        self.since + ahead.div_ceil(self.rate)
    }

    pub fn jump(&mut self, now: u64, ms: u64) {
        (self.base, self.since) = (self.read(now) + Duration::from_millis(ms), now);
    }

    pub fn set_rate(&mut self, now: u64, rate: u64) {
        (self.base, self.since, self.rate) = (self.read(now), now.max(self.since), rate);
    }

    pub fn suspend(&mut self, now: u64, until: u64) {
        (self.base, self.since) = (self.read(now), until.max(self.since));
    }

    /// Ends a suspension early.
    pub fn resume(&mut self, now: u64) {
        self.since = self.since.min(now);
    }
}

#[test]
fn a_reading_between_two_microseconds_is_not_reached_early() {
    let clock = Clock::new(1_000);
    assert_eq!([2_000_000, 2_000_001].map(|nanos| clock.when(Duration::from_nanos(nanos))), [2, 3]);
}
