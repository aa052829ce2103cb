//! Decides whether the core thread may serve a gRPC connection (see `affinity`).
//!
//! It may while the client makes one call for keys at a time, with small messages. Anything else
//! pins the connection to the workers. The limit is on the bytes of the socket, so it also covers
//! frames that belong to no call.

use crate::frontend::shared::affinity::Affinity;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum traffic from one call to the next, in bytes. It bounds the frames that the core thread
/// handles in one turn of a connection.
const CALL_BYTES_MAX: usize = 16 << 10;

/// Whether a method does little work in its task. A large range is read on another thread.
pub(super) fn is_short(path: &str) -> bool {
    matches!(path.strip_prefix("/etcdserverpb.KV/"), Some("Range" | "Put" | "Txn" | "DeleteRange"))
}

pub(super) struct Placement<'a> {
    affinity: &'a Affinity,
    /// Bytes in both directions since the last call began.
    bytes: AtomicUsize,
}

impl<'a> Placement<'a> {
    pub(super) fn new(affinity: &'a Affinity) -> Self {
        Self { affinity, bytes: AtomicUsize::new(0) }
    }

    /// `others` is the number of calls that are already running on this connection.
    pub(super) fn on_call(&self, is_short: bool, others: usize) {
        if is_short && others == 0 {
            self.bytes.store(0, Ordering::Relaxed);
            self.affinity.prefer_core_later();
        } else {
            self.affinity.pin_to_workers_later();
        }
    }

    fn on_traffic(&self, bytes: usize) {
        if self.bytes.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes) > CALL_BYTES_MAX {
            self.affinity.pin_to_workers_later();
        }
    }

    pub(super) fn count<S>(&'a self, socket: &'a mut S) -> Counted<'a, S> {
        Counted { socket, placement: self }
    }
}

/// A socket that reports its traffic. It reads nothing while its task must move.
pub(super) struct Counted<'a, S> {
    socket: &'a mut S,
    placement: &'a Placement<'a>,
}

impl<S> Counted<'_, S> {
    pub(super) fn get_mut(&mut self) -> &mut S {
        self.socket
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.placement.affinity.must_move() {
            context.waker().wake_by_ref(); // the move may still be called off
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *self.socket).poll_read(context, buffer))?;
        self.placement.on_traffic(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Counted<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut *self.socket).poll_write(context, data))?;
        self.placement.on_traffic(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.socket).poll_shutdown(context)
    }
}
