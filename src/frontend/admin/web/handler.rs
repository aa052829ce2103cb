//! The web page at `/`, and its files below `/web/`.

use super::{IMPORT_MAP_HASH, INDEX, find};
use crate::frontend::http::cross_site;
use crate::frontend::http::response::{self, Content, Response};
use crate::frontend::http::route::Rejection;
use crate::frontend::shared::app::App;
use bytes::Bytes;
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    HeaderMap, HeaderName, HeaderValue, IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Method, StatusCode};
use xxhash_rust::xxh3::xxh3_64;

/// Responds with a file of the page.
pub(crate) fn handle(app: &App, path: &[u8], method: &Method, headers: &HeaderMap) -> Response {
    let Some(file) = find(path) else { return response::not_routed(Rejection::NotFound, method) };
    let is_index = file.path == INDEX;
    if is_index && !contains(headers, &ACCEPT, "text/html") {
        // Other clients than browsers get the response of etcd.
        return response::not_routed(Rejection::NotFound, method);
    }
    let etag = format!("\"{:x}\"", xxh3_64(file.content));
    // The policy of the page depends on the members, so a browser must not use an old one.
    if !is_index && contains(headers, &IF_NONE_MATCH, &etag) {
        return with_headers(response::empty(StatusCode::NOT_MODIFIED), &etag);
    }
    let is_compressed = contains(headers, &ACCEPT_ENCODING, "gzip");
    let body = match (method, is_compressed) {
        (&Method::HEAD, _) => Bytes::new(),
        (_, true) => file.compressed(),
        (_, false) => Bytes::from_static(file.content),
    };
    let mut response = response::octets(Content::Full(body));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(file.content_type));
    if is_compressed {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    if is_index && let Ok(policy) = HeaderValue::from_str(&policy(&cross_site::member_origins(app))) {
        headers.insert(CONTENT_SECURITY_POLICY, policy);
    }
    with_headers(response, &etag)
}

fn with_headers(mut response: Response, etag: &str) -> Response {
    let headers = response.headers_mut();
    if let Ok(etag) = HeaderValue::from_str(etag) {
        headers.insert(ETAG, etag);
    }
    // The browser asks each time whether the file has changed, because the program may be newer.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}

/// The page may only load its own files, and only send requests to the members of the cluster. It
/// cannot turn text into HTML (`require-trusted-types-for`).
fn policy(members: &[String]) -> String {
    format!(
        "default-src 'none'; script-src 'self' '{IMPORT_MAP_HASH}'; style-src 'self'; img-src 'self'; \
         connect-src 'self' {}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        members.join(" ")
    )
}

/// Returns whether a header contains a text, regardless of weights such as `;q=0.9`.
fn contains(headers: &HeaderMap, name: &HeaderName, text: &str) -> bool {
    headers.get_all(name).iter().any(|value| value.to_str().is_ok_and(|value| value.contains(text)))
}
