//! Watches that are served without hyper.
//!
//! There may be tens of thousands of watchers for days, and hyper needs 11 KiB for each, mainly for
//! a read buffer and a write buffer. Therefore, a connection is detached from hyper when the
//! response head has been sent and the watch waits for events. The socket and the watch then need
//! 2 KiB, and this module writes the events. When the response is complete and the client sends its
//! next request, hyper gets the socket back, with the bytes that have been read in the meantime.
//!
//! This module writes only chunked responses (RFC 9112, section 7.1) without trailers, each frame
//! as one chunk. Other watches are not detached (see [`WatchCell::for_request`]).

use super::stream::TimedStream;
use crate::frontend::http::chunks::{Aborted, Events};
use crate::frontend::shared::affinity::Migrate;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::header::CONNECTION;
use hyper::{Method, Request, Version};
use std::fmt::Write as _;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite};

/// Events are buffered up to this size before they are written, in bytes.
const WRITE_BYTES: usize = 64 * 1024;

/// A watch that hyper reads as a response body until the connection detaches it.
#[derive(Clone, Debug, Default)]
pub(super) struct WatchCell(Arc<Mutex<Stored>>);

#[derive(Debug, Default)]
struct Stored {
    watch: Option<Box<dyn Events>>,
    /// Whether the last poll was pending. If so, hyper has received all data of the watch.
    is_pending: bool,
    /// Whether the client has asked to close the connection after the response.
    closes: bool,
}

impl WatchCell {
    /// Returns this cell if a watch for the request can be detached. The client must understand
    /// chunked responses, and hyper must have read the whole request when the response begins.
    pub(super) fn for_request(&self, request: &Request<Incoming>) -> Option<Self> {
        let values = request.headers().get_all(CONNECTION);
        let mut options = values.iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
        let can_detach = request.version() == Version::HTTP_11
            && match *request.method() {
                Method::GET => {
                    request.body().is_end_stream()
                        && options.all(|option| option.eq_ignore_ascii_case(b"keep-alive"))
                }
                // The gateway reads the body before it responds.
                Method::POST => {
                    if options.any(|option| option.trim_ascii().eq_ignore_ascii_case(b"close")) {
                        self.lock().closes = true;
                    }
                    true
                }
                _ => false,
            };
        can_detach.then(|| self.clone())
    }

    /// Whether the connection must be closed after the detached response.
    pub(super) fn closes(&self) -> bool {
        self.lock().closes
    }

    fn lock(&self) -> MutexGuard<'_, Stored> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the watch of a new response.
    pub(super) fn put(&self, watch: Box<dyn Events>) {
        let mut cell = self.lock();
        (cell.watch, cell.is_pending) = (Some(watch), false);
    }

    /// See [`Events::held_bytes`].
    pub(super) fn held_bytes(&self) -> usize {
        self.lock().watch.as_ref().map_or(0, |watch| watch.held_bytes())
    }

    /// Detaches the watch from hyper if it is waiting for events.
    pub(super) fn take_if_pending(&self) -> Option<Box<dyn Events>> {
        let mut cell = self.lock();
        if cell.is_pending { cell.watch.take() } else { None }
    }

    /// Returns the next frame of the body to hyper.
    pub(super) fn poll_frame(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        let mut cell = self.lock();
        let poll = match &mut cell.watch {
            Some(watch) => watch.poll_frame(context),
            None => Poll::Ready(Some(Err(Aborted))), // hyper does not poll a detached or complete watch
        };
        cell.is_pending = poll.is_pending();
        if matches!(poll, Poll::Ready(None | Some(Err(_)))) {
            cell.watch = None; // removes the watcher, even if the connection stays open
        }
        poll
    }
}

/// Writes the rest of a detached response.
///
/// # Errors
/// Fails if the response was aborted, or if the client has disconnected or is too slow. The
/// connection must then be closed.
pub(super) async fn finish_response<S>(
    stream: &mut TimedStream<S>,
    mut watch: Box<dyn Events>,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Migrate + Unpin,
{
    let mut out = BytesMut::new();
    // The rest of the current event. All its watchers share these bytes, so it is copied in parts.
    let mut event = Bytes::new();
    let mut is_complete = false;
    std::future::poll_fn(|context| {
        loop {
            while !is_complete && out.len() < WRITE_BYTES {
                if !event.is_empty() {
                    out.put_slice(&event.split_to(event.len().min(WRITE_BYTES)));
                    if event.is_empty() {
                        event = Bytes::new(); // frees its memory
                        out.put_slice(b"\r\n");
                    }
                    continue;
                }
                match watch.poll_frame(context) {
                    Poll::Ready(Some(Ok(frame))) => {
                        event = frame.into_data().unwrap_or_default();
                        begin_chunk(&mut out, event.len());
                    }
                    Poll::Ready(Some(Err(Aborted))) => {
                        return Poll::Ready(Err(io::ErrorKind::Interrupted.into()));
                    }
                    Poll::Ready(None) => {
                        out.put_slice(b"0\r\n\r\n");
                        is_complete = true;
                    }
                    Poll::Pending => break,
                }
            }
            if out.is_empty() {
                // TLS buffers data. Without TLS, this does nothing.
                ready!(Pin::new(&mut *stream).poll_flush(context))?;
                if is_complete {
                    return Poll::Ready(Ok(()));
                }
                // The client may disconnect or send its next requests while the watch is pending.
                return stream.poll_disconnect(context).map(Err);
            }
            stream.set_body_bytes(event.len() + watch.held_bytes());
            while !out.is_empty() {
                let written = ready!(Pin::new(&mut *stream).poll_write(context, &out))?;
                if written == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                out.advance(written);
            }
            out = BytesMut::new();
        }
    })
    .await
}

/// Appends the size of a chunk, unless it is empty: that would end the body.
fn begin_chunk(out: &mut BytesMut, bytes: usize) {
    if bytes > 0 {
        out.reserve(bytes.min(WRITE_BYTES) + 24); // includes the chunk size and the end of the body
        _ = write!(out, "{bytes:X}\r\n");
    }
}
