//! The TLS handshake of a client.

use crate::frontend::shared::client_memory::ClientMemory;
use crate::tls::{SecureStream, TlsPort};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// Upper bound of the memory that rustls needs for the messages of a handshake, in bytes.
const HANDSHAKE_BYTES: usize = 64 * 1024;

/// An unfinished handshake counts as a slow client after this time. A network that is fast enough to
/// exhaust the memory earlier would exhaust the processors first.
const GRACE: Duration = Duration::from_millis(500);

/// Waits for the handshake. Returns `None` if it failed, or if slow clients need too much memory.
pub(super) async fn accept(
    tls: &TlsPort,
    socket: TcpStream,
    memory: &Arc<ClientMemory>,
) -> Option<SecureStream> {
    let mut handshake = pin!(tls.accept(socket));
    if let Ok(result) = tokio::time::timeout(GRACE, handshake.as_mut()).await {
        return result.ok();
    }
    let mut waits = memory.wait(HANDSHAKE_BYTES);
    tokio::select! {
        result = handshake => result.ok(),
        () = waits.lost() => None,
    }
}
