//! Logs slow requests, and what they waited for.

use crate::limits::LogLimit;
use crate::member::stats::ServerStats;
use crate::store::{Key, REGISTRY};
use bytes::Bytes;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Slower requests are logged, unless the operator has chosen another time.
const SLOW: Duration = Duration::from_secs(1);

/// Maximum number of these lines in a minute, for reads and for writes.
const LINES_PER_MINUTE: u32 = 10;

/// What is known about a write before it is replicated.
pub(crate) struct Timing {
    key: Bytes,
    submitted: Instant,
    /// How long the write waited for the core thread.
    queued: Duration,
    /// How long the log had been syncing since the start of this member.
    synced: Duration,
}

impl Timing {
    pub(crate) fn age(&self) -> Duration {
        self.submitted.elapsed()
    }
}

/// Logs the slow ones among the writes of this member's clients.
pub(crate) struct SlowWrites {
    stats: Arc<ServerStats>,
    limit: LogLimit,
}

impl SlowWrites {
    pub(crate) fn new(stats: Arc<ServerStats>) -> Self {
        Self { stats, limit: LogLimit::new(LINES_PER_MINUTE) }
    }

    /// The core thread takes a write from the queue.
    pub(crate) fn begin(&self, key: Bytes, submitted: Instant) -> Timing {
        let (queued, synced) = (submitted.elapsed(), self.stats.log_syncs.sum());
        Timing { key, submitted, queued, synced }
    }

    /// The write has succeeded or failed.
    pub(crate) fn end(&self, timing: &Timing) {
        let took = timing.submitted.elapsed();
        if took < self.stats.slow_request.unwrap_or(SLOW) || !self.limit.allows() {
            return;
        }
        let disk = self.stats.log_syncs.sum().saturating_sub(timing.synced);
        let others = took.saturating_sub(timing.queued + disk);
        tracing::warn!(
            key = logged(&timing.key),
            took_ms = millis(took),
            queue_ms = millis(timing.queued),
            own_disk_ms = millis(disk),
            other_members_ms = millis(others),
            "a write was slow: it waited for the queue of this member, its disk, and the network and disks of the others"
        );
    }
}

/// Logs the slow ones among the linearizable reads of this member's clients.
pub(crate) struct SlowReads {
    slow: Duration,
    limit: LogLimit,
}

impl SlowReads {
    pub(crate) fn new(slow: Option<Duration>) -> Self {
        Self { slow: slow.unwrap_or(SLOW), limit: LogLimit::new(LINES_PER_MINUTE) }
    }

    /// A read has succeeded or failed. `taken` is when the core thread took it from the queue; `None` if the
    /// read has failed.
    pub(crate) fn end(&self, key: &Key, submitted: Instant, taken: Option<Instant>) {
        let took = submitted.elapsed();
        if took < self.slow || !self.limit.allows() {
            return;
        }
        let queued = taken.map(|taken| taken.saturating_duration_since(submitted));
        tracing::warn!(
            key = logged(key.as_bytes()),
            took_ms = millis(took),
            queue_ms = queued.map(millis),
            leader_ms = queued.map(|queued| millis(took.saturating_sub(queued))),
            "a read was slow: it waited for the queue of this member, and for the leader and its last writes"
        );
    }
}

/// Hides discovery tokens, which are secret.
fn logged(key: &[u8]) -> String {
    if key.starts_with(REGISTRY.as_bytes()) {
        "a discovery token".to_owned()
    } else {
        String::from_utf8_lossy(key).into_owned()
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}
