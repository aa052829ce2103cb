//! Sends the response of a stream, as fast as its client reads.
//!
//! The crate `h2` gives the window of a connection to the waiting streams in turn, and to each as much
//! as it asks for. So a stream asks for one piece of its message at a time. Otherwise, an event or a
//! keep-alive would wait for megabytes of each large response on its connection.

use super::framing::{Framing, PIECE_BYTES};
use super::unsent::{Message, Unsent};
use bytes::{Buf as _, Bytes};
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use hyper::body::{Body as _, Frame};
use hyper::{HeaderMap, Response};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

/// Messages are joined up to this size, in bytes. They then share one entry in the memory for clients,
/// and one request for the window.
const JOINED_BYTES: usize = 16 << 10;

/// Waits for a response and sends it. Drops it as soon as the client cancels the call.
///
/// A future of `while_blocked` runs while the client grants no window. If it ends, the stream is reset.
pub(super) async fn send<F: Future<Output = ()>>(
    response: impl Future<Output = Response<Body>> + Unpin,
    mut reply: SendResponse<Message>,
    mut framing: Framing,
    unsent: &Unsent,
    while_blocked: impl Fn() -> F,
) -> Result<(), h2::Error> {
    let (mut stream, mut body) = {
        // The reset comes first, so that a request does not begin if its client has given up already.
        let (head, body) = tokio::select! {
            biased;
            reason = poll_fn(|context| reply.poll_reset(context)) => return Err(reason?.into()),
            response = response => response.into_parts(),
        };
        let stream = reply.send_response(Response::from_parts(head, ()), body.is_end_stream())?;
        if body.is_end_stream() {
            return Ok(());
        }
        (stream, Parts { body, unsent, framing, postponed: None })
    };
    loop {
        let next = poll_fn(|context| match stream.poll_reset(context)? {
            Poll::Ready(reason) => Poll::Ready(Err(h2::Error::from(reason))),
            Poll::Pending => body.poll_next(context).map(Ok),
        });
        let mut message = match next.await? {
            Part::Messages(message) => message,
            Part::Trailers(trailers) => return stream.send_trailers(*trailers),
            Part::End => return stream.send_data(unsent.add(Bytes::new(), 1), true),
            Part::Failure => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
        };
        let mut reserved = 0;
        loop {
            let length = framing.cut(message.chunk());
            if reserved < length {
                // A reservation without a message would take the connection's window from other streams.
                reserved = message.remaining().min(PIECE_BYTES);
                stream.reserve_capacity(reserved);
                if stream.capacity() == 0 {
                    // Boxed, because each stream would have the size of this future.
                    let blocked = Box::pin(while_blocked());
                    tokio::select! {
                        biased;
                        result = poll_fn(|context| poll_window(&mut stream, context)) => result?,
                        () = blocked => return Err(Reason::CANCEL.into()), // the library resets a dropped stream
                    }
                }
            }
            let Some(piece) = message.take_piece(length) else { break };
            reserved -= length;
            stream.send_data(piece, false)?;
        }
        let is_last = body.is_over();
        stream.send_data(message, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}

/// Ready if the stream can send at least one byte.
fn poll_window(stream: &mut SendStream<Message>, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
    while stream.capacity() == 0 {
        ready!(stream.poll_capacity(context)).ok_or(Reason::STREAM_CLOSED)??;
    }
    Poll::Ready(Ok(()))
}

enum Part {
    Messages(Message),
    Trailers(Box<HeaderMap>),
    /// The body is complete, and has no trailers.
    End,
    /// The body was aborted.
    Failure,
}

/// Counts the messages of a response as unsent, and joins the small ones that are ready.
struct Parts<'a> {
    body: Body,
    unsent: &'a Unsent,
    /// In its state between two parts.
    framing: Framing,
    /// What the body returned after the last joined message.
    postponed: Option<Part>,
}

impl Parts<'_> {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Part> {
        if let Some(part) = self.postponed.take() {
            return Poll::Ready(part);
        }
        let next = ready!(Pin::new(&mut self.body).poll_frame(context));
        let next = next.map(|frame| Ok(frame?.map_data(|first| self.join(first, context))));
        Poll::Ready(self.part(next))
    }

    /// Whether nothing follows the last part.
    fn is_over(&self) -> bool {
        self.postponed.as_ref().map_or_else(|| self.body.is_end_stream(), |part| matches!(part, Part::End))
    }

    fn part(&self, next: Option<Result<Frame<Bytes>, Status>>) -> Part {
        let Some(frame) = next else { return Part::End };
        let Ok(frame) = frame else { return Part::Failure };
        match frame.into_data() {
            Ok(bytes) => {
                let frames = self.framing.count(&bytes);
                Part::Messages(self.unsent.add(bytes, frames))
            }
            Err(frame) => frame.into_trailers().map_or(Part::Failure, |map| Part::Trailers(Box::new(map))),
        }
    }

    fn join(&mut self, first: Bytes, context: &mut Context<'_>) -> Bytes {
        let mut joined = Vec::new();
        while first.len() + joined.len() < JOINED_BYTES
            && let Poll::Ready(next) = Pin::new(&mut self.body).poll_frame(context)
        {
            let data = next.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            let Some(data) = data.filter(|data| data.len() < JOINED_BYTES) else {
                self.postponed = Some(self.part(next));
                break;
            };
            joined.extend_from_slice(data);
        }
        if joined.is_empty() { first } else { [&first[..], &joined].concat().into() }
    }
}
