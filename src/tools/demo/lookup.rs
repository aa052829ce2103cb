//! A name server as in `quorate dns`, and a client that asks it over UDP.

use super::clients::SERVICES;
use super::cluster::Cluster;
use super::error::Failure;
use super::wait::Wait;
use crate::tools::dns::{DEFAULT_DOMAIN, Responder, Sockets};
use crate::tools::lookup::feed;
use crate::v2_client;
use hickory_server::proto::op::{Message, Query, ResponseCode};
use hickory_server::proto::rr::{Name, RData, RecordType};
use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const QUERY_INTERVAL: Duration = Duration::from_millis(20);

/// How often a free TCP port is tried, whose number may be in use for UDP.
const BIND_ATTEMPTS: usize = 10;

/// Starts the name server on a free port.
pub(super) async fn start(cluster: &mut Cluster) -> Result<(), Failure> {
    try_start(cluster).await.map_err(|error| Failure(format!("cannot start the name server: {error}")))
}

async fn try_start(cluster: &mut Cluster) -> Result<(), Box<dyn Error>> {
    let mut sockets = Sockets::bind((Ipv4Addr::LOCALHOST, 0).into()).await;
    for _ in 1..BIND_ATTEMPTS {
        if sockets.is_err() {
            sockets = Sockets::bind((Ipv4Addr::LOCALHOST, 0).into()).await;
        }
    }
    let sockets = sockets?;
    let address = sockets.address()?;
    let urls = cluster.members.iter().map(|member| member.ports.client_url());
    let client = feed::client(v2_client::Client::builder().build(urls)?);
    let (responder, prefix) = (Responder::new(DEFAULT_DOMAIN.parse()?, address.ip()), SERVICES.parse()?);
    let state = Arc::clone(&cluster.state);
    cluster.clients.start("the name server", async move {
        let Err(error) = tokio::select! {
            ended = sockets.serve(responder.clone()) => ended,
            // Its lines would disturb the live view.
            ended = responder.follow(&client, &prefix, |_| {}) => ended,
        };
        state.fail(format!("the name server failed: {error}"));
    });
    cluster.name_server = Some(address);
    cluster.state.log(format!("a name server starts: quorate dns --prefix {SERVICES} --listen {address}"));
    Ok(())
}

/// Looks a service up until the answer is this address, or with `None` until the name is gone.
pub(super) async fn expect(
    cluster: &mut Cluster,
    service: &str,
    address: Option<&str>,
) -> Result<(), Failure> {
    let server = cluster.name_server.ok_or_else(|| Failure("there is no name server".to_owned()))?;
    let name = format!("_{service}._tcp.{DEFAULT_DOMAIN}");
    let goal = format!("the lookup of {name} returns {}", address.unwrap_or("no such name"));
    let mut wait = Wait::until(&goal);
    loop {
        match look_up(server, &name).await.map_err(|error| error.to_string()) {
            Ok(found) if found.as_deref() == address => {
                cluster
                    .state
                    .log(format!("DNS: SRV {name} -> {}", found.as_deref().unwrap_or("no such name")));
                return Ok(());
            }
            other => wait.not_yet(&cluster.state).map_err(|hang| Failure(format!("{hang}: {other:?}")))?,
        }
        cluster.wait(QUERY_INTERVAL).await?;
    }
}

/// Returns the address of the first instance, or `None` if the name does not exist.
async fn look_up(server: SocketAddr, name: &str) -> Result<Option<String>, Box<dyn Error>> {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(format!("{name}."))?, RecordType::SRV));
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.connect(server).await?;
    socket.send(&query.to_vec()?).await?;
    let mut bytes = [0; 512];
    let length = timeout(QUERY_TIMEOUT, socket.recv(&mut bytes)).await??;
    let response = Message::from_vec(&bytes[..length])?;
    let (location, address) = (response.answers.first(), response.additionals.first());
    match (response.metadata.response_code, location.map(|record| &record.data), address) {
        (ResponseCode::NXDomain, ..) => Ok(None),
        (_, Some(RData::SRV(location)), Some(address)) => {
            Ok(Some(format!("{}:{}", address.data, location.port)))
        }
        (code, ..) => Err(format!("no address: {code}").into()),
    }
}
