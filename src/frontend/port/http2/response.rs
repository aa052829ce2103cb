//! Sends the response of a stream, as fast as its client reads.

use super::unsent::{Message, Unsent};
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use hyper::body::{Body as _, Frame};
use hyper::{HeaderMap, Response};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

/// Messages are joined up to this size, in bytes. For `h2`, each costs more than its encoding.
const JOINED_BYTES: usize = 16 << 10;

/// Waits for a response and sends it. Drops it as soon as the client cancels the call.
pub(super) async fn send(
    response: impl Future<Output = Response<Body>> + Unpin,
    mut reply: SendResponse<Message>,
    unsent: &Unsent,
) -> Result<(), h2::Error> {
    let (mut stream, mut body) = {
        let (head, body) = tokio::select! {
            biased;
            response = response => response.into_parts(),
            reason = poll_fn(|context| reply.poll_reset(context)) => return Err(reason?.into()),
        };
        let stream = reply.send_response(Response::from_parts(head, ()), body.is_end_stream())?;
        if body.is_end_stream() {
            return Ok(());
        }
        (stream, Parts { body, unsent, postponed: None })
    };
    loop {
        let next = poll_fn(|context| match stream.poll_reset(context)? {
            Poll::Ready(reason) => Poll::Ready(Err(h2::Error::from(reason))),
            Poll::Pending => body.poll_next(context).map(Ok),
        });
        let message = match next.await? {
            Part::Messages(message) => message,
            Part::Trailers(trailers) => return stream.send_trailers(*trailers),
            Part::Failure => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
        };
        // A reservation without a message would take the connection's window from other streams.
        stream.reserve_capacity(1);
        poll_fn(|context| poll_window(&mut stream, context)).await?;
        stream.send_data(message, false)?;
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
    /// The body has ended without the status of the call.
    Failure,
}

/// Counts the messages of a response as unsent, and joins the small ones that are ready.
struct Parts<'a> {
    body: Body,
    unsent: &'a Unsent,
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

    fn part(&self, next: Option<Result<Frame<Bytes>, Status>>) -> Part {
        let Some(Ok(frame)) = next else { return Part::Failure };
        match frame.into_data() {
            Ok(bytes) => Part::Messages(self.unsent.add(bytes)),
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
