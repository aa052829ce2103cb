//! Finds out whether a client of HTTP/1 still waits for its response.
//!
//! A client that has given up closes its socket, and its request must be dropped. A client such as
//! `nc -N` closes only its sending side, and must get the response. Both look the same to the server
//! until it sends something: the first one resets the connection, and the next write fails.
//!
//! All responses begin with the same bytes. So if the handler takes long, the server sends these in
//! advance, one by one. A client that waits gets exactly the same response.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::time::Sleep;

const RESPONSE_START: &[u8] = b"HTTP/1.";

/// The time before each byte. Most handlers end before the first one. The bytes suffice for a round
/// trip of six times as long.
const INTERVAL: Duration = Duration::from_millis(100);

/// Probes a client that has closed at least its sending side.
#[derive(Debug, Default)]
pub(super) struct Probe {
    /// How many bytes of the response the client has got.
    pub(super) sent: usize,
    pub(super) timer: Option<Pin<Box<Sleep>>>,
}

impl Probe {
    /// Ready if the client is gone. Nothing else must have been written of the response.
    pub(super) fn poll_gone(
        &mut self,
        mut socket: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
    ) -> Poll<io::Error> {
        while let Some(byte) = RESPONSE_START.get(self.sent..=self.sent) {
            let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(INTERVAL)));
            ready!(timer.as_mut().poll(context));
            match ready!(socket.as_mut().poll_write(context, byte)) {
                Ok(written) => self.sent += written,
                Err(error) => return Poll::Ready(error),
            }
            self.timer = None;
            if let Poll::Ready(Err(error)) = socket.as_mut().poll_flush(context) {
                return Poll::Ready(error);
            }
        }
        Poll::Pending
    }
}
