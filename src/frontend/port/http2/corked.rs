//! Collects the frames of an HTTP/2 connection, so that they share system calls.
//!
//! The crate `h2` writes and flushes after each DATA frame of more than 256 bytes. So a response and its
//! trailers would need two system calls, and an event for 100 watches of one stream would need 100.

use std::io;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A write waits until the buffer is sent if it has this size, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// A socket whose flushes do nothing. [`Self::drive`] sends the bytes when its user has no more.
pub(super) struct Corked<S>(Mutex<Buffered<S>>);

struct Buffered<S> {
    socket: S,
    bytes: Vec<u8>,
    /// Length of the part of `bytes` that the socket has accepted.
    sent: usize,
    needs_flush: bool,
}

impl<S: AsyncWrite + Unpin> Buffered<S> {
    fn poll_write_buffer(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.bytes.len() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, &self.bytes[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.sent += written,
            }
        }
        self.bytes.clear();
        self.sent = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.needs_flush {
            ready!(self.poll_write_buffer(context))?;
            self.bytes = Vec::new(); // an idle connection keeps no buffer
            ready!(Pin::new(&mut self.socket).poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    pub(super) fn new(socket: S) -> Self {
        Self(Mutex::new(Buffered { socket, bytes: Vec::new(), sent: 0, needs_flush: false }))
    }

    /// Runs a future that writes to this socket, and sends the bytes each time that it waits. It must
    /// shut the socket down before it ends, or the last bytes may be lost.
    pub(super) async fn drive<F: Future>(&self, mut user: Pin<&mut F>) -> io::Result<F::Output> {
        std::future::poll_fn(|context| {
            let output = user.as_mut().poll(context);
            match self.lock().poll_send(context) {
                Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                Poll::Ready(Ok(())) | Poll::Pending => output.map(Ok),
            }
        })
        .await
    }
}

impl<S> Corked<S> {
    pub(super) fn with<T>(&self, action: impl FnOnce(&mut S) -> T) -> T {
        action(&mut self.lock().socket)
    }

    /// Only one task uses the socket, so this never waits.
    fn lock(&self) -> MutexGuard<'_, Buffered<S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for &Corked<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().socket).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for &Corked<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.lock();
        if buffered.bytes.len() >= BUFFER_BYTES {
            ready!(buffered.poll_write_buffer(context))?;
        }
        // A client may allow frames of 16 MiB.
        let before = buffered.bytes.len();
        for slice in slices {
            let room = BUFFER_BYTES - buffered.bytes.len();
            buffered.bytes.extend_from_slice(&slice[..slice.len().min(room)]);
        }
        buffered.needs_flush = true;
        Poll::Ready(Ok(buffered.bytes.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.lock();
        ready!(buffered.poll_send(context))?;
        Pin::new(&mut buffered.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::pin::pin;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn bytes_are_sent_when_the_writer_waits() {
        let (socket, mut client) = tokio::io::duplex(100);
        let (corked, mut received) = (Corked::new(socket), [0; 10]);
        let mut writer = &corked;
        for part in [b"a", b"b"] {
            writer.write_all(part).await.unwrap();
            writer.flush().await.unwrap();
        }
        assert!(client.read(&mut received).now_or_never().is_none());
        assert!(corked.drive(pin!(std::future::pending::<()>())).now_or_never().is_none());
        assert_eq!(client.read(&mut received).await.unwrap(), 2);
        assert_eq!(corked.lock().bytes.capacity(), 0);
    }

    #[tokio::test]
    async fn a_slow_reader_gets_all_bytes_and_limits_the_buffer() {
        let (socket, mut client) = tokio::io::duplex(1000);
        let (corked, mut received) = (Corked::new(socket), Vec::new());
        let data: Vec<u8> = (0..5 * BUFFER_BYTES).map(|at| (at % 251) as u8).collect();
        let mut write = pin!(async {
            let mut writer = &corked;
            writer.write_all(&data).await?;
            writer.shutdown().await
        });
        assert!(corked.drive(write.as_mut()).now_or_never().is_none());
        assert_eq!(corked.lock().bytes.len(), BUFFER_BYTES);
        let (written, read) = tokio::join!(corked.drive(write), client.read_to_end(&mut received));
        assert!(written.unwrap().is_ok() && read.is_ok() && received == data);
    }
}
