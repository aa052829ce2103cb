//! Writes checkpoints in the background.

use super::background::BackgroundThread;
use crate::member::driver::input::DriverInput;
use crate::member::progress::Progress;
use crate::member::stats::ServerStats;
use crate::replica::{Input, State};
use crate::storage::{Checkpoints, StorageError};
use crossbeam_channel::Receiver;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// An iterator over the records of a checkpoint that pauses regularly, for twice the time since the
/// last pause. Without pauses, a checkpoint of some hundred MiB would slow down the log and all
/// requests for a second. The pauses end when the checkpoint is late, or when the member stops and
/// waits for it.
struct Throttled<I> {
    records: I,
    /// When the last pause ended.
    resumed: Instant,
    /// Closed when the pauses must end.
    may_pause: Receiver<()>,
}

impl<I: Iterator> Iterator for Throttled<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        /// Minimum time between two pauses. A pause is at most 20 times as long, even after the
        /// disk was blocked.
        const WORK: Duration = Duration::from_millis(2);
        let worked = self.resumed.elapsed();
        if worked >= WORK {
            let _ = self.may_pause.recv_timeout(2 * worked.min(10 * WORK));
            self.resumed = Instant::now();
        }
        self.records.next()
    }
}

/// Writes a checkpoint on a separate thread, and sends the result to the driver.
///
/// The thread keeps the normal scheduling priority. A shutdown, a snapshot or writes may have to wait
/// for it, and without privileges a lowered priority cannot be raised again.
pub(crate) fn write_in_background(
    checkpoints: Arc<Checkpoints>,
    (state, log_bytes): (State, u64),
    driver: mpsc::Sender<DriverInput>,
    stats: Arc<ServerStats>,
    may_pause: Receiver<()>,
) -> BackgroundThread {
    let work = move || {
        let at = state.applied;
        let started = Instant::now();
        let progress = Progress::start("writing a checkpoint", "keys");
        let records = state.into_records().inspect(|record| progress.count(record));
        let records = Throttled { records, resumed: started, may_pause };

        // sled panics on some errors of the disk. The incomplete checkpoint is never used.
        let save = std::panic::AssertUnwindSafe(|| {
            // The log before the remaining checkpoint must not take disk space while the next one is written.
            if let Some(upto) = checkpoints.keep_only_newest()? {
                let _ = driver.blocking_send(DriverInput::Replica(Input::Compactable { upto }));
            }
            checkpoints.save_instead_of(log_bytes, at, records)
        });
        let saved = std::panic::catch_unwind(save);
        let _ = driver.blocking_send(report(saved, at.index, started, &checkpoints, &stats));
    };
    BackgroundThread::spawn("checkpoint", work)
}

/// Logs how a checkpoint has ended, and returns the input for the driver.
fn report(
    saved: std::thread::Result<Result<(), StorageError>>,
    index: u64,
    started: Instant,
    checkpoints: &Checkpoints,
    stats: &ServerStats,
) -> DriverInput {
    match saved {
        Ok(Ok(())) => {
            stats.checkpoints.record(started.elapsed());
            let took_ms = started.elapsed().as_millis() as u64;
            tracing::info!(index, took_ms, "wrote a checkpoint");
            crash_point!("checkpoint.done");
            DriverInput::CheckpointDone { upto: checkpoints.oldest_kept().unwrap_or_default() }
        }
        // The log still contains all entries, so the member can continue and retry later.
        Ok(Err(error)) => {
            tracing::error!(%error, "could not write a checkpoint; the log is kept instead");
            DriverInput::CheckpointFailed
        }
        Err(_) => {
            tracing::error!("writing a checkpoint panicked; the log is kept instead");
            DriverInput::CheckpointFailed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs an idle machine: tests/run timed"]
    fn timed_a_checkpoint_is_not_throttled_while_the_member_stops() {
        let (running, may_pause) = crossbeam_channel::bounded::<()>(0);
        drop(running);
        let started = Instant::now();
        let mut records = Throttled { records: 0..50, resumed: started, may_pause };
        for number in 0..50 {
            // Simulates that the last pause was a second ago.
            records.resumed = started.checked_sub(Duration::from_secs(1)).unwrap();
            assert_eq!(records.next(), Some(number));
        }
        assert!(started.elapsed() < Duration::from_secs(1), "it paused");
    }
}
