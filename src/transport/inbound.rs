//! The gRPC service that peers call.
//!
//! `Inbound::authenticate` verifies a caller by the headers of its request, before the body is
//! read. A stream must end when its member is removed or opens a newer stream, and when this member
//! shuts down. In these cases, `Inbound::changes` makes each stream check whether it may continue.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use axum::extract::{ConnectInfo, Extension, State};
use axum::http::HeaderMap;
use axum::middleware::Next;
use futures_util::Stream;
use futures_util::stream::unfold;
use prost::Message as _;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

use super::connections::ConnectionState;
use super::handshake::{self, Caller, status_text};
use super::logging::{LINES_PER_MINUTE, SHUTTING_DOWN, one_line};
use super::outbox::{Lane, URGENT_HEADER};
use super::peer::Peer;
use super::peers::Peers;
use super::shared::{Shared, lock};
use super::snapshot::receiver::SnapshotReceiver;
use crate::limits::LogLimit;
use crate::proto::peer::peer_server;
use crate::proto::peer::{
    Frame, IdentifyRequest, IdentifyResponse, Identity, Receipt, SnapshotChunk, SnapshotInstalled,
    SnapshotOffer, SnapshotProgress,
};

/// Upper bound of the length of `Inbound::refusals`.
const REFUSALS_MAX: usize = 64;

/// State that all incoming streams share.
pub(super) struct Inbound {
    shared: Arc<Shared>,
    peers: Arc<Peers>,
    /// Incremented to make all streams check whether they may continue.
    changes: watch::Sender<u64>,
    stopping: AtomicBool,
    /// The number of the current `Exchange` of each member and lane.
    exchanges: Mutex<HashMap<(u64, Lane), u64>>,
    next_exchange: AtomicU64,
    snapshots: Arc<SnapshotReceiver>,
    /// The last refusal of each claimed member id, so that repeated refusals are logged once.
    refusals: Mutex<HashMap<u64, String>>,
    refusal_log: LogLimit,
}

impl Inbound {
    pub(super) fn new(shared: Arc<Shared>, peers: Arc<Peers>) -> Arc<Self> {
        let snapshots = SnapshotReceiver::new(shared.clone());
        Arc::new(Self {
            shared,
            peers,
            changes: watch::Sender::new(0),
            stopping: AtomicBool::new(false),
            exchanges: Mutex::default(),
            next_exchange: AtomicU64::new(1),
            snapshots,
            refusals: Mutex::default(),
            refusal_log: LogLimit::new(LINES_PER_MINUTE),
        })
    }

    /// Makes every stream check whether it may continue.
    pub(super) fn recheck_streams(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// Ends all streams, and accepts no new ones.
    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.recheck_streams();
    }

    fn peer(&self, id: u64) -> Option<Arc<Peer>> {
        self.peers.current().get(&id).cloned()
    }

    /// Checks whether a caller may open a stream or continue it.
    fn check_admitted(&self, caller: &Caller) -> Result<(), Status> {
        if self.stopping.load(Ordering::SeqCst) {
            return Err(Status::unavailable(SHUTTING_DOWN));
        }
        let admitted = self.shared.inbox.admits(caller.claim());
        admitted.map_err(|reason| handshake::refusal(self.shared.identity.member_id, caller.member, &reason))
    }

    /// Verifies the caller of a request by its headers.
    async fn authenticate(
        &self,
        headers: &HeaderMap,
        address: SocketAddr,
        connection: &ConnectionState,
    ) -> Result<Caller, Status> {
        let metadata = MetadataMap::from_headers(headers.clone());
        let result = self.verify(&metadata, connection).await;
        match &result {
            Ok(caller) => drop(lock(&self.refusals).remove(&caller.member)),
            Err(status) => self.log_refusal(handshake::claimed_sender(&metadata), address, status),
        }
        result
    }

    async fn verify(&self, metadata: &MetadataMap, connection: &ConnectionState) -> Result<Caller, Status> {
        let caller = handshake::read(metadata, &self.shared.identity, &connection.challenge)?;
        self.check_admitted(&caller)?;
        // The inbox may admit a member slightly before it becomes a peer.
        let peer =
            self.peer(caller.member).ok_or_else(|| Status::unavailable("not ready for this member yet"))?;
        peer.verifier.verify(&caller, connection.certificate.as_deref()).await.map_err(|reason| {
            Status::unavailable(format!(
                "cannot verify that the caller is member {:x}: {reason}",
                caller.member
            ))
        })?;
        Ok(caller)
    }

    fn log_refusal(&self, from: u64, address: SocketAddr, status: &Status) {
        let reason = one_line(status.message());
        let mut refusals = lock(&self.refusals);
        if reason == SHUTTING_DOWN || refusals.get(&from) == Some(&reason) {
            return;
        }
        if refusals.len() >= REFUSALS_MAX {
            refusals.clear();
        }
        if self.refusal_log.allows() {
            tracing::warn!(%address, %reason, "refused a call to the peer port");
        }
        refusals.insert(from, reason);
    }
}

