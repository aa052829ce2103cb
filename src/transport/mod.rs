//! The connections between members, on the peer port (tonic).
//!
//! Each member opens two connections to every peer, each with an
//! [`Exchange`](crate::proto::peer::peer_client::PeerClient::exchange) stream on which it sends. One is for
//! data, and one for urgent messages such as heartbeats, which would otherwise wait in the same buffers.
//! The connections to an optional peer exist only while there are messages for it (`demand`).
//! Snapshots and questions for the `status` use further connections. The same port also serves plain
//! HTTP/1.1 routes, which the caller of [`Transport::start`] provides.
//!
//! Guarantees:
//! - Raft messages arrive in the order of the calls to [`Transport::send`], and so do forwarded
//!   requests. No message is sent before both sides agree on the cluster and on their identities.
//! - No call blocks, and every queue is bounded. If messages do not fit, the transport drops them
//!   and calls [`Inbox::messages_lost`].
//! - Only verified members can send messages, see below. Other callers can only request the
//!   [identity and report](crate::proto::peer::Identity) of this member.
//! - Invalid data from a socket does not cause a panic or affect other connections.
//!
//! The transport does not guarantee delivery; raft and the sessions of `replica` resend lost
//! messages.
//!
//! # Verification
//!
//! Member ids are public, so a member proves its identity with a key:
//!
//! 1. Each data directory contains an Ed25519 key. The fingerprint of its public key is the
//!    *incarnation* of the member, which the member announces through the log when it starts.
//! 2. On each connection, the caller first sends a random challenge (`Identify`). It continues only if
//!    the answer is signed with the recorded key of the member that it wants to reach (`dial`).
//! 3. The caller signs the metadata of its requests together with random bytes that the receiver
//!    chose for this connection (`handshake`). It signs them with two keys: that of the data directory, and
//!    one that the process creates when it starts. The fingerprint of the second key is the ID of the process.
//! 4. When a process calls for the first time, the receiver looks for it at the listed address of the
//!    member (`verify`). Before a key is recorded, this is the proof of identity. Afterwards, it
//!    detects copies of a data directory, which would vote twice: only the process at the listed
//!    address is accepted.
//!
//! # Before a key is recorded
//!
//! As long as a member has not announced its key, the member is the process that answers at its listed
//! address:
//!
//! - The founding members list each other, from `-initial-cluster` or the discovery service. They record
//!   each key with the first log entries. A host at another address cannot take part, also if it calls
//!   first: the receiver looks for the caller at the listed address, and finds nobody or the real member.
//! - A member that is added later is listed by the log entry that adds it. Its key is recorded when it has
//!   copied the data. The other members call it at its listed address, and send it nothing elsewhere.
//!
//! Such a member may still move in two cases. If its ID is the fingerprint of its key, as for members from a
//! token, the ID takes the place of the record. Otherwise, the new URL must be in the receiver's own
//! `-initial-cluster`, or another member must list it ([`Transport::set_introduced`]).
//!
//! A cluster secret only decides who may connect to the port. Each member still proves its own key, so a thief
//! of the secret cannot pose as a member, and `member remove` makes a stolen key worthless.
//!
//! # Members that have moved
//!
//! If nothing at the listed address can sign with the recorded key, the receiver tries the URLs that
//! the caller names. If the calling process answers there, the member has moved. It is accepted, and
//! gets its messages at the new URLs at once. If it is still not back at its listed address after two
//! seconds, the new URLs go through the log ([`Inbox::moved`]).
//!
//! If all members have moved, none can call another one. Then they need [`Transport::set_hints`]. A hint
//! may be wrong, because the peer has to prove its identity at each URL.
//!
//! This proof alone is not enough at a URL that the cluster does not list: another host could forward it
//! from the real member, and then change the messages. So the peer also signs its own URLs, and is only
//! called at these. Listed URLs need not be among them. A member may have other names there, for example
//! while the cluster changes to TLS.
//!
//! # What this protects against
//!
//! | another host | can |
//! | --- | --- |
//! | reaches the port and knows everything public | call `Identify`, and with it raise the alarm `SPLIT`, which stops nothing, or keep old members from following a recovery |
//! | also has a certificate from the authority of the members | suspend a single voter, or the members of a cluster in which a voter has never run |
//! | is at the URL of a hint, or at a former address of a member that is no longer listed | call `Identify`, and gets no messages for that member |
//! | is at the listed address of a member that has moved | forward the connections to this member, and do everything |
//! | reads the traffic between members | read all data, but not pose as a member |
//! | changes this traffic | do everything |
//! | has a copy of a data directory | pose as its member, while the original does not answer |
//! | has the address of a member that has never announced a key | pose as this member |
//!
//! TLS prevents the attacks on the traffic. Then every caller needs a certificate for a host in the listed
//! URLs of its member, or, if the member has moved, in the URLs that it names.
//!
//! Two copies of a data directory can both be heard if some members reach only one of them, and the
//! others only the other one. Then both can vote in the same term.

