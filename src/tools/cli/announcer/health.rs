//! Decides from the results of its checks whether a service is up.

use crate::transfer::point::show_time;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// No check has succeeded yet, and too few have failed.
    Unknown,
    Up,
    /// The time and the reason are those of the check that has decided it.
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
}

impl Tally {
    pub(super) fn new(limit: u64) -> Self {
        Self { failures: 0, limit, is_up: false }
    }

    /// Returns the new health if this result changes it. `now_ms` counts from 1970.
    pub(super) fn add(&mut self, result: Result<(), String>, now_ms: u64) -> Option<Health> {
        let Err(reason) = result else {
            self.failures = 0;
            return (!std::mem::replace(&mut self.is_up, true)).then_some(Health::Up);
        };
        self.failures = self.failures.saturating_add(1);
        (self.failures == self.limit).then(|| {
            self.is_up = false;
            Health::Down { since_ms: now_ms, reason }
        })
    }
}

/// The key that says why the service with the key `DIR/LEAF` is down: `DIR/_down/LEAF`.
pub(super) fn reason_key(key: &str) -> String {
    let (dir, leaf) = key.split_at(key.rfind('/').map_or(0, |slash| slash + 1));
    format!("{dir}_down/{leaf}")
}

/// The value of that key.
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
            let mut tally = Tally::new(limit);
            let result = |sign| if sign == '+' { Ok(()) } else { Err(String::new()) };
            let letter = |health| match health {
                Some(Health::Up) => 'U',
                Some(_) => 'D',
                None => '.',
            };
            let got: String = results.chars().map(|sign| letter(tally.add(result(sign), 0))).collect();
            assert_eq!(got, changes, "{results} with a limit of {limit}");
        }
    }

    #[test]
    fn the_reason_is_json_beside_the_key() {
        assert_eq!(reason_key("/services/web/1"), "/services/web/_down/1");
        assert_eq!(reason_key("/web"), "/_down/web");
        assert_eq!(reason_value(61_500, "a \"b\""), r#"{"since":"1970-01-01T00:01:01Z","reason":"a \"b\""}"#);
    }
}
