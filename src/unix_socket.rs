//! Unix sockets in the types of TCP sockets.
//!
//! Both kinds use the same system calls, so the types and the futures of a connection exist only once.
//! Only their addresses and options differ: these calls fail for a Unix socket.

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
pub(crate) async fn accept(listener: &UnixListener) -> io::Result<(TcpStream, SocketAddr)> {
    Ok((into_tcp_stream(listener.accept().await?.0)?, (Ipv4Addr::LOCALHOST, 0).into()))
}

pub(crate) fn is_unix(socket: impl AsFd) -> io::Result<bool> {
    Ok(getsockname(socket)?.address_family() == AddressFamily::UNIX)
}

fn into_tcp_stream(stream: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
}

/// The result can be passed on like other listeners. Only an [`Acceptor`] can accept its connections.
pub(crate) fn into_tcp_listener(listener: UnixListener) -> io::Result<TcpListener> {
    TcpListener::from_std(OwnedFd::from(listener.into_std()?).into())
}

/// A listener of either kind.
pub(crate) enum Acceptor {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Acceptor {
    pub(crate) fn new(listener: TcpListener) -> io::Result<Self> {
        if !is_unix(&listener)? {
            return Ok(Self::Tcp(listener));
        }
        UnixListener::from_std(OwnedFd::from(listener.into_std()?).into()).map(Self::Unix)
    }

    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => listener.accept().await,
            Self::Unix(listener) => accept(listener).await,
        }
    }
}
