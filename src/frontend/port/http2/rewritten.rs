//! Rewrites the frames that etcd accepts and the crate `h2` does not, before the library reads them.
//!
//! Invalid frames pass unchanged, and the library refuses them.
//!
//! The library reads until the socket is empty, and needs over 200 bytes for each DATA frame that
//! waits. So it gets only a few small ones in each turn. `request` takes them between the turns.
//! The same holds for new streams, which the connection accepts at the end of each turn.
//!
//! Clients send each keep-alive in a frame of its own, and repeat the unanswered ones. A frame costs the
//! library more than the member needs for a repetition, so small frames that arrive together are joined.

use super::frame::{CONTINUATION, DATA, END_HEADERS, END_STREAM, HEAD_BYTES, HEADERS, Head, PADDED};
use super::{authority, path};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE_BYTES: usize = 24;

/// The library refuses larger frames, so they are not buffered.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// A DATA frame is small if its payload is below this size, in bytes.
const SMALL_BYTES: usize = 256;

/// Small frames in one turn. The library keeps the memory for its longest queue, rounded up to a
/// power of two. With the head of their call, these frames need 8 places.
const SMALL_FRAMES_MAX: usize = 7;

/// Small frames are joined up to this size, in bytes. tonic keeps a buffer for the largest frame of a stream.
const JOINED_BYTES_MAX: usize = 1 << 10;

/// New streams in one turn. The limit on open streams does not count those that the client has reset.
const STREAMS_MAX: usize = 128;

/// What the library has read in the present turn of a connection.
#[derive(Default)]
pub(super) struct Turn {
    small_frames: AtomicUsize,
    streams: AtomicUsize,
    has_unfinished_head: AtomicBool,
    has_read: AtomicBool,
}

impl Turn {
    pub(super) fn begin(&self) {
        self.small_frames.store(0, Ordering::Relaxed);
        self.streams.store(0, Ordering::Relaxed);
    }

    /// Whether the library keeps the first frames of a head, and waits for the others.
    pub(super) fn has_unfinished_head(&self) -> bool {
        self.has_unfinished_head.load(Ordering::Relaxed)
    }

    /// Returns whether the client has sent anything since the last call.
    pub(super) fn take_has_read(&self) -> bool {
        self.has_read.swap(false, Ordering::Relaxed)
    }

    fn is_over(&self) -> bool {
        self.small_frames.load(Ordering::Relaxed) >= SMALL_FRAMES_MAX
            || self.streams.load(Ordering::Relaxed) >= STREAMS_MAX
    }

    fn count(&self, head: &Head) {
        let may_be_small = head.length < SMALL_BYTES || head.flags & PADDED != 0;
        // The limit on streams bounds the number of last frames.
        if head.kind == DATA && may_be_small && head.flags & END_STREAM == 0 {
            self.small_frames.fetch_add(1, Ordering::Relaxed);
        }
        if head.kind == HEADERS {
            self.streams.fetch_add(1, Ordering::Relaxed);
        }
        if matches!(head.kind, HEADERS | CONTINUATION) {
            self.has_unfinished_head.store(head.flags & END_HEADERS == 0, Ordering::Relaxed);
        }
    }
}

/// The socket of an HTTP/2 connection, from its first byte on.
pub(super) struct Rewritten<'a, S> {
    socket: S,
    /// Bytes that the library has not read yet: at most one read, and one incomplete frame.
    input: Vec<u8>,
    /// Where the first unchecked frame begins. This may be beyond the end of `input`.
    checked: usize,
    turn: &'a Turn,
}

impl<'a, S> Rewritten<'a, S> {
    pub(super) fn new(socket: S, turn: &'a Turn) -> Self {
        Self { socket, input: Vec::new(), checked: PREFACE_BYTES, turn }
    }

    fn check_frames(&mut self) {
        while !self.turn.is_over()
            && let Some(rest) = self.input.get(self.checked..)
            && let Some(head) = Head::of(rest)
        {
            let mut size = HEAD_BYTES + head.length;
            if matches!(head.kind, HEADERS | CONTINUATION) && head.length <= PAYLOAD_BYTES_MAX {
                if rest.len() < size {
                    return;
                }
                for rewrite in [authority::replaced, path::escaped] {
                    let old = self.checked..self.checked + size;
                    if head.kind == HEADERS
                        && let Some(new) = rewrite(&self.input[old.clone()], head.flags)
                        && new.len() <= HEAD_BYTES + PAYLOAD_BYTES_MAX
                    {
                        size = new.len();
                        self.input.splice(old, new);
                    }
                }
            } else if (head.kind, head.flags, head.length) == (DATA, 0, 0) {
                // This frame means nothing, but the library closes a connection after 100 of them.
                self.input.drain(self.checked..self.checked + size);
                size = 0;
            } else if can_be_joined(&head) {
                size = join_frames(&mut self.input, self.checked, &head);
            }
            self.turn.count(&head);
            self.checked += size;
        }
    }
}

fn can_be_joined(head: &Head) -> bool {
    (head.kind, head.flags) == (DATA, 0) && head.length < SMALL_BYTES
}

