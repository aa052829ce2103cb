//! The thread that appends to the log.
//!
//! The writes that arrive during an fsync share the next one.
//!
//! If a write to the log fails, the member acknowledges no more entries, and stops. It never
//! retries a failed fsync: the kernel may have dropped the pages, and the next fsync would succeed
//! without writing them. A full disk is the exception, because the failed write leaves nothing
//! behind and all earlier writes are complete. The thread then waits for space and retries.
//! Meanwhile the member acknowledges no entries, so it does not count towards a quorum, but it
//! continues to serve reads. The same holds, without the retries, after its directory is lost.

use super::background::BackgroundThread;
use super::monitor::FreeSpace;
use super::presence::Presence;
use crate::limits::LogLimit;
use crate::member::alarms::Alarms;
use crate::member::driver::input::DriverInput;
use crate::member::progress::Progress;
use crate::member::stats::ServerStats;
use crate::replica::{Input, LogPosition, LogWrite};
use crate::storage::{Checkpoints, Log, StorageError, disk_space};
use crossbeam_channel::{Receiver, RecvTimeoutError, TryRecvError};
use raft::eraftpb::{Entry, HardState};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// A job for the log thread.
pub(crate) enum DiskJob {
    Write(LogWrite),
    /// Removes the entries up to this position.
    Compact(LogPosition),
}

/// Longer fsyncs are logged.
const SLOW_SYNC_MS: u128 = 500;

/// How often a full disk is checked.
const FULL_DISK_RETRY: Duration = Duration::from_secs(1);

/// Before a write is retried on a full disk, its own size and this many more bytes must be free.
const FULL_DISK_MARGIN: u64 = 1 << 20;

/// Maximum number of writes in one batch.
const BATCH_MAX: usize = 256;

pub(crate) struct LogThread {
    pub log: Arc<Log>,
    /// Removes the files of compacted entries.
    pub cleanup: BackgroundThread,
    pub checkpoints: Arc<Checkpoints>,
    pub presence: Presence,
    pub jobs: mpsc::UnboundedReceiver<DiskJob>,
    pub driver: mpsc::Sender<DriverInput>,
    pub stats: Arc<ServerStats>,
    pub space: Arc<FreeSpace>,
    pub alarms: Arc<Alarms>,
    /// For lines about slow fsyncs.
    pub slow_sync_log: LogLimit,
    /// Closed when the member stops.
    pub stopped: Receiver<()>,
}

impl LogThread {
    /// Runs until the driver is dropped, or until a job fails.
    pub(crate) fn run(mut self) {
        while let Some(first) = self.jobs.blocking_recv() {
            if self.presence.was_lost() {
                return self.refuse_writes();
            }
            match self.run_batch(first) {
                Ok(()) if !self.presence.was_lost() => {}
                // The send fails only if the driver has stopped.
                Err(error) if !self.presence.is_lost() => {
                    return drop(self.driver.blocking_send(DriverInput::Fatal(error.to_string())));
                }
                _ => return self.refuse_writes(),
            }
        }
    }

    /// Lets all writes wait until the member stops.
    fn refuse_writes(mut self) {
        while self.driver.blocking_send(DriverInput::Replica(Input::DiskFull)).is_ok()
            && self.stopped.recv_timeout(FULL_DISK_RETRY) == Err(RecvTimeoutError::Timeout)
        {
            while self.jobs.try_recv().is_ok() {}
        }
    }

