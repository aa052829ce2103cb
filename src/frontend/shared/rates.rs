//! Counts the requests of the users who have a rate. `gate` decides what follows.

use crate::member::{BackendError, Metrics};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const BURST: Duration = Duration::from_secs(1);

/// A request was refused. The text begins with that of etcd for an overloaded member.
#[derive(Debug, thiserror::Error)]
#[error("{}: the rate of the user {user:?} is {per_second} requests per second", BackendError::Overloaded)]
pub(crate) struct OverRate {
    user: Arc<str>,
    per_second: u32,
}

/// What the users with a rate have sent.
#[derive(Debug, Default)]
pub(crate) struct Rates(Mutex<BTreeMap<Arc<str>, Account>>);

#[derive(Debug)]
struct Account {
    /// The rate at which `paid_until` was computed.
    per_second: u32,
    /// When all requests so far would have been sent, at exactly that rate.
    paid_until: Instant,
    refused: u64,
}

impl Account {
    /// Returns how long a request comes too early. It counts unless it is early and does not wait.
    fn spend(&mut self, now: Instant, per_second: u32, waits: bool) -> Option<Duration> {
        if std::mem::replace(&mut self.per_second, per_second) != per_second {
            self.paid_until = now;
        }
        let paid_until = self.paid_until.max(now) + BURST / per_second;
        let early = paid_until.checked_duration_since(now + BURST).filter(|early| !early.is_zero());
        if early.is_none() || waits {
            self.paid_until = paid_until;
        } else {
            self.refused += 1;
        }
        early
    }
}

impl Rates {
    fn accounts(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Account>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write_metrics(&self, metrics: &mut Metrics, rates: &BTreeMap<String, u32>) {
        let (accounts, label) = (self.accounts(), |user: &String| vec![("user", user.clone())]);
        let refused = |user: &str| accounts.get(user).map_or(0, |account| account.refused) as f64;
        metrics.gauges(
            "quorate_rate_limit",
            "The requests per second that a user may send to each member.",
            rates.iter().map(|(user, rate)| (label(user), f64::from(*rate))),
        );
        metrics.counters(
            "quorate_rate_refused_total",
            "Requests that this member refused because of the rate of their user.",
            rates.keys().map(|user| (label(user), refused(user))),
        );
    }

    /// Counts a request. Returns how long it comes too early, and the error for that.
    pub(crate) fn spend(
        &self,
        user: Arc<str>,
        rates: &BTreeMap<String, u32>,
        waits: bool,
    ) -> Option<(Duration, OverRate)> {
        let per_second = *rates.get(&*user)?;
        let (mut accounts, now) = (self.accounts(), Instant::now());
        if accounts.len() > rates.len() {
            accounts.retain(|user, _| rates.contains_key(&**user));
        }
        let new = Account { per_second, paid_until: now, refused: 0 };
        let early = accounts.entry(Arc::clone(&user)).or_insert(new).spend(now, per_second, waits)?;
        Some((early, OverRate { user, per_second }))
    }
}

#[cfg(test)]
#[test]
fn a_user_gets_a_burst_and_then_its_rate() {
    let start = Instant::now();
    let mut account = Account { per_second: 4, paid_until: start, refused: 0 };
    let mut at = |ms, rate, waits| {
        account.spend(start + Duration::from_millis(ms), rate, waits).map(|early| early.as_millis())
    };
    assert_eq!([0; 6].map(|ms| at(ms, 4, false)), [None, None, None, None, Some(250), Some(250)]);
    assert_eq!([250; 2].map(|ms| at(ms, 4, false)), [None, Some(250)]);
    assert_eq!([250; 2].map(|ms| at(ms, 4, true)), [Some(250), Some(500)], "each message gets its own turn");
    assert_eq!([250; 2].map(|ms| at(ms, 1, false)), [None, Some(1000)], "a new rate applies at once");
    assert_eq!([9000; 2].map(|ms| at(ms, 1, false)), [None, Some(1000)], "a pause saves only one second");
    assert_eq!(account.refused, 5);
}
