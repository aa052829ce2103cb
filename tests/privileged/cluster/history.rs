//! Everything that the clients and watchers have seen, with the times of one monotonic clock.

use crate::cluster::checker::RegisterOp;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// A client's operation on a key, with its result.
#[derive(Clone, Debug)]
pub enum Operation {
    Register(RegisterOp),
    /// Appends a value to a queue. The key is `None` if there was no response.
    Append(Option<String>, u64),
    /// Lists the values of a queue, sorted by key.
    List(Vec<u64>),
    /// Creates or refreshes a key with a TTL. See `leases` for the checks.
    Lease,
}

/// All times are in microseconds since the start.
#[derive(Clone, Debug)]
pub struct Call {
    /// The name of the client, and the member that it used.
    pub client: String,
    pub key: String,
    pub invoked: u64,
    /// `None` if there was no response. Then the call may have been executed or not.
    pub returned: Option<u64>,
    pub operation: Operation,
    /// `X-Etcd-Index` of the response.
    pub index: Option<u64>,
    /// `modifiedIndex` and value of a successful write.
    pub wrote: Option<(u64, u64)>,
}

/// An event that a watcher has received, without the remaining TTL.
#[derive(Clone, Debug, PartialEq)]
pub struct Received {
    pub index: u64,
    pub at: u64,
    pub event: Value,
}

pub struct History {
    started: Instant,
    calls: Mutex<Vec<Call>>,
    /// Events by watcher.
    received: Mutex<BTreeMap<String, Vec<Received>>>,
    violations: Mutex<Vec<String>>,
    /// When processes of members were started.
    starts: Mutex<Vec<u64>>,
    /// When writes were refused for lack of space.
    refusals: Mutex<Vec<u64>>,
    /// When each keep-alive was sent, and when it ended.
    keep_alives: Mutex<Vec<(u64, u64)>>,
    faults: AtomicU64,
    values: AtomicU64,
}

impl History {
    pub fn new() -> Self {
        Self {
            started: Instant::now(),
            calls: Mutex::default(),
            received: Mutex::default(),
            violations: Mutex::default(),
            starts: Mutex::default(),
            refusals: Mutex::default(),
            keep_alives: Mutex::default(),
            faults: AtomicU64::new(0),
            values: AtomicU64::new(1),
        }
    }

    /// Microseconds since the start.
    pub fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub fn note_start(&self) {
        self.starts.lock().unwrap().push(self.now());
    }

    pub fn has_start_between(&self, from: u64, to: u64) -> bool {
        self.starts.lock().unwrap().iter().any(|at| (from..=to).contains(at))
    }

    pub fn note_refusal(&self) {
        self.refusals.lock().unwrap().push(self.now());
    }

    pub fn last_refusal_between(&self, from: u64, to: u64) -> Option<u64> {
        self.refusals.lock().unwrap().iter().copied().filter(|at| (from..=to).contains(at)).max()
    }

    /// A keep-alive that was sent at this time has ended.
    pub fn note_keep_alive(&self, sent: u64) {
        self.keep_alives.lock().unwrap().push((sent, self.now()));
    }

    /// Whether a keep-alive had been waiting for at least `duration` at some time between `from` and `to`.
    pub fn has_late_keep_alive(&self, duration: u64, from: u64, to: u64) -> bool {
        let keep_alives = self.keep_alives.lock().unwrap();
        keep_alives.iter().any(|(sent, ended)| (sent + duration).max(from) <= to.min(*ended))
    }

    /// Returns a value that is unique in this history.
    pub fn new_value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::Relaxed)
    }

    pub fn add_call(&self, call: Call) {
        self.calls.lock().unwrap().push(call);
    }

    pub fn calls(&self) -> Vec<Call> {
        self.calls.lock().unwrap().clone()
    }

    pub fn add_event(&self, watcher: &str, received: Received) {
        self.received.lock().unwrap().entry(watcher.to_owned()).or_default().push(received);
    }

    pub fn watchers(&self) -> BTreeMap<String, Vec<Received>> {
        self.received.lock().unwrap().clone()
    }

    /// The index of the last event that the watcher has received.
    pub fn last_received(&self, watcher: &str) -> u64 {
        let received = self.received.lock().unwrap();
        received.get(watcher).and_then(|events| events.last()).map_or(0, |last| last.index)
    }

    pub fn violation(&self, what: String) {
        let mut violations = self.violations.lock().unwrap();
        // A single bug may cause thousands of violations.
        if violations.len() < 20 {
            eprintln!("{:10.3} s  VIOLATION: {what}", self.now() as f64 / 1e6);
            violations.push(what);
        }
    }

    pub fn violations(&self) -> Vec<String> {
        self.violations.lock().unwrap().clone()
    }

    /// Prints a fault or a repair.
    pub fn log(&self, what: &str) {
        eprintln!("{:10.3} s  {what}", self.now() as f64 / 1e6);
    }

    pub fn fault(&self, what: &str) {
        self.log(what);
        self.faults.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of faults.
    pub fn faults(&self) -> u64 {
        self.faults.load(Ordering::Relaxed)
    }
}
