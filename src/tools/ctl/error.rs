//! A failed command: its exit code and its message.

use crate::tools::cli::failure::Failure;
use crate::v3_client::Cause;
use std::fmt::Display;
use tonic::{Code, Status};

pub(super) const FAILED: u8 = 1;
/// Also the exit code of a failed login.
pub(super) const BAD_CONNECTION: u8 = 2;
/// `txn` or `watch -i` cannot parse stdin.
pub(super) const BAD_INPUT: u8 = 3;
/// A flag has an unsupported value.
pub(super) const BAD_FEATURE: u8 = 4;
pub(super) const INTERRUPTED: u8 = 5;
pub(super) const BAD_ARGS: u8 = 128;

pub(super) type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Error {
    pub(super) exit_code: u8,
    /// Follows `Error: `. If it is empty, nothing is printed.
    pub(super) text: String,
    pub(super) cause: Cause,
}

impl Error {
    pub(super) fn new(exit_code: u8, text: impl Display) -> Self {
        Self { exit_code, text: text.to_string(), cause: Cause::Other }
    }

    pub(super) fn bad_args(text: impl Display) -> Self {
        Self::new(BAD_ARGS, text)
    }

    /// Says what has failed, unless it was the login.
    pub(super) fn during(self, action: &str) -> Self {
        if self.exit_code == BAD_CONNECTION {
            return self;
        }
        Self { text: format!("failed to {action} ({})", self.text), ..self }
    }

    pub(super) fn with_code(self, exit_code: u8) -> Self {
        Self { exit_code, ..self }
    }

    /// Whether this is the error of a member with this text.
    pub(super) fn is(&self, text: &str) -> bool {
        self.text.strip_prefix("etcdserver: ") == Some(text)
    }
}

/// Uses the texts of etcd's Go client.
impl From<Status> for Error {
    fn from(status: Status) -> Self {
        match (status.code(), status.message()) {
            (_, text) if text.starts_with("etcdserver: ") => Self::new(FAILED, text),
            (Code::Cancelled, text) => Self::new(FAILED, format!("rpc error: code = Canceled desc = {text}")),
            (code, text) => Self::new(FAILED, format!("rpc error: code = {code:?} desc = {text}")),
        }
    }
}

/// Converts the error of code that is shared with the v2 tool.
impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::new(failure.exit_code, failure.stderr.trim_start_matches("Error:").trim())
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::new(FAILED, crate::v2_client::go_text(&error))
    }
}
