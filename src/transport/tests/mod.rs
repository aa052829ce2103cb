//! Tests with several transports, over real sockets.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::routing::get;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status, Streaming};

mod callers;
mod hostile;
mod links;
mod snapshots;
mod status;
mod tls;

use super::*;
use crate::proto::command::Batch;
use crate::proto::peer::peer_client::PeerClient;
use crate::proto::peer::{
    Frame, IdentifyRequest, IdentifyResponse, Identity, LeaderStatus, Receipt, Reserve, SnapshotChunk,
    SnapshotInstalled, SnapshotOffer, SnapshotProgress, peer_server,
};
use crate::proto::state::{Node, Page, Record, record::Body};
use crate::wait::{HANG, eventually, wait_for};

const CLUSTER: u64 = 0xc1;

/// No other socket gets this address, even while nothing listens there.
fn free_address() -> String {
    format!("127.0.0.1:{}", crate::process::free_port())
}

/// None of these timeouts ends a wait: the test fails as a hang first.
fn long_timeouts() -> TransportConfig {
    let long = HANG * 2;
    TransportConfig {
        connect_timeout: long,
        handshake_timeout: long,
        ping_timeout: long,
        offline_age: long,
        snapshot_stall: long,
        head_timeout: long,
        ..TransportConfig::default()
    }
}

#[derive(Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "most events are frames")]
enum Event {
    Frame(u64, Frame),
    Snapshot(u64, Bytes, Vec<Record>),
    Unreachable(u64),
    MessagesLost(u64),
    Connected(u64),
    SnapshotSent(u64, bool),
    Moved(u64, Vec<String>),
    UnverifiedClaim,
}

/// Ignores all events.
pub(super) struct IgnoringInbox;

impl Inbox for IgnoringInbox {
    fn frame(&self, _: u64, _: Frame) {}
    fn snapshot_sink(&self) -> Result<Box<dyn SnapshotSink>, String> {
        Err("no snapshots here".to_owned())
    }
    fn unreachable(&self, _: u64) {}
    fn messages_lost(&self, _: u64) {}
    fn connected(&self, _: u64) {}
    fn snapshot_sent(&self, _: u64, _: bool) {}
    fn admits(&self, _: ClaimedIdentity) -> Result<(), String> {
        Ok(())
    }
    fn known_incarnation(&self, _: u64) -> u64 {
        0
    }
    fn port_closed(&self, _: u64) {}
    fn moved(&self, _: u64, _: Vec<String>) {}
    fn called(&self, _: u64, _: u64, _: bool) {}
    fn replaced(&self, _: u64, _: bool) {}
    fn unverified_claim(&self) {}
    fn report(&self) -> oneshot::Receiver<Report> {
        oneshot::channel().1
    }
}

/// Sends every call as an event to the test.
struct Recorder {
    events: UnboundedSender<Event>,
    /// Members that are not admitted, and the reasons.
    rejected: Mutex<HashMap<u64, String>>,
    /// The recorded incarnations of members.
    incarnations: Mutex<HashMap<u64, u64>>,
    /// How often another host has asked for a report.
    reports: AtomicUsize,
    report: Mutex<Report>,
}

impl Recorder {
    fn record(&self, event: Event) {
        // The test may have ended.
        let _ = self.events.send(event);
    }
}

impl Inbox for Recorder {
    fn frame(&self, from: u64, frame: Frame) {
        self.record(Event::Frame(from, frame));
    }
    fn snapshot_sink(&self) -> Result<Box<dyn SnapshotSink>, String> {
        Ok(Box::new(MemorySink { events: self.events.clone(), records: Vec::new() }))
    }
    fn unreachable(&self, peer: u64) {
        self.record(Event::Unreachable(peer));
    }
    fn messages_lost(&self, peer: u64) {
        self.record(Event::MessagesLost(peer));
    }
    fn connected(&self, peer: u64) {
        self.record(Event::Connected(peer));
    }
    fn snapshot_sent(&self, peer: u64, ok: bool) {
        self.record(Event::SnapshotSent(peer, ok));
    }
    fn admits(&self, caller: ClaimedIdentity) -> Result<(), String> {
        lock(&self.rejected).get(&caller.member).map_or(Ok(()), |reason| Err(reason.clone()))
    }
    fn known_incarnation(&self, peer: u64) -> u64 {
        lock(&self.incarnations).get(&peer).copied().unwrap_or(0)
    }
    fn port_closed(&self, _: u64) {}
    fn moved(&self, peer: u64, urls: Vec<String>) {
        self.record(Event::Moved(peer, urls));
    }
    fn called(&self, _: u64, _: u64, _: bool) {}
    fn replaced(&self, _: u64, _: bool) {}
    fn unverified_claim(&self) {
        self.record(Event::UnverifiedClaim);
    }
    fn report(&self) -> oneshot::Receiver<Report> {
        self.reports.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        let _ = sender.send(Report { participates: true, ..lock(&self.report).clone() });
        receiver
    }
}

/// Stores records in memory.
struct MemorySink {
    events: UnboundedSender<Event>,
    records: Vec<Record>,
}

impl SnapshotSink for MemorySink {
    fn add(&mut self, records: &[Bytes]) -> Result<(), String> {
        for record in records {
            self.records.push(Record::decode(record.clone()).map_err(|error| error.to_string())?);
        }
        Ok(())
    }

    fn complete(self: Box<Self>, from: u64, raft: Bytes) -> Result<(), String> {
        let _ = self.events.send(Event::Snapshot(from, raft, self.records));
        Ok(())
    }
}

/// A member that has only a transport.
struct Member {
    transport: Transport,
    events: UnboundedReceiver<Event>,
    recorder: Arc<Recorder>,
    address: SocketAddr,
    scheme: &'static str,
}

