//! Why data cannot be imported.

use crate::transfer::backup::BackupError;
use std::io;
use std::path::{Path, PathBuf};

/// Why data cannot be imported. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "{0} is not a data directory of etcd 2 or 3: it contains no files member/wal/*.wal. If the log is elsewhere, use `quorate import --wal-dir`"
    )]
    NotEtcd(PathBuf),
    #[error("{path} is damaged: {reason}")]
    Damaged { path: PathBuf, reason: String },
    #[error("{0} is in use by a running etcd; stop it first")]
    Running(PathBuf),
    #[error(
        "{0} has data of the v3 API: {1}. Repeat the command with --v3 to import it too, or with --v3=false to leave it out"
    )]
    HasV3(PathBuf, String),
    #[error("{0}. To import only the keys of the v2 API, add --v3=false")]
    UnreadableV3(Box<Self>),
    #[error("{0} is no directory, and a snapshot has only data of the v3 API. Remove --v3=false")]
    OnlyV3(PathBuf),
    #[error(
        "{0} is a backup of Quorate, which needs no import: `quorate restore {0}` creates a cluster from it"
    )]
    IsBackup(PathBuf),
    #[error(
        "etcd has crashed just after a transaction that its user may have lacked the rights for, and its versions judge \
         that differently. Start etcd again, wait until it is healthy, and stop it with SIGTERM"
    )]
    Doubtful,
    #[error(
        "the keys need about {needed_mib} MiB in memory, and this member has {available_mib} MiB for everything; add memory"
    )]
    Memory { needed_mib: u64, available_mib: u64 },
    /// The two APIs of the etcd disagree, and the operator has to choose.
    #[error("{0}")]
    Conflict(String),
    #[error(transparent)]
    Backup(#[from] BackupError),
}

impl ImportError {
    /// Fails unless the keys leave a quarter of the memory for the rest of a member.
    pub(crate) fn check_memory(needed_bytes: u64, available_bytes: u64) -> Result<(), Self> {
        if needed_bytes > available_bytes / 4 * 3 {
            return Err(Self::Memory {
                needed_mib: needed_bytes >> 20,
                available_mib: available_bytes >> 20,
            });
        }
        Ok(())
    }

    pub(super) fn io(path: &Path, source: io::Error) -> Self {
        if source.kind() == io::ErrorKind::InvalidData {
            return Self::damaged(path, source.to_string());
        }
        Self::Io { path: path.to_owned(), source }
    }

    pub(super) fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), reason: reason.into() }
    }
}
