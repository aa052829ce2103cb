//! The errors of the v3 API. Clients recognize them by their whole text.
//!
//! Quorate's own client must also recognize some errors that etcd does not have. It uses the functions here,
//! beside those that create them. Released clients know the same texts, so they never change.

use crate::frontend::shared::access::Refusal;
use crate::member::V3Error;
use crate::store::v3::Error;
use tonic::{Code, Status};

pub(crate) type Result<T> = std::result::Result<T, Status>;

/// The end of each error that occurs after a write was applied.
const APPLIED: &str = "; the request was applied";

/// An error with the prefix that all errors of etcd have.
pub(super) fn etcd(code: Code, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

pub(super) fn invalid(text: &str) -> Status {
    etcd(Code::InvalidArgument, text)
}

pub(super) fn precondition(text: &str) -> Status {
    etcd(Code::FailedPrecondition, text)
}

pub(super) fn too_many_requests() -> Status {
    etcd(Code::ResourceExhausted, "too many requests")
}

/// Ends a stream of watches that needs a new token. With this code, clients open a new stream, log in for
/// it, and resume their watches. They would not do that after a cancellation.
pub(super) fn login_ended() -> Status {
    etcd(Code::Unavailable, "the login of this stream has ended, log in again")
}

/// Ends a long call of a client that should continue at another member.
pub(super) fn cut_off() -> Status {
    etcd(Code::Unavailable, "this member is cut off from the cluster, ask another")
}

pub(crate) fn is_cut_off(status: &Status) -> bool {
    status.message() == cut_off().message()
}

/// Says that a write was applied, but its result is lost. The code must not look like a refusal.
pub(crate) fn after_write(status: &Status) -> Status {
    Status::data_loss(format!("{}{APPLIED}", status.message()))
}

pub(crate) fn is_after_write(status: &Status) -> bool {
    status.message().ends_with(APPLIED)
}

/// Whether a call was refused because the cluster has not turned this API on yet.
pub(crate) fn is_not_started(status: &Status) -> bool {
    [of_store(Error::NotStarted), Refusal::Migrating.into()].iter().any(|it| it.message() == status.message())
}

/// A request is too large to be decoded.
pub(super) fn message_too_large(bytes: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({bytes} vs. {limit})"))
}

pub(super) fn response_too_large(limit: usize) -> Status {
    let text = format!("the response is larger than {limit} bytes, ask for fewer keys at a time");
    etcd(Code::ResourceExhausted, &text)
}

/// The status for an error of the store.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(crate) fn of_store(error: Error) -> Status {
    let code = match error {
        Error::NotStarted => Code::Unavailable,
        Error::Undecodable => Code::Internal,
        Error::OverQuota(_) => Code::ResourceExhausted,
        Error::Cancelled => Code::Cancelled,
        Error::Compacted | Error::FutureRevision => Code::OutOfRange,
        Error::LeaseNotFound => Code::NotFound,
        Error::LeaseExists => Code::FailedPrecondition,
        Error::PermissionDenied => Code::PermissionDenied,
        Error::KeyNotFound | Error::RightsChanged | Error::EmptyKey | Error::TooManyOps | Error::TooLarge => {
            Code::InvalidArgument
        }
    };
    Status::new(code, error.to_string())
}

impl From<V3Error> for Status {
    fn from(error: V3Error) -> Self {
        match error {
            V3Error::Store(error) => of_store(error),
            V3Error::Backend(error) => error.into(),
        }
    }
}
