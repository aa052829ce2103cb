//! A failed command: its exit code and its message on stderr.

use super::outage::Fate;
use super::{log, terminal};
use crate::v2_client::{EndpointError, Error, FailureKind};
use std::fmt::Write as _;
use std::io::Write as _;

/// Wrong arguments, or a failure of the tool itself.
pub(crate) const BAD_ARGS: u8 = 1;
/// No endpoint answered the request for the members.
pub(crate) const BAD_CONNECTION: u8 = 2;
pub(crate) const UNKNOWN_COMMAND: u8 = 3;
/// The cluster returned an error, or no endpoint answered the command's request.
pub(crate) const SERVER_ERROR: u8 = 4;
/// At least one member is not healthy.
pub(crate) const NOT_HEALTHY: u8 = 5;

/// Prints a line to stderr. Unlike `eprintln`, it does not panic if stderr is closed.
pub(crate) fn print_stderr(text: impl std::fmt::Display) {
    let _ = log::stderr().write_all(terminal::message(&format!("{text}\n")).as_bytes());
}

/// Prints `Warning: TEXT` to stderr.
pub(crate) fn print_warning(text: &str) {
    print_stderr(crate::text::printable(&format!("Warning: {text}")));
}

/// The exit code and the text on stderr of a failed command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) exit_code: u8,
    pub(crate) stderr: String,
    /// If no member has served the request: what that means if it was a write.
    pub(crate) unserved: Option<Fate>,
}

impl Failure {
    /// Prints `TEXT`.
    pub(crate) fn plain(exit_code: u8, text: impl std::fmt::Display) -> Self {
        Self { exit_code, stderr: format!("{text}\n"), unserved: None }
    }

    /// Prints `Error:  TEXT`, with two spaces.
    pub(crate) fn error(exit_code: u8, text: impl std::fmt::Display) -> Self {
        Self::plain(exit_code, format_args!("Error:  {text}"))
    }

    /// Prints `Error:  ERROR` and a line for each endpoint that failed.
    pub(crate) fn client(exit_code: u8, error: &Error) -> Self {
        if let Error::Api(error) = error {
            return Self::error(exit_code, terminal::message_line(&error.to_string()));
        }
        let unserved = match error {
            Error::Cluster(failures) if failures.iter().all(EndpointError::was_not_executed) => {
                Some(Fate::NotApplied)
            }
            Error::Cluster(_) | Error::Uncertain(_) | Error::Timeout => Some(Fate::Unknown),
            _ => None,
        };
        let mut failure = Self { unserved, ..Self::error(exit_code, error) };
        if let Error::Cluster(endpoints) = error {
            for (i, endpoint) in endpoints.iter().enumerate() {
                let _ = writeln!(failure.stderr, "error #{i}: {endpoint}");
            }
            failure.stderr.push('\n');
        }
        failure
    }

    /// The failure of a command that has `--quorum`.
    pub(crate) fn of_read(error: &Error) -> Self {
        let mut failure = Self::client(SERVER_ERROR, error);
        let lacks_quorum = |kind| matches!(kind, FailureKind::NoLeader | FailureKind::Timeout);
        if matches!(error, Error::Cluster(endpoints) if endpoints.iter().any(|it| lacks_quorum(it.kind))) {
            failure.stderr.push_str("--quorum=false reads the data of one member, which may be outdated\n");
        }
        failure
    }

    /// Prints nothing.
    pub(crate) fn silent(exit_code: u8) -> Self {
        Self { exit_code, stderr: String::new(), unserved: None }
    }
}

/// Converts the error of a keys request.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::client(SERVER_ERROR, &error)
    }
}

/// Converts an error of a write to stdout. A closed pipe, as in `etcdctl ls | head`, causes no
/// message.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            return Self::silent(BAD_ARGS);
        }
        Self::error(BAD_ARGS, format_args!("cannot write the output: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v2_client::{ApiError, EndpointError};

    #[test]
    fn an_api_error_is_printed_with_two_spaces_and_its_index() {
        let error = ApiError {
            code: 100,
            message: "Key not found".to_owned(),
            cause: "/announce/services/apache80".to_owned(),
            index: 26693,
        };
        let failure = Failure::from(Error::Api(error));
        assert_eq!(failure.stderr, "Error:  100: Key not found (/announce/services/apache80) [26693]\n");
        assert_eq!(failure.exit_code, 4);
    }

    #[test]
    fn a_cluster_error_lists_its_endpoints_twice() {
        let refused = |port: u16| EndpointError {
            endpoint: format!("http://127.0.0.1:{port}"),
            kind: FailureKind::Connect,
            text: format!("dial tcp 127.0.0.1:{port}: connect: connection refused"),
            cause: None,
        };
        let failure = Failure::client(2, &Error::Cluster(vec![refused(1), refused(2)]));
        assert_eq!(
            failure.stderr,
            "Error:  client: etcd cluster is unavailable or misconfigured; \
             error #0: dial tcp 127.0.0.1:1: connect: connection refused\n; \
             error #1: dial tcp 127.0.0.1:2: connect: connection refused\n\n\
             error #0: dial tcp 127.0.0.1:1: connect: connection refused\n\
             error #1: dial tcp 127.0.0.1:2: connect: connection refused\n\n"
        );
    }
}
