//! Counts what the users with a rate send. `gate` decides what follows.

use crate::member::{BackendError, Metrics};
use crate::replica::UserLimit;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const BURST: Duration = Duration::from_secs(1);

/// Deletions, renewals and conditions up to this size do not count, so a user over its rate can still send them.
const FREE_BYTES: usize = 4 << 10;

/// What a user sends.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cost {
    Request,
    /// Logins have the rate of requests, but their own account: one must leave room for its request.
    Login,
    /// The keys and values of a write.
    Bytes(usize),
    /// Heartbeats have the same rates, but their own accounts, so that a batch job does not use them up.
    Heartbeat,
    HeartbeatBytes(usize),
    /// So has a new key with a TTL. A batch job that writes such keys must not use up the heartbeats, and any
    /// other job must not keep an expired service from registering again.
    Registration,
    RegistrationBytes(usize),
}

impl Cost {
    /// A write that stores `stored` bytes, and has `sent` with its conditions and deletions.
    pub(crate) fn of_write(stored: usize, sent: usize) -> Self {
        Self::Bytes(stored.max(sent.saturating_sub(FREE_BYTES)))
    }
}

/// A request was refused. The text begins with that of etcd for an overloaded member.
#[derive(Debug, thiserror::Error)]
#[error("{}: the rate of the user {user:?} is {per_second} {unit} per second", BackendError::Overloaded)]
pub(crate) struct OverRate {
    user: Arc<str>,
    per_second: u64,
    unit: &'static str,
}

/// By user, and then by unit.
type Accounts = BTreeMap<Arc<str>, BTreeMap<&'static str, Account>>;

/// What the users with a rate have sent.
#[derive(Debug, Default)]
pub(crate) struct Rates(Mutex<Accounts>);

#[derive(Debug)]
struct Account {
    /// The rate at which `paid_until` was computed.
    per_second: u64,
    /// When everything so far would have been sent, at exactly that rate.
    paid_until: Instant,
    refused: u64,
}

impl Account {
    /// Returns how long an amount comes too early. It counts unless it is early and does not wait.
    fn spend(&mut self, now: Instant, amount: u64, per_second: u64, waits: bool) -> Option<Duration> {
        if std::mem::replace(&mut self.per_second, per_second) != per_second {
            self.paid_until = now;
        }
        let price = Duration::from_nanos(amount.saturating_mul(1_000_000_000) / per_second);
        let paid_until = self.paid_until.max(now) + price;
        // A write that is larger than the burst passes when all earlier ones are paid.
        let early =
            paid_until.checked_duration_since(now + BURST.max(price)).filter(|early| !early.is_zero());
        if early.is_none() || waits {
            self.paid_until = paid_until;
        } else {
            self.refused += 1;
        }
        early
    }
}

impl Rates {
    fn accounts(&self) -> MutexGuard<'_, Accounts> {
        self.0.lock()
    }

    pub(crate) fn write_metrics(&self, metrics: &mut Metrics, users: &BTreeMap<String, UserLimit>) {
        let accounts = self.accounts();
        let label = |user: &String| vec![("user", user.clone())];
        let refused =
            |user: &str| accounts.get(user).map_or(0, |all| all.values().map(|one| one.refused).sum::<u64>());
        let with_rate = users.iter().filter(|(_, limit)| limit.per_second > 0);
        metrics.gauges(
            "quorate_rate_limit",
            "The requests per second that a user may send to each member.",
            with_rate.map(|(user, limit)| (label(user), f64::from(limit.per_second))),
        );
        metrics.counters(
            "quorate_rate_refused_total",
            "Requests that this member refused because of the rate of their user.",
            users.keys().map(|user| (label(user), refused(user) as f64)),
        );
    }

    /// Counts a cost. Returns how long it comes too early, and the error for that.
    pub(crate) fn spend(
        &self,
        user: Arc<str>,
        users: &BTreeMap<String, UserLimit>,
        cost: Cost,
        waits: bool,
    ) -> Option<(Duration, OverRate)> {
        let limit = users.get(&*user)?;
        let (amount, per_second, unit) = match cost {
            Cost::Request => (1, limit.per_second.into(), "requests"),
            Cost::Login => (1, limit.per_second.into(), "logins"),
            Cost::Bytes(bytes) => (bytes as u64, limit.bytes_per_second, "bytes"),
            Cost::Heartbeat => (1, limit.per_second.into(), "heartbeats"),
            Cost::HeartbeatBytes(bytes) => (bytes as u64, limit.bytes_per_second, "bytes of heartbeats"),
            Cost::Registration => (1, limit.per_second.into(), "new keys with a TTL"),
            Cost::RegistrationBytes(bytes) => {
                (bytes as u64, limit.bytes_per_second, "bytes of new keys with a TTL")
            }
        };
        if amount == 0 || per_second == 0 {
            return None;
        }
        let mut accounts = self.accounts();
        if accounts.len() > users.len() {
            accounts.retain(|user, _| users.contains_key(&**user));
        }
        let now = Instant::now();
        let new = Account { per_second, paid_until: now, refused: 0 };
        let account = accounts.entry(Arc::clone(&user)).or_default().entry(unit).or_insert(new);
        Some((account.spend(now, amount, per_second, waits)?, OverRate { user, per_second, unit }))
    }
}

#[cfg(test)]
#[test]
fn a_write_that_exceeds_the_burst_is_paid_afterwards() {
    let start = Instant::now();
    let mut account = Account { per_second: 100, paid_until: start, refused: 0 };
    let passes = [0, 4, 5]
        .map(|seconds| account.spend(start + Duration::from_secs(seconds), 500, 100, false).is_none());
    assert_eq!(passes, [true, false, true]);
}

#[cfg(test)]
#[test]
fn a_user_gets_a_burst_and_then_its_rate() {
    let start = Instant::now();
    let mut account = Account { per_second: 4, paid_until: start, refused: 0 };
    let mut at = |ms, rate, waits| {
        account.spend(start + Duration::from_millis(ms), 1, rate, waits).map(|early| early.as_millis())
    };
    assert_eq!([0; 6].map(|ms| at(ms, 4, false)), [None, None, None, None, Some(250), Some(250)]);
    assert_eq!([250; 2].map(|ms| at(ms, 4, false)), [None, Some(250)]);
    assert_eq!([250; 2].map(|ms| at(ms, 4, true)), [Some(250), Some(500)], "each message gets its own turn");
    assert_eq!([250; 2].map(|ms| at(ms, 1, false)), [None, Some(1000)], "a new rate applies at once");
    assert_eq!([9000; 2].map(|ms| at(ms, 1, false)), [None, Some(1000)], "a pause saves only one second");
    assert_eq!(account.refused, 5);
}
