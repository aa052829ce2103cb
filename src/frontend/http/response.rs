//! Responses: status, headers and content.

use super::chunks::Chunks;
use super::headers::{ETCD_INDEX, RAFT_INDEX, RAFT_TERM};
use super::route::Rejection;
use crate::api::{BackendError, Summary};
use crate::frontend::v2::keys::render;
use crate::frontend::v2::keys::watch_body::WatchBody;
use crate::store::{ErrorCode, StoreError};
use bytes::Bytes;
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION, RETRY_AFTER,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Method, StatusCode};

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// The response to a request. `W` is the backend's watch.
pub(crate) type Response<W> = hyper::Response<Content<W>>;

/// The content of a response body.
#[derive(Debug)]
pub(crate) enum Content<W> {
    /// All bytes of the body.
    Full(Bytes),
    /// A large body that is rendered while it is sent.
    Chunks(Box<dyn Chunks>),
    /// Events, sent when they happen.
    Watch(WatchBody<W>),
    /// A body that others produce: an etcd during a migration, or another thread.
    Stream(reqwest::Body),
}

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

fn with_type<W>(status: StatusCode, content_type: HeaderValue, content: Content<W>) -> Response<W> {
    let mut response = Response::new(content);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// A JSON document.
pub(crate) fn json<W>(status: StatusCode, body: Bytes) -> Response<W> {
    with_type(status, JSON, Content::Full(body))
}

/// `{"message":"..."}`, the form of errors outside `/v2/keys`.
pub(crate) fn message<W>(status: StatusCode, text: &str) -> Response<W> {
    json(status, render::message(text))
}

/// Plain text.
pub(crate) fn text<W>(status: StatusCode, body: impl Into<Bytes>) -> Response<W> {
    with_type(status, TEXT, Content::Full(body.into()))
}

/// Binary data.
pub(crate) fn octets<W>(content: Content<W>) -> Response<W> {
    with_type(StatusCode::OK, HeaderValue::from_static("application/octet-stream"), content)
}

/// A status without a body.
pub(crate) fn empty<W>(status: StatusCode) -> Response<W> {
    let mut response = Response::new(Content::Full(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// JSON from the keyspace.
pub(crate) fn keys<W>(status: StatusCode, indexes: Indexes, content: Content<W>) -> Response<W> {
    let mut response = with_type(status, JSON, content);
    let headers = response.headers_mut();
    headers.insert(ETCD_INDEX, indexes.etcd_index.into());
    headers.insert(RAFT_INDEX, indexes.raft_index.into());
    headers.insert(RAFT_TERM, indexes.raft_term.into());
    response
}

/// The bytes of a value. Browsers must not interpret them as another type, such as HTML.
pub(crate) fn raw_value<W>(indexes: Indexes, value: Bytes) -> Response<W> {
    let mut response = keys(StatusCode::OK, indexes, Content::Full(value));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// A stream of server-sent events.
pub(crate) fn event_stream<W>(indexes: Indexes, content: Content<W>) -> Response<W> {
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
pub(crate) fn error<W>(error: &StoreError) -> Response<W> {
    error_with(render::status(error.code), error)
}

/// An error of the keys API, with this status.
pub(crate) fn error_with<W>(status: StatusCode, error: &StoreError) -> Response<W> {
    let mut response = with_type(status, JSON, render::error(error).into_content());
    response.headers_mut().insert(ETCD_INDEX, error.index.into());
    response
}

/// The response to a request for a key that failed. If the member could not serve it, the status is
/// 500 as in etcd, except for 503 (try another member, or try again later) and 507 (no space for a
/// write).
pub(crate) fn backend_error<W>(failure: &BackendError) -> Response<W> {
    let internal = || StoreError::new(ErrorCode::RaftInternal, failure.to_string(), 0);
    match failure {
        BackendError::Store(store_error) => error(store_error),
        BackendError::NoSpace | BackendError::Quota => {
            error_with(StatusCode::INSUFFICIENT_STORAGE, &internal())
        }
        BackendError::Corrupt
        | BackendError::Removed
        | BackendError::Suspended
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

/// Adds `Connection: close` to a response.
pub(crate) fn closing<W>(mut response: Response<W>) -> Response<W> {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The response to a request without a route.
pub(crate) fn not_routed<W>(rejection: Rejection, method: &Method) -> Response<W> {
    match rejection {
        Rejection::Options => empty(StatusCode::OK),
        Rejection::BadPath => closing(text(StatusCode::BAD_REQUEST, "400 Bad Request")),
        Rejection::NotFound => plain_error(StatusCode::NOT_FOUND, "404 page not found\n"),
        Rejection::MethodNotAllowed(allowed) => {
            let mut response = method_not_allowed();
            response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
            response
        }
        Rejection::NotPermitted(status, reason) => message(status, &reason),
        Rejection::Moved(location) => moved(&location, method),
    }
}

/// The response to a malformed request head.
pub(crate) fn bad_head<W>(status: StatusCode, body: &'static str) -> Response<W> {
    if body.is_empty() { empty(status) } else { text(status, body) }
}

/// 405 without the header `Allow`.
pub(crate) fn method_not_allowed<W>() -> Response<W> {
    plain_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n")
}

/// An error as plain text. Browsers must not interpret it as another type.
pub(crate) fn plain_error<W>(status: StatusCode, body: impl Into<Bytes>) -> Response<W> {
    let mut response = text(status, body);
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// A redirect (301) in the format of Go's server, with a link in the body.
fn moved<W>(location: &str, method: &Method) -> Response<W> {
    let Ok(target) = HeaderValue::from_str(location) else {
        return not_routed(Rejection::BadPath, method);
    };
    let mut response = if *method == Method::GET || *method == Method::HEAD {
        let html = format!("<a href=\"{}\">Moved Permanently</a>.\n\n", escape_html(location));
        let body = if *method == Method::GET { Bytes::from(html) } else { Bytes::new() };
        let content_type = HeaderValue::from_static("text/html; charset=utf-8");
        with_type(StatusCode::MOVED_PERMANENTLY, content_type, Content::Full(body))
    } else {
        empty(StatusCode::MOVED_PERMANENTLY)
    };
    response.headers_mut().insert(LOCATION, target);
    response
}

fn escape_html(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&#34;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}
