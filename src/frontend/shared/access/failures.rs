//! Remembers whose logins fail, for the log and for `quorate status`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A failure is shown for this time, and the next one of the same user is not logged.
const PERIOD: Duration = Duration::from_secs(60);

/// A status names at most this many users.
const SHOWN_MAX: usize = 10;

/// By the name of an existing user. Other names are not kept, because they may be passwords in the wrong field.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<Option<String>, Failure>);

struct Failure {
    client: IpAddr,
    logged: Instant,
    last: Instant,
}

fn describe(user: Option<&str>, client: IpAddr) -> String {
    match user {
        Some(user) => format!("logins of the user {user:?} from {client} fail: the password is wrong"),
        None => format!("logins from {client} fail: the user does not exist, or has no password"),
    }
}

impl Failures {
    /// Returns the line for the log, if one is due.
    pub(super) fn add(&mut self, user: Option<&str>, client: IpAddr, now: Instant) -> Option<String> {
        let name = user.map(str::to_owned);
        if let Some(known) = self.0.get_mut(&name).filter(|known| now - known.logged < PERIOD) {
            (known.client, known.last) = (client, now);
            return None;
        }
        self.0.retain(|_, known| now - known.last < PERIOD);
        self.0.insert(name, Failure { client, logged: now, last: now });
        Some(describe(user, client))
    }

    pub(super) fn recent(&self, now: Instant) -> Vec<String> {
        let recent = self.0.iter().filter(|(_, failure)| now - failure.last < PERIOD);
        recent.take(SHOWN_MAX).map(|(user, failure)| describe(user.as_deref(), failure.client)).collect()
    }
}

#[cfg(test)]
#[test]
fn a_failure_is_logged_once_in_a_period_and_shown_while_it_lasts() {
    let (mut failures, start) = (Failures::default(), Instant::now());
    let at = |seconds| start + Duration::from_secs(seconds);
    let logged =
        [0, 30, 60, 90].map(|seconds| failures.add(Some("a"), [10, 0, 0, 1].into(), at(seconds)).is_some());
    assert_eq!(logged, [true, false, true, false]);
    assert_eq!([149, 150].map(|seconds| failures.recent(at(seconds)).len()), [1, 0]);
}
