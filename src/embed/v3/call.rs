//! The meaning of the errors of a call.
//!
//! A failed write may have been applied, unless its code or its text shows a refusal. The texts here are those of
//! etcd. The others come from the code that creates them, and the tests have the texts of all releases.

use crate::embed::error::Error;
use crate::frontend::v3_error;
use crate::member::BackendError;
use crate::store::OVER_QUOTA;
use crate::text::setting::Audience;
use crate::v3_client::{Call, Failure, Failures, Kind, needs_login};
use tonic::{Code, Status};

/// What does not exist, if a request names an unknown lease.
pub(super) const LEASE: &str = "the lease";

/// The error of a call that no member has served.
pub(super) fn unserved(call: &Call, failures: Failures) -> Error {
    let errors = failures.into_iter().map(|(_, failure)| match failure {
        Failure::Settings(reason) => Error::Invalid(reason),
        Failure::NotSent(unreachable) => Error::Unavailable(unreachable.text),
        Failure::Login(status) => error(&status, false),
        Failure::Sent(status) => failed(call, &status),
    });
    // A member without a quorum says more about the cluster than one that is down.
    let reported = errors.reduce(|earlier, later| {
        if matches!(earlier, Error::NoQuorum(_)) && may_fail_over(&later) { earlier } else { later }
    });
    reported.unwrap_or_else(|| Error::Unavailable("request timed out".to_owned()))
}

/// The error of a call after it was sent.
pub(super) fn failed(call: &Call, status: &Status) -> Error {
    error(status, call.kind == Kind::Write)
}

/// Whether another member may serve the request, and sending it there is safe.
pub(super) fn may_fail_over(error: &Error) -> bool {
    matches!(error, Error::Unavailable(_) | Error::NoQuorum(_))
}

/// Translates a status. etcd uses the same codes for very different errors, so the text comes first.
pub(super) fn error(status: &Status, is_write: bool) -> Error {
    let message = status.message();
    if let Some(known) = BackendError::from_text(message) {
        return Error::from_member(&known, is_write);
    }
    let text = Audience::Program.reword(message.trim_start_matches("etcdserver: "));
    if is_write && v3_error::is_after_write(status) {
        return Error::MaybeApplied(text);
    }

    match text.as_str() {
        "requested lease not found" => Error::NotFound(LEASE.to_owned()),
        "mvcc: required revision has been compacted" => Error::Compacted,
        "permission denied" | "authentication failed, invalid user ID or password" => {
            Error::PermissionDenied(text)
        }
        _ if needs_login(status) || status.code() == Code::PermissionDenied => Error::PermissionDenied(text),
        "rpc not supported for learner" => Error::Unavailable(text),
        _ if v3_error::is_not_started(status) => Error::Unavailable(text),
        // The limits of a tenant add their details to these two errors.
        _ if message.starts_with(OVER_QUOTA) => Error::NoSpace(text),
        _ if message.starts_with(&BackendError::Overloaded.to_string()) => Error::Unavailable(text),
        _ if is_refusal(status.code()) => Error::Invalid(text),
        _ if is_write => Error::MaybeApplied(text),
        // etcd adds the probable cause to a timeout.
        _ if text.starts_with("request timed out") || text == "leader changed" => Error::NoQuorum(text),
        _ if v3_error::is_cut_off(status) => Error::NoQuorum(text),
        _ => Error::Unavailable(text),
    }
}

fn is_refusal(code: Code) -> bool {
    matches!(
        code,
        Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::NotFound
            | Code::ResourceExhausted
            | Code::Unimplemented
    )
}

#[cfg(test)]
#[path = "call_tests.rs"]
mod tests;
