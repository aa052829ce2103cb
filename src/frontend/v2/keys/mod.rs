//! `/v2/keys`: reads, writes and watches.

mod check;
mod delegate;
mod document;
pub(crate) mod event_stream;
mod expiring;
pub(crate) mod extensions;
mod fields;
mod forward;
pub(crate) mod listing;
mod no_quorum;
mod pages;
pub(crate) mod params;
mod read;
pub(crate) mod render;
pub(crate) mod reply;
mod serve;
mod watch;
pub(crate) mod watch_body;
mod write;

use self::params::{KeysMethod, KeysRequest};
use self::serve::{read_form, release_head, serve};
use crate::discovery::ROOM_HEADER;
use crate::frontend::http::headers::CLUSTER_ID;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::response::Response;
use crate::frontend::shared::access::Caller;
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate;
use crate::frontend::shared::registry;
use crate::frontend::shared::state::ConnectionState;
use crate::member::long_work::Work;
use crate::store::{Key, StoreError};
use hyper::Request;
use hyper::header::HeaderValue;

/// Responds to a request for a key, with a method that the route allows.
pub(crate) async fn handle(
    app: &App,
    key: Key,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    let is_in_registry = registry::contains(&key);
    let is_discovery_url = is_in_registry && !request.uri().path().starts_with("/v2/keys");
    if gate::is_forwarded(app, is_discovery_url) {
        let mut response = Box::pin(forward::handle(app, key, request, connection)).await;
        if let Some(id) = app.cluster_id() {
            response.headers_mut().insert(CLUSTER_ID, id);
        }
        return response;
    }
    let is_token_size = is_in_registry && key.as_bytes().ends_with(b"/_config/size");
    let affinity = connection.affinity();
    let caller = Caller::of(request, connection);
    let parsed = parse(app, key, request, connection).await;
    let mut response = match (app.member.refusal(), parsed) {
        (Some(refusal), _) => reply::backend_error(&refusal),
        (None, Ok(parsed)) => {
            if !needs_head(&parsed) {
                release_head(request);
            }
            serve(app, parsed, request, &caller, connection).await
        }
        (None, Err(error)) => {
            // A client that sends many invalid requests must not occupy the core thread.
            affinity.prepare(Work::Local).await;
            *error
        }
    };
    if let Some(id) = app.cluster_id() {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    if is_token_size {
        response.headers_mut().insert(ROOM_HEADER, HeaderValue::from_static("1"));
    }
    response
}

/// Parses a request. If it is invalid, returns the error response.
async fn parse(
    app: &App,
    key: Key,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Result<KeysRequest, Box<Response>> {
    let reject = |error: &StoreError| Box::new(reply::error(error));
    let method = KeysMethod::of(request.method());
    let form = read_form(app, request, connection).await?;
    params::parse(method, key, request.uri().query().unwrap_or(""), &form).map_err(|error| reject(&error))
}

/// Returns whether the handler needs the request's head: for the link to the next page, or for a watch,
/// whose handler drops it later.
fn needs_head(request: &KeysRequest) -> bool {
    match request {
        KeysRequest::Read(read) => read.page.is_some(),
        KeysRequest::Watch { .. } => true,
        KeysRequest::Write { .. } => false,
    }
}
