//! A Byzantine follower: it has the address and the key of a member, and sends false reports about the cluster.

use crate::attacks::attacker::serve;
use crate::support::cluster::Cluster;
use futures_util::stream::Empty;
use prost::Message as _;
use quorate::internals::proto::peer::peer_client::PeerClient;
use quorate::internals::proto::peer::peer_server::Peer;
use quorate::internals::proto::peer::{
    Frame, IdentifyRequest, IdentifyResponse, Identity, Receipt, Report, SnapshotChunk, SnapshotInstalled,
    SnapshotOffer, SnapshotProgress,
};
use quorate::internals::storage::DataDir;
use quorate::internals::transport::MemberKey;
use std::collections::BTreeMap;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tonic::{Request, Response, Status, Streaming};

/// Falsifies the report for the member with this ID. Before that, it is the member's own report.
pub type Falsify = fn(&mut Report, u64);

/// Claims that the member was removed.
pub fn report_removal(report: &mut Report, asker: u64) {
    let membership = report.membership.get_or_insert_default();
    membership.members.retain(|member| member.id != asker);
    membership.removed.push(asker);
}

/// Claims that the member's state differs.
pub fn report_different_state(report: &mut Report, _: u64) {
    for digest in &mut report.digests {
        digest.digest ^= 1;
    }
}

#[derive(Clone)]
pub struct ByzantineFollower {
    id: u64,
    cluster: u64,
    falsify: Falsify,
    peer_urls: BTreeMap<u64, String>,
    key: MemberKey,
}

impl ByzantineFollower {
    /// Replaces a stopped member: listens on its peer port.
    pub async fn replace(cluster: &Cluster, at: usize, falsify: Falsify) -> JoinHandle<()> {
        let peer_urls = cluster.members.iter().map(|member| (member.id, member.peer_url())).collect();
        let replaced = &cluster.members[at];
        let listener = TcpListener::bind(("127.0.0.1", replaced.peer_port())).await.unwrap();
        let data_dir = DataDir::open(&replaced.config.data_dir()).unwrap();
        let key = MemberKey::new(&data_dir.identity().unwrap().unwrap().key.0);
        let follower = Self { id: replaced.id, cluster: cluster.id, falsify, peer_urls, key };
        tokio::spawn(serve(listener, follower))
    }
}

#[tonic::async_trait]
impl Peer for ByzantineFollower {
    type ExchangeStream = Empty<Result<Receipt, Status>>;

    async fn exchange(&self, _: Request<Streaming<Frame>>) -> Result<Response<Self::ExchangeStream>, Status> {
        Err(Status::unavailable("not implemented by this test"))
    }

    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        let IdentifyRequest { asker, challenge, .. } = request.into_inner();
        let url = self.peer_urls.get(&asker).ok_or_else(|| Status::not_found("unknown member"))?;
        let client = PeerClient::connect(url.clone()).await;
        let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = IdentifyRequest { report: true, ..IdentifyRequest::default() };
        let answer = client.identify(request).await?.into_inner().identity;
        let answer = Identity::decode(answer).map_err(|error| Status::internal(error.to_string()))?;
        let mut report = answer.report.unwrap_or_default();
        report.participates = true;
        (self.falsify)(&mut report, asker);
        let (cluster, member, report) = (self.cluster, self.id, Some(report));
        let identity = Identity { cluster, member, asker, challenge, report, ..Identity::default() };
        Ok(Response::new(self.key.sign_identity(&identity)))
    }

    async fn offer(&self, _: Request<SnapshotOffer>) -> Result<Response<SnapshotProgress>, Status> {
        Err(Status::unavailable("not implemented by this test"))
    }

    async fn install(
        &self,
        _: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotInstalled>, Status> {
        Err(Status::unavailable("not implemented by this test"))
    }
}