impl Member {
    async fn start(id: u64) -> Self {
        Self::start_with(CLUSTER, id, &free_address(), long_timeouts()).await
    }

    async fn start_with(cluster_id: u64, member_id: u64, address: &str, config: TransportConfig) -> Self {
        let (socket, tls) = (TcpListener::bind(address).await.unwrap(), config.tls.clone());
        let address = socket.local_addr().unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let (sender, events) = unbounded_channel();
        let (rejected, incarnations, reports, report) = Default::default();
        let recorder = Arc::new(Recorder { events: sender, rejected, incarnations, reports, report });
        let extra = Router::new().route("/version", get(|| async { "2" }));
        let identity = PeerIdentity {
            peer_urls: vec![format!("{scheme}://{address}")],
            ..identity(cluster_id, member_id)
        };
        let listeners = vec![Listener { tls, ..Listener::from(socket) }];
        // The status is the number of questions so far.
        let questions = Arc::new(AtomicUsize::new(1));
        let status = get(async move || questions.fetch_add(1, Ordering::Relaxed).to_string());
        let status = Router::new().route(STATUS_PATH, status);
        let transport = Transport::start(identity, listeners, recorder.clone(), extra, status, config);
        Self { transport, events, recorder, address, scheme }
    }

    fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    fn identity(&self) -> PeerIdentity {
        self.transport.0.shared.identity.clone()
    }

    fn set_peers(&self, peers: &[(u64, &Member)]) {
        self.transport.set_peers(peers.iter().map(|(id, member)| (*id, vec![member.url()])).collect());
    }

    async fn next(&mut self) -> Event {
        wait_for("an event", self.events.recv()).await.expect("the recorder was dropped")
    }

    /// Waits for this event, and skips others.
    async fn expect(&mut self, event: Event) {
        wait_for(&format!("{event:?}"), async { while self.events.recv().await.unwrap() != event {} }).await;
    }

    /// Waits for the next snapshot from member a.
    async fn snapshot(&mut self) -> (Bytes, Vec<Record>) {
        loop {
            if let Event::Snapshot(0xa, raft, records) = self.next().await {
                return (raft, records);
            }
        }
    }

    /// Waits for `count` raft messages. Returns them and the number of frames.
    async fn raft(&mut self, count: usize) -> (Vec<Bytes>, usize) {
        let (mut messages, mut frames) = (Vec::new(), 0);
        while messages.len() < count {
            if let Event::Frame(_, frame) = self.next().await {
                messages.extend(frame.raft);
                frames += 1;
            }
        }
        (messages, frames)
    }

    /// Waits until the last error of the connection to `peer` contains `text`.
    async fn expect_error(&self, peer: u64, text: &str) {
        eventually(&format!("the error {text:?}"), async || {
            let error = self.transport.peer_stats()[&peer].last_error.clone().unwrap_or_default();
            if error.contains(text) { Ok(()) } else { Err(error) }
        })
        .await;
    }

    fn assert_no_events(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            assert!(matches!(event, Event::UnverifiedClaim), "{event:?}");
        }
    }
}

fn raft(messages: impl IntoIterator<Item = Bytes>) -> Outgoing {
    Outgoing { raft: messages.into_iter().collect(), ..Outgoing::default() }
}

fn numbered(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn record(size: usize) -> Record {
    let node = Node { value: vec![7; size].into(), ..Node::default() };
    Record { body: Some(Body::Page(Page { nodes: vec![node] })) }
}

/// Returns a source that produces these records for each connection.
fn source(records: Vec<Record>) -> SnapshotSource {
    Box::new(move || Box::new(records.clone().into_iter()))
}

/// Starts and connects members a and b.
async fn pair() -> (Member, Member) {
    let (mut a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    connect(&mut a, &mut b).await;
    (a, b)
}

/// Connects members a and b with each other.
async fn connect(a: &mut Member, b: &mut Member) {
    a.set_peers(&[(0xb, b)]);
    b.set_peers(&[(0xa, a)]);
    a.expect(Event::Connected(0xb)).await;
    b.expect(Event::Connected(0xa)).await;
}

async fn client(to: &Member) -> PeerClient<tonic::transport::Channel> {
    PeerClient::new(dial::dial(&to.url(), None, &long_timeouts(), Duration::ZERO).await.unwrap())
}

/// The identity of a new process of a member. Its key depends on the member id only.
pub(super) fn identity(cluster_id: u64, member_id: u64) -> PeerIdentity {
    let mut seed = [0; 32];
    seed[..8].copy_from_slice(&member_id.to_be_bytes());
    PeerIdentity {
        cluster_id,
        member_id,
        command_version: 1,
        peer_urls: Vec::new(),
        key: MemberKey::new(&seed),
        process_key: MemberKey::random(),
    }
}

/// The identity of an impostor that claims to be a member.
fn impostor(member_id: u64) -> PeerIdentity {
    PeerIdentity { member_id, ..identity(CLUSTER, 0xbad) }
}

/// Opens a connection to member b with an identity.
async fn connect_as(identity: PeerIdentity, to: &Member) -> dial::MemberConnection {
    let shared = Shared::new(identity, Arc::new(IgnoringInbox), long_timeouts());
    dial::connect(&shared, 0xb, &to.url(), false).await.unwrap()
}

/// The answer of a peer that pretends to be member b.
fn answer_as_b(request: Request<IdentifyRequest>) -> Response<IdentifyResponse> {
    let IdentifyRequest { asker, challenge, .. } = request.into_inner();
    let answer = Identity { cluster: CLUSTER, member: 0xb, asker, challenge, ..Identity::default() };
    Response::new(identity(CLUSTER, 0xb).key.sign_identity(&answer))
}
