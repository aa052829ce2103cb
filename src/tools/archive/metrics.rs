//! The metrics of `quorate archive`.

use crate::member::Metrics;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How far the archive is behind its cluster.
#[derive(Debug)]
pub(super) struct Lag {
    started: Instant,
    /// The newest point that can be restored, in milliseconds since `started`.
    confirmed_ms: AtomicU64,
    gaps: AtomicU64,
    failed_bases: AtomicU64,
}

impl Lag {
    pub(super) fn new() -> Self {
        Self { started: Instant::now(), confirmed_ms: 0.into(), gaps: 0.into(), failed_bases: 0.into() }
    }

    /// The archive has every write that was acknowledged before `asked`.
    pub(super) fn on_confirmed(&self, asked: Instant) {
        self.confirmed_ms.store(asked.duration_since(self.started).as_millis() as u64, Ordering::Relaxed);
    }

    pub(super) fn on_gap(&self) {
        self.gaps.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn on_failed_base(&self) {
        self.failed_bases.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn encode(&self) -> Result<String, String> {
        let confirmed = Duration::from_millis(self.confirmed_ms.load(Ordering::Relaxed));
        let (mut metrics, count) =
            (Metrics::default(), |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64);
        metrics.gauge(
            "quorate_archive_lag_seconds",
            "Age of the newest point that can be restored. At most the time since this process started.",
            self.started.elapsed().saturating_sub(confirmed).as_secs_f64(),
        );
        metrics.counter(
            "quorate_archive_gaps_total",
            "How often no member had the next entries.",
            count(&self.gaps),
        );
        metrics.counter(
            "quorate_archive_failed_bases_total",
            "Bases that could not be saved.",
            count(&self.failed_bases),
        );
        metrics.encode()
    }
}
