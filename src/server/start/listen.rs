//! The sockets that a member listens on.

use crate::net::tcp;
use crate::server::StartError;
use crate::server::config::HttpUrl;
use crate::tls::{Listener, TlsPort};
use ipnet::IpNet;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use tokio::net::{TcpListener, UnixListener, UnixStream, lookup_host};

/// Keeps the ports of a daemon open while it replaces its member by a forwarder. Meanwhile, new connections wait in
/// the kernel. Dropping this value lets the ports close.
#[derive(Debug, Default)]
pub(crate) struct KeptPorts {
    /// The sockets of the previous start that this one has not taken yet, with their addresses.
    previous: Vec<(String, OwnedFd)>,
    current: Vec<(String, OwnedFd)>,
}

impl KeptPorts {
    /// Offers the open sockets to a new start.
    pub(crate) fn begin_start(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    /// Returns the socket that the previous start had for this address, or else the result of `bind`.
    async fn open(
        &mut self,
        address: &str,
        bind: impl Future<Output = io::Result<impl AsFd>>,
    ) -> io::Result<OwnedFd> {
        let socket = match self.previous.iter().position(|(known, _)| known == address) {
            Some(at) => self.previous.remove(at).1,
            None => bind.await?.as_fd().try_clone_to_owned()?,
        };
        self.current.push((address.to_owned(), socket.try_clone()?));
        Ok(socket)
    }
}

/// Listens on all URLs. `tls` is for those with `https`. `what` is `clients` or `peers`, for messages.
/// [`Config::client_listen_fallback`] describes `fallback`. With `like_etcd`, 0.0.0.0 also covers IPv6.
///
/// [`Config::client_listen_fallback`]: crate::server::config::Config::client_listen_fallback
pub(crate) async fn listen(
    urls: &[HttpUrl],
    fallback: bool,
    like_etcd: bool,
    tls: Option<&Arc<TlsPort>>,
    what: &'static str,
    kept: &mut KeptPorts,
) -> Result<Vec<Listener>, StartError> {
    let mut listeners = Vec::new();
    for url in urls {
        let address = url.listen_address();
        let listener =
            |socket| Listener { tls: tls.filter(|_| url.is_https()).cloned(), ..Listener::from(socket) };
        let bound = if url.is_socket() {
            kept.open(&address, bind_socket(&address)).await
        } else {
            // Another URL with the same port may be meant for IPv6.
            let is_alone = urls.iter().filter(|other| other.port() == url.port()).count() == 1;
            let is_everywhere = address.starts_with("[::]:") || like_etcd && address.starts_with("0.0.0.0:");
            kept.open(&address, bind(&address, is_alone && is_everywhere)).await
        };
        match bound.and_then(|socket| TcpListener::from_std(socket.into())) {
            Ok(socket) => listeners.push(listener(socket)),
            // Released versions ignore such a URL.
            Err(error) if url.is_socket() && urls.iter().any(|other| !other.is_socket()) => {
                tracing::warn!("cannot listen for {what} on {url}: {error}");
            }
            Err(error) if fallback && error.kind() == io::ErrorKind::AddrNotAvailable => {
                let everywhere = url.on_all_interfaces().listen_address();
                tracing::warn!(
                    "this machine does not have the address {address}, so the member listens for {what} on all \
                     interfaces until it gets that address"
                );
                // This socket is not kept, because it must close when the address appears.
                return match bind(&everywhere, everywhere.starts_with("[::]:")).await {
                    Ok(socket) => {
                        let wanted = wanted_addresses(&socket, url, urls).await;
                        Ok(vec![Listener { wanted, ..listener(socket) }])
                    }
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

/// Listens for containers at the addresses of their bridges, with the scheme and the port of `like`.
pub(crate) async fn listen_on_bridges(
    bridges: &[IpNet],
    like: &HttpUrl,
    tls: Option<&Arc<TlsPort>>,
    kept: &mut KeptPorts,
) -> Result<Vec<Listener>, StartError> {
    let mut listeners = Vec::new();
    for bridge in bridges {
        let address = SocketAddr::new(bridge.addr(), like.port());
        let bound = kept.open(&address.to_string(), async { tcp::listen_in_advance(address) }).await;
        let socket = bound.and_then(|socket| TcpListener::from_std(socket.into()));
        let socket = socket.map_err(|source| StartError::Listen {
            address: address.to_string(),
            what: "containers",
            source,
        })?;
        listeners.push(Listener { tls: tls.filter(|_| like.is_https()).cloned(), ..Listener::from(socket) });
    }
    Ok(listeners)
}

/// The addresses that replace the socket for all interfaces: the `missing` one, and the others with its port.
async fn wanted_addresses(everywhere: &TcpListener, missing: &HttpUrl, urls: &[HttpUrl]) -> Vec<SocketAddr> {
    let resolve = async |url: &HttpUrl| Some(lookup_host(url.listen_address()).await.ok()?.next()?.ip());
    let (Some(first), Ok(bound)) = (resolve(missing).await, everywhere.local_addr()) else {
        return Vec::new();
    };
    let mut all = vec![first];
    for url in urls.iter().filter(|url| url.port() == missing.port()) {
        all.extend(resolve(url).await.filter(|ip| !all.contains(ip)));
    }
    all.into_iter().map(|ip| SocketAddr::new(ip, bound.port())).collect()
}

/// Listens for clients on URLs with `unix:`, or with `unixs:` and `tls`. If there are other listeners, a
/// failure only causes a warning, because released versions ignore these URLs.
pub(crate) async fn listen_on_sockets(
    urls: &[String],
    tls: Option<&Arc<TlsPort>>,
    has_others: bool,
    kept: &mut KeptPorts,
) -> Result<Vec<(UnixListener, Option<Arc<TlsPort>>)>, StartError> {
    let mut listeners = Vec::new();
    for url in urls {
        let (scheme, path) = url.split_once(':').unwrap_or_default();
        let bound = kept.open(url, bind_socket(path.strip_prefix("//").unwrap_or(path))).await;
        match bound.and_then(|socket| UnixListener::from_std(socket.into())) {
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

/// Listens on the first available address of a host name. With `covers_both`, it first tries all addresses
/// of IPv4 and IPv6.
async fn bind(address: &str, covers_both: bool) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the host name has no address");
    for address in lookup_host(address).await? {
        if covers_both && let Ok(listener) = tcp::listen_on_both_families(address.port()) {
            return Ok(listener);
        }
        match tcp::listen(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