/// Adds the payloads of the following small frames of its stream to the frame at `start`. Returns its new size.
fn join_frames(input: &mut Vec<u8>, start: usize, first: &Head) -> usize {
    let payload = start + HEAD_BYTES;
    let (mut length, mut next) = (first.length, payload + first.length);
    while let Some(head) = input.get(next..).and_then(Head::of)
        && can_be_joined(&head)
        && head.stream == first.stream
        && length + head.length <= JOINED_BYTES_MAX
        && next + HEAD_BYTES + head.length <= input.len()
    {
        next += HEAD_BYTES;
        input.copy_within(next..next + head.length, payload + length);
        (length, next) = (length + head.length, next + head.length);
    }
    if next > payload + length {
        input.drain(payload + length..next);
        input[start..start + 3].copy_from_slice(&(length as u32).to_be_bytes()[1..]);
    }
    HEAD_BYTES + length
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewritten<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_frames();
        while self.input.is_empty() || self.checked == 0 {
            if self.turn.is_over() {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
            if buffer.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            self.turn.has_read.store(true, Ordering::Relaxed);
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

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewritten<'_, S> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::io::AsyncReadExt as _;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    }

    /// What the library gets if the socket has these bytes, and returns at most `read_bytes` at a time.
    fn rewrite(frames: &[u8], read_bytes: usize) -> Vec<u8> {
        let input = [&[0; PREFACE_BYTES], frames].concat();
        let (turn, mut buffer, mut output) = (Turn::default(), vec![0; read_bytes], Vec::new());
        let mut socket = Rewritten::new(&input[..], &turn);
        loop {
            match socket.read(&mut buffer).now_or_never().map(Result::unwrap) {
                None => turn.begin(),
                Some(0) => return output.split_off(PREFACE_BYTES),
                Some(count) => output.extend_from_slice(&buffer[..count]),
            }
        }
    }

    #[test]
    fn only_whole_small_frames_of_one_stream_are_joined() {
        let data = |payload: &[u8]| frame(DATA, 0, 1, payload);
        for (what, other) in [
            ("another stream", frame(DATA, 0, 3, b"x")),
            ("the last frame", frame(DATA, END_STREAM, 1, b"x")),
            ("padding", frame(DATA, PADDED, 1, b"\0x")),
            ("a large frame", data(&[7; SMALL_BYTES])),
            ("a ping", frame(6, 0, 1, &[0; 8])),
            ("an incomplete frame", data(b"xy")[..=HEAD_BYTES].to_vec()),
        ] {
            let input = [data(b"a"), data(b""), data(b"bc"), other.clone()].concat();
            assert_eq!(rewrite(&input, 1 << 20), [data(b"abc"), other].concat(), "{what}");
        }
        let joined = [data(&[7; JOINED_BYTES_MAX]), data(&[7; 32])].concat();
        assert_eq!(rewrite(&data(&[7; 16]).repeat(JOINED_BYTES_MAX / 16 + 2), 1 << 20), joined);
    }

    #[test]
    fn joined_frames_keep_their_bytes_wherever_a_read_ends() {
        let payload: Vec<u8> = (0..=u8::MAX).cycle().take(3_000).collect();
        let input: Vec<u8> = payload.chunks(15).flat_map(|message| frame(DATA, 0, 1, message)).collect();
        for read_bytes in 1..200 {
            let output = rewrite(&input, read_bytes);
            let (mut rest, mut received) = (&output[..], Vec::new());
            while let Some(head) = Head::of(rest) {
                assert_eq!((head.kind, head.flags, head.stream), (DATA, 0, 1));
                received.extend_from_slice(&rest[HEAD_BYTES..][..head.length]);
                rest = &rest[HEAD_BYTES + head.length..];
            }
            assert_eq!(received, payload, "{read_bytes}");
        }
    }

    #[test]
    fn a_turn_has_few_small_frames_and_any_number_of_others() {
        const FRAMES: usize = 30;
        for (what, kind, flags, length, per_turn) in [
            ("small", DATA, 0, SMALL_BYTES - 1, SMALL_FRAMES_MAX),
            ("padded", DATA, PADDED, 300, SMALL_FRAMES_MAX),
            ("large", DATA, 0, SMALL_BYTES, FRAMES),
            ("last", DATA, END_STREAM, 1, FRAMES),
            ("ping", 6, 0, 8, FRAMES),
        ] {
            // Frames of different streams are not joined.
            let frames = (0..FRAMES as u8).flat_map(|stream| frame(kind, flags, stream, &vec![7; length]));
            let input: Vec<u8> = [0; PREFACE_BYTES].into_iter().chain(frames).collect();
            for read_bytes in [1, 100, 1 << 20] {
                let (turn, mut buffer, mut output) = (Turn::default(), vec![0; read_bytes], Vec::new());
                let mut socket = Rewritten::new(&input[..], &turn);
                for turns in 1..=FRAMES.div_ceil(per_turn) {
                    turn.begin();
                    // The library asks again after each call that it accepts.
                    for _ in 0..3 {
                        while let Some(Ok(count @ 1..)) = socket.read(&mut buffer).now_or_never() {
                            output.extend_from_slice(&buffer[..count]);
                        }
                    }
                    let frames = (output.len() - PREFACE_BYTES).div_ceil(HEAD_BYTES + length);
                    assert_eq!(frames, FRAMES.min(turns * per_turn), "{what}, {read_bytes}");
                }
                assert_eq!(output, input, "{what}, {read_bytes}");
            }
        }
    }
}
