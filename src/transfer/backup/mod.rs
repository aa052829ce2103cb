//! Backups of the keyspace, and new clusters from them.
//!
//! A backup contains every key of one moment, also the hidden ones, with values, indexes and
//! remaining TTLs. It does not contain the members, the log or the event history. It contains the limits of
//! tenants. It contains users, roles and discovery tokens, unless a member sends it while authentication is disabled.
//!
//! - A member sends a backup while it encodes it (`GET /v2/backup`, `stream`). This and `quorate backup` use
//!   only a part of a core (`pace`).
//! - `quorate backup` and `etcdctl backup` save it as a compressed file (`source`, `file`), or read the data
//!   directory of a stopped member (`stopped`).
//! - `quorate check FILE` verifies a file, and prints its keys with `--json` (`tools::check`).
//! - `quorate import` can also copy the keys to an etcd (`tools::import`).
//! - `quorate restore FILE` creates the data directory of a member of a new cluster
//!   (`server::start::restore`).
//!
//! # Format
//!
//! A line with the name and version of the format, then records of `proto/state.proto`: one `Head`,
//! the `Page`s and one `Tail`. Each record follows its length in bytes, as a little-endian `u32`. The
//! `Tail` contains a checksum of all other records, so truncated and damaged backups are detected.
//! Files are compressed with gzip.

mod error;
mod file;
mod read;
mod source;
mod stopped;
mod stream;
#[cfg(test)]
mod tests;

use crate::storage::BACKUP_NAME as FILE_IN_DIR;
use std::path::Path;

pub use error::BackupError;
pub(crate) use file::BackupFile;
pub(crate) use read::{BackupReader, Contents, Records, summarize};
pub(crate) use source::Source;
pub(crate) use stopped::{Salvaged, salvage, stopped_state};
pub(crate) use stream::{BackupStream, head_of};

/// The header of `/v2/backup` that names the users, roles and discovery tokens that the backup lacks.
pub(crate) const OMITTED_HEADER: &str = "x-quorate-omitted";

/// Explains why a `download` lacks what is `omitted`.
pub(crate) fn omission_warning(download: &str, omitted: &str) -> String {
    format!(
        "the {download} lacks {omitted}, because a member only sends them while authentication is enabled. \
         `quorate backup --data-dir` saves them from a stopped member"
    )
}

/// Whether `path` is a file of any type, or a directory that `etcdctl backup` has written.
pub fn is_backup(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| !found.is_dir()) || path.join(FILE_IN_DIR).is_file()
}

/// The first bytes of a backup. Another version of the format gets another number.
const MAGIC: &[u8] = b"quorate backup 1\n";
