//! The UDP and TCP sockets of `quorate dns`.
//!
//! hickory's `Server` serves only UDP here. Its TCP listener accepts any number of connections.

use super::responder::Responder;
use crate::tools::listener::accept;
use futures_util::StreamExt as _;
use hickory_server::Server;
use hickory_server::net::BufDnsStreamHandle;
use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::MessageType;
use hickory_server::server::{Request, ResponseHandle};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

/// Upper bound of the TCP connections. A process may often open only 1,024 files.
const CONNECTIONS_MAX: usize = 256;

/// How long a TCP client may take to send its next query and to read the response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Sockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Sockets {
    /// Opens the same port for both protocols.
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(address).await?;
        Ok(Self { udp: UdpSocket::bind(tcp.local_addr()?).await?, tcp })
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    /// Responds to queries until the UDP socket fails.
    pub(crate) async fn serve(self, responder: Responder) -> Result<Infallible, String> {
        let mut server = Server::new(responder.clone());
        server.register_socket(self.udp);
        let converse = |stream, peer| converse(stream, peer, responder.clone());
        tokio::select! {
            ended = server.block_until_done() => {
                Err(ended.map_or_else(|error| error.to_string(), |()| "the UDP socket is closed".to_owned()))
            }
            never = accept(self.tcp, CONNECTIONS_MAX, converse) => Ok(never),
        }
    }
}

async fn converse(mut stream: TcpStream, peer: SocketAddr, responder: Responder) {
    _ = stream.set_nodelay(true);
    while let Ok(Some(())) = timeout(EXCHANGE_TIMEOUT, exchange(&mut stream, peer, &responder)).await {}
}

/// Responds to one query. Returns `None` if the connection has ended, or the message is no query.
async fn exchange(stream: &mut TcpStream, peer: SocketAddr, responder: &Responder) -> Option<()> {
    let mut query = vec![0; stream.read_u16().await.ok()?.into()];
    stream.read_exact(&mut query).await.ok()?;
    let request = Request::from_bytes(query, peer, Protocol::Tcp).ok();
    let request = request.filter(|request| request.metadata.message_type == MessageType::Query)?;

    let (sender, mut responses) = BufDnsStreamHandle::new(peer);
    responder.respond(&request, ResponseHandle::new(peer, sender, Protocol::Tcp)).await;
    let response = responses.next().await?;
    let length = u16::try_from(response.bytes().len()).ok()?;
    stream.write_all(&[&length.to_be_bytes(), response.bytes()].concat()).await.ok()
}
