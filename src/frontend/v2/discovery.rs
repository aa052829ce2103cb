//! The discovery service. Every member implements the protocol of discovery.etcd.io.
//!
//! `GET /new?size=3` creates a token, and returns a URL at which the 3 members of a new cluster
//! find each other. The rest of the protocol is the keys API at the URL of the token (see `route`
//! and `registry`): each member registers itself with a PUT, and watches the directory until all
//! other members are registered.
//!
//! Any client that knows a token can use it, so tokens come from a cryptographically secure
//! generator. Unlike discovery.etcd.io, this service checks the `size`.

use crate::frontend::http::compat::form;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::registry;
use crate::frontend::shared::state::ConnectionState;
use crate::member::BackendError;
use hyper::header::{HOST, HeaderValue, RETRY_AFTER};
use hyper::{Request, StatusCode};
use std::time::Instant;

/// Size of the new cluster if the request has no `size`.
const DEFAULT_SIZE: u32 = 3;

/// Responds to `/new`.
pub(crate) async fn new_token(
    app: &App,
    request: &Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    let size = match size(request.uri().query().unwrap_or("")) {
        Ok(size) => size,
        Err(text) => return response::plain_error(StatusCode::BAD_REQUEST, text),
    };
    let Some(base) = base_url(app, request, connection) else {
        let text = "the request has no Host header, and this member has no client URL\n";
        return response::plain_error(StatusCode::BAD_REQUEST, text);
    };
    if !app.new_tokens.allows(connection.client_address(), Instant::now()) {
        let text = "too many new tokens for this address, try again in an hour\n";
        let mut response = response::plain_error(StatusCode::TOO_MANY_REQUESTS, text);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("3600"));
        return response;
    }
    match create(app, size).await {
        Ok(token) => response::text(StatusCode::OK, format!("{base}/{token}")),
        Err(error) => response::plain_error(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("unable to generate token: {error}\n"),
        ),
    }
}

/// Creates a token for a cluster of this size.
pub(crate) async fn create(app: &App, size: u32) -> Result<String, BackendError> {
    let token = format!("{:032x}", rand::random::<u128>());
    app.member.write(registry::create_token(token.as_bytes(), size).prepare(app).await?).await?;
    Ok(token)
}

/// Parses the size of the cluster.
fn size(query: &str) -> Result<u32, String> {
    let mut size = None;
    let result = form::pairs(query.as_bytes(), |name, value| {
        if &name[..] == b"size" {
            size.get_or_insert(value);
        }
    });
    result.map_err(|error| format!("{error}\n"))?;
    let Some(size) = size else { return Ok(DEFAULT_SIZE) };
    registry::parse_size(&String::from_utf8_lossy(&size)).map_err(|error| format!("{error}\n"))
}

/// Returns the URL at which the client reaches this member: the host of the request, or else the
/// member's first client URL.
fn base_url(app: &App, request: &Request<Incoming>, connection: &ConnectionState) -> Option<String> {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.uri().authority().map(hyper::http::uri::Authority::as_str));
    let is_host = |host: &&str| {
        let is_host_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]%".contains(&byte);
        !host.is_empty() && host.bytes().all(is_host_byte)
    };
    if let Some(host) = host.filter(is_host) {
        // A proxy may have ended TLS.
        let is_forwarded = request.headers().get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
        let is_advertised = [format!("https://{host}"), format!("https://{host}:443")]
            .iter()
            .any(|url| app.config.browsers.client_urls.contains(url));
        let scheme =
            if connection.is_encrypted() || is_forwarded || is_advertised { "https" } else { "http" };
        return Some(format!("{scheme}://{host}"));
    }
    let summary = app.member.summary();
    let own = summary.members.get(&app.member.status().id)?;
    own.client_urls.first().map(|url| url.trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_checked() {
        for (query, expected) in [
            ("", Ok(3)),
            ("other=1", Ok(3)),
            ("size=1", Ok(1)),
            ("size=5&size=x", Ok(5)),
            ("size=65", Err("size must be a number of machines from 1 to 64, not \"65\"\n")),
            ("size=0", Err("size must be a number of machines from 1 to 64, not \"0\"\n")),
            ("size=-1", Err("size must be a number of machines from 1 to 64, not \"-1\"\n")),
            ("size=", Err("size must be a number of machines from 1 to 64, not \"\"\n")),
            ("size=three", Err("size must be a number of machines from 1 to 64, not \"three\"\n")),
            (
                "size=99999999999",
                Err("size must be a number of machines from 1 to 64, not \"99999999999\"\n"),
            ),
            ("size=%zz", Err("invalid URL escape \"%zz\"\n")),
        ] {
            assert_eq!(size(query), expected.map_err(str::to_owned), "{query}");
        }
    }
}
