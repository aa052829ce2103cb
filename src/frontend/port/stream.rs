//! The socket of a connection, with timeouts for reads and writes.
//!
//! hyper and `detached` read and write through [`TimedStream`]. The timeout of a read depends on
//! the phase in [`ConnectionState`]:
//! - *Idle*: the client may send nothing for [`Limits::idle`], because clients keep connections for
//!   later requests.
//! - *Reading a head*: the client has [`Limits::header`] for the whole head. The time starts with
//!   the first byte of the head.
//! - *Responding*: reads have no timeout. `request_body` limits the time for a body. A client that
//!   has closed its sending side still gets the response. If it has closed the whole connection,
//!   `probe` notices that, and the handler is dropped.
//! - *Watching*: a watch may last forever, but it ends when the client closes its sending side, as
//!   in etcd. The server cannot distinguish such a client from one that has closed the whole
//!   connection, and the watcher of a closed connection must be removed.
//! - *Multiplexed*: reads have no timeout. `http2` closes idle connections.
//!
//! A write that makes no progress for [`Limits::write_stall`] closes the connection in any phase. It
//! is closed earlier if slow clients need too much memory (see `client_memory`).
//!
//! After the server has closed its side, the stream still reads for up to [`LINGER`]. Closing a
//! socket with unread bytes resets the connection, and the client might lose the response to a
//! request that the server did not read completely.
//!
//! If a request line needs [escaping](target), the stream holds it back, and asks for a new start of hyper.
//! Only then is it certain where a request begins, because hyper has returned all bytes that it has not used.
//!
//! For speed, a request usually reads only the clock, and does not reset the read timer of the
//! connection. So the timer may fire too early. It is then reset to the current deadline, or
//! dropped if a response is pending, so a watcher has no timer.

use super::large_head;
use super::probe::Probe;
use super::target;
use crate::frontend::shared::affinity::Migrate;
use crate::frontend::shared::client_memory::Waits;
use crate::frontend::shared::state::{ConnectionState, Phase};
use bytes::{Buf as _, BytesMut};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// Timeouts for a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// For the head of a request.
    pub(crate) header: Duration,
    /// For the next request.
    pub(crate) idle: Duration,
    /// For a write without progress.
    pub(crate) write_stall: Duration,
}

/// A write that makes no progress, because the client does not read.
#[derive(Debug)]
struct StalledWrite {
    timer: Pin<Box<Sleep>>,
    waits: Waits,
}

#[derive(Debug)]
struct LargeHead {
    bytes: usize,
    waits: Waits,
}

/// How long the server waits for the client to close the connection after the server has closed its
/// side.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// Size of a read that only checks whether the client sends data or disconnects, in bytes.
const READ_AHEAD_BYTES: usize = 1024;

/// hyper keeps its buffers at the size of the largest request and response. If they are larger than this, in bytes,
/// an idle connection gets new ones.
const IDLE_BUFFER_BYTES: usize = 16 * 1024;

/// Maximum number of bytes to read ahead during a request. If the client sends more, the stream stops
/// reading, and does not notice when the client disconnects.
const READ_AHEAD_MAX: usize = 16 * 1024;

/// A socket that fails with `TimedOut` if the client is too slow.
#[derive(Debug)]
pub(crate) struct TimedStream<S> {
    socket: S,
    state: ConnectionState,
    limits: Limits,
    /// Bytes that have been read ahead. The next reader gets them first.
    read_ahead: BytesMut,
    /// The phase to which `read_deadline` belongs.
    read_phase: Phase,
    read_deadline: Instant,
    /// Fires at `read_deadline` or earlier.
    read_timer: Option<Pin<Box<Sleep>>>,
    stalled_write: Option<Box<StalledWrite>>,
    /// Number of bytes that have been read since the last request.
    head_bytes: usize,
    /// Whether hyper uses the stream.
    is_attached: bool,
    /// Size of the largest buffer of hyper.
    buffer_bytes: usize,
    /// The memory of a large head that is not complete, or belongs to a watch.
    large_head: Option<Box<LargeHead>>,
    linger_timer: Option<Pin<Box<Sleep>>>,
    /// Set from the end of the client's data to the beginning of the response.
    probe: Option<Box<Probe>>,
}