mod config;
mod connections;
mod demand;
mod dial;
mod extra_time;
mod handshake;
mod inbound;
mod inbox;
mod keys;
mod logging;
mod outbox;
mod peer;
mod peers;
mod queue;
mod recovery_proofs;
mod serve;
mod shared;
mod snapshot;
mod stats;
mod status;
mod survey;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{Request, Response};
use axum::middleware::from_fn_with_state;
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub use config::TransportConfig;
pub use dial::FoundCopy;
pub(crate) use dial::find_copy;
pub(crate) use handshake::REMOVED;
pub use handshake::write as sign_request;
pub use inbox::{
    ClaimedIdentity, Inbox, Outgoing, PeerIdentity, SnapshotRecords, SnapshotSink, SnapshotSource,
};
pub use keys::MemberKey;
pub(crate) use serve::Certified;
pub use stats::{PeerStats, RoundTrips};
pub use status::StatusAnswer;
pub(crate) use status::{REQUEST_PREFIX, STATUS_PATH};
pub use survey::Survey;

use crate::proto::peer::Report;
use crate::proto::peer::peer_server::PeerServer;
use crate::system::supervisor;
use crate::tls::Listener;
use inbound::{Inbound, Service, require_member};
use outbox::Lane;
use peer::Lifecycle;
use peers::Peers;
use serve::Port;
use shared::{Shared, lock};
use snapshot::sender::SnapshotSender;
#[cfg(feature = "server")]
pub(crate) use verify::{ONE_WAY, OTHER_ADDRESS};

/// The largest request that is not a stream, in bytes.
const SMALL_REQUEST_BYTES_MAX: usize = 1024;

/// Upper bound of the size of a frame or chunk without its largest message, in bytes.
const MESSAGE_OVERHEAD: usize = 4096;

/// The connections to the other members. Clones share one transport. It ends with
/// [`Transport::shutdown`], or abruptly when the last clone is dropped.
#[derive(Clone)]
pub struct Transport(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    peers: Arc<Peers>,
    inbound: Arc<Inbound>,
    runtime: Handle,
    stop: watch::Sender<bool>,
    /// `None` after a shutdown.
    listeners: Mutex<Option<JoinSet<()>>>,
}

/// Serves only `routes`, for a member that has no identity yet. Dropping the result closes the listeners
/// and their connections.
pub(crate) fn serve_routes(listeners: Vec<Listener>, routes: Router, config: TransportConfig) -> impl Send {
    let (stop, stopped) = watch::channel(false);
    let port = Port::new(routes, config, stopped);
    (
        listeners
            .into_iter()
            .map(|listener| supervisor::task("peer-port", port.clone().serve(listener)))
            .collect::<JoinSet<()>>(),
        stop,
    )
}

