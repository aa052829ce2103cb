//! The socket of a client that goes to another member.
//!
//! The bytes pass unchanged, so each request has the permissions of its caller. But the answer of another member to a
//! health check would hide the trouble of this one. So the socket can look at the beginning of each request of HTTP/1, and
//! end the diversion before one that is about this member.

use crate::net::target_member;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// These paths, and those below them, describe the member that answers.
const OWN_PATHS: [&str; 5] = ["/health", "/livez", "/readyz", "/ok-to-stop", "/metrics"];

/// A client's socket, for a [`Diversion`](super::diversion::Diversion).
#[derive(Debug)]
pub struct Diverted {
    socket: TcpStream,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Everything passes.
    Opaque,
    /// The client has sent nothing since the last bytes of a response.
    BeforeRequest,
    InRequest,
    /// The socket has an unread request for this member.
    Returned,
}

impl Diverted {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self { socket, phase: Phase::Opaque }
    }

    /// Lets a read fail if the next request is about this member. The connection must not use TLS.
    #[must_use]
    pub fn except_own_routes(self) -> Self {
        Self { phase: Phase::BeforeRequest, ..self }
    }

    /// The socket.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    pub(crate) fn into_socket(self) -> TcpStream {
        self.socket
    }

    pub(crate) fn has_returned(&self) -> bool {
        self.phase == Phase::Returned
    }

    /// Looks at the next request, if one may begin. Fails if it is about this member.
    pub fn poll_passes(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.phase == Phase::BeforeRequest {
            let mut start = [0; 1024];
            let count = ready!(self.socket.poll_peek(context, &mut ReadBuf::new(&mut start)))?;
            self.phase = phase_at(&start[..count]);
        }
        Poll::Ready(if self.has_returned() { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) })
    }
}

fn phase_at(start: &[u8]) -> Phase {
    let text = String::from_utf8_lossy(start);
    let mut words = text.split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let is_own = |path: &&str| {
        target.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
    };
    let names_member = || text.to_ascii_lowercase().contains(target_member::MEMBER.as_str());
    match method {
        // The preface of HTTP/2.
        "PRI" => Phase::Opaque,
        "GET" | "HEAD" if OWN_PATHS.iter().any(is_own) && !names_member() => Phase::Returned,
        _ => Phase::InRequest,
    }
}

impl AsyncRead for Diverted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_passes(context))?;
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for Diverted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // After an interim response, the client sends a body or the frames of a WebSocket.
        if bytes.starts_with(b"HTTP/1.1 101 ") {
            self.phase = Phase::Opaque;
        } else if self.phase == Phase::InRequest && !bytes.starts_with(b"HTTP/1.1 100 ") {
            self.phase = Phase::BeforeRequest;
        }
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
#[test]
fn only_requests_about_this_member_return() {
    for (start, expected) in [
        ("GET /health HTTP/1.1\r\n", Phase::Returned),
        ("GET /health?serializable=true HTTP/1.0\r\n", Phase::Returned),
        ("HEAD /readyz/disk HTTP/1.1\r\n", Phase::Returned),
        ("GET /metrics HTTP/1.1\r\n", Phase::Returned),
        ("GET /health HTTP/1.1\r\nX-Quorate-Member: a\r\n", Phase::InRequest),
        ("GET /v2/keys/health HTTP/1.1\r\n", Phase::InRequest),
        ("GET /healthy HTTP/1.1\r\n", Phase::InRequest),
        ("PUT /health HTTP/1.1\r\n", Phase::InRequest),
        ("", Phase::InRequest),
        ("PRI * HTTP/2.0\r\n", Phase::Opaque),
    ] {
        assert_eq!(phase_at(start.as_bytes()), expected, "{start}");
    }
}
