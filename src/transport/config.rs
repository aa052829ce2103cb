//! Settings of the transport. The defaults suit members in one data centre or region.

use crate::net::url::HttpUrl;
use crate::tls::{TlsPort, Tunnel};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Limits and timeouts of a [`Transport`](super::Transport).
#[derive(Clone, Debug)]
pub struct TransportConfig {
    /// For `https://` URLs of peers.
    pub tls: Option<Arc<TlsPort>>,
    /// For `http://` URLs of peers, if the cluster has a secret.
    pub secret: Option<Arc<TlsPort>>,
    /// Gets the clients that forwarders pass to this port.
    pub tunnels: Option<mpsc::Sender<Tunnel>>,
    /// The peer URLs in the settings of this member. Members that it does not list may run there.
    pub configured_urls: Vec<HttpUrl>,
    /// Earlier incarnations of this member, whose data the operator has discarded with `quorate swap back`.
    /// A peer that knows this member by one of them has that data too, so its reports and calls prove nothing.
    pub retired_incarnations: BTreeSet<u64>,
    /// A connection with TLS is replaced by a new one after this time at the latest. So a certificate
    /// must be valid for the current URLs of its member.
    pub renewal_interval: Duration,
    /// How long the connections may continue with the old certificates after a reload.
    pub reload_delay: Duration,
    /// Timeout for opening a connection, including the TLS handshake. The look-up of a name gets as long.
    /// After a slow attempt, the TLS handshake gets extra time.
    pub connect_timeout: Duration,
    /// Timeout for the answer of a peer to a handshake.
    pub handshake_timeout: Duration,
    /// The pause after the first failed attempt, and the shortest time between two attempts.
    pub backoff_min: Duration,
    /// The longest pause between two attempts.
    pub backoff_max: Duration,
    /// How often an idle connection is pinged.
    pub ping_interval: Duration,
    /// How long a ping may remain unanswered before the connection is closed.
    pub ping_timeout: Duration,
    /// The size of the queue for a connected peer, in bytes. Messages that do not fit are dropped.
    pub queue_bytes: usize,
    /// The size of the queue for a peer that is not connected, in bytes. The oldest messages are
    /// dropped first.
    pub offline_bytes: usize,
    /// How long a message is kept for a peer that is not connected. Older ones are out of date.
    pub offline_age: Duration,
    /// Upper bound of a frame with several messages, in bytes. A larger message is sent in a
    /// separate frame. The receiver can use none of the messages before the whole frame has arrived.
    pub frame_bytes: usize,
    /// The largest frame that a member accepts, in bytes. Larger messages are dropped by the
    /// sender.
    pub message_bytes: usize,
    /// Upper bound of a chunk with several snapshot records, in bytes. A larger record is sent in a
    /// separate chunk.
    pub chunk_bytes: usize,
    /// The largest snapshot that a member accepts: the sum of its encoded records, in bytes.
    pub snapshot_bytes: u64,
    /// Timeout of a snapshot without progress. The sender also applies it to a series of failed
    /// connections.
    pub snapshot_stall: Duration,
    /// Timeout for the installation of a snapshot by the peer, after all chunks have been sent. The
    /// peer gets another second for each MiB.
    pub snapshot_install_timeout: Duration,
    /// The flow control window of an HTTP/2 stream, in bytes.
    pub stream_window: u32,
    /// Upper bound of open connections to the peer port, over all listeners.
    pub connections: usize,
    /// Timeout for receiving the head of a request.
    pub head_timeout: Duration,
    /// Upper bound for sending the queues and closing the connections at shutdown.
    pub shutdown_deadline: Duration,
    /// Whether the line about a new connection also has the words of etcd.
    pub logs_like_etcd: bool,
}

impl TransportConfig {
    /// The defaults are for an election timeout of a second. A longer one means a slower network.
    pub(crate) fn new(
        tls: Option<Arc<TlsPort>>,
        secret: Option<Arc<TlsPort>>,
        election_timeout: Duration,
    ) -> Self {
        let scale = election_timeout.as_secs_f64().max(1.0);
        // TLS 1.2 adds two round trips to a connection, and the peer calls back during a handshake.
        let opening = if tls.is_some() || secret.is_some() { 2.0 * scale } else { scale };
        let base = Self::default();
        Self {
            tls,
            secret,
            connect_timeout: base.connect_timeout.mul_f64(opening),
            handshake_timeout: base.handshake_timeout.mul_f64(opening),
            ping_timeout: base.ping_timeout.mul_f64(scale),
            offline_age: base.offline_age.mul_f64(scale),
            snapshot_stall: base.snapshot_stall.mul_f64(scale),
            head_timeout: base.head_timeout.mul_f64(scale),
            ..base
        }
    }
}

impl Default for TransportConfig {
    fn default() -> Self {
        Self {
            tls: None,
            secret: None,
            tunnels: None,
            configured_urls: Vec::new(),
            retired_incarnations: BTreeSet::new(),
            renewal_interval: Duration::from_secs(3600),
            reload_delay: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(2),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            ping_interval: Duration::from_secs(2),
            ping_timeout: Duration::from_secs(3),
            queue_bytes: 64 * MIB,
            offline_bytes: 4 * MIB,
            offline_age: Duration::from_secs(1),
            frame_bytes: 128 * KIB,
            message_bytes: 64 * MIB,
            chunk_bytes: 256 * KIB,
            snapshot_bytes: 8 << 30,
            snapshot_stall: Duration::from_secs(30),
            snapshot_install_timeout: Duration::from_secs(300),
            stream_window: 4 * MIB as u32,
            connections: 512,
            head_timeout: Duration::from_secs(5),
            shutdown_deadline: Duration::from_secs(1),
            logs_like_etcd: false,
        }
    }
}
