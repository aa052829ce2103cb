//! Counters of client requests, which `/v2/stats/store` and `/metrics` show.
//!
//! They count only the requests that this member has received since the process started.

use super::call_counters::CallCounters;
use super::concurrent::Labeled;
use crate::store::Command;
use hyper::StatusCode;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// An operation on the keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// A read.
    Get,
    /// [`Command::Set`].
    Set,
    /// [`Command::Delete`].
    Delete,
    /// [`Command::Update`].
    Update,
    /// [`Command::Create`] and [`Command::CreateInOrder`].
    Create,
    /// [`Command::CompareAndSwap`].
    CompareAndSwap,
    /// [`Command::CompareAndDelete`].
    CompareAndDelete,
}

impl Operation {
    /// All operations, in the order of `/v2/stats/store`.
    pub(crate) const ALL: [Self; 7] = [
        Self::Get,
        Self::Set,
        Self::Delete,
        Self::Update,
        Self::Create,
        Self::CompareAndSwap,
        Self::CompareAndDelete,
    ];

    /// The operation under which a command is counted.
    pub(crate) fn of(command: &Command) -> Self {
        match command {
            Command::Set { .. } => Self::Set,
            Command::Create { .. } | Command::CreateInOrder { .. } => Self::Create,
            Command::Update { .. } => Self::Update,
            Command::CompareAndSwap { .. } => Self::CompareAndSwap,
            Command::Delete { .. } => Self::Delete,
            Command::CompareAndDelete { .. } => Self::CompareAndDelete,
        }
    }

    /// The name of the action in the API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Delete => "delete",
            Self::Update => "update",
            Self::Create => "create",
            Self::CompareAndSwap => "compareAndSwap",
            Self::CompareAndDelete => "compareAndDelete",
        }
    }
}

/// The kinds of requests for keys in `/metrics`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestKind {
    /// A read of the member's own state, or a watch.
    Get,
    /// A linearizable read.
    QuorumGet,
    Put,
    Post,
    Delete,
}

impl RequestKind {
    /// The names in etcd's metrics, in the order of the variants.
    pub(crate) const NAMES: [&str; 5] = ["GET", "QGET", "PUT", "POST", "DELETE"];
}

/// The possible statuses of a failed request for a key.
pub(crate) const FAILURE_STATUSES: [u16; 9] = [400, 401, 403, 404, 412, 429, 500, 503, 507];

/// Upper bound of the first histogram bucket, in seconds.
pub(crate) const FIRST_BOUND: f64 = 0.0005;

/// Upper bound of a histogram bucket, in seconds: 0.5 ms, 1 ms, ... 2 s, as in etcd.
fn bucket_bound(bucket: usize) -> f64 {
    FIRST_BOUND * (1_u64 << bucket) as f64
}

/// Number of histogram buckets that have an upper bound.
pub(crate) const BOUNDED_BUCKETS: usize = 13;

/// Counters of the requests of one kind.
#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    pub(crate) received: AtomicU64,
    /// Failed requests, by [`FAILURE_STATUSES`].
    pub(crate) failed: [AtomicU64; FAILURE_STATUSES.len()],
    /// Successful requests by duration, without watches. The last bucket has no upper bound.
    pub(crate) buckets: [AtomicU64; BOUNDED_BUCKETS + 1],
    /// Total duration of these requests, in nanoseconds.
    pub(crate) nanos: AtomicU64,
}

/// All counters.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    succeeded: [AtomicU64; Operation::ALL.len()],
    failed: [AtomicU64; Operation::ALL.len()],
    /// By [`RequestKind`].
    pub(crate) requests: [RequestCounters; RequestKind::NAMES.len()],
    /// Requests that are not for keys, by route and status.
    routes: Labeled<(&'static str, u16), AtomicU64>,
    pub(crate) calls: CallCounters,
    /// When the next scheduled backup is due, in seconds since 1970. It is 0 until a backup has reported its schedule.
    pub(crate) backup_due: AtomicU64,
    stale_reads: AtomicU64,
    watches: AtomicU64,
    watchers: AtomicU64,
    connections: AtomicU64,
}

