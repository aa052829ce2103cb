//! Serves a stream that is no call of gRPC, with the handlers of HTTP/1.1.

use super::framing::Framing;
use super::request::RequestBody;
use super::unsent::{Message, STALL, Unsent};
use super::window::Window;
use super::{authority, response};
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body;
use crate::frontend::http::response::{Response, message};
use crate::frontend::port::body::ResponseBody;
use crate::frontend::port::dispatch;
use crate::frontend::port::stream::LINGER;
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::{ConnectionState, InFlight};
use crate::member::BackendError;
use h2::server::SendResponse;
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use hyper::header::{CONNECTION, CONTENT_LENGTH, DATE, EXPECT, HOST, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, StatusCode, Uri};
use std::pin::pin;
use std::sync::Arc;
use std::time::SystemTime;
use tonic::Status;
use tonic::body::Body;

/// Responds to a request. `is_admitted` is whether there is memory for it.
pub(super) async fn serve(
    app: &Arc<App>,
    connection: &ConnectionState,
    request: Request<RequestBody>,
    mut reply: SendResponse<Message>,
    is_admitted: bool,
    unsent: &Unsent,
    window: Arc<Window>,
) -> Result<(), h2::Error> {
    let state = connection.for_stream();
    let _observed = app.activity.observe(state.clone());
    let expected = request.headers().get(EXPECT);
    if is_admitted && expected.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue")) {
        let mut head = hyper::Response::new(());
        *head.status_mut() = StatusCode::CONTINUE;
        reply.send_informational(head)?;
    }
    let mut request = as_http1(request, window);
    // Boxed, so that a watch does not keep the memory of this future.
    let response = Box::pin(async {
        let (in_flight, is_head) = (state.begin_request(), request.method() == Method::HEAD);
        let response =
            if is_admitted { dispatch::respond(app, &mut request, &state).await } else { overloaded() };
        request_body::release(&mut request);
        as_http2(response, is_head, in_flight)
    });
    let while_blocked = || async {
        // Streams often wait for a moment, because they share the window of their connection.
        tokio::time::sleep(STALL).await;
        let _held = unsent.charge(state.body_bytes());
        tokio::time::sleep(app.config.timeouts.write_stall_timeout).await;
    };
    {
        let mut sending = pin!(response::send(response, reply, Framing::Bytes, unsent, while_blocked));
        tokio::select! {
            biased;
            result = sending.as_mut() => result?,
            () = app.shutdown.cancelled() => sending.await?, // the next poll ends a watch
        }
    }
    // The library resets a stream whose body is dropped before its end, and curl then discards the response.
    let discard_body = async { while let Some(Ok(_)) = request.body_mut().frame().await {} };
    _ = tokio::time::timeout(LINGER, discard_body).await;
    Ok(())
}

/// Moves the authority of a request to the header `Host`, where the handlers expect it.
fn as_http1(request: Request<RequestBody>, window: Arc<Window>) -> Request<Incoming> {
    let (mut head, body) = request.into_parts();
    let target = std::mem::take(&mut head.uri).into_parts();
    if let Some(host) = target.authority.filter(|host| host != authority::UNKNOWN)
        && let Ok(host) = HeaderValue::from_str(host.as_str())
    {
        head.headers.insert(HOST, host);
    }
    head.uri = target.path_and_query.map_or_default(Uri::from);
    Request::from_parts(head, Incoming::Http2(body.boxed(), window))
}

/// Does with a response what hyper does for HTTP/1.1.
fn as_http2(response: Response, is_head: bool, in_flight: InFlight) -> hyper::Response<Body> {
    let (mut head, content) = response.into_parts();
    let body = ResponseBody::unsplit(content, in_flight);
    head.headers.remove(CONNECTION); // an unread body ends only its stream
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())) {
        head.headers.insert(DATE, date);
    }
    let has_content = !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    // A handler may omit the content for HEAD.
    if let Some(length) = body.size_hint().exact().filter(|length| has_content && !(is_head && *length == 0))
    {
        head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
    }
    let aborted = |_| Status::aborted("the response was aborted");
    let body = if has_content && !is_head { Body::new(body.map_err(aborted)) } else { Body::empty() };
    hyper::Response::from_parts(head, body)
}

fn overloaded() -> Response {
    let mut response = message(StatusCode::SERVICE_UNAVAILABLE, &BackendError::Overloaded.to_string());
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}
