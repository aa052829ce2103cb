//! The errors of etcd. Clients recognize them by their whole text.

use crate::member::V3Error;
use crate::store::v3::Error;
use tonic::{Code, Status};

pub(crate) type Result<T> = std::result::Result<T, Status>;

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