/// Middleware that rejects requests that do not come from a verified member. Their bodies are not
/// read.
pub(super) async fn require_member(
    State(inbound): State<Arc<Inbound>>,
    ConnectInfo(address): ConnectInfo<SocketAddr>,
    Extension(connection): Extension<ConnectionState>,
    mut request: axum::extract::Request,
    next: Next,
) -> axum::response::Response {
    match inbound.authenticate(request.headers(), address, &connection).await {
        // If an accepted stream ends, the caller also gives up its other connection.
        Ok(_) if !connection.claim_for_member() => Status::unavailable("too many connections").into_http(),
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(status) => status.into_http(),
    }
}

/// Returns the caller that [`require_member`] has verified, and its address.
fn caller<T>(request: &Request<T>) -> Result<(Caller, SocketAddr), Status> {
    let caller = request.extensions().get::<Caller>().cloned();
    let address = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0);
    caller.zip(address).ok_or_else(|| Status::permission_denied("the caller is not verified"))
}

/// The service that `proto/peer.proto` defines.
#[derive(Clone)]
pub(super) struct Service(pub(super) Arc<Inbound>);

#[tonic::async_trait]
impl peer_server::Peer for Service {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<Receipt, Status>> + Send>>;

    async fn exchange(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let (caller, address) = caller(&request)?;
        let lane = if request.metadata().contains_key(URGENT_HEADER) { Lane::Urgent } else { Lane::Data };
        let exchange = Exchange::new(self.0.clone(), caller, lane, address, request.into_inner());
        let receipts = unfold(Some(exchange), |exchange| async {
            let mut exchange = exchange?;
            match exchange.next_receipt().await {
                Ok(Some(receipt)) => Some((Ok(receipt), Some(exchange))),
                Ok(None) => None,
                Err(status) => Some((Err(status), None)),
            }
        });
        Ok(Response::new(Box::pin(receipts)))
    }

    async fn offer(&self, request: Request<SnapshotOffer>) -> Result<Response<SnapshotProgress>, Status> {
        let (caller, _) = caller(&request)?;
        // Ends an `Install` that is in progress.
        self.0.snapshots.begin_stream();
        self.0.recheck_streams();
        let (snapshots, id) = (self.0.snapshots.clone(), request.into_inner().snapshot);
        let progress = run_blocking(move || snapshots.progress(caller.member, id)).await?;
        Ok(Response::new(progress))
    }

    async fn install(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotInstalled>, Status> {
        let (caller, address) = caller(&request)?;
        let received = self.0.receive_snapshot(&caller, request.into_inner()).await;
        if let Err(status) = &received {
            let (peer, reason) = (format_args!("{:x}", caller.member), status_text(status));
            tracing::warn!(peer, %address, %reason, "did not receive a snapshot");
        }
        received.map(|()| Response::new(SnapshotInstalled {}))
    }

    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        let connection = request.extensions().get::<ConnectionState>().cloned();
        let connection = connection.ok_or_else(|| Status::internal("the connection has no state"))?;
        let IdentifyRequest { asker, challenge, report, cluster, member, incarnation, disputed } =
            request.into_inner();
        let Shared { identity, inbox, config, .. } = &*self.0.shared;
        let is_expected =
            [0, identity.key.fingerprint()].contains(&incarnation) && inbox.known_incarnation(asker) != 0;
        if config.retired_incarnations.contains(&incarnation) {
            // The caller is no sign of lost data. The survey that follows names it in the log.
            inbox.unverified_claim();
        } else if (cluster, member) == (identity.cluster_id, identity.member_id) && !is_expected {
            inbox.called(asker, incarnation, connection.certificate.is_some());
        }
        // Before the report, which must no longer invite the caller to give way.
        if cluster == identity.cluster_id && !disputed.is_empty() {
            inbox.disputes(asker, disputed);
        }
        let mut report = if report { inbox.report().await.ok() } else { None };
        if let Some(report) = &mut report {
            super::recovery_proofs::sign_own(report, &identity.key, identity.member_id, &identity.peer_urls);
        }
        Ok(Response::new(identity.key.sign_identity(&Identity {
            cluster: identity.cluster_id,
            member: identity.member_id,
            process: identity.process_key.fingerprint(),
            asker,
            challenge,
            connection: connection.challenge.to_vec().into(),
            report,
            peer_urls: identity.peer_urls.clone(),
            running_ns: self.0.shared.nanos(),
        })))
    }
}

/// An incoming stream of frames. Hyper polls it for receipts, and drops it at the end.
struct Exchange {
    inbound: Arc<Inbound>,
    caller: Caller,
    lane: Lane,
    number: u64,
    address: SocketAddr,
    frames: Streaming<Frame>,
    changes: watch::Receiver<u64>,
    /// The peer that sends the frames; `None` before the first check. Its statistics include this
    /// stream.
    peer: Option<Arc<Peer>>,
}

