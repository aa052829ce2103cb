//! The log during a start, until all its entries are verified.
//!
//! Reading an entry verifies it. So a start reads each entry once: those that the checkpoint contains
//! while it loads the checkpoint, and the others while it applies them.

use std::path::Path;

use raft::eraftpb::{Entry, HardState};

use super::error::{IoContext, StorageError};
use super::log::{FILE_SIZE_DEFAULT, Log};
use super::read_ahead::read_ahead;
use crate::replica::LogPosition;

impl Log {
    /// Opens the log in `dir`, or creates one.
    ///
    /// Removes an incomplete write at the end. The other entries are durable, also if the previous
    /// process was killed before its last fsync, or stopped because this fsync failed.
    ///
    /// # Errors
    ///
    /// Fails with [`StorageError::Corrupt`] if acknowledged data is damaged or missing.
    pub fn open(dir: &Path) -> Result<Log, StorageError> {
        Log::open_sized(dir, FILE_SIZE_DEFAULT)
    }

    pub(crate) fn open_sized(dir: &Path, file_size: u64) -> Result<Log, StorageError> {
        UnreadLog::new(Log::open_unread(dir, file_size)?).verify()
    }
}

/// A log that may still turn out to be damaged. Only a verified one can be written.
pub(crate) struct UnreadLog {
    log: Log,
    /// The entries up to here are verified.
    verified: LogPosition,
}

impl UnreadLog {
    pub(super) fn open(dir: &Path) -> Result<Self, StorageError> {
        Log::open_unread(dir, FILE_SIZE_DEFAULT).map(Self::new)
    }

    fn new(log: Log) -> Self {
        Self { verified: log.summary().base, log }
    }

    /// For reads only.
    pub(super) fn log(&self) -> &Log {
        &self.log
    }

    /// The position before the first entry.
    pub(crate) fn base(&self) -> LogPosition {
        self.log.summary().base
    }

    /// Runs `work`, while another thread verifies the entries up to `index`.
    pub(super) fn verify_during<T>(
        &mut self,
        index: u64,
        work: impl FnOnce() -> T,
    ) -> Result<T, StorageError> {
        let dir = self.log.dir().to_path_buf();
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("log-check".to_owned());
            let verifier = thread.spawn_scoped(scope, || self.verify_upto(index));
            let verifier = verifier.context("starting a thread to read", &dir)?;
            let result = work();
            verifier.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|()| result)
        })
    }

    /// Verifies all entries, and then does [`Log::reset`].
    pub(super) fn reset(&mut self, base: LogPosition, hard_state: &HardState) -> Result<(), StorageError> {
        self.verify_upto(u64::MAX)?;
        self.log.finish_opening()?;
        self.verified = base;
        self.log.reset(base, hard_state)
    }

    /// Verifies the remaining entries.
    pub(super) fn verify(mut self) -> Result<Log, StorageError> {
        self.verify_upto(u64::MAX)?;
        self.log.finish_opening()?;
        Ok(self.log)
    }

    /// Passes the entries after a position of the log to `apply`, while another thread reads the next ones.
    ///
    /// # Errors
    ///
    /// The first error of the log or of `apply`.
    pub(crate) fn replay<E: From<StorageError>>(
        mut self,
        after: LogPosition,
        mut apply: impl FnMut(Entry) -> Result<(), E>,
    ) -> Result<Log, E> {
        self.verify_upto(after.index)?;
        let entries = self.log.entries_following(after).map(|entry| {
            let bytes = entry.as_ref().map_or(0, |entry| entry.data.len());
            (entry, bytes)
        });
        let applied = read_ahead(entries, |mut entries| (&mut entries).try_for_each(|entry| apply(entry?)));
        applied.context("starting a thread to read", self.log.dir())??;
        self.log.finish_opening()?;
        Ok(self.log)
    }

    fn verify_upto(&mut self, index: u64) -> Result<(), StorageError> {
        let mut entries = self.log.entries_following(self.verified);
        while self.verified.index < index
            && let Some(entry) = entries.next()
        {
            self.verified = LogPosition::of(&entry?);
        }
        Ok(())
    }
}
