//! The listener: accepts connections, limits their number, and shuts them down.

use super::connection;
use super::refusal::Refusals;
use super::slots::Slots;
use crate::frontend::shared::affinity::CoreRuntime;
use crate::frontend::shared::app::App;
use crate::frontend::shared::config::ServeConfig;
use crate::frontend::shared::state::{Client, ServerState};
use crate::limits::LogLimit;
use crate::member::Handle;
use crate::net::unix_socket::Acceptor;
use crate::tls::{Listener, Socket, TlsPort, Tunnel};
use ipnet::IpNet;
use rustix::process::{Resource, getrlimit};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::sync::{mpsc, watch};

/// File descriptors that clients cannot use. They are for files and for connections with other
/// members.
const RESERVED_DESCRIPTORS: u64 = 1024;

/// Maximum number of connections to a port for metrics. It has its own slots, so that health checks
/// succeed when clients have taken all others.
const MONITORS_MAX: u32 = 64;

/// Serves clients on all listeners until `shutdown` is ready. Then it stops accepting connections,
/// ends watches, waits for requests in flight for at most [`Timeouts::shutdown_grace`](crate::frontend::Timeouts::shutdown_grace), and
/// returns. Needs a tokio runtime with timers and I/O.
pub fn serve(
    listeners: Vec<Listener>,
    member: Handle,
    config: ServeConfig,
    shutdown: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    serve_with_sockets(listeners, Vec::new(), None, Arc::new(App::new(member, config)), shutdown)
}

/// Where clients connect.
struct Source {
    entrance: Entrance,
    /// Only for TCP.
    address: Option<SocketAddr>,
    tls: Option<Arc<TlsPort>>,
}

impl Source {
    fn tcp(Listener { socket, tls, host }: Listener) -> Self {
        Self { address: socket.local_addr().ok(), entrance: Entrance::Own(Acceptor::tcp(socket, host)), tls }
    }

    fn unix((socket, tls): (UnixListener, Option<Arc<TlsPort>>)) -> Self {
        Self { address: None, entrance: Entrance::Own(Acceptor::Unix(socket)), tls }
    }

    fn tunnels(tunnels: mpsc::Receiver<Tunnel>) -> Self {
        Self { address: None, entrance: Entrance::PeerPort(tunnels), tls: None }
    }
}

enum Entrance {
    Own(Acceptor),
    PeerPort(mpsc::Receiver<Tunnel>),
}

impl Entrance {
    async fn accept(&mut self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Own(acceptor) => {
                acceptor.accept().await.map(|(socket, address)| (Socket::Left(socket), address))
            }
            Self::PeerPort(tunnels) => {
                let Some((mut stream, address)) = tunnels.recv().await else {
                    return std::future::pending().await;
                };
                stream.reregister()?;
                Ok((Socket::Right(stream), address))
            }
        }
    }
}

/// Like [`serve`], also on Unix sockets and for the clients of forwarders.
pub(crate) fn serve_with_sockets(
    listeners: Vec<Listener>,
    sockets: Vec<(UnixListener, Option<Arc<TlsPort>>)>,
    tunnels: Option<mpsc::Receiver<Tunnel>>,
    app: Arc<App>,
    shutdown: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    let mut listeners: Vec<_> =
        listeners.into_iter().map(Source::tcp).chain(sockets.into_iter().map(Source::unix)).collect();
    listeners.extend(tunnels.map(Source::tunnels));
    let config = &app.config;
    let grace = config.timeouts.shutdown_grace;
    let connections = connections_max(config);
    let per_address = config.limits.max_connections_per_address.unwrap_or(connections);
    let slots = Arc::new(Slots::new(connections, per_address, config.timeouts.header_timeout));
    let core = config.core_runtime.clone().map(|runtime| CoreRuntime::new(runtime, app.member.clone()));
    let (closing, calls) = (Arc::clone(&app.closing), app.shutdown.clone());
    async move {
        let (state, server) = watch::channel(ServerState::Running);
        {
            let accepting =
                listeners.iter_mut().map(|listener| accept(listener, &app, &slots, &server, core.as_ref()));
            let accepting = futures_util::future::join_all(accepting);
            let diverting = async {
                while let Some(diversion) = &app.config.diversion {
                    diversion.next_beginning().await;
                    slots.close_all();
                }
            };
            let accepting = Box::pin(futures_util::future::join3(
                accepting,
                app.forwarder.observe(&app.member),
                diverting,
            ));
            let shutdown = pin!(shutdown);
            futures_util::future::select(accepting, shutdown).await;
        }
        drop((listeners, app));
        closing.store(true, Ordering::Relaxed);
        calls.cancel();
        state.send_replace(ServerState::Draining);
        if tokio::time::timeout(grace, slots.all_free()).await.is_err() {
            let connections = slots.taken();
            tracing::info!(connections, "aborting client connections whose requests did not end in time");
            state.send_replace(ServerState::Aborting);
        }
    }
}