impl<S> TimedStream<S> {
    pub(crate) fn new(socket: S, state: ConnectionState, limits: Limits) -> Self {
        Self {
            socket,
            state,
            limits,
            read_ahead: BytesMut::new(),
            read_phase: Phase::Responding,
            read_deadline: Instant::now(),
            read_timer: None,
            stalled_write: None,
            head_bytes: 0,
            is_attached: false,
            buffer_bytes: 0,
            large_head: None,
            linger_timer: None,
            probe: None,
        }
    }

    /// Records how much of the response waits in memory, besides the bytes of the current write.
    pub(super) fn set_body_bytes(&self, bytes: usize) {
        self.state.set_body_bytes(bytes);
    }

    /// Must be called when hyper begins to use the stream, with new buffers.
    pub(super) fn attach(&mut self) {
        (self.is_attached, self.buffer_bytes) = (true, 0);
        self.state.take_needs_new_buffers();
        self.state.set_awaits_request_line(true);

        let line = target::first_line(&self.read_ahead);
        if target::has_refused(line) {
            let escaped = target::escaped(line);
            self.read_ahead.advance(line.len());
            self.unread(&escaped);
        }
    }

    /// Must be called when hyper returns the stream, with the bytes that it has not used.
    pub(super) fn detach(&mut self, unused: &[u8]) {
        self.is_attached = false;
        self.unread(unused);
    }

    /// Whether these new bytes may belong to a request line, and need escaping.
    fn needs_escaping(&self, data: &[u8]) -> bool {
        if !self.is_attached || !self.state.awaits_request_line() {
            return false;
        }
        let line = target::first_line(data);
        let needs_escaping = target::has_refused(line);
        self.state.set_awaits_request_line(needs_escaping || line.len() == data.len());
        needs_escaping
    }

    /// Returns bytes that a reader did not use. The next reader gets them first.
    pub(super) fn unread(&mut self, data: &[u8]) {
        let newer = std::mem::take(&mut self.read_ahead);
        self.read_ahead.reserve(data.len() + newer.len());
        self.read_ahead.extend_from_slice(data);
        self.read_ahead.extend_from_slice(&newer);
    }

    /// Registers the socket with the current runtime if the task has moved there, and drops the
    /// timers of the old one.
    pub(super) fn follow_task(&mut self) -> io::Result<()>
    where
        S: Migrate,
    {
        if self.state.affinity().take_has_moved() {
            (self.read_timer, self.stalled_write, self.linger_timer) = (None, None, None);
            if let Some(probe) = &mut self.probe {
                probe.timer = None;
            }
            self.socket.reregister()?;
        }
        Ok(())
    }

    /// Updates the read deadline after a read. Ready if the read is pending and the deadline has
    /// passed.
    fn poll_read_timeout(&mut self, is_pending: bool, context: &mut Context<'_>) -> Poll<()> {
        let mut phase = self.state.phase();
        if !is_pending && phase == Phase::Idle {
            phase = Phase::ReadingHead;
            self.state.set_phase(phase);
            // Forces a new deadline, even if the previous phase seen here was the head of the
            // previous request.
            self.read_phase = Phase::Idle;
            self.head_bytes = 0;
        }
        if phase != self.read_phase {
            self.read_phase = phase;
            let limit = if phase == Phase::Idle { self.limits.idle } else { self.limits.header };
            self.read_deadline = Instant::now() + limit;
        }
        if is_pending { self.poll_read_timer(phase, context) } else { Poll::Pending }
    }

    fn poll_read_timer(&mut self, phase: Phase, context: &mut Context<'_>) -> Poll<()> {
        let deadline = self.read_deadline;
        // While the client sends the body of a request, `request_body` limits the memory.
        if phase != Phase::Responding && self.poll_head_lost(phase, context).is_ready() {
            return Poll::Ready(());
        }
        if matches!(phase, Phase::Responding | Phase::Watching | Phase::Multiplexed) {
            if let Some(timer) = &mut self.read_timer
                && timer.as_mut().poll(context).is_ready()
            {
                self.read_timer = None;
            }
            return Poll::Pending;
        }
        // After a body that nobody has read, only this instance of hyper knows where the next request begins.
        if phase == Phase::Idle && self.buffer_bytes > IDLE_BUFFER_BYTES && self.state.awaits_request_line() {
            self.state.set_needs_new_buffers();
        }
        let timer = self.read_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if timer.deadline() > deadline {
            timer.as_mut().reset(deadline);
        }
        loop {
            ready!(timer.as_mut().poll(context));
            if timer.deadline() >= deadline {
                return Poll::Ready(());
            }
            timer.as_mut().reset(deadline);
        }
    }

