//! Takes the DATA frames of a request from the crate `h2` as soon as they arrive.
//!
//! Clients send each message in its own frame, and renew all their leases at once. `h2` needs much
//! more memory for a small frame than its size. So the bytes wait here instead. Flow control limits
//! them: the client gets its window back only when the call has read them.

use bytes::Bytes;
use futures_util::FutureExt as _;
use h2::{FlowControl, RecvStream};
use hyper::body::{Body, Frame, SizeHint};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tonic::Status;

/// Frames are joined up to this size, in bytes. tonic keeps a buffer for the largest part.
const PART_BYTES: usize = 256;

#[derive(Default)]
struct Inbox {
    /// Copies, because a slice would keep a whole buffer of the connection.
    parts: VecDeque<Vec<u8>>,
    /// Sum of the parts.
    bytes: usize,
    /// Set when no more bytes arrive, or the call wants no more.
    end: Option<Result<(), Status>>,
    receiver: Option<Waker>,
    reader: Option<Waker>,
    /// Waits in [`Unread::more_than`].
    observer: Option<Waker>,
}

fn lock(inbox: &Mutex<Inbox>) -> MutexGuard<'_, Inbox> {
    inbox.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the body of a request. Unless it has arrived completely, the task of the connection must
/// run the receiver. `length` is that of the header `Content-Length`, which the library enforces.
pub(super) fn receive(mut frames: RecvStream, length: Option<u64>) -> (RequestBody, Option<Receiver>) {
    let inbox = Arc::<Mutex<Inbox>>::default();
    let body = RequestBody { inbox: Arc::clone(&inbox), window: frames.flow_control().clone(), length };
    let mut receiver = Receiver { frames, inbox };
    (body, (&mut receiver).now_or_never().is_none().then_some(receiver))
}

/// Fills the body until the request or the call ends.
pub(super) struct Receiver {
    frames: RecvStream,
    inbox: Arc<Mutex<Inbox>>,
}

impl Future for Receiver {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Self { frames, inbox } = self.get_mut();
        let mut inbox = lock(inbox);
        while inbox.end.is_none()
            && let Poll::Ready(next) = frames.poll_data(context)
        {
            if let Some(Ok(bytes)) = &next {
                inbox.bytes += bytes.len();
            }
            match next {
                Some(Ok(bytes)) => match inbox.parts.back_mut() {
                    Some(last) if last.len() + bytes.len() <= PART_BYTES => last.extend_from_slice(&bytes),
                    _ => inbox.parts.push_back(bytes.to_vec()),
                },
                Some(Err(error)) => inbox.end = Some(Err(error.into())),
                None => inbox.end = Some(Ok(())),
            }
            for waker in [inbox.reader.take(), inbox.observer.take()].into_iter().flatten() {
                waker.wake();
            }
        }
        inbox.receiver = inbox.end.is_none().then(|| context.waker().clone());
        if inbox.end.is_none() { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let mut inbox = lock(&self.inbox);
        inbox.end.get_or_insert_with(|| Err(Status::unavailable("the connection has ended")));
        if let Some(reader) = inbox.reader.take() {
            reader.wake();
        }
    }
}

pub(super) struct RequestBody {
    inbox: Arc<Mutex<Inbox>>,
    window: FlowControl,
    /// What the call has not read yet, in bytes, if the client has announced the length.
    length: Option<u64>,
}

impl RequestBody {
    pub(super) fn unread(&self) -> Unread {
        Unread(Arc::clone(&self.inbox))
    }
}

/// Observes the bytes that have arrived, and that the call has not read.
pub(super) struct Unread(Arc<Mutex<Inbox>>);

impl Unread {
    /// Waits until there are more bytes than this, and returns their number.
    pub(super) async fn more_than(&self, bytes: usize) -> usize {
        std::future::poll_fn(|context| {
            let mut inbox = lock(&self.0);
            if inbox.bytes > bytes {
                return Poll::Ready(inbox.bytes);
            }
            inbox.observer = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { inbox, window, length } = self.get_mut();
        let mut inbox = lock(inbox);
        if let Some(part) = inbox.parts.pop_front() {
            inbox.bytes -= part.len();
            *length = length.map(|length| length.saturating_sub(part.len() as u64));
            _ = window.release_capacity(part.len()); // fails only for more than has arrived
            return Poll::Ready(Some(Ok(Frame::data(part.into()))));
        }
        if let Some(end) = &inbox.end {
            return Poll::Ready(end.clone().err().map(Err));
        }
        inbox.parts.shrink_to_fit();
        inbox.reader = Some(context.waker().clone());
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        let inbox = lock(&self.inbox);
        inbox.parts.is_empty() && matches!(inbox.end, Some(Ok(())))
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let mut inbox = lock(&self.inbox);
        (inbox.end, inbox.bytes) = (Some(Ok(())), 0);
        for part in inbox.parts.drain(..) {
            _ = self.window.release_capacity(part.len());
        }
        if let Some(receiver) = inbox.receiver.take() {
            receiver.wake();
        }
    }
}
