//! The meaning of the errors of a call.

use crate::embed::error::Error;
use crate::member::BackendError;
use crate::setting::Audience;
use crate::v3_client::{Call, Failure, Failures, Kind, needs_login};
use tonic::{Code, Status};

/// What does not exist, if a request names an unknown lease.
pub(super) const LEASE: &str = "the lease";

/// The error of a call that no member has served.
pub(super) fn unserved(call: &Call, failures: Failures) -> Error {
    let errors = failures.into_iter().map(|(_, failure)| match failure {
        Failure::Settings(reason) => Error::Invalid(reason),
        Failure::NotSent(unreachable) => Error::Unavailable(unreachable.0),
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
    if let Some(known) = BackendError::from_text(status.message()) {
        return Error::from_member(&known, is_write);
    }
    let text = Audience::Program.reword(status.message().trim_start_matches("etcdserver: "));
    let is_refusal = matches!(
        status.code(),
        Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::NotFound
            | Code::ResourceExhausted
            | Code::Unimplemented
    );
    // Quorate or tonic has found the response too large.
    let was_served = text.ends_with("the request was applied") || text.contains("decoded message length");
    match text.as_str() {
        "requested lease not found" => Error::NotFound(LEASE.to_owned()),
        "mvcc: required revision has been compacted" => Error::Compacted,
        "permission denied" | "authentication failed, invalid user ID or password" => {
            Error::PermissionDenied(text)
        }
        _ if needs_login(status) || status.code() == Code::PermissionDenied => Error::PermissionDenied(text),
        "corrupt cluster" | "rpc not supported for learner" => Error::Unavailable(text),
        // The limits of a tenant.
        _ if text.starts_with("mvcc: database space exceeded") => Error::NoSpace(text),
        _ if text.starts_with("too many requests") => Error::Unavailable(text),
        // Quorate has not started this API yet.
        _ if text.contains("the v3 API") => Error::Unavailable(text),
        _ if is_refusal && !(is_write && was_served) => Error::Invalid(text),
        _ if is_write => Error::MaybeApplied(text),
        _ if text.starts_with("request timed out") || text == "leader changed" => Error::NoQuorum(text),
        _ if text.contains("is cut off from the cluster") => Error::NoQuorum(text),
        _ => Error::Unavailable(text),
    }
}

#[cfg(test)]
#[test]
fn errors_before_the_end_of_an_upgrade_name_the_call_that_ends_it() {
    let not_started = crate::store::v3::Error::NotStarted.to_string();
    for text in [not_started, BackendError::UpgradeNotFinished.to_string()] {
        let message = error(&Status::unavailable(text), true).to_string();
        let advice = "finished: call `Client::finish_upgrade`, or run `quorate ctl upgrade finish`";
        assert!(message.ends_with(advice), "{message}");
    }
}
