//! Keeps blocked streams from using up the window of their connection.
//!
//! A call reads no requests while its client takes no responses. The requests then wait in the member,
//! and occupy the windows of both the stream and the connection: the crate `h2` can only return the two
//! together. So the window of the connection grows by these bytes, and they count as the memory of a
//! slow client.

use super::request::Unread;
use super::unsent::Unsent;
use crate::frontend::http::incoming::StreamWindow;
use futures_util::task::AtomicWaker;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Context;

/// How much a client may send before the server has read it, at least, in bytes.
pub(super) const CONNECTION_BYTES_MIN: u32 = 1 << 20;
/// A stream gets only a part of that, so that a slow one does not block the others.
const STREAMS_PER_CONNECTION: u32 = 4;
/// With this window, a request of the default maximum size needs only one round trip.
const STREAM_BYTES_MAX: u32 = 2 << 20;
/// The default of HTTP/2. Clients use it until they have the settings.
const STREAM_BYTES_MIN: u32 = 1 << 16;

/// An upload that waits for memory has filled its window. The memory for clients should hold this many.
const WAITING_UPLOADS: usize = 1024;

/// The largest window of HTTP/2, in bytes.
const BYTES_MAX: usize = i32::MAX as usize;

/// The window for the requests of a connection.
#[derive(Debug)]
pub(super) struct Window {
    /// The window of each stream.
    pub(super) stream_bytes: u32,
    /// Sum of all [`Extension`]s.
    extra: AtomicUsize,
    connection: AtomicWaker,
}

impl Window {
    pub(super) fn new(client_memory_bytes: usize) -> Self {
        let bytes = u32::try_from(client_memory_bytes / WAITING_UPLOADS).unwrap_or(u32::MAX);
        let stream_bytes = bytes.clamp(STREAM_BYTES_MIN, STREAM_BYTES_MAX);
        Self { stream_bytes, extra: AtomicUsize::new(0), connection: AtomicWaker::new() }
    }

    /// The window of the connection without extensions.
    pub(super) fn connection_bytes(&self) -> u32 {
        (self.stream_bytes * STREAMS_PER_CONNECTION).max(CONNECTION_BYTES_MIN)
    }

    /// Returns the size that the window must have, in bytes. Wakes the connection when it changes.
    pub(super) fn size(&self, context: &Context<'_>) -> u32 {
        self.connection.register(context.waker());
        (self.connection_bytes() as usize + self.extra.load(Ordering::Acquire)).min(BYTES_MAX) as u32
    }

    /// Extends the window by the unread requests of a stream, until this future is dropped.
    pub(super) async fn extend(&self, unread: &Unread, unsent: &Unsent) {
        let (mut extension, mut charge) = (Extension { window: self, bytes: 0 }, None);
        loop {
            let bytes = unread.more_than(extension.bytes).await;
            drop(charge.take());
            charge = Some(unsent.charge(bytes));
            self.extra.fetch_add(bytes - extension.bytes, Ordering::Release);
            extension.bytes = bytes;
            self.connection.wake();
        }
    }
}

impl StreamWindow for Window {
    fn bytes(&self) -> usize {
        self.stream_bytes as usize
    }

    fn set_aside(&self) -> Box<dyn Send + '_> {
        self.extra.fetch_add(self.bytes(), Ordering::Release);
        self.connection.wake();
        Box::new(Extension { window: self, bytes: self.bytes() })
    }
}

/// What one stream adds to the window.
struct Extension<'a> {
    window: &'a Window,
    bytes: usize,
}

impl Drop for Extension<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.window.extra.fetch_sub(self.bytes, Ordering::Release);
            self.window.connection.wake();
        }
    }
}
