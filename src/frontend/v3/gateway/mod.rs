//! The JSON gateway: each method as a POST, or through a [`websocket`].

mod paths;
pub(crate) mod websocket;

use super::error::{self, Result};
use super::invoke::{Responses, invoke};
use super::messages::Format;
use super::methods::{self, Method};
use super::{json, validate};
use crate::frontend::http::chunks::{Aborted, Events};
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body::{self, BodyError};
use crate::frontend::http::response::{self, Content, Response};
use crate::frontend::http::route::Rejection;
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::member::long_work::Work;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::body::Frame;
use hyper::{HeaderMap, Request, StatusCode};
use prost_reflect::MethodDescriptor;
use serde_json::json;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::{Code, Status};

/// Responds to a request below `/v3/`, `/v3beta/` or `/v3alpha/`.
pub(crate) async fn respond(
    app: &Arc<App>,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    let Some((method, descriptor)) = find(request.uri().path()) else {
        return failure(&Status::not_found("Not Found"));
    };
    if websocket::is_requested(request) {
        return websocket::accept(request.headers());
    }
    if request.method() != hyper::Method::POST {
        return response::not_routed(Rejection::MethodNotAllowed("POST"), request.method());
    }
    let requests = match request_body::read_in_turn(app, request, body_bytes_max(app), connection.id()).await
    {
        Ok(body) => parse(app, connection, descriptor.clone(), body).await,
        Err(error) => return error.finish(failure(&unread_body(error))),
    };
    let requests = match requests {
        Ok(requests) => requests,
        Err(status) => return failure(&status),
    };
    if method.waits {
        request_body::release(request);
    }
    match call(app, &method, &descriptor, request.headers(), connection, requests).await {
        Ok(content) => response::json(StatusCode::OK, Bytes::new()).map(|_| content),
        Err(status) if descriptor.is_server_streaming() => {
            response::json(http_status(status.code()), error_line(&status))
        }
        Err(status) => failure(&status),
    }
}

fn find(path: &str) -> Option<(Method, MethodDescriptor)> {
    paths::method(path).and_then(|path| methods::find(path).zip(json::describe(path)))
}

/// Base64 needs four bytes for three.
fn body_bytes_max(app: &App) -> usize {
    validate::message_bytes_max(&app.config) / 3 * 4
}

async fn parse(
    app: &App,
    connection: &ConnectionState,
    method: MethodDescriptor,
    body: Bytes,
) -> Result<Vec<Bytes>> {
    let work = Work::Parse(body.len());
    let _memory = if work.is_small() {
        None
    } else {
        let memory = Box::pin(app.client_memory.for_request(connection.id(), body.len())).await;
        Some(memory.ok_or_else(error::too_many_requests)?)
    };
    let ops_max = app.config.limits.max_txn_ops;
    app.compute(connection, work, move |_| {
        validate::json_size(&body, ops_max)?;
        json::read_requests(&method, &body)
    })
    .await
}

/// Runs a call until its first response, which decides the HTTP status.
async fn call(
    app: &Arc<App>,
    method: &Method,
    descriptor: &MethodDescriptor,
    headers: &HeaderMap,
    connection: &ConnectionState,
    requests: Vec<Bytes>,
) -> Result<Content> {
    if method.waits {
        connection.begin_watch();
    }
    let is_stream = descriptor.is_server_streaming();
    let format = if is_stream { Format::JsonLines } else { Format::Json }(descriptor.output());
    let request_bytes = requests.iter().map(Bytes::len).sum();
    let requests = stream::iter(requests).map(Ok).boxed();
    let mut rest = invoke(app, method, headers, connection, format, requests).await?;
    let first = rest.try_next().await?.unwrap_or_default();
    Ok(if is_stream {
        Content::Watch(Box::new(Lines { ready: first, rest, request_bytes }))
    } else {
        Content::Full(first)
    })
}

/// The body of a method that responds with a stream. Each line is one frame, because some clients
/// parse each chunk of HTTP as one document.
struct Lines {
    /// Whole lines that come before the rest.
    ready: Bytes,
    rest: Responses,
    request_bytes: usize,
}

impl fmt::Debug for Lines {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Lines").finish_non_exhaustive()
    }
}

impl Events for Lines {
    fn has_trailer(&self) -> bool {
        false
    }

    fn needs_whole_chunks(&self) -> bool {
        true
    }

    fn held_bytes(&self) -> usize {
        self.request_bytes + self.ready.len()
    }

    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, Aborted>>> {
        while self.ready.is_empty() {
            let Some(next) = ready!(self.rest.poll_next_unpin(context)) else { return Poll::Ready(None) };
            self.ready = next.unwrap_or_else(|status| error_line(&status));
        }
        let line = match memchr::memchr(b'\n', &self.ready) {
            Some(at) if at + 1 < self.ready.len() => self.ready.split_to(at + 1),
            _ => std::mem::take(&mut self.ready), // an empty rest would keep the memory of the line
        };
        Poll::Ready(Some(Ok(Frame::data(line))))
    }
}

fn unread_body(error: BodyError) -> Status {
    match error {
        BodyError::TooLarge(_) => error::invalid("request is too large"),
        BodyError::TooSlow(_) => Status::deadline_exceeded(error.to_string()),
        BodyError::Broken => Status::invalid_argument(error.to_string()),
        BodyError::Overloaded => error::too_many_requests(),
    }
}

/// The response to a failed call. Clients of etcd before 3.6 read `error`, later ones `message`.
fn failure(status: &Status) -> Response {
    response::json(http_status(status.code()), error_body(status))
}

fn error_body(status: &Status) -> Bytes {
    let body = json!({"error": status.message(), "code": status.code() as i32, "message": status.message()});
    body.to_string().into()
}

/// The last line of a failed stream, also with the fields of all versions of etcd.
fn error_line(status: &Status) -> Bytes {
    let (code, http) = (status.code() as i32, http_status(status.code()));
    let line = json!({"error": {
        "code": code,
        "grpc_code": code,
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason(),
        "message": status.message(),
    }});
    format!("{line}\n").into()
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}
