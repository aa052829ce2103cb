//! Tells a client that there is no slot for its connection.
//!
//! Most clients discard a response that arrives before their request. So a few refusals at a time wait for the TLS
//! handshake and the first bytes. The response is always HTTP/1.1: after a handshake of HTTP/2, a gRPC client would
//! take this member for available, and would connect again without a pause.

use super::handshake;
use crate::frontend::shared::client_memory::ClientMemory;
use crate::net::http::TOO_MANY_CONNECTIONS;
use crate::tls::{HANDSHAKE_BYTE, Socket, TlsPort};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum number of refusals that wait, for each listener. They use descriptors that are reserved for the member.
const WAITING_MAX: usize = 8;

/// How long a refusal waits for the first bytes, and how long it may take in all.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(2);

static RESPONSE: LazyLock<String> = LazyLock::new(|| {
    let body = format!("{{\"message\":\"{TOO_MANY_CONNECTIONS}\"}}\n");
    format!(
        "HTTP/1.1 503 Service Unavailable\r\nRetry-After: 1\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
});

/// The refusals of one listener.
pub(super) struct Refusals {
    waiting: Arc<Semaphore>,
    port: Port,
}

#[derive(Clone)]
struct Port {
    tls: Option<Arc<TlsPort>>,
    is_tls_optional: bool,
    memory: Arc<ClientMemory>,
}

impl Refusals {
    pub(super) fn new(tls: Option<Arc<TlsPort>>, is_tls_optional: bool, memory: Arc<ClientMemory>) -> Self {
        Self { waiting: Arc::new(Semaphore::new(WAITING_MAX)), port: Port { tls, is_tls_optional, memory } }
    }

    /// Never blocks.
    pub(super) fn refuse(&self, socket: Socket) {
        if let Ok(permit) = Arc::clone(&self.waiting).try_acquire_owned() {
            let port = self.port.clone();
            tokio::spawn(async move {
                _ = timeout(TOTAL_TIMEOUT, Box::pin(port.respond(socket))).await;
                drop(permit);
            });
        } else if let (Socket::Left(socket), None) = (&socket, &self.port.tls) {
            _ = socket.try_write(RESPONSE.as_bytes());
        }
    }
}

impl Port {
    /// Returns `None` if the client is gone.
    async fn respond(&self, socket: Socket) -> Option<()> {
        let mut buffer = [0; 4096];
        let mut socket = match (socket, &self.tls) {
            (Socket::Left(socket), Some(tls)) => {
                socket.peek(&mut buffer).await.ok()?;
                if self.is_tls_optional && buffer[0] != HANDSHAKE_BYTE {
                    Socket::Left(socket)
                } else {
                    Socket::Right(Box::new(handshake::accept(tls, socket, &self.memory).await?))
                }
            }
            (socket, _) => socket,
        };

        _ = timeout(REQUEST_TIMEOUT, socket.read(&mut buffer)).await;
        socket.write_all(RESPONSE.as_bytes()).await.ok()?;
        socket.shutdown().await.ok()?;
        // Unread bytes would reset the connection, and the client could lose the response.
        while socket.read(&mut buffer).await.ok()? > 0 {}
        Some(())
    }
}
