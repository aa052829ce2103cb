//! An attacker that is not a member, but knows all public information, such as the IDs of the
//! members.

use crate::support::cluster::Cluster;
use crate::support::wait::eventually;
use futures_util::Stream;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use prost::Message as _;
use protobuf::Message as _;
use quorate::internals::proto::command::Batch;
use quorate::internals::proto::peer::peer_client::PeerClient;
use quorate::internals::proto::peer::peer_server::{Peer, PeerServer};
use quorate::internals::proto::peer::{
    Frame, IdentifyRequest, IdentifyResponse, Identity, LeaderStatus, Receipt, SnapshotChunk,
    SnapshotInstalled, SnapshotOffer, SnapshotProgress,
};
use quorate::internals::transport::{MemberKey, PeerIdentity, sign_request};
use raft::eraftpb::{Message, MessageType};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

/// A member ID that is in no cluster.
pub const ID: u64 = 0xbad;

/// The attacker's own peer port, which records everything that members send to it.
#[derive(Clone, Default)]
pub struct PeerPort {
    pub messages: Arc<Mutex<Vec<Message>>>,
    /// Number of received snapshot records.
    pub snapshot_records: Arc<Mutex<usize>>,
    /// The cluster and member that it claims to be.
    poses_as: Arc<Mutex<(u64, u64)>>,
    /// If set, it refuses all calls with this reason.
    refusal: Arc<Mutex<Option<&'static str>>>,
    refused: Arc<AtomicUsize>,
}

impl PeerPort {
    fn check_refusal(&self) -> Result<(), Status> {
        let Some(reason) = *self.refusal.lock().unwrap() else { return Ok(()) };
        self.refused.fetch_add(1, Ordering::Relaxed);
        Err(Status::permission_denied(reason))
    }
}

#[tonic::async_trait]
impl Peer for PeerPort {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<Receipt, Status>> + Send>>;

    async fn exchange(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        self.check_refusal()?;
        let (receipts, response) = mpsc::channel(16);
        let (mut frames, received) = (request.into_inner(), self.messages.clone());
        tokio::spawn(async move {
            while let Ok(Some(frame)) = frames.message().await {
                let messages = frame.raft.iter().filter_map(|bytes| Message::parse_from_bytes(bytes).ok());
                received.lock().unwrap().extend(messages);
                if frame.probe != 0 {
                    let _ = receipts.send(Ok(Receipt { probe: frame.probe })).await;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(response))))
    }

    /// Claims to be the member that the caller looks for.
    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        self.check_refusal()?;
        let IdentifyRequest { asker, challenge, .. } = request.into_inner();
        let (cluster, member) = *self.poses_as.lock().unwrap();
        let identity = Identity { cluster, member, process: 1, asker, challenge, ..Identity::default() };
        Ok(Response::new(MemberKey::new(&[7; 32]).sign_identity(&identity)))
    }

    async fn offer(&self, _: Request<SnapshotOffer>) -> Result<Response<SnapshotProgress>, Status> {
        Ok(Response::new(SnapshotProgress::default()))
    }

    async fn install(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotInstalled>, Status> {
        let mut chunks = request.into_inner();
        while let Ok(Some(chunk)) = chunks.message().await {
            *self.snapshot_records.lock().unwrap() += chunk.records.len();
        }
        Ok(Response::new(SnapshotInstalled {}))
    }
}

pub async fn serve(listener: TcpListener, peer: impl Peer) {
    let service = TowerToHyperService::new(PeerServer::new(peer));
    while let Ok((stream, _)) = listener.accept().await {
        let server = http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(stream), service.clone()));
    }
}

/// Attacks a cluster. Methods with a parameter `from` claim to be the member with this ID. `to` is
/// an index of [`Cluster::members`].
pub struct Attacker {
    pub peer_port: PeerPort,
    pub url: String,
    /// It has a key of its own.
    identity: PeerIdentity,
    /// ID and peer URL of each member.
    members: Vec<(u64, String)>,
}

