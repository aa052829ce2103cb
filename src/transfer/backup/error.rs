//! Why a backup cannot be read or written.

use crate::storage::StorageError;
use std::io;
use std::path::{Path, PathBuf};

/// Why a backup cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The file is not a backup.
    #[error("{0} is not a backup of quorate")]
    NotABackup(PathBuf),
    /// A newer version of the program has written the file.
    #[error("{0} was written by a newer version of quorate; use that version")]
    Newer(PathBuf),
    /// The file is truncated or damaged.
    #[error("{path} is damaged: {reason}; use another backup")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The content of a snapshot does not have the hash at its end. The first words are those of etcd.
    #[error("expected sha256 {expected}, but found {found}: {path} is damaged; use another backup")]
    WrongHash {
        /// The file.
        path: PathBuf,
        /// The hash at its end, in hexadecimal.
        expected: String,
        /// The hash of its content.
        found: String,
    },
    /// The data directory of the stopped member cannot be read.
    #[error(transparent)]
    DataDir(#[from] StorageError),
    /// The state in the data directory cannot be saved.
    #[error("{path}: {reason}")]
    State {
        /// The data directory.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
    /// The member did not send a backup.
    #[error("{endpoint}: {reason}")]
    Member {
        /// The client URL of the member.
        endpoint: String,
        /// Its answer, or why there is none.
        reason: String,
    },
}

impl BackupError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        Self::Io { path: path.to_owned(), source }
    }

    /// Invalid data means that the file is damaged.
    pub(crate) fn reading(path: &Path, error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidData {
            Self::damaged(path, error.to_string())
        } else {
            Self::io(path, error)
        }
    }

    pub(crate) fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), reason: reason.into() }
    }
}
