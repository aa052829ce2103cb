//! Responses: status, headers and content.

use super::chunks::{Chunks, Events};
use super::compat::json;
use super::route::Rejection;
use bytes::{BufMut as _, Bytes, BytesMut};
use hyper::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderValue, LOCATION, X_CONTENT_TYPE_OPTIONS};
use hyper::{Method, StatusCode};

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// The response to a request.
pub(crate) type Response = hyper::Response<Content>;

/// The content of a response body.
#[derive(Debug)]
pub(crate) enum Content {
    /// All bytes of the body.
    Full(Bytes),
    /// A large body that is rendered while it is sent.
    Chunks(Box<dyn Chunks>),
    /// Events, sent when they happen.
    Watch(Box<dyn Events>),
    /// A body that others produce: an etcd during a migration, or another thread.
    Stream(reqwest::Body),
}

pub(crate) fn with_type(status: StatusCode, content_type: HeaderValue, content: Content) -> Response {
    let mut response = Response::new(content);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// A JSON document.
pub(crate) fn json(status: StatusCode, body: Bytes) -> Response {
    with_type(status, JSON, Content::Full(body))
}

/// `{"message":"..."}`, the form of errors outside `/v2/keys`.
pub(crate) fn message(status: StatusCode, text: &str) -> Response {
    json(status, message_body(text))
}

/// The body of a [`message`].
pub(crate) fn message_body(text: &str) -> Bytes {
    let mut out = BytesMut::with_capacity(16 + text.len());
    out.put_slice(b"{\"message\":");
    json::string(&mut out, text.as_bytes());
    out.put_u8(b'}');
    out.freeze()
}

/// Plain text.
pub(crate) fn text(status: StatusCode, body: impl Into<Bytes>) -> Response {
    with_type(status, TEXT, Content::Full(body.into()))
}

/// Binary data.
pub(crate) fn octets(content: Content) -> Response {
    with_type(StatusCode::OK, HeaderValue::from_static("application/octet-stream"), content)
}

/// A status without a body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Content::Full(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// Adds `Connection: close` to a response.
pub(crate) fn closing(mut response: Response) -> Response {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The response to a request without a route.
pub(crate) fn not_routed(rejection: Rejection, method: &Method) -> Response {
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
pub(crate) fn bad_head(status: StatusCode, body: &'static str) -> Response {
    if body.is_empty() { empty(status) } else { text(status, body) }
}

/// 405 without the header `Allow`.
pub(crate) fn method_not_allowed() -> Response {
    plain_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n")
}

/// An error as plain text. Browsers must not interpret it as another type.
pub(crate) fn plain_error(status: StatusCode, body: impl Into<Bytes>) -> Response {
    let mut response = text(status, body);
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// A redirect (301) in the format of Go's server, with a link in the body.
fn moved(location: &str, method: &Method) -> Response {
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
