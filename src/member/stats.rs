//! Statistics of the core and the disk, for `/metrics`.

use crate::member::{Alarm, Durations, Metrics, RangeWatches, Summary};
use crate::replica::{DiskHealth, Replica};
use crate::store::v3::Revision;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct ServerStats {
    /// Fsyncs of the log.
    pub log_syncs: Durations,
    /// Checkpoints that were written.
    pub checkpoints: Durations,
    /// How often this member saw a new leader.
    pub leader_changes: AtomicU64,
    /// How often it lost its leader, or its own leadership, without a transfer.
    pub leader_losses: AtomicU64,
    /// Writes of this member's clients that are not applied yet.
    pending_writes: AtomicU64,
    /// The backlog of keep-alives: their number, and their delay.
    keep_alives_waiting: AtomicU64,
    keep_alive_delay_ms: AtomicU64,
    /// Memory that the keys need, as the quota counts it.
    memory_bytes: AtomicU64,
    /// Memory of the v3 history, and the cluster time that it covers.
    v3_history_bytes: AtomicU64,
    v3_history_ms: AtomicU64,
    /// The revisions that this member has applied, and their changes.
    revisions: AtomicU64,
    puts: AtomicU64,
    deletes: AtomicU64,
    /// On the leader, how many committed log entries each follower lacks.
    lag: Mutex<BTreeMap<u64, u64>>,
    /// See `-quota-backend-bytes`. 0 means no limit.
    pub quota_bytes: u64,
    /// See `-warning-unary-request-duration`.
    pub slow_request: Option<Duration>,
}

impl ServerStats {
    pub(crate) fn new(quota_bytes: u64, slow_request: Option<Duration>) -> Self {
        Self { quota_bytes, slow_request, ..Self::default() }
    }

    /// Reads the statistics of the replica. Called with each tick.
    pub(crate) fn update(&self, replica: &Replica, now: Duration) {
        let commit = replica.status().commit;
        let progress = replica.progress().into_iter();
        let lag = progress.map(|(id, matched)| (id, commit.saturating_sub(matched))).collect();
        *self.lag.lock() = lag;
        self.memory_bytes.store(replica.state().store.memory_bytes(), Ordering::Relaxed);
        let (history, time) = (replica.state().store.revisions(), replica.state().time);
        let oldest = history.iter_from(history.counters().oldest).next();
        self.v3_history_bytes.store(history.memory_bytes(), Ordering::Relaxed);
        self.v3_history_ms
            .store(oldest.map_or(0, |oldest| time.0.saturating_sub(oldest.time.0)), Ordering::Relaxed);
        self.pending_writes.store(replica.pending_writes() as u64, Ordering::Relaxed);
        let backlog = replica.backlog(now);
        self.keep_alives_waiting.store(backlog.waiting as u64, Ordering::Relaxed);
        self.keep_alive_delay_ms.store(backlog.delay.as_millis() as u64, Ordering::Relaxed);
    }

    /// Counts new revisions. A later look at the history would miss those that it has dropped.
    pub(crate) fn count_changes(&self, revisions: &[Arc<Revision>]) {
        for revision in revisions {
            self.revisions.fetch_add(1, Ordering::Relaxed);
            let (puts, deletes) = revision.puts_and_deletes();
            self.puts.fetch_add(puts as u64, Ordering::Relaxed);
            self.deletes.fetch_add(deletes as u64, Ordering::Relaxed);
        }
    }

    /// `is_gone` says whether a member is a standby that self-healing will drop.
    pub(crate) fn write_metrics(&self, metrics: &mut Metrics, is_gone: impl Fn(u64) -> bool) {
        self.write_disk_durations(metrics);
        self.write_consensus(metrics);
        self.write_memory(metrics);
        self.write_revisions(metrics);
        self.write_lag(metrics, is_gone);
    }

    fn write_disk_durations(&self, metrics: &mut Metrics) {
        for (name, help, durations) in [
            ("etcd_disk_wal_fsync_duration_seconds", "Duration of fsyncs of the log.", &self.log_syncs),
            (
                "etcd_disk_backend_commit_duration_seconds",
                "Also the fsyncs of the log, because a write needs no other commit.",
                &self.log_syncs,
            ),
            (
                "quorate_checkpoint_duration_seconds",
                "Duration of checkpoints, which are written slowly in the background.",
                &self.checkpoints,
            ),
        ] {
            metrics.histograms(name, help, Durations::FIRST_BOUND, [(vec![], durations.counts())]);
        }
    }

