//! Reads request bodies, with limits on size, time and memory.

use super::incoming::{Incoming, StreamWindow};
use super::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::client_memory::ClientMemory;
use crate::member::shares::{ClientId, Share};
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use hyper::header::{HeaderValue, RETRY_AFTER};
use hyper::{Request, StatusCode};
use std::sync::Arc;
use std::time::Duration;

/// About this much of a body of HTTP/1.1 is in memory while it waits for its share, in bytes.
const BUFFERED_BYTES: usize = 64 << 10;

/// A body gets its share when this much of it has arrived, in bytes. So a head alone takes nothing.
const BEGINNING_BYTES: usize = 16 << 10;

/// Why a request body was not read. The client may still send the rest, so the connection must be
/// closed after the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the request body is larger than {0} bytes")]
    TooLarge(usize),
    #[error("the request body was not complete after {0:?}")]
    TooSlow(Duration),
    /// The client disconnected, or sent invalid HTTP.
    #[error("the request body is broken")]
    Broken,
    /// See [`ClientMemory`].
    #[error("the request body was not complete when the server needed its memory")]
    Overloaded,
}

impl BodyError {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TooSlow(_) => StatusCode::REQUEST_TIMEOUT,
            Self::Broken => StatusCode::BAD_REQUEST,
            Self::Overloaded => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Completes the response to the request, which closes the connection.
    pub(crate) fn finish(self, response: Response) -> Response {
        let mut response = response::closing(response);
        if self == Self::Overloaded {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// Reads the whole body of a request, at most `limit` bytes.
pub(crate) async fn read(
    app: &App,
    request: &mut Request<Incoming>,
    limit: usize,
) -> Result<Bytes, BodyError> {
    let head_bytes = head_bytes(request);
    let body = request.body_mut();
    if body.size_hint().lower() > limit as u64 {
        return Err(BodyError::TooLarge(limit));
    }
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let timeout = app.config.timeouts.body_timeout;
    let collected = tokio::time::timeout(timeout, collect(&app.client_memory, body, head_bytes, limit));
    collected.await.unwrap_or(Err(BodyError::TooSlow(timeout)))
}

/// Like [`read`], for the routes that get large values. A large body waits for memory while most of it is
/// still at the client. The request keeps that memory until it is dropped.
pub(crate) async fn read_in_turn(
    app: &App,
    request: &mut Request<Incoming>,
    limit: usize,
    client: ClientId,
) -> Result<Bytes, BodyError> {
    let length = request.body().size_hint().exact().map_or(Ok(limit), usize::try_from).unwrap_or(usize::MAX);
    if !(buffered_bytes(request.body())..=limit).contains(&length) {
        return read(app, request, limit).await;
    }
    let timeout = app.config.timeouts.body_timeout;
    let uploaded =
        Box::pin(tokio::time::timeout(timeout, upload(&app.client_memory, request, length, client)));
    uploaded.await.unwrap_or(Err(BodyError::TooSlow(timeout)))
}

/// Returns the memory of [`read_in_turn`], if the request is kept for a long time.
pub(crate) fn release(request: &mut Request<Incoming>) {
    request.extensions_mut().remove::<Arc<Share>>();
}

/// How much of a body is in memory while it waits for its share, in bytes. A smaller body needs no share.
fn buffered_bytes(body: &Incoming) -> usize {
    body.window().map_or(BUFFERED_BYTES, |window| BEGINNING_BYTES + window.bytes())
}

/// Reads a body of at most `limit` bytes, and stores its share in the request.
async fn upload(
    memory: &Arc<ClientMemory>,
    request: &mut Request<Incoming>,
    limit: usize,
    client: ClientId,
) -> Result<Bytes, BodyError> {
    let (buffered, mut whole) = (head_bytes(request) + buffered_bytes(request.body()), BytesMut::new());
    let body = request.body_mut();
    let mut waits = memory.wait(buffered);
    while whole.len() < BEGINNING_BYTES {
        let data = tokio::select! {
            data = next_frame(body, whole.len(), limit) => data,
            () = waits.lost() => Err(BodyError::Overloaded),
        };
        let Some(data) = data? else { return Ok(whole.freeze()) };
        whole.extend_from_slice(&data);
    }
    drop(waits);
    let set_aside = body.window().map(StreamWindow::set_aside);
    let (share, mut pace) = memory.for_upload(client, limit, buffered).await.ok_or(BodyError::Overloaded)?;
    drop(set_aside);
    whole.reserve(body.size_hint().lower() as usize);
    loop {
        let data = pace.next(next_frame(body, whole.len(), limit)).await.ok_or(BodyError::Overloaded)?;
        let Some(data) = data? else { break };
        pace.advance(data.len());
        whole.extend_from_slice(&data);
    }
    request.extensions_mut().insert::<Arc<Share>>(Arc::new(share));
    Ok(whole.freeze())
}

/// The size of the request's head in memory. It is kept until the body has arrived.
pub(crate) fn head_bytes<T>(request: &Request<T>) -> usize {
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    target + request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>()
}

/// Concatenates the frames of a body. Does not copy a body that arrives in one frame.
async fn collect(
    memory: &Arc<ClientMemory>,
    body: &mut Incoming,
    head_bytes: usize,
    limit: usize,
) -> Result<Bytes, BodyError> {
    // The length of a chunked body is unknown.
    let length = body.size_hint().exact().and_then(|length| usize::try_from(length).ok());
    let length = length.map(|length| length.min(limit));
    let first = next_frame(body, 0, limit).now_or_never();
    if let Some(Ok(first)) = &first
        && body.is_end_stream()
    {
        return Ok(first.clone().unwrap_or_default());
    }
    let mut waits = memory.wait(head_bytes + length.unwrap_or(limit));
    let rest = async {
        let first = match first {
            Some(first) => first?,
            None => next_frame(body, 0, limit).await?,
        };
        let first = first.unwrap_or_default();
        let Some(second) = next_frame(body, first.len(), limit).await? else { return Ok(first) };
        let mut whole = BytesMut::with_capacity(length.unwrap_or_default());
        whole.extend_from_slice(&first);
        whole.extend_from_slice(&second);
        while let Some(data) = next_frame(body, whole.len(), limit).await? {
            whole.extend_from_slice(&data);
        }
        Ok(whole.freeze())
    };
    tokio::select! {
        result = rest => result,
        () = waits.lost() => Err(BodyError::Overloaded),
    }
}

/// Returns the next data of a body, or `None` at the end.
async fn next_frame(body: &mut Incoming, received: usize, limit: usize) -> Result<Option<Bytes>, BodyError> {
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| BodyError::Broken)?.into_data() else { continue };
        return if received + data.len() > limit { Err(BodyError::TooLarge(limit)) } else { Ok(Some(data)) };
    }
    Ok(None)
}
