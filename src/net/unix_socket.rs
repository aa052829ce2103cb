//! Unix sockets in the types of TCP sockets.
//!
//! Both kinds use the same system calls, so the types and the futures of a connection exist only once.
//! Only their addresses and options differ: these calls fail for a Unix socket.

use crate::net::named_listener::NamedListener;
use rustix::net::{AddressFamily, getsockname};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// Connects to the socket at a path.
pub(crate) async fn connect(path: &str) -> io::Result<TcpStream> {
    into_tcp_stream(UnixStream::connect(path).await?)
}

/// Accepts a connection. The caller counts as one on the loopback interface.
async fn accept(listener: &UnixListener) -> io::Result<(TcpStream, SocketAddr)> {
    Ok((into_tcp_stream(listener.accept().await?.0)?, (Ipv4Addr::LOCALHOST, 0).into()))
}

pub(crate) fn is_unix(socket: impl AsFd) -> io::Result<bool> {
    Ok(getsockname(socket)?.address_family() == AddressFamily::UNIX)
}

fn into_tcp_stream(stream: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
}

/// A listener of either kind.
pub(crate) enum Acceptor {
    Tcp(TcpListener),
    Named(NamedListener),
    Unix(UnixListener),
}

impl Acceptor {
    /// With a `host`, it listens on all addresses of that name.
    pub(crate) fn tcp(listener: TcpListener, host: Option<String>) -> Self {
        match host.zip(listener.local_addr().ok()) {
            Some((host, address)) => Self::Named(NamedListener::new(listener, address, host)),
            None => Self::Tcp(listener),
        }
    }

    /// Like [`Self::tcp`], but the listener may be a Unix socket in the type of TCP.
    pub(crate) fn new(listener: TcpListener, host: Option<String>) -> io::Result<Self> {
        if !is_unix(&listener)? {
            return Ok(Self::tcp(listener, host));
        }
        UnixListener::from_std(OwnedFd::from(listener.into_std()?).into()).map(Self::Unix)
    }

    /// A caller with IPv4 has such an address, also at a listener for both families.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, mut address) = match self {
            Self::Tcp(listener) => listener.accept().await,
            Self::Named(listener) => listener.accept().await,
            Self::Unix(listener) => accept(listener).await,
        }?;
        address.set_ip(address.ip().to_canonical());
        Ok((stream, address))
    }
}
