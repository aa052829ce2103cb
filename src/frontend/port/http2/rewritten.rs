//! Rewrites the frames that etcd accepts and the crate `h2` does not, before the library reads them.
//!
//! Invalid frames pass unchanged, and the library refuses them.
//!
//! The library reads until the socket is empty. So this pauses after a few small DATA frames, and lets
//! `request` take them.

use super::authority;
use super::frame::{DATA, END_STREAM, HEAD_BYTES, HEADERS, Head};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE_BYTES: usize = 24;

/// The library refuses larger frames, so they are not buffered.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// The library limits the number of waiting DATA frames with a smaller payload, in bytes.
const SMALL_BYTES: usize = 256;

/// Small frames between two pauses. The library keeps the memory for its longest queue of frames,
/// rounded up to a power of two, and the head of a call is in that queue too.
const SMALL_FRAMES_MAX: usize = 7;

/// The socket of an HTTP/2 connection, from its first byte on.
pub(super) struct Rewritten<S> {
    socket: S,
    /// Bytes that the library has not read yet: at most one read, and one incomplete frame.
    input: Vec<u8>,
    /// Where the first unchecked frame begins. This may be beyond the end of `input`.
    checked: usize,
    /// The small frames that were checked since the last pause.
    small_frames: usize,
}

impl<S> Rewritten<S> {
    pub(super) fn new(socket: S) -> Self {
        Self { socket, input: Vec::new(), checked: PREFACE_BYTES, small_frames: 0 }
    }

    fn check_frames(&mut self) {
        while self.small_frames < SMALL_FRAMES_MAX
            && let Some(rest) = self.input.get(self.checked..)
            && let Some(head) = Head::of(rest)
        {
            let mut size = HEAD_BYTES + head.length;
            if head.kind == HEADERS && head.length <= PAYLOAD_BYTES_MAX {
                let Some(frame) = rest.get(..size) else { return };
                if let Some(new) = authority::replaced(frame, head.flags) {
                    let old = self.checked..self.checked + size;
                    size = new.len();
                    self.input.splice(old, new);
                }
            } else if head.kind == DATA && head.length < SMALL_BYTES && head.flags & END_STREAM == 0 {
                self.small_frames += 1;
            }
            self.checked += size;
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewritten<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.input.is_empty() || self.checked == 0 {
            if self.small_frames == SMALL_FRAMES_MAX {
                self.small_frames = 0;
                self.check_frames();
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
            if buffer.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            self.input.extend_from_slice(&buffer.filled()[before..]);
            buffer.set_filled(before);
            self.check_frames();
        }
        let count = self.checked.min(self.input.len()).min(buffer.remaining());
        buffer.put_slice(&self.input[..count]);
        self.input = self.input[count..].to_vec(); // an idle connection keeps no buffer
        self.checked -= count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewritten<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
