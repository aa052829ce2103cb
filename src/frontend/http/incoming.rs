//! The body of a request, in either version of HTTP.

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use hyper::body::{Body, Frame, SizeHint};
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// A body that the client may still be sending. `request_body` reads it.
#[derive(Debug)]
pub(crate) enum Incoming {
    Http1(hyper::body::Incoming),
    Http2(BoxBody<Bytes, Status>, Arc<dyn StreamWindow>),
    /// Of a request that another member has passed on, or after the end of a body of HTTP/1.1.
    Empty,
}

/// The flow control of a stream of HTTP/2.
pub(crate) trait StreamWindow: Debug + Send + Sync {
    /// How much the client may send before the body is read, in bytes.
    fn bytes(&self) -> usize;

    /// Keeps these bytes from blocking the other streams of the connection, until the result is dropped.
    fn set_aside(&self) -> Box<dyn Send + '_>;
}

impl Incoming {
    /// `None` for HTTP/1.1, where the socket holds the client back.
    pub(crate) fn window(&self) -> Option<&dyn StreamWindow> {
        match self {
            Self::Http1(_) | Self::Empty => None,
            Self::Http2(_, window) => Some(&**window),
        }
    }
}

/// The client has disconnected or reset the stream, or has sent invalid HTTP.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Broken;

impl Body for Incoming {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        let this = self.get_mut();
        match this {
            Self::Http1(body) => {
                let frame = ready!(Pin::new(body).poll_frame(context));
                if frame.is_none() {
                    // hyper's `is_end_stream` never reports the end of a chunked body.
                    *this = Self::Empty;
                }
                Poll::Ready(frame).map_err(|_| Broken)
            }
            Self::Http2(body, _) => Pin::new(body).poll_frame(context).map_err(|_| Broken),
            Self::Empty => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(body, _) => body.is_end_stream(),
            Self::Empty => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Http1(body) => body.size_hint(),
            Self::Http2(body, _) => body.size_hint(),
            Self::Empty => SizeHint::with_exact(0),
        }
    }
}
