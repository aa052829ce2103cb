//! Metadata of the log: the range of its entries, the hard state, and the number of the batch.
//!
//! Every batch contains the metadata, for two reasons:
//! - After a crash, raft-engine may return removed entries from files that it had not deleted yet.
//!   The metadata defines which entries belong to the log.
//! - Batches are numbered. The file `synced` contains the number of the last fsynced batch. If
//!   recovery does not find this batch, acknowledged data is missing and the log is damaged. If it
//!   finds the batch, an incomplete batch at the end of the log is an interrupted write that was
//!   never acknowledged. `synced` itself is not fsynced, so after a power cut it may contain an
//!   older number.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use raft::eraftpb::HardState;
use xxhash_rust::xxh3::xxh3_64;

use super::error::{ADVICE_REJOIN, IoContext, StorageError};
use super::files;
use crate::replica::LogPosition;

const FORMAT: u64 = 1;

/// Encoded size in bytes: ten numbers of 64 bits. These are format, batch, base (2), last (2), hard
/// state (3) and checksum.
pub(super) const ENCODED_LEN: usize = 80;

/// The log holds the entries `base.index + 1 ..= last.index`.
///
/// Invariant: `base.index <= last.index`.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct LogMeta {
    /// Number of the batch that contains this metadata. The first batch has the number 1.
    pub(crate) batch: u64,
    pub(crate) base: LogPosition,
    pub(crate) last: LogPosition,
    pub(crate) hard_state: HardState,
}

impl LogMeta {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let LogMeta { batch, base, last, hard_state } = self;
        let words = [
            FORMAT,
            *batch,
            base.index,
            base.term,
            last.index,
            last.term,
            hard_state.term,
            hard_state.vote,
            hard_state.commit,
        ];
        let mut bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes and verifies metadata. Errors name the log's directory `dir`.
    pub(crate) fn decode(dir: &Path, bytes: &[u8]) -> Result<LogMeta, StorageError> {
        let words: Vec<u64> = bytes
            .as_chunks::<8>()
            .0
            .iter()
            .map(|word| word.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
            .collect();
        if let Some(&found) = words.first().filter(|format| **format > FORMAT) {
            return Err(StorageError::NewerFormat { path: dir.to_path_buf(), found, supported: FORMAT });
        }
        let damaged =
            || StorageError::corrupt(dir, format!("the metadata of the log is damaged; {ADVICE_REJOIN}"));
        let &[_, batch, base_index, base_term, last_index, last_term, term, vote, commit, checksum] =
            &words[..]
        else {
            return Err(damaged());
        };
        if bytes.len() != ENCODED_LEN
            || xxh3_64(&bytes[..ENCODED_LEN - 8]) != checksum
            || base_index > last_index
        {
            return Err(damaged());
        }
        Ok(LogMeta {
            batch,
            base: LogPosition { index: base_index, term: base_term },
            last: LogPosition { index: last_index, term: last_term },
            hard_state: HardState { term, vote, commit, ..HardState::default() },
        })
    }
}

/// The file `synced`, which contains the number of the last fsynced batch.
#[derive(Debug)]
pub(crate) struct SyncedBatch {
    path: PathBuf,
    file: File,
}

impl SyncedBatch {
    pub(crate) const NAME: &str = "synced";

    pub(crate) fn open(log_dir: &Path) -> Result<SyncedBatch, StorageError> {
        let path = log_dir.join(SyncedBatch::NAME);
        let mut options = files::options();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .context("opening", &path)?;
        Ok(SyncedBatch { path, file })
    }

    /// Returns the number, or `None` if the file is new or damaged. Damage is logged.
    pub(crate) fn load(&self) -> Option<u64> {
        let bytes = files::read(&self.path).ok().filter(|bytes| !bytes.is_empty())?;
        let batch = SyncedBatch::decode(&bytes);
        if batch.is_none() {
            tracing::warn!(
                path = %self.path.display(),
                "the number of the last fsynced batch is damaged; cannot check whether the log is complete"
            );
        }
        batch
    }

    /// Decodes the content of the file; `None` if its checksum is wrong.
    pub(crate) fn decode(bytes: &[u8]) -> Option<u64> {
        let bytes: [u8; 16] = bytes.try_into().ok()?;
        let (batch, checksum) = bytes.split_at(8);
        let intact = xxh3_64(batch).to_le_bytes() == checksum;
        intact.then(|| batch.try_into().map_or_default(u64::from_le_bytes))
    }

    /// Writes the number without an fsync. Ignores errors, because the file only serves to detect
    /// damage.
    pub(crate) fn save(&self, batch: u64) {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&batch.to_le_bytes());
        bytes[8..].copy_from_slice(&xxh3_64(&batch.to_le_bytes()).to_le_bytes());
        if let Err(e) = self.file.write_all_at(&bytes, 0) {
            tracing::debug!(path = %self.path.display(), "cannot write: {e}");
        }
    }
}
