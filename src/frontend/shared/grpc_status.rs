//! The gRPC status of errors that any call can have, and its form on the wire.
//!
//! Clients compare the texts with those of etcd, some without decoding them. So the client port does not
//! let tonic write a status: it would encode spaces, and leave out an empty `grpc-message`.

use super::access::Refusal;
use crate::member::BackendError;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, Response};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::GRPC_CONTENT_TYPE;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The characters that etcd encodes in `grpc-message`, besides those outside ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// The trailers of a call that has sent its head.
pub(crate) fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    append(&mut trailers, status);
    trailers
}

/// The response of a call that ends before its first message. It has only a head.
pub(crate) fn response(status: &Status) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    append(response.headers_mut(), status);
    response
}

/// The Erlang client eetcd expects both fields, in this order.
fn append(headers: &mut HeaderMap, status: &Status) {
    let code = match status.code() as i32 {
        0 => HeaderValue::from_static("0"), // needs no allocation
        code => code.into(),
    };
    let message = utf8_percent_encode(status.message(), ENCODED).to_string();
    headers.insert(GRPC_STATUS, code);
    headers.insert(GRPC_MESSAGE, message.try_into().expect("the encoded text is printable ASCII"));
}

impl From<BackendError> for Status {
    fn from(error: BackendError) -> Self {
        match error {
            BackendError::Store(_) => Self::internal(error.to_string()),
            BackendError::Overloaded => Self::resource_exhausted(error.to_string()),
            BackendError::NoSpace | BackendError::Quota => {
                Self::resource_exhausted(BackendError::Quota.to_string())
            }
            BackendError::CorruptAlarm => Self::data_loss(error.to_string()),
            // Clients repeat reads on another member, but no writes. So a member that cannot serve
            // also refuses their connections.
            BackendError::Timeout
            | BackendError::NoLeader
            | BackendError::Stopped
            | BackendError::Corrupt
            | BackendError::Removed
            | BackendError::Suspended
            | BackendError::LoadingSnapshot
            | BackendError::UnsupportedByMembers
            | BackendError::UpgradeNotFinished => Self::unavailable(error.to_string()),
        }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Denied | Refusal::Forbidden(_) => {
                Self::permission_denied("etcdserver: permission denied")
            }
            Refusal::Anonymous => Self::invalid_argument("etcdserver: user name is empty"),
            Refusal::InvalidToken => Self::unauthenticated("etcdserver: invalid auth token"),
            Refusal::TooManyLogins => BackendError::Overloaded.into(),
            Refusal::Migrating => Self::unavailable(format!("etcdserver: {}", refusal.describe().1)),
            Refusal::Backend(error) => error.into(),
        }
    }
}

#[cfg(test)]
#[test]
fn only_percent_signs_and_unprintable_bytes_are_encoded() {
    for (text, encoded) in
        [("", ""), ("a: \"b\" {#?<`>} ~", "a: \"b\" {#?<`>} ~"), ("1%\n\x7fé", "1%25%0A%7F%C3%A9")]
    {
        let trailers = trailers(&Status::not_found(text));
        let fields: Vec<_> =
            trailers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        assert_eq!(fields, [("grpc-status", "5"), ("grpc-message", encoded)]);
        assert_eq!(Status::from_header_map(&trailers).unwrap().message(), text);
    }
}
