//! Keeps gRPC clients away from a member that cannot serve them.
//!
//! Such a client sends a share of its writes to each member that completes the handshake, and repeats
//! none that fails. It waits for the server's settings before its first call. Other clients of HTTP/2,
//! such as health checks, send their request at once, and must still get a response.

use super::frame::{self, Head};
use crate::frontend::port::stream::TimedStream;
use crate::tls::Socket;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

/// Size of the whole preface of a client, in bytes.
const PREFACE_BYTES: usize = 24;

/// Only a few small frames come before the first request. In bytes.
const READ_BYTES_MAX: usize = 4 << 10;

/// A client that does not wait sends its request right after the preface.
const WAIT: Duration = Duration::from_millis(500);

/// Whether the client begins a request before the handshake. The next reader gets all bytes again.
pub(super) async fn sends_request_at_once(socket: &mut TimedStream<Socket>) -> bool {
    let mut bytes = Vec::with_capacity(READ_BYTES_MAX);
    let read = async {
        while !has_request(&bytes) && bytes.len() < READ_BYTES_MAX {
            if !matches!(socket.read_buf(&mut bytes).await, Ok(1..)) {
                return;
            }
        }
    };
    _ = timeout(WAIT, read).await;
    socket.unread(&bytes);
    has_request(&bytes)
}

fn has_request(bytes: &[u8]) -> bool {
    let mut at = PREFACE_BYTES;
    while let Some(head) = bytes.get(at..).and_then(Head::of) {
        if head.kind == frame::HEADERS {
            return true;
        }
        at += frame::HEAD_BYTES + head.length;
    }
    false
}