    /// Runs `first` and the queued jobs. Merges consecutive writes.
    fn run_batch(&mut self, first: DiskJob) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        let mut next = Some(first);
        while let Some(job) = next.take() {
            match job {
                DiskJob::Compact(base) => {
                    self.write(&std::mem::take(&mut batch))?;
                    crash_point!("compact.begun");
                    self.retry_while_disk_is_full(self.log.dir(), 0, || self.log.compact(base))?;
                    crash_point!("compact.written");
                    self.remove_unused_files();
                }
                DiskJob::Write(write) if write.install.is_some() => {
                    self.write(&std::mem::take(&mut batch))?;
                    self.cleanup = BackgroundThread::default();
                    self.install_snapshot(write)?;
                }
                DiskJob::Write(write) => batch.add(write),
            }
            if batch.writes < BATCH_MAX {
                next = self.jobs.try_recv().ok();
            }
        }
        self.write(&batch)
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        let Some(number) = batch.number else { return Ok(()) };
        if !batch.entries.is_empty() || batch.hard_state.is_some() {
            let bytes = batch.entries.iter().map(|entry| entry.data.len() as u64 + 64).sum();
            if let Some(level) = self.space.on_write(bytes) {
                let _ = self.driver.blocking_send(DriverInput::Replica(Input::DiskSpace { level }));
            }
            let started = Instant::now();
            self.retry_while_disk_is_full(self.log.dir(), bytes, || {
                self.log.append(&batch.entries, batch.hard_state.as_ref(), batch.sync)
            })?;
            if batch.sync {
                self.record_sync(started.elapsed());
            }
        }
        self.report_persisted(number);
        Ok(())
    }

    /// Runs `work`, and repeats it while the disk is full. `work` writes about `bytes` bytes to `dir`.
    fn retry_while_disk_is_full(
        &self,
        dir: &Path,
        bytes: u64,
        mut work: impl FnMut() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut full = false;
        loop {
            let error = match work() {
                Err(error) if error.is_out_of_space() => error,
                result => {
                    if full && result.is_ok() {
                        self.alarms.full.store(false, Ordering::Relaxed);
                        tracing::info!("the disk has space again: this member acknowledges writes again");
                    }
                    return result;
                }
            };

            // One alarm covers all retries.
            if !full {
                full = true;
                self.alarms.full.store(true, Ordering::Relaxed);
                tracing::error!(
                    %error,
                    "the disk is full: until there is space, this member acknowledges no writes; it still \
                     serves reads and watches"
                );
            }

            self.wait_for_space(dir, bytes);
            if self.stopped.try_recv() == Err(TryRecvError::Disconnected) {
                return Err(error);
            }
        }
    }

    /// Returns when `bytes` may fit into `dir`, or when the member stops. Meanwhile it tells the
    /// replica that the disk is full, so that the disk does not count as stalled.
    fn wait_for_space(&self, dir: &Path, bytes: u64) {
        let _ = self.driver.blocking_send(DriverInput::Replica(Input::DiskFull));
        while self.stopped.recv_timeout(FULL_DISK_RETRY) == Err(RecvTimeoutError::Timeout) {
            if disk_space(dir).map_or(true, |space| space.free > bytes + FULL_DISK_MARGIN) {
                break;
            }
            let _ = self.driver.blocking_send(DriverInput::Replica(Input::DiskFull));
        }
    }

    /// Removes the files of compacted entries in the background, so that writes do not wait for it.
    fn remove_unused_files(&mut self) {
        // Waits for the previous thread.
        self.cleanup = BackgroundThread::default();
        let (log, driver, stopped) = (Arc::clone(&self.log), self.driver.clone(), self.stopped.clone());
        let presence = self.presence.clone();
        self.cleanup = BackgroundThread::spawn("log-files", move || {
            loop {
                match log.remove_unused_files() {
                    Ok(()) => {
                        crash_point!("compact.done");
                        break;
                    }
                    Err(_) if presence.is_lost() => break,
                    Err(error) if error.is_out_of_space() => {
                        if stopped.recv_timeout(FULL_DISK_RETRY) != Err(RecvTimeoutError::Timeout) {
                            break;
                        }
                    }
                    Err(error) => {
                        let _ = driver.blocking_send(DriverInput::Fatal(error.to_string()));
                        break;
                    }
                }
            }
        });
    }

    fn record_sync(&self, took: Duration) {
        self.stats.log_syncs.record(took);
        if took.as_millis() > SLOW_SYNC_MS && self.slow_sync_log.allows() {
            tracing::warn!(
                took_ms = took.as_millis() as u64,
                "the disk is slow: writes wait for an fsync of the log. Check what else uses this disk"
            );
        }
    }

    /// Makes a leader's snapshot durable: saves it as a checkpoint, then resets the log to begin
    /// after the snapshot. After a crash between these steps, the checkpoint is beyond the end of
    /// the log, and recovery uses it as the new base of the log.
    fn install_snapshot(&self, write: LogWrite) -> Result<(), StorageError> {
        let Some(state) = write.install else { return Ok(()) };
        let at = state.applied;
        let bytes = state.store.byte_count();
        self.retry_while_disk_is_full(self.checkpoints.dir(), bytes, || {
            // Usually, it was written while it arrived.
            if self.checkpoints.adopt(at, state.store.digest())? {
                return Ok(());
            }
            let progress = Progress::start("saving a snapshot", "keys");
            self.checkpoints
                .save(at, state.as_ref().clone().into_records().inspect(|record| progress.count(record)))
        })?;
        drop(state);
        crash_point!("install.checkpointed");
        let hard_state = write.hard_state.unwrap_or_default();
        self.retry_while_disk_is_full(self.log.dir(), 0, || self.log.reset(at, &hard_state))?;
        crash_point!("install.reset");
        self.retry_while_disk_is_full(self.log.dir(), 0, || {
            self.log.append(&write.entries, Some(&hard_state), true)
        })?;
        crash_point!("install.done");
        self.report_persisted(write.number);
        Ok(())
    }

    /// An fsync also succeeds in a deleted directory, so the directory must be seen afterwards.
    fn report_persisted(&self, number: u64) {
        if !self.presence.is_lost() {
            let _ = self.driver.blocking_send(DriverInput::Replica(Input::Persisted { number }));
        }
    }
}

/// Several writes, merged into one.
#[derive(Default)]
struct WriteBatch {
    writes: usize,
    /// The number of the last write.
    number: Option<u64>,
    entries: Vec<Entry>,
    hard_state: Option<HardState>,
    sync: bool,
}

impl WriteBatch {
    fn add(&mut self, write: LogWrite) {
        self.writes += 1;
        self.number = Some(write.number);
        if let Some(first) = write.entries.first() {
            // A new leader may overwrite entries of its predecessor.
            while self.entries.last().is_some_and(|last| last.index >= first.index) {
                self.entries.pop();
            }
        }
        self.entries.extend(write.entries);
        self.hard_state = write.hard_state.or(self.hard_state.take());
        self.sync |= write.sync;
    }
}