    fn write_consensus(&self, metrics: &mut Metrics) {
        metrics.counter(
            "etcd_server_leader_changes_seen_total",
            "How often this member saw a new leader.",
            load(&self.leader_changes),
        );
        metrics.counter(
            "quorate_leader_losses_total",
            "How often this member lost its leader. Starts and leadership transfers do not count.",
            load(&self.leader_losses),
        );
        metrics.gauge(
            "etcd_server_proposals_pending",
            "Writes of clients of this member that are not applied yet.",
            load(&self.pending_writes),
        );
        metrics.gauge(
            "quorate_keep_alives_waiting",
            "Keep-alives that wait because the cluster is overloaded.",
            load(&self.keep_alives_waiting),
        );
        metrics.gauge(
            "quorate_keep_alive_delay_seconds",
            "Longest wait of a keep-alive since a third of its TTL has passed.",
            load(&self.keep_alive_delay_ms) / 1000.0,
        );
    }

    fn write_memory(&self, metrics: &mut Metrics) {
        metrics.gauge(
            "etcd_mvcc_db_total_size_in_bytes",
            "Memory that the keys need, as the quota counts it.",
            load(&self.memory_bytes),
        );
        // etcd's alerts divide by it, and compare the expected size with it.
        metrics.gauges(
            "etcd_server_quota_backend_bytes",
            "Maximum memory for the keys; missing if there is no limit.",
            (self.quota_bytes > 0).then(|| (vec![], self.quota_bytes as f64)),
        );
    }

    fn write_revisions(&self, metrics: &mut Metrics) {
        for (name, help, value) in [
            ("etcd_mvcc_put_total", "Keys written in the revisions that this member applied.", &self.puts),
            ("etcd_mvcc_delete_total", "Keys deleted in these revisions.", &self.deletes),
            ("etcd_mvcc_txn_total", "Revisions that this member applied.", &self.revisions),
        ] {
            metrics.counter(name, help, load(value));
        }
        metrics.gauge(
            "quorate_v3_history_bytes",
            "Memory that old revisions need.",
            load(&self.v3_history_bytes),
        );
        metrics.gauge(
            "quorate_v3_history_seconds",
            "Time from the oldest revision that this member keeps to the last log entry.",
            load(&self.v3_history_ms) / 1000.0,
        );
    }

    fn write_lag(&self, metrics: &mut Metrics, is_gone: impl Fn(u64) -> bool) {
        let mut lag = self.lag.lock().clone();
        lag.retain(|id, _| !is_gone(*id));
        metrics.gauges(
            "quorate_follower_lag_entries",
            "Committed log entries that a member lacks. Only the leader has this metric. It omits standbys that are down.",
            lag.into_iter().map(|(id, entries)| (vec![("To", format!("{id:x}"))], entries as f64)),
        );
    }
}

fn load(value: &AtomicU64) -> f64 {
    value.load(Ordering::Relaxed) as f64
}

/// Writes the numbers of revisions, keys, leases and watches of the v3 API.
pub(crate) fn write_v3_metrics(metrics: &mut Metrics, summary: &Summary, watches: &RangeWatches) {
    let (streams, watches) = watches.counts();
    for (name, help, value) in [
        (
            "etcd_debugging_mvcc_current_revision",
            "The present revision; 0 while the v3 API is off.",
            summary.revision as f64,
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            "The revision of the last compaction.",
            summary.compacted as f64,
        ),
        (
            "quorate_v3_history_oldest_revision",
            "The oldest revision that this member keeps.",
            summary.oldest_revision as f64,
        ),
        (
            "etcd_debugging_mvcc_keys_total",
            "Keys, without hidden ones and directories.",
            summary.pairs as f64,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Memory that the keys need; there is nothing to defragment.",
            summary.memory_bytes as f64,
        ),
        ("etcd_debugging_mvcc_watch_stream_total", "Streams of v3 watches.", streams as f64),
        ("etcd_debugging_mvcc_watcher_total", "Watches of the v3 API.", watches as f64),
        ("quorate_leases", "Number of leases.", summary.leases as f64),
    ] {
        metrics.gauge(name, help, value);
    }
}

pub(crate) fn write_disk_state(metrics: &mut Metrics, disk: DiskHealth) {
    let state = match disk {
        DiskHealth::Normal => 0.0,
        DiskHealth::Slow => 1.0,
        DiskHealth::Stalled => 2.0,
    };
    metrics.gauge("quorate_disk_state", "The disk of the log: 0 is normal, 1 slow, and 2 stalled.", state);
}

/// Writes whether each alarm is active.
pub(crate) fn write_alarms(metrics: &mut Metrics, alarms: impl Iterator<Item = (Alarm, bool)>) {
    metrics.gauges(
        "quorate_alarm",
        "Whether an alarm is active, see /health.",
        alarms.map(|(alarm, active)| (vec![("type", alarm.name().to_owned())], f64::from(active))),
    );
}