impl Counters {
    /// Counts one operation.
    pub(crate) fn count(&self, operation: Operation, success: bool) {
        let counters = if success { &self.succeeded } else { &self.failed };
        counters[operation as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// How often an operation succeeded and failed.
    pub(crate) fn operation(&self, operation: Operation) -> (u64, u64) {
        let at = operation as usize;
        (self.succeeded[at].load(Ordering::Relaxed), self.failed[at].load(Ordering::Relaxed))
    }

    /// Counts a valid request for a key.
    pub(crate) fn count_request(&self, kind: RequestKind) {
        self.requests[kind as usize].received.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of v2 requests for keys, and of v3 calls.
    pub(crate) fn received(&self) -> u64 {
        self.requests.iter().map(|kind| kind.received.load(Ordering::Relaxed)).sum::<u64>()
            + self.calls.started()
    }

    /// Counts the response to a valid request for a key. Watches have no `duration`.
    pub(crate) fn count_response(&self, kind: RequestKind, status: StatusCode, duration: Option<Duration>) {
        let counters = &self.requests[kind as usize];
        if let Some(at) = FAILURE_STATUSES.iter().position(|&failure| failure == status.as_u16()) {
            counters.failed[at].fetch_add(1, Ordering::Relaxed);
        } else if let Some(duration) = duration {
            let seconds = duration.as_secs_f64();
            let bucket = (0..BOUNDED_BUCKETS).find(|&bucket| seconds <= bucket_bound(bucket));
            counters.buckets[bucket.unwrap_or(BOUNDED_BUCKETS)].fetch_add(1, Ordering::Relaxed);
            counters.nanos.fetch_add(duration.as_nanos() as u64, Ordering::Relaxed);
        }
    }

    /// Counts a request that is not for a key.
    pub(crate) fn count_route(&self, route: &'static str, status: StatusCode) {
        let count = self.routes.get_or_insert_with((route, status.as_u16()), AtomicU64::default);
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Numbers of these requests, by route and status.
    pub(crate) fn routes(&self) -> BTreeMap<(&'static str, u16), u64> {
        self.routes.all().iter().map(|(label, count)| (*label, count.load(Ordering::Relaxed))).collect()
    }

    /// Number of writes that this member could not serve.
    pub(crate) fn failed_writes(&self) -> u64 {
        let writes = [RequestKind::Put, RequestKind::Post, RequestKind::Delete];
        let failed =
            writes.iter().flat_map(|kind| FAILURE_STATUSES.iter().zip(&self.requests[*kind as usize].failed));
        failed.filter(|(status, _)| **status >= 500).map(|(_, count)| count.load(Ordering::Relaxed)).sum()
    }

    /// Counts a read that returned the state of this member because there was no leader.
    pub(crate) fn count_stale_read(&self) {
        self.stale_reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of these reads.
    pub(crate) fn stale_reads(&self) -> u64 {
        self.stale_reads.load(Ordering::Relaxed)
    }

    /// Number of watches that clients have started.
    pub(crate) fn watches(&self) -> u64 {
        self.watches.load(Ordering::Relaxed)
    }

    /// Current number of watchers.
    pub(crate) fn watchers(&self) -> u64 {
        self.watchers.load(Ordering::Relaxed)
    }

    /// Number of open client connections.
    pub(crate) fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }
}

/// Counts a watcher until it is dropped.
#[derive(Debug)]
pub(crate) struct WatcherCount(Arc<Counters>);

impl WatcherCount {
    pub(crate) fn new(counters: &Arc<Counters>) -> Self {
        counters.watches.fetch_add(1, Ordering::Relaxed);
        counters.watchers.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(counters))
    }
}

impl Drop for WatcherCount {
    fn drop(&mut self) {
        self.0.watchers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts a client connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionCount(Arc<Counters>);

impl ConnectionCount {
    pub(crate) fn new(counters: &Arc<Counters>) -> Self {
        counters.connections.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(counters))
    }
}

impl Drop for ConnectionCount {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
#[test]
fn operation_all_is_in_the_order_of_the_variants() {
    for (at, operation) in Operation::ALL.into_iter().enumerate() {
        assert_eq!(operation as usize, at);
    }
}
