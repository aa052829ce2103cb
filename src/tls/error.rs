//! Errors of the TLS files.

use std::io;
use std::path::PathBuf;

/// The reason why a member cannot use its TLS files. Each message is one line with the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {source}; check the path, and that this user may read the file", .path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// Every user of the machine can read the private key. This is only a warning.
    #[error("all users of this machine can read the private key {0}: run `chmod o= {0}`, or mount it with mode 0440", .path.display())]
    ReadableKey {
        /// The file.
        path: PathBuf,
    },
    /// The content of a file is invalid, or does not match the other files.
    #[error("cannot use {}: {reason}", .path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
    /// The crate was built without the feature `certificates`.
    #[error("https:// needs the feature `certificates` of the crate `quorate`")]
    Unsupported,
    /// The HTTP client cannot be created.
    #[error("cannot create an HTTP client: {0}")]
    Client(#[source] reqwest::Error),
}

/// Reports invalid files of a client in the log.
pub(crate) fn log_warning(text: &str) {
    tracing::warn!("{text}");
}
