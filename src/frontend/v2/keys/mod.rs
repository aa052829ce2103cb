//! `/v2/keys`: reads, writes and watches.

mod document;
pub(crate) mod event_stream;
mod expiring;
pub(crate) mod extensions;
mod fields;
mod forward;
pub(crate) mod listing;
pub(crate) mod params;
mod read;
pub(crate) mod render;
mod stale;
mod watch;
pub(crate) mod watch_body;
mod write;

use self::params::{KeysMethod, KeysRequest};
use self::watch::WatchHeaders;
use crate::api::{Backend, BackendError, Consistency};
use crate::frontend::http::compat::form;
use crate::frontend::http::headers::CLUSTER_ID;
use crate::frontend::http::request_body;
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::access::{self, Caller};
use crate::frontend::shared::affinity::{Affinity, LARGE_BYTES};
use crate::frontend::shared::app::App;
use crate::frontend::shared::counters::{Operation, RequestKind};
use crate::frontend::shared::registry;
use crate::frontend::shared::state::ConnectionState;
use crate::store::{Command, ErrorCode, Key, StoreError};
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method, Request, Uri};
use std::time::Instant;

/// Responds to a request for a key, with a method that the route allows.
pub(crate) async fn handle<B: Backend>(
    app: &App<B>,
    key: Key,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response<B::Watch> {
    let is_in_registry = registry::contains(&key);
    // The discovery URLs of this cluster are unknown to the etcd.
    let is_discovery_url = is_in_registry && !request.uri().path().starts_with("/v2/keys");
    if !is_discovery_url && forward::is_needed(app) {
        let mut response = Box::pin(forward::handle(app, key, request, connection)).await;
        if let Some(id) = app.cluster_id() {
            response.headers_mut().insert(CLUSTER_ID, id);
        }
        return response;
    }
    let affinity = connection.affinity();
    affinity.prefer_core().await;
    let caller = Caller::of(request, connection);
    let mut parsed = parse(app, key, request, affinity).await;
    if is_in_registry && let Ok(request) = parsed {
        parsed = Box::pin(check_registry(app, &caller, request)).await;
    }
    if let Ok(KeysRequest::Read(read)) = &mut parsed
        && read.consistency == Consistency::FailFast
        && (is_in_registry || app.config.strict_reads)
    {
        // With old registrations, a new member would form another cluster.
        read.consistency = Consistency::Linearizable;
    }
    let mut response = match (app.backend.refusal(), parsed) {
        (Some(refusal), _) => response::backend_error(&refusal),
        (None, Ok(parsed)) => {
            if !needs_head(&parsed) {
                release_head(request);
            }
            serve(app, parsed, request, &caller, connection).await
        }
        (None, Err(error)) => {
            // A client that sends many invalid requests must not occupy the core thread.
            affinity.pin_to_workers().await;
            *error
        }
    };
    if let Some(id) = app.cluster_id() {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    response
}

/// Checks a request for a discovery token. If it is not allowed, returns the error response. The
/// rights come first, because the rules of the registry may already write something.
async fn check_registry<B: Backend>(
    app: &App<B>,
    caller: &Caller,
    request: KeysRequest,
) -> Result<KeysRequest, Box<Response<B::Watch>>> {
    if matches!(request, KeysRequest::Write { .. }) {
        access::check_request(app, caller, &request)
            .await
            .map_err(|refusal| Box::new(refusal.respond_for_key()))?;
    }
    registry::check(app, request).await.map_err(|rejection| Box::new(rejection.respond()))
}

/// Parses a request. If it is invalid, returns the error response.
async fn parse<B: Backend>(
    app: &App<B>,
    key: Key,
    request: &mut Request<Incoming>,
    affinity: &Affinity,
) -> Result<KeysRequest, Box<Response<B::Watch>>> {
    let reject = |error: &StoreError| Box::new(response::error(error));
    let method = KeysMethod::of(request.method());
    let form = read_form(app, request, affinity).await?;
    params::parse(method, key, request.uri().query().unwrap_or(""), &form).map_err(|error| reject(&error))
}

/// Reads the body of a `PUT` or `POST`. Returns an empty form if the body is not a form.
async fn read_form<B: Backend>(
    app: &App<B>,
    request: &mut Request<Incoming>,
    affinity: &Affinity,
) -> Result<Bytes, Box<Response<B::Watch>>> {
    if !matches!(*request.method(), Method::PUT | Method::POST) {
        return Ok(Bytes::new());
    }
    let content_type = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let is_form = form::is_form(content_type)
        .map_err(|error| Box::new(response::error(&params::invalid_form(&error))))?;
    let body = request_body::read(app, request, app.config.max_body_bytes).await;
    let body = body.map_err(|error| {
        let cause = fields::invalid(ErrorCode::InvalidForm, error.to_string());
        Box::new(error.finish(response::error_with(error.status(), &cause)))
    })?;
    if body.len() > LARGE_BYTES {
        affinity.pin_to_workers().await;
    }
    Ok(if is_form { body } else { Bytes::new() })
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

/// Drops the request's head, which frees its buffer of 8 KiB. If this happens before the response,
/// the next request uses the same buffer, which is still in the CPU cache. A watch may wait for a day.
fn release_head(request: &mut Request<Incoming>) {
    *request.uri_mut() = Uri::default();
    *request.headers_mut() = HeaderMap::new();
}

/// Serves a valid request, and counts it. The head is empty unless [`needs_head`].
async fn serve<B: Backend>(
    app: &App<B>,
    parsed: KeysRequest,
    request: &mut Request<Incoming>,
    caller: &Caller,
    connection: &ConnectionState,
) -> Response<B::Watch> {
    let affinity = connection.affinity();
    let kind = kind(&parsed);
    let started = Instant::now();
    let is_watch = matches!(parsed, KeysRequest::Watch { .. });
    app.counters.count_request(kind);
    let key = parsed.key();
    connection.describe_request(RequestKind::NAMES[kind as usize], key.as_bytes(), started);
    app.activity.count(connection.client_address(), key, started);
    let response = match parsed {
        KeysRequest::Read(read) => match read::handle(app, caller, &read, request.uri(), affinity).await {
            Ok(response) => response,
            Err(BackendError::NoLeader) if read.consistency == Consistency::FailFast => {
                Box::pin(stale::handle(app, caller, read, request.uri(), affinity)).await
            }
            Err(error) => {
                app.counters.count(Operation::Get, false);
                response::backend_error(&error)
            }
        },
        KeysRequest::Watch { watch, timeout } => {
            affinity.pin_to_workers().await;
            connection.begin_watch();
            let headers = WatchHeaders::of(request.headers());
            release_head(request);
            Box::pin(watch::handle(app, caller, watch, timeout, headers)).await
        }
        KeysRequest::Write { command, no_value_on_success } => {
            write::handle(app, caller, command, no_value_on_success, affinity).await
        }
    };
    app.counters.count_response(kind, response.status(), (!is_watch).then(|| started.elapsed()));
    response
}

fn kind(request: &KeysRequest) -> RequestKind {
    match request {
        KeysRequest::Read(read) if read.consistency != Consistency::Local => RequestKind::QuorumGet,
        KeysRequest::Read(_) | KeysRequest::Watch { .. } => RequestKind::Get,
        KeysRequest::Write { command, .. } => match command {
            Command::CreateInOrder { .. } => RequestKind::Post,
            Command::Delete { .. } | Command::CompareAndDelete { .. } => RequestKind::Delete,
            _ => RequestKind::Put,
        },
    }
}
