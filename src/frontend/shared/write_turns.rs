//! Lets large and slow writes wait before they reach the core.
//!
//! The core replicates and applies writes in their order, so each one waits for all earlier ones. If
//! these are few, a small write is fast, and the leader sends its heartbeats in time.

use crate::member::BackendError;
use crate::member::shares::{Budget, ClientId, Limits, Share};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The writes in the core, in bytes. It refuses writes beyond 32 MiB, which leaves room for small ones.
const BYTES: Limits = Limits { connection: 4 << 20, address: 6 << 20, all: 8 << 20 };
/// A smaller write needs no turn, in bytes.
pub(crate) const SMALL_WRITE_BYTES: usize = 2048;

/// The nodes that the writes in the core visit. A visit takes about 50 ns.
const VISITS: Limits = Limits { connection: 200_000, address: 300_000, all: 400_000 };
const SMALL_WRITE_VISITS: usize = 1000;

/// The least time that a write needs to visit the whole share of its connection.
const SHARE_TIME: Duration = Duration::from_millis(10);
/// The longest pause after such a write.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// A write that gets no turn in this time is refused.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The writes of clients that are in the core.
#[derive(Debug)]
pub(crate) struct WriteTurns {
    bytes: Arc<Budget>,
    visits: Arc<Budget>,
}

/// Lets one write enter the core. It must be kept until the write has ended.
#[derive(Debug)]
pub(crate) struct Turn {
    _bytes: Option<Share>,
    visits: Option<Share>,
    since: Instant,
}

impl WriteTurns {
    pub(crate) fn new() -> Self {
        Self { bytes: Budget::new(BYTES), visits: Budget::new(VISITS) }
    }

    /// Waits for the turn of a write with this size and [cost](crate::store::Store::cost).
    pub(crate) async fn take(
        &self,
        client: ClientId,
        bytes: usize,
        visits: usize,
    ) -> Result<Turn, BackendError> {
        let turn = async {
            let visits =
                if visits > SMALL_WRITE_VISITS { Some(self.visits.take(client, visits).await) } else { None };
            let bytes =
                if bytes > SMALL_WRITE_BYTES { Some(self.bytes.take(client, bytes).await) } else { None };
            Turn { _bytes: bytes, visits, since: Instant::now() }
        };
        tokio::time::timeout(WAIT_MAX, turn).await.map_err(|_| BackendError::Overloaded)
    }
}

/// How long the next slow write waits after one with this number of `visits`, whose client waited for `elapsed`.
///
/// All members apply a slow write at the same time, which stops all commits. The pause leaves half of the time to other
/// writes. Without it, the leader would measure nothing but long round trips, and hand over.
fn pause_after(visits: usize, elapsed: Duration) -> Duration {
    // The client may have given up while the core still has its write.
    let expected = SHARE_TIME.saturating_mul(u32::try_from(visits / VISITS.connection).unwrap_or(u32::MAX));
    elapsed.max(expected).min(PAUSE_MAX)
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(share) = self.visits.take().filter(|share| share.amount() >= VISITS.connection) else {
            return;
        };
        let pause = pause_after(share.amount(), self.since.elapsed());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(pause).await;
                drop(share);
            });
        }
    }
}

#[cfg(test)]
#[tokio::test]
async fn slow_writes_run_one_at_a_time_with_pauses_and_delay_no_others() {
    use futures_util::FutureExt as _;
    let turns = WriteTurns::new();
    let client = |host: u8| ClientId::new([192, 0, 2, host].into(), host.into());
    let slow = turns.take(client(1), 100, 2_000_000).await.unwrap();
    assert!(turns.take(client(2), 100, 2_000_000).now_or_never().is_none());
    assert!(turns.take(client(1), 1 << 20, 0).now_or_never().is_some());
    drop(slow);
    assert!(turns.take(client(2), 100, 2_000_000).now_or_never().is_none(), "a pause follows");
    turns.take(client(2), 100, 2_000_000).await.unwrap();
}

#[cfg(test)]
#[test]
fn a_pause_is_as_long_as_its_write() {
    for (case, visits, elapsed_ms, pause_ms) in [
        ("a slow processor", 2_000_000, 250, 250),
        ("a client that gives up", 2_000_000, 1, 100),
        ("one share", 200_000, 1, 10),
        ("an outage", 200_000, 7_000, 3_000),
    ] {
        assert_eq!(pause_after(visits, Duration::from_millis(elapsed_ms)).as_millis(), pause_ms, "{case}");
    }
}
