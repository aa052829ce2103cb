//! Decides from the results of its checks whether a service is up.

use crate::transfer::point::show_time;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// No check has succeeded yet, and too few have failed.
    Unknown,
    Up,
    /// The time says when the service went down. The reason comes from a recent check.
    Down {
        since_ms: u64,
        reason: String,
    },
}

/// Counts the checks that have failed in a row.
pub(super) struct Tally {
    failures: u64,
    /// This many failures take the service down. At least 1.
    limit: u64,
    is_up: bool,
    /// The shortest time between two changes of the reason.
    reason_interval: Duration,
    /// While the service is down: since when, the last reason that was returned, and when that was.
    down: Option<(u64, String, Instant)>,
}

impl Tally {
    pub(super) fn new(limit: u64, reason_interval: Duration) -> Self {
        Self { failures: 0, limit, is_up: false, reason_interval, down: None }
    }

    /// Returns the new health if this result changes it. `now_ms` counts from 1970.
    pub(super) fn add(&mut self, result: Result<(), String>, now_ms: u64, now: Instant) -> Option<Health> {
        let Err(reason) = result else {
            (self.failures, self.down) = (0, None);
            return (!std::mem::replace(&mut self.is_up, true)).then_some(Health::Up);
        };
        self.failures = self.failures.saturating_add(1);
        let since_ms = match &self.down {
            None if self.failures >= self.limit => now_ms,
            Some((since_ms, old, changed)) if *old != reason && now - *changed >= self.reason_interval => {
                *since_ms
            }
            _ => return None,
        };
        (self.is_up, self.down) = (false, Some((since_ms, reason.clone(), now)));
        Some(Health::Down { since_ms, reason })
    }
}

/// The value of the key that says why a service is down.
pub(super) fn reason_value(since_ms: u64, reason: &str) -> String {
    let since = show_time(since_ms - since_ms % 1000);
    format!(r#"{{"since":"{since}","reason":{}}}"#, serde_json::Value::from(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_in_a_row_take_a_service_down() {
        for (limit, results, changes) in
            [(1, "++--+", "U.D.U"), (2, "+-+---+", "U...D.U"), (3, "---+", "..DU")]
        {
            let mut tally = Tally::new(limit, Duration::ZERO);
            let result = |sign| if sign == '+' { Ok(()) } else { Err(String::new()) };
            let letter = |health| match health {
                Some(Health::Up) => 'U',
                Some(_) => 'D',
                None => '.',
            };
            let got: String =
                results.chars().map(|sign| letter(tally.add(result(sign), 0, Instant::now()))).collect();
            assert_eq!(got, changes, "{results} with a limit of {limit}");
        }
    }

    #[test]
    fn the_reason_follows_the_check_at_a_limited_rate() {
        let (mut tally, start) = (Tally::new(1, Duration::from_secs(10)), Instant::now());
        for (seconds, reason, is_new) in [
            (1, "a", true),
            (2, "b", false),
            (10, "c", false),
            (11, "c", true),
            (12, "d", false),
            (30, "c", false),
        ] {
            let health = tally.add(Err(reason.into()), seconds * 1000, start + Duration::from_secs(seconds));
            assert_eq!(
                health,
                is_new.then(|| Health::Down { since_ms: 1000, reason: reason.into() }),
                "{seconds}"
            );
        }
    }

    #[test]
    fn the_reason_is_json() {
        assert_eq!(reason_value(61_500, "a \"b\""), r#"{"since":"1970-01-01T00:01:01Z","reason":"a \"b\""}"#);
    }
}
