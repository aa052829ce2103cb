//! The responses of `/v2/keys`.

use super::render;
use crate::frontend::http::headers::{ETCD_INDEX, RAFT_INDEX, RAFT_TERM};
use crate::frontend::http::response::{Content, JSON, Response, with_type};
use crate::frontend::shared::access::Refusal;
use crate::frontend::shared::rates::OverRate;
use crate::member::{BackendError, Summary};
use crate::store::{ErrorCode, StoreError, is_over_quota};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{
    CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, X_CONTENT_TYPE_OPTIONS,
};

/// The indexes in the headers of a response from the keyspace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Indexes {
    /// X-Etcd-Index.
    pub(crate) etcd_index: u64,
    /// X-Raft-Index.
    pub(crate) raft_index: u64,
    /// X-Raft-Term.
    pub(crate) raft_term: u64,
}

impl Indexes {
    /// Combines the Raft position of an applied state with an X-Etcd-Index.
    pub(crate) fn of(state: &Summary, etcd_index: u64) -> Self {
        Self { etcd_index, raft_index: state.raft_index, raft_term: state.raft_term }
    }
}

/// JSON from the keyspace.
pub(crate) fn keys(status: StatusCode, indexes: Indexes, content: Content) -> Response {
    let mut response = with_type(status, JSON, content);
    let headers = response.headers_mut();
    headers.insert(ETCD_INDEX, indexes.etcd_index.into());
    headers.insert(RAFT_INDEX, indexes.raft_index.into());
    headers.insert(RAFT_TERM, indexes.raft_term.into());
    response
}

/// The bytes of a value. Browsers must not interpret them as another type, such as HTML.
pub(crate) fn raw_value(indexes: Indexes, value: Bytes) -> Response {
    let mut response = keys(StatusCode::OK, indexes, Content::Full(value));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// A stream of server-sent events.
pub(crate) fn event_stream(indexes: Indexes, content: Content) -> Response {
    const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
    let mut response = keys(StatusCode::OK, indexes, content);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // A proxy that buffers whole responses would never forward an event.
    headers.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
    response
}

/// An error of the keys API, with the status for its error code.
pub(crate) fn error(error: &StoreError) -> Response {
    error_with(render::status(error.code), error)
}

/// An error of the keys API, with this status.
pub(crate) fn error_with(status: StatusCode, error: &StoreError) -> Response {
    let mut response = with_type(status, JSON, render::error(error).into_content());
    response.headers_mut().insert(ETCD_INDEX, error.index.into());
    response
}

/// The response to a request for a key that failed. If the member could not serve it, the status is
/// 500 as in etcd, except for 503 (try another member, or try again later) and 507 (no space for a
/// write).
pub(crate) fn backend_error(failure: &BackendError) -> Response {
    let internal = || StoreError::new(ErrorCode::RaftInternal, failure.to_string(), 0);
    match failure {
        // With a status of 500 or more, clients would drop the text, and try the other members.
        BackendError::Store(over_quota) if is_over_quota(over_quota) => {
            error_with(StatusCode::FORBIDDEN, over_quota)
        }
        BackendError::Store(store_error) => error(store_error),
        BackendError::NoSpace | BackendError::Quota => {
            error_with(StatusCode::INSUFFICIENT_STORAGE, &internal())
        }
        BackendError::Corrupt
        | BackendError::CorruptAlarm
        | BackendError::Removed
        | BackendError::Suspended
        | BackendError::LoadingSnapshot
        | BackendError::UnsupportedByMembers
        | BackendError::UpgradeNotFinished => error_with(StatusCode::SERVICE_UNAVAILABLE, &internal()),
        BackendError::Timeout | BackendError::NoLeader | BackendError::Stopped => error(&internal()),
        BackendError::Overloaded => {
            let mut response = error_with(StatusCode::SERVICE_UNAVAILABLE, &internal());
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
            response
        }
    }
}

/// The response to a user who has sent too many requests.
pub(crate) fn over_rate(refusal: &OverRate) -> Response {
    let error = StoreError::new(ErrorCode::RaftInternal, refusal.to_string(), 0);
    let mut response = error_with(StatusCode::TOO_MANY_REQUESTS, &error);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

impl Refusal {
    /// The response to a request for a key.
    pub(crate) fn respond_for_key(self) -> Response {
        if let Self::Backend(error) = &self {
            return backend_error(error);
        }
        let (status, cause) = self.describe();
        error_with(status, &StoreError::new(ErrorCode::Unauthorized, cause, 0))
    }
}

#[cfg(test)]
#[test]
fn each_failure_of_the_member_has_its_status() {
    for (failure, status, cause) in [
        (BackendError::Timeout, 500, "etcdserver: request timed out"),
        (BackendError::NoLeader, 500, "etcdserver: no leader"),
        (BackendError::Stopped, 500, "etcdserver: server stopped"),
        (BackendError::Overloaded, 503, "etcdserver: too many requests"),
        (BackendError::Quota, 507, "etcdserver: mvcc: database space exceeded"),
    ] {
        let response = backend_error(&failure);
        let Content::Full(body) = response.body() else { panic!("the body of an error is complete") };
        let expected =
            format!(r#"{{"errorCode":300,"message":"Raft Internal Error","cause":"{cause}","index":0}}"#);
        assert_eq!((response.status().as_u16(), body), (status, &Bytes::from(expected + "\n")));
    }
}