impl Transport {
    /// Serves the peer protocol and the `extra` routes on `listeners` until [`Self::shutdown`].
    /// Only members may use the routes in `questions`, which answer their [`Self::status_of`] and [`Self::pass`].
    ///
    /// # Panics
    /// If it is called outside of a tokio runtime.
    pub fn start(
        identity: PeerIdentity,
        listeners: Vec<Listener>,
        inbox: Arc<dyn Inbox>,
        extra: Router,
        questions: Router,
        config: TransportConfig,
    ) -> Self {
        let shared = Arc::new(Shared::new(identity, inbox, config.clone()));
        let peers = Arc::new(Peers::new(shared.clone(), Handle::current()));
        let inbound = Inbound::new(shared.clone(), peers.clone());
        let streams = PeerServer::new(Service(inbound.clone()))
            .max_decoding_message_size(config.message_bytes.saturating_add(MESSAGE_OVERHEAD));
        let small_requests =
            PeerServer::new(Service(inbound.clone())).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX);
        let member_routes = questions
            .route_service("/quorate.peer.Peer/Offer", small_requests.clone())
            .route_service("/quorate.peer.Peer/{*method}", streams)
            .route_layer(from_fn_with_state(inbound.clone(), require_member));
        let router = extra.route_service("/quorate.peer.Peer/Identify", small_requests).merge(member_routes);
        let (stop, stopped) = watch::channel(false);
        let port = Port::new(router, config, stopped);
        let mut serving = JoinSet::new();
        for listener in listeners {
            serving.spawn(supervisor::task("peer-port", port.clone().serve(listener)));
        }
        let listeners = Mutex::new(Some(serving));
        Self(Arc::new(Inner { shared, peers, inbound, runtime: Handle::current(), stop, listeners }))
    }

    /// Sets the peers and their URLs (`http://host:port` or `https://host:port`), and closes the streams of other members.
    /// This member itself is ignored.
    pub fn set_peers(&self, peers: BTreeMap<u64, Vec<String>>) {
        self.set_peers_with_optional(peers, &BTreeSet::new());
    }

    /// Like [`Self::set_peers`], but connects to the `optional` peers only while there are messages for them.
    pub fn set_peers_with_optional(&self, peers: BTreeMap<u64, Vec<String>>, optional: &BTreeSet<u64>) {
        self.0.peers.set(peers, optional);
        self.0.inbound.recheck_streams();
    }

    /// Sets further URLs at which peers may be, by member id. They may be wrong. The transport tries them
    /// after the listed ones.
    pub fn set_hints(&self, urls: BTreeMap<u64, Vec<String>>) {
        self.0.peers.set_hints(urls);
    }

    /// Sets the URLs that another member lists for the peers, by member id. Unlike a hint, such a URL counts for a
    /// peer whose key is not recorded yet, so the caller must have authenticated that member.
    pub fn set_introduced(&self, urls: &BTreeMap<u64, Vec<String>>) {
        self.0.peers.set_introduced(urls);
    }

    /// Looks for another process with the data of this member.
    pub async fn find_copy(&self, urls: &[String]) -> Option<FoundCopy> {
        let shared = &self.0.shared;
        dial::find_copy(&shared.identity, shared.nanos(), &shared.config, urls).await
    }

    /// Asks a peer for its status. Any number of calls causes only a few connections per second.
    ///
    /// # Errors
    /// The reason why the peer has not answered.
    pub async fn status_of(&self, id: u64) -> StatusAnswer {
        let peer = self.0.peers.current().get(&id).cloned().ok_or("this member does not list it")?;
        peer.questions.status(&peer.verifier, self.0.shared.config.handshake_timeout).await
    }

    /// Passes the request of a client to a peer, and returns its whole response.
    ///
    /// # Errors
    /// The reason why the peer has not answered.
    pub async fn pass(&self, id: u64, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let peer = self.0.peers.current().get(&id).cloned().ok_or("this member does not list it")?;
        peer.questions.pass(&peer.verifier, request).await
    }

    /// Queues messages for a peer. Does nothing if `to` is not a peer. Never blocks.
    pub fn send(&self, to: u64, outgoing: Outgoing) {
        if let Some(peer) = self.0.peers.current().get(&to) {
            peer.send(Lane::Data, outgoing);
        }
    }

    /// Like [`Self::send`], for small messages that may overtake the others.
    pub fn send_urgent(&self, to: u64, outgoing: Outgoing) {
        if let Some(peer) = self.0.peers.current().get(&to) {
            peer.send(Lane::Urgent, outgoing);
        }
    }

    /// Starts to send a snapshot to a peer. `raft` is the encoded MsgSnapshot.
    ///
    /// Aborts an earlier snapshot for the same peer. `Inbox::snapshot_sent` is not called for the
    /// aborted one.
    pub fn send_snapshot(&self, to: u64, raft: Bytes, source: SnapshotSource) {
        let shared = self.0.shared.clone();
        let Some(peer) = self.0.peers.current().get(&to).cloned() else {
            shared.inbox.snapshot_sent(to, false);
            return;
        };
        peer.snapshot.replace(|| {
            let sender = SnapshotSender::new(shared.clone(), to, peer.verifier.clone(), raft, source);
            let sending = async move {
                let result = sender.run().await;
                if let Err(reason) = &result {
                    tracing::warn!(peer = format_args!("{to:x}"), %reason, "could not send a snapshot");
                }
                crash_point!("snapshot.sent");
                shared.inbox.snapshot_sent(to, result.is_ok());
            };
            self.0.runtime.spawn(supervisor::task("send-snapshot", sending)).abort_handle()
        });
    }

    /// Aborts the snapshot for a peer. `Inbox::snapshot_sent` is not called for it.
    pub fn stop_snapshot(&self, to: u64) {
        if let Some(peer) = self.0.peers.current().get(&to) {
            peer.snapshot.abort();
        }
    }

    /// Aborts all snapshots, because this member is not the leader any more. `Inbox::snapshot_sent`
    /// is not called for them.
    pub fn stop_snapshots(&self) {
        for peer in self.0.peers.current().values() {
            peer.snapshot.abort();
        }
    }

    /// Traffic with each peer that is not optional.
    pub fn peer_stats(&self) -> BTreeMap<u64, PeerStats> {
        let peers = self.0.peers.current();
        peers.values().filter(|peer| !peer.demand.is_optional()).map(|peer| (peer.id, peer.stats())).collect()
    }

    /// Asks peers for their view of the cluster.
    ///
    /// Calls `on_reports` when all have answered or failed. If that takes longer than 250 ms, also calls it
    /// at that time, and after each later report about a recovery. Its second argument is true in the last call.
    pub fn request_reports(
        &self,
        asked: &Survey,
        on_reports: impl Fn(Vec<(u64, Report)>, bool) + Send + 'static,
    ) {
        let current = self.0.peers.current();
        let peers = asked.members.iter().filter_map(|id| current.get(id).cloned()).collect();
        let survey = survey::run(self.0.shared.clone(), peers, asked.asks_settings, on_reports);
        self.0.runtime.spawn(supervisor::task("survey", survey));
    }

    /// Sends the queued messages, closes all connections, and frees the ports. Aborts the remaining
    /// connections after `TransportConfig::shutdown_deadline`.
    pub async fn shutdown(self) {
        let Some(mut listeners) = lock(&self.0.listeners).take() else { return };
        let Some((peers, mut sending)) = self.0.peers.close() else { return };
        let half = self.0.shared.config.shutdown_deadline / 2;
        for peer in &peers {
            peer.end(Lifecycle::Draining);
        }
        let drained = timeout(half, async { while sending.join_next().await.is_some() {} }).await;
        if drained.is_err() {
            tracing::info!("could not send all queued messages before the shutdown");
        }
        for peer in &peers {
            peer.end(Lifecycle::Stopped);
        }
        self.0.inbound.stop();
        self.0.stop.send_replace(true);
        let closed = timeout(half, async { while listeners.join_next().await.is_some() {} }).await;
        if closed.is_err() {
            tracing::info!("aborting open connections to the peer port");
        }
        sending.shutdown().await;
        listeners.shutdown().await;
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Transport").field("identity", &self.0.shared.identity).finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Dropping the `JoinSet`s aborts the tasks, but HTTP/2 may keep some streams open.
        if let Some((peers, _tasks)) = self.peers.close() {
            for peer in &peers {
                peer.end(Lifecycle::Stopped);
            }
        }
        self.inbound.stop();
    }
}