    /// Counts the memory of a large head. Ready if the server needs this memory.
    fn poll_head_lost(&mut self, phase: Phase, context: &mut Context<'_>) -> Poll<()> {
        let Some(bytes) = large_head::counted_bytes(phase, self.head_bytes) else { return Poll::Pending };
        let state = &self.state;
        let count = || Box::new(LargeHead { bytes, waits: state.wait_for_client(bytes) });
        let head = self.large_head.get_or_insert_with(count);
        if head.bytes < bytes {
            *head = count();
        }
        head.waits.poll_lost(context)
    }

    /// Passes on the result of writing `offered` bytes, and records whether the socket accepted all
    /// of them.
    fn after_write(
        &mut self,
        result: Poll<io::Result<usize>>,
        offered: usize,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        self.state.set_sent(matches!(result, Poll::Ready(Ok(written)) if written == offered));
        self.large_head = None;
        self.buffer_bytes = self.buffer_bytes.max(offered);
        self.limit_write(result, offered, context)
    }

    /// Passes on the result of a write of `unsent` bytes. Fails if the write has been pending for too
    /// long, or if the server needs the memory.
    fn limit_write<T>(
        &mut self,
        result: Poll<io::Result<T>>,
        unsent: usize,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.stalled_write = None;
            return result;
        }
        let limit = self.limits.write_stall;
        let head_bytes = large_head::counted_bytes(Phase::Responding, self.head_bytes).unwrap_or(0);
        let bytes = unsent + self.state.body_bytes() + head_bytes;
        let stalled = self.stalled_write.get_or_insert_with(|| {
            let timer = Box::pin(tokio::time::sleep(limit));
            Box::new(StalledWrite { timer, waits: self.state.wait_for_client(bytes) })
        });
        if stalled.waits.poll_lost(context).is_pending() {
            ready!(stalled.timer.as_mut().poll(context));
        }
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Migrate + Unpin> TimedStream<S> {
    /// Waits until there are unread bytes.
    ///
    /// # Errors
    /// Fails if the client disconnects or the timeout expires.
    pub(super) fn poll_readable(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.read_ahead.is_empty() {
            let mut bytes = [0; READ_AHEAD_BYTES];
            let mut buffer = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut *self).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.read_ahead.extend_from_slice(buffer.filled());
        }
        Poll::Ready(Ok(()))
    }

    /// Returns whether a new connection begins with these bytes. The next reader gets them again.
    pub(super) fn poll_begins_with(
        &mut self,
        prefix: &[u8],
        context: &mut Context<'_>,
    ) -> Poll<io::Result<bool>> {
        while self.read_ahead.len() < prefix.len() && prefix.starts_with(&self.read_ahead) {
            let known = std::mem::take(&mut self.read_ahead);
            let more = self.poll_readable(context);
            self.unread(&known);
            ready!(more)?;
        }
        self.head_bytes = 0; // they are counted when they are read again
        Poll::Ready(Ok(self.read_ahead.starts_with(prefix)))
    }

    /// Waits until the client disconnects, and reads ahead the data that it sends.
    pub(super) fn poll_disconnect(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        if let Err(error) = self.follow_task() {
            return Poll::Ready(error);
        }
        if let Poll::Ready(error) = self.poll_read_ahead(context) {
            return Poll::Ready(error);
        }
        self.poll_read_timeout(true, context).map(|()| io::ErrorKind::TimedOut.into())
    }

    /// Reads ahead. Ready if the client can send nothing more.
    fn poll_read_ahead(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        while self.read_ahead.len() < READ_AHEAD_MAX {
            let mut bytes = [0; READ_AHEAD_BYTES];
            let mut buffer = ReadBuf::new(&mut bytes);
            match Pin::new(&mut self.socket).poll_read(context, &mut buffer) {
                Poll::Ready(Err(error)) => return Poll::Ready(error),
                Poll::Ready(Ok(())) if buffer.filled().is_empty() => {
                    return Poll::Ready(io::ErrorKind::UnexpectedEof.into());
                }
                Poll::Ready(Ok(())) => {
                    self.head_bytes = self.head_bytes.saturating_add(buffer.filled().len());
                    self.read_ahead.extend_from_slice(buffer.filled());
                    context.waker().wake_by_ref(); // hyper may wait for them: the body of the request
                }
                Poll::Pending => break,
            }
        }
        Poll::Pending
    }

