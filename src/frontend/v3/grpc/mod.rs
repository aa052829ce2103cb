//! Serves a request of HTTP/2 as a gRPC call.
//!
//! tonic decodes the requests. The responses bypass its encoder, which copies each message on the thread
//! of the connection, and keeps the largest buffer of a stream until its end.

mod gzip;
mod reflection;
mod requests;

use super::error::Result;
use super::invoke::invoke;
use super::messages::Format;
use super::methods;
use crate::frontend::shared::app::App;
use crate::frontend::shared::grpc_status;
use crate::frontend::shared::member_list::FORWARDED_PROTO;
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::shared::statistics::calls::CallType;
use crate::member::long_work::Work;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{Request, Response};
use requests::Requests;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::GRPC_CONTENT_TYPE;

/// Responds to a call. Each data frame of the body consists of whole messages.
pub(crate) async fn respond(
    app: &Arc<App>,
    request: Request<Body>,
    connection: &ConnectionState,
) -> Response<Body> {
    if let Some(service) = reflection::find(request.uri().path()) {
        return Box::pin(reflection::respond(service, request)).await;
    }
    call(app, request, connection).await.unwrap_or_else(|status| {
        connection.affinity().note(Work::Local); // Raft does not slow down such a client
        grpc_status::response(&status)
    })
}

async fn call(
    app: &Arc<App>,
    request: Request<Body>,
    connection: &ConnectionState,
) -> Result<Response<Body>> {
    let (mut head, body) = request.into_parts();
    let method = methods::find(head.uri.path()).ok_or_else(|| unknown_method(head.uri.path()))?;
    if method.lists_members() {
        add_origin(&mut head);
    }
    let encoding = head.headers.get("grpc-encoding").filter(|encoding| *encoding != "identity");
    let body = match encoding {
        None => body,
        Some(encoding) if encoding == "gzip" => gzip::hide_flags(body),
        Some(_) => return Err(Status::unimplemented("requests can only be compressed with gzip")),
    };
    let is_stream = matches!(method.kind, CallType::BidiStream);
    let mut requests = Requests::new(body, &app.config, &app.client_memory, is_stream).boxed();
    if encoding.is_some() {
        requests = gzip::decompress(requests, app, connection, is_stream);
    }
    let mut responses = invoke(app, &method, &head.headers, connection, Format::Grpc, requests).await?;
    // As in etcd, the head waits for the first message, so that an early error can take its place. But
    // the client of a bidirectional stream may wait for the head before it sends its first request.
    let first = if is_stream { None } else { responses.try_next().await? };
    let mut response = Response::new(with_status(stream::iter(first.map(Ok)).chain(responses)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    Ok(response)
}

/// Copies the authority and the scheme of a call to the headers in which HTTP/1.1 has them.
fn add_origin(head: &mut Parts) {
    for (name, value) in
        [(HOST, head.uri.authority().map(Authority::as_str)), (FORWARDED_PROTO, head.uri.scheme_str())]
    {
        if let Some(value) = value.and_then(|value| HeaderValue::from_str(value).ok()) {
            head.headers.entry(name).or_insert(value);
        }
    }
}

fn unknown_method(path: &str) -> Status {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    Status::unimplemented(if methods::has_service(service) {
        format!("unknown method {method:.100} for service {service}")
    } else {
        format!("unknown service {service:.100}")
    })
}

/// A body with these messages, and with the status in its trailers.
fn with_status(messages: impl Stream<Item = Result<Bytes>> + Send + Unpin + 'static) -> Body {
    Body::new(StreamBody::new(stream::unfold(Some(messages), |messages| async {
        let mut messages = messages?;
        let status = match messages.next().await {
            Some(Ok(message)) => return Some((Ok(Frame::data(message)), Some(messages))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        Some((Result::Ok(Frame::trailers(grpc_status::trailers(&status))), None))
    })))
}
