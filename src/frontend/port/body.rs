//! Response bodies for hyper and for `http2`.

use super::detached::WatchCell;
use crate::frontend::http::chunks::{Aborted, Chunks};
use crate::frontend::http::response::Content;
use crate::frontend::shared::state::InFlight;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

/// Maximum size of the data that hyper gets at once, in bytes, because hyper copies it.
pub(super) const FRAME_BYTES: usize = 64 * 1024;

/// The body of a response. The request is in flight until the body is dropped.
#[derive(Debug)]
pub(super) struct ResponseBody {
    source: Source,
    /// Data that hyper has not taken yet.
    data: Bytes,
    /// Larger data is split into several frames.
    frame_bytes: usize,
    in_flight: InFlight,
}

/// Where more data comes from.
#[derive(Debug)]
enum Source {
    /// The body is complete.
    Nothing,
    Chunks {
        chunks: Box<dyn Chunks>,
        /// Whether the task has yielded since the last chunk.
        has_yielded: bool,
    },
    Watch(WatchCell),
    Stream(reqwest::Body),
}

impl ResponseBody {
    /// Creates the body of a response. Stores a watch in `cell`, so that the connection can detach
    /// it, unless the watch ends with a trailer.
    pub(super) fn new(content: Content, in_flight: InFlight, cell: Option<WatchCell>) -> Self {
        let (mut data, mut frame_bytes) = (Bytes::new(), FRAME_BYTES);
        let source = match content {
            Content::Full(bytes) => {
                data = bytes;
                Source::Nothing
            }
            Content::Chunks(chunks) => Source::Chunks { chunks, has_yielded: true },
            Content::Watch(watch) => {
                // The buffer of hyper grows with the frames, and is freed when the watch is detached.
                if cell.is_some() && watch.needs_whole_chunks() {
                    frame_bytes = usize::MAX;
                }
                let cell = cell.filter(|_| !watch.has_trailer()).unwrap_or_default();
                cell.put(watch);
                Source::Watch(cell)
            }
            Content::Stream(body) => Source::Stream(body),
        };
        Self { source, data, frame_bytes, in_flight }
    }

    /// Creates a body for a reader that does not copy the frames.
    pub(super) fn unsplit(content: Content, in_flight: InFlight) -> Self {
        Self { frame_bytes: usize::MAX, ..Self::new(content, in_flight, None) }
    }

    /// Removes the next frame from the data.
    fn take_frame(&mut self) -> Frame<Bytes> {
        let is_last = self.data.len() <= self.frame_bytes;
        let frame =
            if is_last { std::mem::take(&mut self.data) } else { self.data.split_to(self.frame_bytes) };
        let held = match &self.source {
            Source::Chunks { chunks, .. } => chunks.held_bytes(),
            Source::Watch(cell) => cell.held_bytes(),
            Source::Nothing | Source::Stream(_) => 0,
        };
        self.in_flight.0.set_body_bytes(self.data.len() + held);
        Frame::data(frame)
    }
}

/// Yields to the other tasks and sockets of this thread. Otherwise, a fast client could read
/// megabytes without a pause.
fn yield_now<T>(context: &mut Context<'_>) -> Poll<T> {
    // Waking the task directly would run it again before the sockets are polled.
    _ = pin!(tokio::task::yield_now()).poll(context);
    Poll::Pending
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        if self.data.is_empty() {
            let frame = match &mut self.source {
                Source::Nothing => return Poll::Ready(None),
                Source::Chunks { chunks, has_yielded } => {
                    if !std::mem::replace(has_yielded, true) {
                        return yield_now(context);
                    }
                    let chunk = chunks.next_chunk();
                    if matches!(&chunk, Some(Ok(chunk)) if chunk.is_empty()) {
                        return yield_now(context);
                    }
                    *has_yielded = false;
                    chunk.map(|chunk| chunk.map(Frame::data))
                }
                Source::Watch(cell) => ready!(cell.poll_frame(context)),
                Source::Stream(body) => {
                    let frame = ready!(Pin::new(body).poll_frame(context));
                    frame.map(|frame| frame.map_err(|_| Aborted))
                }
            };
            match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.data = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(aborted)) => return Poll::Ready(Some(Err(aborted))),
                None => return Poll::Ready(None),
            }
        }
        Poll::Ready(Some(Ok(self.take_frame())))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.source, Source::Nothing) && self.data.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Nothing => SizeHint::with_exact(self.data.len() as u64),
            Source::Chunks { .. } | Source::Watch(_) => SizeHint::default(),
            Source::Stream(body) => body.size_hint(),
        }
    }
}