    /// Reads and discards data until the client closes its side or [`LINGER`] is over.
    fn poll_linger(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let timer = self.linger_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER)));
        let mut discarded = [0; 1024];
        while timer.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            let result = ready!(Pin::new(&mut self.socket).poll_read(context, &mut buffer));
            if result.is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

impl<S: AsyncRead + AsyncWrite + Migrate + Unpin> TimedStream<S> {
    /// Ready if the client cannot get the response any more. All earlier ones must have been written.
    fn poll_abandoned(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        if let Err(error) = self.follow_task() {
            return Poll::Ready(error);
        }
        if self.probe.is_none() {
            _ = ready!(self.poll_read_ahead(context));
        }
        self.probe.get_or_insert_default().poll_gone(Pin::new(&mut self.socket), context)
    }
}

impl<S: AsyncRead + Migrate + Unpin> AsyncRead for TimedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.follow_task()?;
        let filled = buffer.filled().len();
        let result = if self.read_ahead.is_empty() {
            Pin::new(&mut self.socket).poll_read(context, buffer)
        } else {
            let length = self.read_ahead.len().min(buffer.remaining());
            buffer.put_slice(&self.read_ahead[..length]);
            self.read_ahead.advance(length);
            if self.read_ahead.is_empty() {
                self.read_ahead = BytesMut::new();
            }
            Poll::Ready(Ok(()))
        };
        match self.poll_read_timeout(result.is_pending(), context) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending if self.needs_escaping(&buffer.filled()[filled..]) => {
                self.unread(&buffer.filled()[filled..]);
                buffer.set_filled(filled);
                self.head_bytes = 0; // they are counted when they are read again
                self.state.set_needs_new_buffers();
                Poll::Pending
            }
            Poll::Pending => {
                self.head_bytes = self.head_bytes.saturating_add(buffer.filled().len() - filled);
                self.buffer_bytes = self.buffer_bytes.max(self.head_bytes);
                result
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Migrate + Unpin> AsyncWrite for TimedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.follow_task()?;
        if let Some(probe) = self.probe.take().filter(|probe| probe.sent > 0) {
            // hyper writes the whole head of a response at once, so `data` begins with these bytes.
            return self.after_write(Poll::Ready(Ok(probe.sent.min(data.len()))), data.len(), context);
        }
        // Only then can this be a response of hyper itself. Otherwise, it may be a part of a value.
        let is_from_hyper = self.state.phase() == Phase::ReadingHead && self.state.is_sent();
        let result = match is_from_hyper.then(|| large_head::explained(data)).flatten() {
            // hyper fails if no byte of a response is written.
            Some(response) => Pin::new(&mut self.socket)
                .poll_write(context, &response)
                .map_ok(|written| if written == response.len() { data.len() } else { 0 }),
            None => Pin::new(&mut self.socket).poll_write(context, data),
        };
        self.after_write(result, data.len(), context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.follow_task()?;
        let result = Pin::new(&mut self.socket).poll_write_vectored(context, slices);
        self.after_write(result, slices.iter().map(|slice| slice.len()).sum(), context)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.socket).poll_flush(context);
        ready!(self.limit_write(result, 0, context))?;
        // hyper flushes each time before it waits, and does not read during a response.
        let gone = match self.state.phase() {
            Phase::Watching => self.poll_disconnect(context),
            Phase::Responding if self.state.is_handling() => self.poll_abandoned(context),
            _ => Poll::Pending,
        };
        Poll::Ready(if let Poll::Ready(error) = gone { Err(error) } else { Ok(()) })
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.follow_task()?;
        if self.linger_timer.is_none() {
            let result = Pin::new(&mut self.socket).poll_shutdown(context);
            ready!(self.limit_write(result, 0, context))?;
        }
        self.poll_linger(context).map(Ok)
    }
}

#[cfg(test)]
#[path = "stream_tests.rs"]
mod tests;