/// Maximum number of connections. It leaves [`RESERVED_DESCRIPTORS`], or half of all descriptors if
/// that is less, because the log needs one for each new file.
fn connections_max(config: &ServeConfig) -> u32 {
    let Some(descriptors) = getrlimit(Resource::Nofile).current else { return config.limits.max_connections };
    let available = (descriptors / 2).max(descriptors.saturating_sub(RESERVED_DESCRIPTORS));
    // A connection that is passed on needs a second descriptor.
    let forwards = config.diversion.as_ref().is_some_and(|diversion| diversion.is_well().is_some());
    let available = if forwards { available / 2 } else { available };
    let available = u32::try_from(available).unwrap_or(u32::MAX);
    if available < config.limits.max_connections {
        tracing::info!(connections = available, "the limit of open files also limits client connections");
    }
    available.min(config.limits.max_connections)
}

/// Accepts connections in an endless loop.
async fn accept(
    listener: &mut Source,
    app: &Arc<App>,
    slots: &Arc<Slots>,
    server: &watch::Receiver<ServerState>,
    core: Option<&CoreRuntime>,
) {
    let log_limit = LogLimit::new(1);
    let Source { entrance, address: own, tls } = listener;
    let uses_unix_socket = matches!(entrance, Entrance::Own(Acceptor::Unix(_)));
    let is_in = |addresses: &[_]| own.is_some_and(|own| addresses.contains(&own));
    let is_monitor = is_in(&app.config.listeners.metrics_addresses);
    let is_tls_optional = is_in(&app.config.listeners.optional_tls_addresses);
    let is_at = |bridge: &IpNet| !is_monitor && own.is_some_and(|own| own.ip() == bridge.addr());
    let bridges = &app.config.listeners.container_bridges;
    let is_at_bridge = bridges.iter().any(is_at);
    let own_slots = is_monitor
        .then(|| Arc::new(Slots::new(MONITORS_MAX, MONITORS_MAX, app.config.timeouts.header_timeout)));
    let slots = own_slots.as_ref().unwrap_or(slots);
    let refusals = Refusals::new(tls.clone(), is_tls_optional, Arc::clone(&app.client_memory));
    loop {
        let (socket, address) = match entrance.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                pause_after(&error).await;
                continue;
            }
        };
        // Linux accepts packets for each of its addresses on every interface. Containers on all bridges
        // may use this one, because Docker's `host-gateway` is always the default bridge.
        if is_at_bridge && !bridges.iter().any(|bridge| bridge.contains(&address.ip())) {
            if log_limit.allows() {
                tracing::warn!(%address, "refused a client from outside the networks in -container-bridges");
            }
            continue;
        }
        match slots.take(address.ip()) {
            Ok(slot) => {
                let (app, server) = (Arc::clone(app), server.clone());
                let client = (
                    socket,
                    Client { uses_unix_socket, is_monitor, ..Client::plain(address.ip()) },
                    tls.clone(),
                );
                let connection =
                    |affinity| connection::serve(client, is_tls_optional, app, slot, server, affinity);
                match core {
                    Some(core) => core.spawn(connection),
                    None => _ = tokio::spawn(connection(Arc::default())),
                }
            }
            Err(full) => {
                if log_limit.allows() {
                    tracing::warn!(%address, ?full, "refused a client, because there are too many connections");
                }
                refusals.refuse(socket);
            }
        }
    }
}

/// Waits before the next attempt to accept, unless the error concerns a single connection. If the
/// process has no file descriptors or memory left, an immediate retry would fail again.
async fn pause_after(error: &io::Error) {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    const PAUSE: Duration = Duration::from_millis(100);
    if matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted) {
        return;
    }
    tracing::warn!(%error, "cannot accept client connections");
    tokio::time::sleep(PAUSE).await;
}
