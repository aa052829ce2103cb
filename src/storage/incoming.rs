//! Writes the snapshot of a leader as a checkpoint, while it arrives.
//!
//! ```text
//! IncomingCheckpoint   a temporary directory, to which records are appended
//! CompleteCheckpoint   it has all records, and can be read
//! ReceivedCheckpoint   it is closed and fsynced, and has a manifest
//! ```
//!
//! None of them counts as a checkpoint. The directory is removed when they are dropped, or after a
//! crash when the checkpoints are opened. Only [`Checkpoints::adopt`](super::Checkpoints::adopt) gives
//! it the name of a checkpoint, after raft has accepted the snapshot.

use std::path::Path;

use bytes::Bytes;
use tempfile::TempDir;

use super::database::{Records, Writer, Written};
use super::error::StorageError;
use super::files;
use super::manifest::Manifest;
use crate::replica::LogPosition;

/// A snapshot that is arriving.
pub(crate) struct IncomingCheckpoint {
    /// Before `dir`, so that it is closed first.
    database: Writer,
    dir: TempDir,
}

impl IncomingCheckpoint {
    pub(super) fn create(parent: &Path, reserve_bytes: u64) -> Result<Self, StorageError> {
        let dir = files::temporary_dir(parent)?;
        Ok(Self { database: Writer::create(dir.path(), reserve_bytes)?, dir })
    }

    /// Appends an encoded record, which must not be a tail.
    ///
    /// # Errors
    ///
    /// Fails with [`StorageError::NoSpace`] if less than the reserved space is free.
    pub(crate) fn append(&mut self, record: &Bytes) -> Result<(), StorageError> {
        self.database.append_encoded(record)
    }

    pub(crate) fn complete(self) -> Result<CompleteCheckpoint, StorageError> {
        Ok(CompleteCheckpoint { database: self.database.finish()?, dir: self.dir })
    }
}

/// A snapshot that has arrived.
pub(crate) struct CompleteCheckpoint {
    database: Written,
    dir: TempDir,
}

impl CompleteCheckpoint {
    /// Passes the records to `build`. Returns its result if they are those that were appended.
    pub(crate) fn read<T>(&self, build: impl FnOnce(Records) -> T) -> Result<T, StorageError> {
        self.database.read(build)
    }

    /// Makes the files durable. The position and the digest must be those of the first record.
    pub(crate) fn seal(self, at: LogPosition, digest: u64) -> Result<ReceivedCheckpoint, StorageError> {
        self.database.close()?;
        crash_point!("incoming.written");
        Manifest::write(self.dir.path(), at)?;
        crash_point!("incoming.sealed");
        Ok(ReceivedCheckpoint { dir: self.dir, at, digest })
    }
}

/// A snapshot that only lacks the name of a checkpoint.
#[derive(Debug)]
pub(crate) struct ReceivedCheckpoint {
    pub(super) dir: TempDir,
    pub(super) at: LogPosition,
    /// Tells it from a state of another history that has the same position.
    pub(super) digest: u64,
}
