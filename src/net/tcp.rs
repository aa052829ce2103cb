//! TCP sockets: their options, outgoing connections, and listeners for an address that the machine does not have yet.

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use rustix::io::Errno;
use rustix::net::sockopt;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

/// Maximum length of the accept queue. The kernel limits it to `net.core.somaxconn`. When a member
/// fails, all of its watchers connect to the others at once, and a client whose SYN is dropped
/// because the queue is full retries only after a second.
const BACKLOG: u32 = 65_535;

/// An idle connection is probed this often, and ends after [`PROBES_MAX`] probes without an answer. Otherwise,
/// a watch at a dead machine would wait for hours.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBES_MAX: u32 = 3;

/// [`connect`] has begun to try all addresses after this time, which is half of a peer's connect timeout.
const CONNECT_SPREAD: Duration = Duration::from_millis(500);

/// Connects to the address that accepts first. The caller must limit the time.
///
/// A machine that is down does not refuse a connection. So if an address is slow, the next one is tried
/// in parallel, as in RFC 8305.
pub(crate) async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let delay = CONNECT_SPREAD / addresses.len().max(1) as u32;
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the host name has no address");
    let (mut untried, mut attempts) = (addresses.iter(), FuturesUnordered::new());
    loop {
        if let Some(&address) = untried.next() {
            attempts.push(TcpStream::connect(address));
        }
        match timeout(delay, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            // A refusal shows that the host is up, which says more than an unreachable address.
            Ok(Some(Err(error))) if failure.kind() != io::ErrorKind::ConnectionRefused => failure = error,
            Ok(None) => return Err(failure),
            _ => {}
        }
    }
}

/// Configures one side of a connection that is passed on.
pub(crate) fn tune(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(stream, PROBES_MAX)?)
}

pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address)?.listen(BACKLOG)
}

/// Listens on all addresses of IPv4 and IPv6, whatever the default of the system is.
pub(crate) fn listen_on_both_families(port: u16) -> io::Result<TcpListener> {
    let address = (Ipv6Addr::UNSPECIFIED, port).into();
    let socket = new_socket(address)?;
    sockopt::set_ipv6_v6only(&socket, false)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Listens on an address that this machine may get only later, or lose for some time.
pub(crate) fn listen_in_advance(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = new_socket(address)?;
    crate::system::allow_missing_address(&socket, address.is_ipv6())?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// On a machine without IPv6, `[::]` means all addresses of IPv4.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let lacks_family = |error: &io::Error| Errno::from_io_error(error) == Some(Errno::AFNOSUPPORT);
    match new_socket(address) {
        Ok(socket) => socket.bind(address).map(|()| socket),
        Err(error) if lacks_family(&error) && address.ip() == Ipv6Addr::UNSPECIFIED => {
            bind((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        Err(error) => Err(error),
    }
}

fn new_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Without this, a restarted member cannot listen while old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_skips_silent_and_refusing_addresses() {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        // Linux ignores further connections while the queue is full, as if the machine was down.
        let silent = bind(any).unwrap().listen(0).unwrap();
        let _queued = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let (refusing, open) = (TcpSocket::new_v4().unwrap(), listen(any).unwrap());
        refusing.bind(any).unwrap();
        let addresses = [silent.local_addr(), refusing.local_addr(), open.local_addr()].map(Result::unwrap);

        assert_eq!(connect(&addresses).await.unwrap().peer_addr().unwrap(), addresses[2]);
        assert_eq!(connect(&addresses[1..2]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(connect(&[]).await.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }
}
