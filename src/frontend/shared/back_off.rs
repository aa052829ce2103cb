//! Lets a client wait longer each time that it returns to a member which has sent its watches away.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The longest pause. A client still tries another member from time to time.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// A connection starts afresh if none of its streams was sent away for this time.
const FORGET_AFTER: Duration = Duration::from_secs(300);

/// When the last stream of a connection was sent away, and the pause for the next one.
#[derive(Debug, Default)]
pub(crate) struct BackOff(Mutex<Option<(Instant, Duration)>>);

impl BackOff {
    /// How long a stream that begins now must not be sent away.
    pub(crate) fn pause(&self, now: Instant) -> Duration {
        match *self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((last, pause)) if now.duration_since(last) < FORGET_AFTER => pause,
            _ => Duration::ZERO,
        }
    }

    /// Records that a stream which had this `pause` is sent away. The next pause is twice as long, plus
    /// `step`. It depends only on that of the stream, so streams that end together count once.
    pub(crate) fn record(&self, now: Instant, pause: Duration, step: Duration) {
        let next = PAUSE_MAX.min(2 * pause + step);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((now, next));
    }
}

#[cfg(test)]
#[test]
fn the_pause_doubles_up_to_a_limit_and_is_forgotten() {
    let (back_off, mut now) = (BackOff::default(), Instant::now());
    for seconds in [0, 1, 3, 7, 15, 31, 60, 60] {
        let pause = back_off.pause(now);
        assert_eq!(pause, Duration::from_secs(seconds));
        now += pause;
        for _stream in 0..3 {
            back_off.record(now, pause, Duration::from_secs(1));
        }
    }
    assert_eq!(back_off.pause(now + FORGET_AFTER), Duration::ZERO);
}
