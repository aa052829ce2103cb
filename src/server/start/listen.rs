//! The sockets that a member listens on.

use crate::server::StartError;
use crate::server::config::HttpUrl;
use crate::tls::{Listener, TlsPort};
use crate::unix_socket;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixStream, lookup_host};

/// Maximum length of the accept queue. The kernel limits it to `net.core.somaxconn`. When a member
/// fails, all of its watchers connect to the others at once, and a client whose SYN is dropped
/// because the queue is full retries only after a second.
const BACKLOG: u32 = 65_535;

/// Listens on all URLs. `tls` is for those with `https`. `what` is `clients` or `peers`, for messages.
/// [`Config::client_listen_fallback`] describes `fallback`.
///
/// [`Config::client_listen_fallback`]: crate::server::config::Config::client_listen_fallback
pub(crate) async fn listen(
    urls: &[HttpUrl],
    fallback: bool,
    tls: Option<&Arc<TlsPort>>,
    what: &'static str,
) -> Result<Vec<Listener>, StartError> {
    let mut listeners = Vec::new();
    for url in urls {
        let address = url.listen_address();
        let listener = |socket| Listener { socket, tls: tls.filter(|_| url.is_https()).cloned() };
        let bound = if url.is_socket() {
            bind_socket(&address).await.and_then(unix_socket::into_tcp_listener)
        } else {
            bind(&address).await
        };
        match bound {
            Ok(socket) => listeners.push(listener(socket)),
            // Released versions ignore such a URL.
            Err(error) if url.is_socket() && urls.iter().any(|other| !other.is_socket()) => {
                tracing::warn!("cannot listen for {what} on {url}: {error}");
            }
            Err(error) if fallback && error.kind() == io::ErrorKind::AddrNotAvailable => {
                let everywhere = url.on_all_interfaces().listen_address();
                tracing::warn!(
                    "this machine does not have the address {address}, so the member listens for {what} on all \
                     interfaces"
                );
                return match bind(&everywhere).await {
                    Ok(socket) => Ok(vec![listener(socket)]),
                    Err(source) => Err(StartError::Listen { address: everywhere, what, source }),
                };
            }
            Err(error) if fallback && url.is_loopback() && !listeners.is_empty() => {
                tracing::warn!(
                    "cannot listen for {what} on {address}: {error}. Programs on this machine must use another \
                     address of this member"
                );
            }
            Err(source) => return Err(StartError::Listen { address, what, source }),
        }
    }
    Ok(listeners)
}

/// Listens for clients on URLs with `unix:`, or with `unixs:` and `tls`. If there are other listeners, a
/// failure only causes a warning, because released versions ignore these URLs.
pub(crate) async fn listen_on_sockets(
    urls: &[String],
    tls: Option<&Arc<TlsPort>>,
    has_others: bool,
) -> Result<Vec<(UnixListener, Option<Arc<TlsPort>>)>, StartError> {
    let mut listeners = Vec::new();
    for url in urls {
        let (scheme, path) = url.split_once(':').unwrap_or_default();
        match bind_socket(path.strip_prefix("//").unwrap_or(path)).await {
            Ok(listener) => listeners.push((listener, tls.filter(|_| scheme == "unixs").cloned())),
            Err(error) if has_others => tracing::warn!("cannot listen for clients on {url}: {error}"),
            Err(source) => return Err(StartError::Listen { address: url.clone(), what: "clients", source }),
        }
    }
    Ok(listeners)
}

/// Replaces the socket of a process that has ended, but no other file.
async fn bind_socket(path: &str) -> io::Result<UnixListener> {
    if std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket())
        && UnixStream::connect(path)
            .await
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

/// Listens on the first available address of a host name.
async fn bind(address: &str) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the host name has no address");
    for address in lookup_host(address).await? {
        match bind_one(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn bind_one(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Without this, a restarted member cannot listen while old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
