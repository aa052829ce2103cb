//! What this member is doing: the requests that are running, and the busiest clients and keys.
//! `/debug/requests` shows it, and so does `etcdctl top`.
//!
//! This must be cheap, because every request is counted. So at high rates only a sample of the requests
//! is counted, and the tables have a fixed size ([`frequent`]).

mod frequent;
pub(crate) mod page;

use crate::frontend::shared::state::{ConnectionState, RunningRequest};
use crate::limits::LogLimit;
use frequent::Frequent;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The tables contain the requests of the current and of the last complete window.
const WINDOW: Duration = Duration::from_secs(10);

/// This many requests of a window are all counted. Of the others, one in [`SAMPLE`] is.
const ALL_COUNTED: u64 = 4_096;
const SAMPLE: u64 = 16;

/// Maximum number of log lines in a minute about slow calls.
const SLOW_LINES_PER_MINUTE: u32 = 10;

/// The clients and keys with the most requests in a period.
#[derive(Debug)]
struct Window {
    started: Instant,
    requests: u64,
    clients: Frequent,
    keys: Frequent,
}

impl Window {
    fn new(started: Instant) -> Self {
        Self { started, requests: 0, clients: Frequent::default(), keys: Frequent::default() }
    }
}

#[derive(Debug)]
struct Windows {
    current: Window,
    previous: Option<Window>,
}

impl Windows {
    /// Begins a new window if the current one is complete. Returns whether it did.
    fn advance(&mut self, now: Instant) -> bool {
        let age = now.saturating_duration_since(self.current.started);
        if age < WINDOW {
            return false;
        }
        let complete = std::mem::replace(&mut self.current, Window::new(now));
        self.previous = Some(complete).filter(|_| age < 2 * WINDOW);
        true
    }
}

/// Observes the requests of a server.
#[derive(Debug)]
pub(crate) struct Activity {
    /// Number of requests in the current window.
    seen: AtomicU64,
    windows: Mutex<Windows>,
    connections: Mutex<HashMap<u64, ConnectionState>>,
    /// The running calls of the v3 API. A connection may have many.
    calls: Mutex<HashMap<u64, (RunningRequest, IpAddr)>>,
    next_number: AtomicU64,
    /// For the lines about slow calls.
    pub(super) slow_log: LogLimit,
}

impl Default for Activity {
    fn default() -> Self {
        let windows = Windows { current: Window::new(Instant::now()), previous: None };
        Self {
            seen: AtomicU64::new(0),
            windows: Mutex::new(windows),
            connections: Mutex::default(),
            calls: Mutex::default(),
            next_number: AtomicU64::new(0),
            slow_log: LogLimit::new(SLOW_LINES_PER_MINUTE),
        }
    }
}

impl Activity {
    /// Counts a request for a key.
    pub(crate) fn count(&self, client: IpAddr, key: &[u8], now: Instant) {
        let number = self.seen.fetch_add(1, Ordering::Relaxed);
        let weight = match number {
            0..ALL_COUNTED => 1,
            _ if is_in_sample(number) => SAMPLE,
            _ => return,
        };
        let mut windows = lock(&self.windows);
        if windows.advance(now) {
            self.seen.store(0, Ordering::Relaxed);
        }
        windows.current.requests += weight;
        match client.to_canonical() {
            IpAddr::V4(address) => windows.current.clients.add(&address.octets(), weight),
            IpAddr::V6(address) => windows.current.clients.add(&address.octets(), weight),
        }
        windows.current.keys.add(key, weight);
    }

    /// Lists a call, and returns its number.
    pub(super) fn begin_call(&self, request: RunningRequest, client: IpAddr) -> u64 {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        lock(&self.calls).insert(number, (request, client));
        number
    }

    pub(super) fn name_call(&self, number: u64, key: &[u8]) {
        if let Some((request, _)) = lock(&self.calls).get_mut(&number) {
            *request = RunningRequest::new(request.kind, key, request.started);
        }
    }

    pub(super) fn end_call(&self, number: u64) -> Option<RunningRequest> {
        lock(&self.calls).remove(&number).map(|(request, _)| request)
    }

    /// Lists the requests of a connection until the returned value is dropped.
    pub(crate) fn observe(self: &Arc<Self>, connection: ConnectionState) -> Observed {
        let id = self.next_number.fetch_add(1, Ordering::Relaxed);
        lock(&self.connections).insert(id, connection);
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
        let connection = lock(&self.activity.connections).remove(&self.id);
        drop(connection); // after the lock was released
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
            activity.count([10, 0, 0, 1].into(), &keys[turn % keys.len()], now);
        }
        let windows = lock(&activity.windows);
        let near = |count: u64, expected: usize| count.abs_diff(expected as u64) * 20 < expected as u64;
        let clients: Vec<(&[u8], u64)> = windows.current.clients.iter().collect();
        assert!(matches!(clients[..], [(&[10, 0, 0, 1], count)] if near(count, requests)), "{clients:?}");
        for (key, count) in windows.current.keys.iter() {
            assert!(near(count, requests / keys.len()), "{} {count}", String::from_utf8_lossy(key));
        }
    }

    #[test]
    fn old_windows_are_dropped() {
        let start = Instant::now();
        let mut windows = Windows { current: Window::new(start), previous: None };
        assert!(!windows.advance(start + WINDOW / 2) && windows.previous.is_none());
        assert!(windows.advance(start + WINDOW) && windows.previous.is_some());
        assert!(windows.advance(start + 4 * WINDOW) && windows.previous.is_none());
    }
}
