//! What this member is doing: the requests that are running, and the busiest clients and keys.
//! `/debug/requests` shows it, and so does `etcdctl top`.
//!
//! This must be cheap, because every request is counted. So at high rates only a sample of the requests
//! is counted, and the tables have a fixed size ([`frequent`]).

mod frequent;
pub(crate) mod page;

use super::concurrent::Sharded;
use crate::frontend::shared::state::{ConnectionState, RunningRequest};
use crate::limits::LogLimit;
use arc_swap::ArcSwap;
use frequent::Frequent;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The tables contain the requests of the current and of the last complete window.
const WINDOW: Duration = Duration::from_secs(10);

/// This many requests of a window are all counted. Of the others, one in [`SAMPLE`] is.
const ALL_COUNTED: u64 = 4_096;
const SAMPLE: u64 = 16;

/// Maximum number of log lines in a minute about slow calls.
const SLOW_LINES_PER_MINUTE: u32 = 10;

/// The clients, users and keys with the most requests.
#[derive(Clone, Debug, Default)]
struct Tables {
    requests: u64,
    clients: Frequent,
    users: Frequent,
    keys: Frequent,
}

/// The requests of a period.
#[derive(Clone, Debug)]
struct Window {
    started: Instant,
    tables: Arc<Sharded<Tables>>,
}

impl Window {
    fn new(started: Instant) -> Self {
        Self { started, tables: Arc::default() }
    }
}

#[derive(Debug)]
struct Windows {
    current: Window,
    previous: Option<Window>,
}

/// Observes the requests of a server.
#[derive(Debug)]
pub(crate) struct Activity {
    /// Number of requests in the current window.
    seen: AtomicU64,
    windows: ArcSwap<Windows>,
    connections: Sharded<HashMap<u64, ConnectionState>>,
    /// The running calls of the v3 API. A connection may have many.
    calls: Sharded<HashMap<u64, (RunningRequest, IpAddr)>>,
    next_number: AtomicU64,
    /// For the lines about slow calls.
    pub(super) slow_log: LogLimit,
}

impl Default for Activity {
    fn default() -> Self {
        let windows = Windows { current: Window::new(Instant::now()), previous: None };
        Self {
            seen: AtomicU64::new(0),
            windows: ArcSwap::from_pointee(windows),
            connections: Sharded::default(),
            calls: Sharded::default(),
            next_number: AtomicU64::new(0),
            slow_log: LogLimit::new(SLOW_LINES_PER_MINUTE),
        }
    }
}

impl Activity {
    /// Counts a request for a key. `user` is only called for the requests in the sample.
    pub(crate) fn count(
        &self,
        client: IpAddr,
        user: impl FnOnce() -> Option<Arc<str>>,
        key: &[u8],
        now: Instant,
    ) {
        let number = self.seen.fetch_add(1, Ordering::Relaxed);
        let weight = match number {
            0..ALL_COUNTED => 1,
            _ if is_in_sample(number) => SAMPLE,
            _ => return,
        };
        let (windows, user) = (self.windows_at(now), user());
        let mut tables = windows.current.tables.lock(number);
        tables.requests += weight;
        if let Some(user) = user {
            tables.users.add(user.as_bytes(), weight);
        }
        match client.to_canonical() {
            IpAddr::V4(address) => tables.clients.add(&address.octets(), weight),
            IpAddr::V6(address) => tables.clients.add(&address.octets(), weight),
        }
        tables.keys.add(key, weight);
    }

    /// Begins a new window if the current one is complete.
    fn windows_at(&self, now: Instant) -> Arc<Windows> {
        let windows = self.windows.load_full();
        let age = now.saturating_duration_since(windows.current.started);
        if age < WINDOW {
            return windows;
        }
        let previous = (age < 2 * WINDOW).then(|| windows.current.clone());
        // If another request was faster, its window stays.
        self.windows.compare_and_swap(&windows, Arc::new(Windows { current: Window::new(now), previous }));
        self.seen.store(0, Ordering::Relaxed);
        self.windows.load_full()
    }

    /// Lists a call, and returns its number.
    pub(super) fn begin_call(&self, request: RunningRequest, client: IpAddr) -> u64 {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.calls.lock(number).insert(number, (request, client));
        number
    }

    pub(super) fn name_call(&self, number: u64, key: &[u8]) {
        if let Some((request, _)) = self.calls.lock(number).get_mut(&number) {
            *request = RunningRequest::new(request.kind, key, request.started);
        }
    }

    pub(super) fn end_call(&self, number: u64) -> Option<RunningRequest> {
        self.calls.lock(number).remove(&number).map(|(request, _)| request)
    }

    /// Lists the requests of a connection until the returned value is dropped.
    pub(crate) fn observe(self: &Arc<Self>, connection: ConnectionState) -> Observed {
        let id = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.connections.lock(id).insert(id, connection);
        Observed { activity: Arc::clone(self), id }
    }
}

/// Multiples of an irrational number are evenly distributed, also for clients that take turns.
fn is_in_sample(number: u64) -> bool {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    number.wrapping_mul(GOLDEN_RATIO) < u64::MAX / SAMPLE
}

/// A connection in the list of an [`Activity`].
#[derive(Debug)]
pub(crate) struct Observed {
    activity: Arc<Activity>,
    id: u64,
}

impl Drop for Observed {
    fn drop(&mut self) {
        let connection = self.activity.connections.lock(self.id).remove(&self.id);
        drop(connection); // after the lock was released
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_high_rates_a_fair_sample_is_counted() {
        let activity = Activity::default();
        let keys: Vec<_> = (0..16).map(|at| format!("/k{at}").into_bytes()).collect();
        let (requests, now) = (160_000, Instant::now());
        for turn in 0..requests {
            activity.count([10, 0, 0, 1].into(), || None, &keys[turn % keys.len()], now);
        }
        let windows = activity.windows_at(now);
        let mut sums: HashMap<Vec<u8>, u64> = HashMap::new();
        for tables in windows.current.tables.shards() {
            for (name, count) in tables.clients.iter().chain(tables.keys.iter()) {
                *sums.entry(name.to_vec()).or_default() += count;
            }
        }
        assert_eq!(sums.len(), keys.len() + 1);
        for (name, count) in sums {
            let expected = if name == [10, 0, 0, 1] { requests } else { requests / keys.len() };
            assert!(count.abs_diff(expected as u64) * 20 < expected as u64, "{name:?} {count}");
        }
    }

    #[test]
    fn old_windows_are_dropped() {
        let activity = Activity::default();
        let start = activity.windows.load().current.started;
        let starts_after = |time: Duration| {
            let windows = activity.windows_at(start + time);
            (windows.previous.as_ref().map(|window| window.started), windows.current.started)
        };
        assert_eq!(starts_after(WINDOW / 2), (None, start));
        assert_eq!(starts_after(WINDOW), (Some(start), start + WINDOW));
        assert_eq!(starts_after(4 * WINDOW), (None, start + 4 * WINDOW));
    }
}