impl Attacker {
    pub async fn new(cluster: &Cluster) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let peer_port = PeerPort::default();
        tokio::spawn(serve(listener, peer_port.clone()));
        let members = cluster.members.iter().map(|member| (member.id, member.peer_url())).collect();
        let identity = PeerIdentity {
            cluster_id: cluster.id,
            member_id: ID,
            command_version: quorate::internals::replica::COMMAND_VERSION,
            peer_urls: vec![url.clone()],
            key: MemberKey::new(&[7; 32]),
            process_key: MemberKey::new(&[8; 32]),
        };
        Self { peer_port, url, identity, members }
    }

    /// From now on, its peer port claims to be the one of a member.
    pub fn pose_as(&self, member: u64) {
        *self.peer_port.poses_as.lock().unwrap() = (self.identity.cluster_id, member);
    }

    /// From now on, its peer port refuses all calls with this reason.
    pub fn refuse_calls(&self, reason: &'static str) {
        *self.peer_port.refusal.lock().unwrap() = Some(reason);
    }

    /// Waits until members have called the attacker, which refused the calls.
    pub async fn wait_for_refusals(&self, count: usize) {
        let refused = &self.peer_port.refused;
        eventually("calls of the members", async || refused.load(Ordering::Relaxed) >= count).await;
    }

    pub async fn connect(&self, to: usize) -> PeerClient<Channel> {
        PeerClient::connect(self.members[to].1.clone()).await.unwrap()
    }

    /// Creates a request for the connection of `client`, signed with the key of the attacker.
    pub async fn request<T>(
        &self,
        client: &mut PeerClient<Channel>,
        to: usize,
        from: u64,
        message: T,
    ) -> Request<T> {
        let answer = client.identify(IdentifyRequest::default()).await.unwrap().into_inner();
        let receiver = Identity::decode(answer.identity).unwrap();
        let identity = PeerIdentity { member_id: from, ..self.identity.clone() };
        let metadata = sign_request(&identity, self.members[to].0, &receiver.connection);
        Request::from_parts(metadata, tonic::Extensions::default(), message)
    }

    /// Opens a stream of frames to a member. If the member refuses the stream, the frames are lost.
    pub async fn open_stream(&self, to: usize, from: u64) -> mpsc::Sender<Frame> {
        let (sender, frames) = mpsc::channel(64);
        let mut client = self.connect(to).await;
        let request = self.request(&mut client, to, from, ReceiverStream::new(frames)).await;
        tokio::spawn(async move {
            if let Ok(response) = client.exchange(request).await {
                let mut receipts = response.into_inner();
                while let Ok(Some(_)) = receipts.message().await {}
            }
        });
        sender
    }

    /// Sends frames to all other members. Each round opens new streams, because a member could
    /// refuse the first one and accept a later one. A round takes at least 60 ms for each member.
    pub async fn send_repeatedly(&self, from: u64, rounds: usize, frame: impl Fn(usize) -> Frame) {
        for _ in 0..rounds {
            for to in (0..self.members.len()).filter(|to| self.members[*to].0 != from) {
                let stream = self.open_stream(to, from).await;
                for _ in 0..3 {
                    let _ = stream.send(frame(to)).await;
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
    }

    pub fn message(&self, kind: MessageType, to: usize, from: u64) -> Message {
        let mut message = Message { from, to: self.members[to].0, ..Message::default() };
        message.set_msg_type(kind);
        message
    }
}

pub fn frame(messages: &[Message]) -> Frame {
    let raft = messages.iter().map(|message| message.write_to_bytes().unwrap().into()).collect();
    Frame { raft, ..Frame::default() }
}

/// A frame with requests that a follower forwards to the leader.
pub fn forward(batch: Batch) -> Frame {
    Frame { forwarded: vec![batch], ..Frame::default() }
}

pub fn with_status(frame: Frame, leader_status: LeaderStatus) -> Frame {
    Frame { leader_status: Some(leader_status), ..frame }
}
