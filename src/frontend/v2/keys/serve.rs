//! Serves a request for a key on this member.

use super::params::{self, KeysRequest};
use super::reply;
use super::watch::{self, WatchHeaders};
use super::{fields, no_quorum, read, write};
use crate::frontend::http::compat::form;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body;
use crate::frontend::http::response::Response;
use crate::frontend::shared::access::Caller;
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate;
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::shared::statistics::counters::{Operation, RequestKind};
use crate::member::long_work::Work;
use crate::member::{BackendError, Consistency};
use crate::replica::is_renewal;
use crate::store::HEARTBEAT_BYTES_MAX;
use crate::store::{Command, ErrorCode};
use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method, Request, Uri};
use std::time::Instant;

/// Reads the body of a `PUT` or `POST`. Returns an empty form if the body is not a form.
pub(super) async fn read_form(
    app: &App,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Result<Bytes, Box<Response>> {
    if !matches!(*request.method(), Method::PUT | Method::POST) {
        return Ok(Bytes::new());
    }
    let content_type = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let is_form =
        form::is_form(content_type).map_err(|error| Box::new(reply::error(&params::invalid_form(&error))))?;
    let body =
        request_body::read_in_turn(app, request, app.config.limits.max_body_bytes, connection.id()).await;
    let body = body.map_err(|error| {
        let cause = fields::invalid(ErrorCode::InvalidForm, error.to_string());
        Box::new(error.finish(reply::error_with(error.status(), &cause)))
    })?;
    connection.affinity().prepare(Work::Copy(body.len())).await;
    Ok(if is_form { body } else { Bytes::new() })
}

/// Drops the request's head, which frees its buffer of 8 KiB. If this happens before the response,
/// the next request uses the same buffer, which is still in the CPU cache. A watch may wait for a day.
pub(super) fn release_head(request: &mut Request<Incoming>) {
    *request.uri_mut() = Uri::default();
    *request.headers_mut() = HeaderMap::new();
}

/// Serves a valid request, and counts it. The head is empty unless the handler needs it.
pub(super) async fn serve(
    app: &App,
    parsed: KeysRequest,
    request: &mut Request<Incoming>,
    caller: &Caller,
    connection: &ConnectionState,
) -> Response {
    let affinity = connection.affinity();
    let kind = kind(&parsed);
    let started = Instant::now();
    let is_watch = matches!(parsed, KeysRequest::Watch { .. });
    app.counters.count_request(kind);
    let key = parsed.key();
    connection.describe_request(RequestKind::NAMES[kind as usize], key.as_bytes(), started);
    connection.assign(|| caller.known_user(app));
    app.activity.count(connection.client_address(), || caller.known_user(app), key.as_bytes(), started);
    let costs = costs(app, caller, &parsed).await;
    if let Some(refusal) = costs.into_iter().find_map(|cost| gate::refuse_flood(app, caller, cost)) {
        let response = reply::over_rate(&refusal.await);
        app.counters.count_response(kind, response.status(), None);
        return response;
    }
    let response = match parsed {
        KeysRequest::Read(read) => match read::handle(app, caller, &read, request.uri(), affinity).await {
            Ok(response) => response,
            Err(error @ (BackendError::NoLeader | BackendError::Timeout))
                if read.consistency == Consistency::FailFast =>
            {
                Box::pin(no_quorum::handle(app, caller, read, error, request.uri(), affinity)).await
            }
            Err(error) => {
                app.counters.count(Operation::Get, false);
                reply::backend_error(&error)
            }
        },
        KeysRequest::Watch { watch, timeout } => {
            affinity.prepare(Work::Long).await;
            connection.begin_watch();
            let headers = WatchHeaders::of(request.headers());
            release_head(request);
            Box::pin(watch::handle(app, caller, watch, timeout, headers)).await
        }
        KeysRequest::Write { command, no_value_on_success } => {
            write::handle(app, caller, command, no_value_on_success, connection).await
        }
    };
    app.counters.count_response(kind, response.status(), (!is_watch).then(|| started.elapsed()));
    response
}

/// What a request counts towards the rate of requests, and towards the rate of bytes.
async fn costs(app: &App, caller: &Caller, request: &KeysRequest) -> [gate::Cost; 2] {
    let KeysRequest::Write { command, .. } = request else {
        return [gate::Cost::Request, gate::Cost::Bytes(0)];
    };
    match cost(command) {
        gate::Cost::Bytes(bytes) if bytes <= HEARTBEAT_BYTES_MAX && is_renewal(command) => {
            if gate::counts_as_new_key(app, caller, command).await {
                [gate::Cost::Registration, gate::Cost::RegistrationBytes(bytes)]
            } else {
                [gate::Cost::Heartbeat, gate::Cost::HeartbeatBytes(bytes)]
            }
        }
        cost => [gate::Cost::Request, cost],
    }
}

fn cost(command: &Command) -> gate::Cost {
    let pair = command.key().as_bytes().len() + command.value().map_or(0, Bytes::len);
    let stored = match command {
        Command::Set { refresh: true, .. }
        | Command::Update { refresh: true, .. }
        | Command::CompareAndSwap { refresh: true, .. }
        | Command::Delete { .. }
        | Command::CompareAndDelete { .. } => 0,
        _ => pair,
    };
    let compared = match command {
        Command::CompareAndSwap { compare, .. } | Command::CompareAndDelete { compare, .. } => {
            compare.prev_value.len()
        }
        _ => 0,
    };
    gate::Cost::of_write(stored, pair + compared)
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