impl Exchange {
    fn new(
        inbound: Arc<Inbound>,
        caller: Caller,
        lane: Lane,
        address: SocketAddr,
        frames: Streaming<Frame>,
    ) -> Self {
        let number = inbound.next_exchange.fetch_add(1, Ordering::Relaxed);
        {
            let mut exchanges = lock(&inbound.exchanges);
            // A new stream for data may come from another process.
            exchanges.remove(&(caller.member, Lane::Urgent));
            exchanges.insert((caller.member, lane), number);
        }
        // Ends older streams of the same member.
        inbound.recheck_streams();
        let mut changes = inbound.changes.subscribe();
        // The peers may have changed since the caller was verified.
        changes.mark_changed();
        Self { inbound, caller, lane, number, address, frames, changes, peer: None }
    }

    /// Delivers frames until one asks for a receipt. Returns `None` at the end of the stream.
    async fn next_receipt(&mut self) -> Result<Option<Receipt>, Status> {
        loop {
            tokio::select! {
                biased;
                _ = self.changes.changed() => self.recheck()?,
                frame = self.frames.message() => match frame {
                    Ok(Some(frame)) => {
                        let probe = frame.probe;
                        self.deliver(frame);
                        if probe != 0 {
                            return Ok(Some(Receipt { probe }));
                        }
                    }
                    Ok(None) => return Ok(None),
                    Err(status) => {
                        self.log_error(&status);
                        return Err(status);
                    }
                },
            }
        }
    }

    /// Checks whether this stream may continue, and updates `peer`.
    fn recheck(&mut self) -> Result<(), Status> {
        let member = self.caller.member;
        if lock(&self.inbound.exchanges).get(&(member, self.lane)) != Some(&self.number) {
            return Err(Status::aborted("a newer stream of the same member replaces this one"));
        }
        self.inbound.check_admitted(&self.caller)?;
        let peer = self.inbound.peer(member);
        if peer.as_ref().map(Arc::as_ptr) != self.peer.as_ref().map(Arc::as_ptr) {
            self.set_peer(peer);
        }
        Ok(())
    }

    fn set_peer(&mut self, peer: Option<Arc<Peer>>) {
        if let Some(peer) = &peer {
            peer.counters.inbound_opened(self.caller.version.clone());
            peer.on_incoming_stream();
        }
        if let Some(before) = std::mem::replace(&mut self.peer, peer) {
            before.counters.inbound_closed();
        }
    }

    fn deliver(&self, frame: Frame) {
        if let Some(peer) = &self.peer {
            peer.counters.frames_in.fetch_add(1, Ordering::Relaxed);
            peer.counters.bytes_in.fetch_add(frame.encoded_len() as u64, Ordering::Relaxed);
        }
        self.inbound.shared.inbox.frame(self.caller.member, frame);
    }

    /// Logs lost connections at level debug, and invalid frames as warnings.
    fn log_error(&self, status: &Status) {
        let reason = status_text(status);
        let (peer, address) = (format_args!("{:x}", self.caller.member), self.address);
        if matches!(status.code(), Code::Cancelled | Code::Unavailable | Code::Unknown) {
            tracing::debug!(peer, %address, %reason, "the stream of a peer ended");
        } else {
            tracing::warn!(peer, %address, %reason, "closed the stream of a peer that sent an invalid frame");
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let mut exchanges = lock(&self.inbound.exchanges);
        if exchanges.get(&(self.caller.member, self.lane)) == Some(&self.number) {
            exchanges.remove(&(self.caller.member, self.lane));
        }
        if let Some(peer) = &self.peer {
            peer.counters.inbound_closed();
        }
    }
}

impl Inbound {
    async fn receive_snapshot(
        &self,
        caller: &Caller,
        mut chunks: Streaming<SnapshotChunk>,
    ) -> Result<(), Status> {
        let stream = self.snapshots.begin_stream();
        self.recheck_streams();
        let mut changes = self.changes.subscribe();
        changes.mark_changed();
        let mut snapshot = None;
        loop {
            let chunk = tokio::select! {
                biased;
                _ = changes.changed() => {
                    self.snapshots.check_current(stream)?;
                    self.check_admitted(caller)?;
                    continue;
                }
                chunk = timeout(self.shared.config.snapshot_stall, chunks.message()) => chunk,
            };
            let (snapshots, from) = (self.snapshots.clone(), caller.member);
            match chunk {
                Ok(Ok(Some(chunk))) => {
                    snapshot = Some((from, chunk.snapshot));
                    // Store the chunk before reading the next one, so that a fast sender has to
                    // wait for the disk.
                    if run_blocking(move || snapshots.add(stream, from, chunk)).await? {
                        crash_point!("snapshot.received");
                        return Ok(());
                    }
                    crash_point!("snapshot.receiving");
                }
                Ok(Ok(None)) => {
                    if let Some(id) = snapshot {
                        run_blocking(move || {
                            snapshots.discard(id);
                            Ok(())
                        })
                        .await?;
                    }
                    return Err(Status::data_loss("the snapshot is broken: it ends before its tail"));
                }
                Ok(Err(status)) => return Err(status),
                Err(_) => return Err(Status::deadline_exceeded("the snapshot makes no progress")),
            }
        }
    }
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let result = tokio::task::spawn_blocking(crate::logging::in_span(work)).await;
    result.unwrap_or_else(|error| Err(Status::aborted(format!("a blocking task failed: {error}"))))
}
