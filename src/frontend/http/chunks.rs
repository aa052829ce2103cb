//! Bodies that are rendered while they are sent.

use bytes::Bytes;
use hyper::body::Frame;
use std::fmt;
use std::task::{Context, Poll};

/// A body that is rendered in steps of a few milliseconds at most.
pub(crate) trait Chunks: fmt::Debug + Send {
    /// Returns the next chunk, or `None` at the end. An empty chunk means that this step has
    /// rendered nothing.
    fn next_chunk(&mut self) -> Option<Result<Bytes, Aborted>>;

    /// Size of the values and the text that this body holds for the next chunks, in bytes.
    fn held_bytes(&self) -> usize;
}

/// A body that waits for something to happen, such as that of a watch.
pub(crate) trait Events: fmt::Debug + Send {
    /// Returns whether the body ends with a trailer.
    fn has_trailer(&self) -> bool;

    /// Returns whether each frame must be one chunk of HTTP/1.1, whatever its size.
    fn needs_whole_chunks(&self) -> bool {
        false
    }

    /// Upper bound of the events that wait until the client reads them, in bytes.
    fn held_bytes(&self) -> usize;

    /// Returns the next frame of the body, or `None` at the end.
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Aborted>>>;
}

/// A response is aborted before its end. The client detects this, and retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the response was aborted")]
pub(crate) struct Aborted;
