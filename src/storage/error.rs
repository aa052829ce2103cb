//! Errors of the data directory.
//!
//! Every message contains the file, the problem, and the remedy.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::text::setting::{Audience, Remedy};

/// An error of the data directory.
///
/// In messages, the path follows `operation`, such as "reading".
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StorageError {
    /// Another process uses the data directory.
    #[error("{} is in use by another running member{}; stop that member, or use another data directory",
        .path.display(), .pid.map_or_default(|pid| format!(" (process {pid})")))]
    Locked {
        /// The lock file.
        path: PathBuf,
        /// The process, if it has written its id.
        pid: Option<u32>,
    },
    /// This member cannot use the directory, for example because it belongs to another member.
    #[error("{}: {reason}", .path.display())]
    Unusable {
        /// The file or directory.
        path: PathBuf,
        /// The problem and the remedy.
        reason: String,
    },
    /// The directory was deleted, moved or unmounted while it was in use.
    #[error("{} was deleted, moved or unmounted", .path.display())]
    Gone {
        /// The directory.
        path: PathBuf,
    },
    /// A mount has hidden the directory while it was in use.
    #[error("a mount has covered {}; start again to use that volume. What was stored before stays below the mount",
        .path.display())]
    Covered {
        /// The directory.
        path: PathBuf,
    },
    /// The file was written by a newer version of Quorate.
    #[error("{} has format {found}, but this version reads formats up to {supported}; start the version that wrote it, or a newer one",
        .path.display())]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u64,
        /// The newest format that this version reads.
        supported: u64,
    },
    /// The operating system denied access.
    #[error("{operation} {}: {source}; the user that runs the member must own it, or be in a group that may write to it",
        .path.display())]
    Permission {
        /// The failed operation.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file system is mounted read-only.
    #[error("{operation} {}: {source}; remount the file system for writing (after an error, see the kernel log)",
        .path.display())]
    ReadOnly {
        /// The failed operation.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The disk is full. Earlier writes are not affected, and the call may be repeated.
    #[error("{operation} {}: no space left ({reason}); free some space on that file system", .path.display())]
    NoSpace {
        /// The failed operation.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause, such as the free space.
        reason: String,
    },
    /// Any other error of the operating system.
    #[error("{operation} {}: {source}; check the disk (see the kernel log) and start again", .path.display())]
    Io {
        /// The failed operation.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The disk failed to read the file. A later attempt may succeed.
    #[error("{} cannot be read: {source}; the file is unchanged: check the disk (see the kernel log) and start again",
        .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file is damaged: its content differs from what was written.
    #[error("{} is damaged: {reason}", .path.display())]
    Corrupt {
        /// The file, or its directory if the file is not known.
        path: PathBuf,
        /// The problem and the remedy.
        reason: String,
    },
}

/// Remedy for a member that has lost acknowledged data.
pub(crate) const ADVICE_REJOIN: &str = Remedy::Rejoin.text(Audience::Operator);

impl StorageError {
    /// Converts an error of the operating system that occurred during `operation`.
    pub(crate) fn io(operation: &'static str, path: &Path, source: io::Error) -> StorageError {
        let path = path.to_path_buf();
        match source.kind() {
            io::ErrorKind::PermissionDenied => StorageError::Permission { operation, path, source },
            io::ErrorKind::ReadOnlyFilesystem => StorageError::ReadOnly { operation, path, source },
            _ if is_out_of_space(&source) => {
                StorageError::NoSpace { operation, path, reason: source.to_string() }
            }
            _ => StorageError::Io { operation, path, source },
        }
    }

    pub(crate) fn unusable(path: &Path, reason: impl Into<String>) -> StorageError {
        StorageError::Unusable { path: path.to_path_buf(), reason: reason.into() }
    }

    pub(crate) fn corrupt(path: &Path, reason: impl Into<String>) -> StorageError {
        StorageError::Corrupt { path: path.to_path_buf(), reason: reason.into() }
    }

    /// In an error about damage, replaces the path of the temporary `copy` by the `original` path.
    pub(crate) fn with_original_path(self, copy: &Path, original: &Path) -> StorageError {
        let StorageError::Corrupt { path, reason } = self else { return self };
        let path = path.strip_prefix(copy).map_or_else(|_| path.clone(), |rest| original.join(rest));
        let reason = reason.replace(&copy.display().to_string(), &original.display().to_string());
        StorageError::Corrupt { path, reason }
    }

    /// Whether the disk is full. Then the call may be repeated later.
    ///
    /// After any other error of `Log`, the member must stop, because the content of
    /// the disk is unknown.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, StorageError::NoSpace { .. })
    }
}

/// Whether the disk is full, or the disk quota of the user is reached.
pub(super) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Converts errors of the operating system, and adds the operation, such as "reading", and the
/// path.
pub(crate) trait IoContext<T> {
    fn context(self, operation: &'static str, path: &Path) -> Result<T, StorageError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn context(self, operation: &'static str, path: &Path) -> Result<T, StorageError> {
        self.map_err(|source| StorageError::io(operation, path, source))
    }
}

impl<T> IoContext<T> for rustix::io::Result<T> {
    fn context(self, operation: &'static str, path: &Path) -> Result<T, StorageError> {
        self.map_err(|errno| StorageError::io(operation, path, errno.into()))
    }
}
