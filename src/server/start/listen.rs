//! The sockets that a member listens on.

use crate::net::local_addresses::has_address;
use crate::net::{named_listener, resolver, tcp};
use crate::server::StartError;
use crate::server::config::{Config, HttpUrl};
use crate::tls::{Listener, TlsPort};
use ipnet::IpNet;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener, UnixStream};

/// The pause between the lookups of a name that has no address yet.
const LOOKUP_PAUSE: Duration = Duration::from_secs(1);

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

    /// Closes the sockets that this start has not taken, because its address has changed.
    pub(crate) fn end_start(&mut self) {
        self.previous.clear();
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

/// Where the URLs to listen on come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chosen {
    /// A setting names them. The machine must have their addresses.
    Directly,
    /// They follow from `-addr` or `-peer-addr`, and this flag would name others. An address may appear later, and a
    /// host name stands for all its addresses.
    ByAddress(&'static str),
}

impl Chosen {
    pub(crate) fn for_clients(config: &Config) -> Self {
        if config.listens_on_addr { Self::ByAddress("-bind-addr") } else { Self::Directly }
    }

    pub(crate) fn for_peers(config: &Config) -> Self {
        if config.listens_on_peer_addr { Self::ByAddress("-peer-bind-addr") } else { Self::Directly }
    }

    /// Says why other machines cannot reach a member that listens on these addresses of `url`.
    pub(crate) fn warning(self, url: &HttpUrl, addresses: &[SocketAddr]) -> Option<String> {
        let (Self::ByAddress(flag), Some(first)) = (self, addresses.first()) else { return None };
        let mut own = addresses.iter().map(SocketAddr::ip).filter(|ip| has_address(*ip)).peekable();
        if own.peek().is_none() {
            return Some(format!(
                "this machine does not have the address {first}, so the member waits for it. Behind NAT, it never comes: \
                 set {flag} to an address of this machine, or to 0.0.0.0 for all"
            ));
        }
        (!url.is_loopback() && own.all(|ip| ip.is_loopback())).then(|| {
            format!(
                "{} is only the loopback interface on this machine, so other machines cannot connect: correct \
                 /etc/hosts, or set {flag}",
                url.host()
            )
        })
    }
}

/// Listens on all URLs. `tls` is for those with `https`. `what` is `clients` or `peers`, for messages.
/// With `like_etcd`, 0.0.0.0 also covers IPv6.
pub(crate) async fn listen(
    urls: &[HttpUrl],
    chosen: Chosen,
    like_etcd: bool,
    tls: Option<&Arc<TlsPort>>,
    what: &'static str,
    kept: &mut KeptPorts,
) -> Result<Vec<Listener>, StartError> {
    let mut listeners: Vec<Listener> = Vec::new();
    for url in urls {
        let address = url.listen_address();
        let is_derived = chosen != Chosen::Directly;
        let may_be_missing = is_derived && !url.is_loopback() && !url.is_unspecified();
        let bound = if url.is_socket() {
            kept.open(&address, bind_socket(&address)).await
        } else if may_be_missing {
            kept.open(&address, bind_in_advance(url, chosen)).await
        } else {
            // Another URL with the same port may be meant for IPv6.
            let is_alone = urls.iter().filter(|other| other.port() == url.port()).count() == 1;
            let is_everywhere = address.starts_with("[::]:") || like_etcd && address.starts_with("0.0.0.0:");
            kept.open(&address, bind(url, is_alone && is_everywhere)).await
        };
        match bound.and_then(|socket| TcpListener::from_std(socket.into())) {
            Ok(socket) => listeners.push(Listener {
                socket,
                tls: tls.filter(|_| url.is_https()).cloned(),
                host: (may_be_missing && url.ip().is_none()).then(|| url.host().to_owned()),
            }),
            // The host name has this address too.
            Err(_) if is_derived && addresses_of(&listeners).iter().any(|own| own.to_string() == address) => {
            }
            // Several members may share a machine.
            Err(error) if is_derived && url.is_loopback() && !listeners.is_empty() => {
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

pub(in crate::server) fn addresses_of(listeners: &[Listener]) -> Vec<SocketAddr> {
    listeners.iter().filter_map(|listener| listener.socket.local_addr().ok()).collect()
}

/// Listens on an address of a host, even if this machine gets it only later. Waits until a name has one.
async fn bind_in_advance(url: &HttpUrl, chosen: Chosen) -> io::Result<TcpListener> {
    let mut is_logged = false;
    let addresses = loop {
        match named_listener::addresses(url.host(), url.port()).await {
            Ok(addresses) => break addresses,
            Err(error) if !std::mem::replace(&mut is_logged, true) => {
                tracing::warn!("{error}. The member waits for an address to listen on");
            }
            Err(_) => tokio::time::sleep(LOOKUP_PAUSE).await,
        }
    };
    if let Some(warning) = chosen.warning(url, &addresses) {
        tracing::warn!("{warning}");
    }
    let best =
        addresses.iter().min_by_key(|address| (!has_address(address.ip()), address.ip().is_loopback()));
    tcp::listen_in_advance(*best.expect("the lookup fails without an address"))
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

/// Listens for clients on URLs with `unix:`, or with `unixs:` and `tls`.
pub(crate) async fn listen_on_sockets(
    urls: &[String],
    tls: Option<&Arc<TlsPort>>,
    kept: &mut KeptPorts,
) -> Result<Vec<(UnixListener, Option<Arc<TlsPort>>)>, StartError> {
    let mut listeners = Vec::new();
    for url in urls {
        let (scheme, path) = url.split_once(':').unwrap_or_default();
        let bound = kept.open(url, bind_socket(path.strip_prefix("//").unwrap_or(path))).await;
        match bound.and_then(|socket| UnixListener::from_std(socket.into())) {
            Ok(listener) => listeners.push((listener, tls.filter(|_| scheme == "unixs").cloned())),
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
async fn bind(url: &HttpUrl, covers_both: bool) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the host name has no address");
    for address in resolver::resolve(url.listen_host(), url.port(), Duration::MAX).await? {
        if covers_both && let Ok(listener) = tcp::listen_on_both_families(address.port()) {
            return Ok(listener);
        }
        match tcp::listen(address) {
            Ok(listener) => return Ok(listener),
            // Clients that try this address first would reach another program.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
