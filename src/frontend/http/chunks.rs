//! Bodies that are rendered while they are sent.

use bytes::Bytes;
use std::fmt;

/// A body that is rendered in steps of a few milliseconds at most.
pub(crate) trait Chunks: fmt::Debug + Send {
    /// Returns the next chunk, or `None` at the end. An empty chunk means that this step has
    /// rendered nothing.
    fn next_chunk(&mut self) -> Option<Result<Bytes, Aborted>>;

    /// Size of the values and the text that this body holds for the next chunks, in bytes.
    fn held_bytes(&self) -> usize;
}

/// A response is aborted before its end. The client detects this, and retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the response was aborted")]
pub(crate) struct Aborted;
