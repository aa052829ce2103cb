//! Listens on the addresses of a host name, and on no others, also when they change.

use super::{resolver, tcp};
use crate::system::supervisor;
use futures_util::future::select_all;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The pause between two lookups of the name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

type Sockets = BTreeMap<SocketAddr, Arc<TcpListener>>;

/// A socket for each present address of a name. While the lookup fails, the sockets stay.
pub(crate) struct NamedListener {
    sockets: watch::Receiver<Sockets>,
    _lookups: JoinSet<()>,
}

impl NamedListener {
    /// `first` listens on `address`, which is one of those of `host`.
    pub(crate) fn new(first: TcpListener, address: SocketAddr, host: String) -> Self {
        let first = (address, Arc::new(first));
        let (sender, sockets) = watch::channel(Sockets::from([first.clone()]));
        let mut lookups = JoinSet::new();
        lookups.spawn(supervisor::task("lookups", follow(host, first, sender)));
        Self { sockets, _lookups: lookups }
    }

    /// Is cancel safe.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let mut changes = self.sockets.clone();
        loop {
            let sockets = changes.borrow_and_update().clone();
            let accepted = select_all(sockets.values().map(|socket| Box::pin(socket.accept())));
            tokio::select! {
                (accepted, ..) = accepted => return accepted,
                Ok(()) = changes.changed() => {}
            }
        }
    }
}

/// The addresses of a name on which a member may listen. A name server must not be able to open all interfaces.
pub(crate) async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let mut addresses = resolver::resolve(host, port, Duration::MAX).await?;
    addresses.retain(|address| !address.ip().is_unspecified());
    if addresses.is_empty() { Err(io::Error::other(format!("{host} has no address"))) } else { Ok(addresses) }
}

/// The `first` socket stays open while it is unused, because the daemon keeps a duplicate of it anyway.
async fn follow(host: String, first: (SocketAddr, Arc<TcpListener>), sender: watch::Sender<Sockets>) {
    let mut logged = BTreeSet::new();
    loop {
        let mut known = sender.borrow().clone();
        known.extend([first.clone()]);
        let mut next = Sockets::new();
        for address in addresses(&host, first.0.port()).await.unwrap_or_default() {
            match known.remove(&address).map_or_else(|| tcp::listen_in_advance(address).map(Arc::new), Ok) {
                Ok(socket) => _ = next.insert(address, socket),
                Err(error) if !next.contains_key(&address) && logged.insert(address) => {
                    tracing::warn!("cannot listen on {address}, which is an address of {host}: {error}");
                }
                Err(_) => {}
            }
        }
        if !next.is_empty() && !next.keys().eq(sender.borrow().keys()) {
            tracing::info!(addresses = ?next.keys().collect::<Vec<_>>(), "listening on the addresses of {host}");
            sender.send_replace(next);
        }
        drop(known);
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
}
