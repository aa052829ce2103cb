//! Reads request bodies, with limits on size, time and memory.

use super::incoming::Incoming;
use super::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::client_memory::ClientMemory;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use hyper::header::{HeaderValue, RETRY_AFTER};
use hyper::{Request, StatusCode};
use std::sync::Arc;
use std::time::Duration;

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
    let timeout = app.config.body_timeout;
    let collected = tokio::time::timeout(timeout, collect(&app.client_memory, body, head_bytes, limit));
    collected.await.unwrap_or(Err(BodyError::TooSlow(timeout)))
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
    let first = next_frame(body, limit).now_or_never();
    if let Some(Ok(first)) = &first
        && body.is_end_stream()
    {
        return Ok(first.clone().unwrap_or_default());
    }
    let mut waits = memory.wait(head_bytes + length.unwrap_or(limit));
    let rest = async {
        let first = match first {
            Some(first) => first?,
            None => next_frame(body, limit).await?,
        };
        let first = first.unwrap_or_default();
        let Some(second) = next_frame(body, limit - first.len()).await? else { return Ok(first) };
        let mut whole = BytesMut::with_capacity(length.unwrap_or_default());
        whole.extend_from_slice(&first);
        whole.extend_from_slice(&second);
        while let Some(data) = next_frame(body, limit - whole.len()).await? {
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
async fn next_frame(body: &mut Incoming, limit: usize) -> Result<Option<Bytes>, BodyError> {
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| BodyError::Broken)?.into_data() else { continue };
        return if data.len() > limit { Err(BodyError::TooLarge(limit)) } else { Ok(Some(data)) };
    }
    Ok(None)
}
