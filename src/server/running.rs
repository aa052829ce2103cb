//! Starts and stops a member.

use super::addresses;
use super::config::{Config, HttpUrl};
use super::error::{ServerError, StartError};
use super::memory::{self, client_memory_bytes};
use super::peer_routes;
use super::start::bootstrap;
use super::start::listen::{listen, listen_on_sockets};
use super::start::restore::restore_in_place;
use super::start::saved_data::etcd_log_to_take_over;
#[cfg(feature = "server")]
use super::start::takeover;
use super::tls::TlsPorts;
use super::wiring::StartedMember;
use crate::frontend;
use crate::limits::LogLimit;
use crate::member::Status;
use crate::member::core::input::DriverInput;
use crate::member::core::thread::{CoreRuntime, register_listeners};
use crate::member::handle::Handle;
use crate::member::peers::clocks::ClockComparison;
use crate::member::peers::connections::Peers;
use crate::member::peers::inbox::MemberInbox;
use crate::replica::{COMMAND_VERSION, Input};
use crate::storage::DataDir;
use crate::tls::Listener;
use crate::transfer::migration;
use crate::transport::{MemberKey, PeerIdentity, Transport, TransportConfig};
use axum::Router;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long a stopping member waits for requests in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a stopping leader waits for the transfer of its leadership, at least.
const TRANSFER_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// etcd's default of `--warning-unary-request-duration`.
const SLOW_CALL: Duration = Duration::from_millis(300);

/// A running member of a cluster.
///
/// The member serves clients on the tokio runtime that calls [`Server::start`], and starts threads
/// for the consensus core and the disk. [`Server::shutdown`] stops it gracefully. Dropping it stops
/// it too, but does not wait until it has stopped.
///
/// The member listens on two ports: for clients that use HTTP, and for other members. By default,
/// only programs on the same machine can reach them. Everybody who can reach the port for clients can
/// change all keys, unless the cluster has users.
///
/// # Examples
///
/// A single member, for example in a test:
///
/// ```
/// use quorate::{Config, Server};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let dir = tempfile::tempdir()?;
/// let config = Config::new("test", dir.path())
///     .client_url(("127.0.0.1", 0)) // any free port
///     .peer_url(("127.0.0.1", 0));
/// let server = Server::start(config).await?;
/// let client = server.client();
///
/// client.set("/services/web", "10.0.0.7:80").await?;
/// assert_eq!(client.get("/services/web").await?.value, "10.0.0.7:80");
///
/// server.shutdown().await?;
/// # Ok(())
/// # }
/// ```
///
/// Three members in one process. The cluster continues when one of them stops:
///
/// ```
/// use quorate::{Config, Server};
///
/// # fn free_port() -> std::io::Result<u16> {
/// #     Ok(std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
/// # }
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let dir = dir.path();
/// # let ports = [free_port()?, free_port()?, free_port()?];
/// let cluster = [
///     ("n1", ("127.0.0.1", ports[0])),
///     ("n2", ("127.0.0.1", ports[1])),
///     ("n3", ("127.0.0.1", ports[2])),
/// ];
/// let mut servers = Vec::new();
/// for (name, peer_url) in cluster {
///     let config = Config::new(name, dir.join(name))
///         .client_url(("127.0.0.1", 0))
///         .peer_url(peer_url)
///         .initial_cluster(cluster);
///     servers.push(Server::start(config).await?);
/// }
/// for server in &servers {
///     server.ready().await?;
/// }
///
/// servers[0].client().set("/config/limit", "100").await?;
/// let leaving = servers.remove(0);
/// leaving.shutdown().await?;
/// assert_eq!(servers[1].client().get("/config/limit").await?.value, "100");
/// # Ok(())
/// # }
/// ```
pub struct Server {
    handle: Handle,
    client_urls: Vec<HttpUrl>,
    /// Whether the cluster has applied the announcement of this process.
    announced: watch::Receiver<bool>,
    driver: mpsc::Sender<DriverInput>,
    peers: Peers,
    /// Keeps the connections to the peers running until the last messages are sent.
    linger: Option<oneshot::Sender<()>>,
    http: JoinSet<()>,
    stop_http: watch::Sender<bool>,
    /// The result of the driver; `None` while it runs.
    ended: watch::Receiver<Option<Result<(), String>>>,
    /// Cancelled when this member knows that it was removed.
    left: CancellationToken,
    threads: Vec<JoinHandle<()>>,
    /// Keeps the directory locked until every thread has ended.
    data_dir: Option<Arc<DataDir>>,
    tls: TlsPorts,
    transfer_timeout: Duration,
    /// The v3 services for [`Server::client`].
    #[cfg(feature = "v3")]
    pub(crate) v3: frontend::InProcess,
}

impl Server {
    /// Starts a member. If its data directory is empty, the member creates or joins a cluster.
    /// Otherwise, it continues with this data.
    ///
    /// Returns when the member listens for clients. With a discovery service, this is after all
    /// members have registered. Use [`Server::ready`] to wait until the member accepts writes.
    ///
    /// # Errors
    /// The reason why the member cannot start. No thread of it is left running, and the start can
    /// be repeated with the same data directory.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let warnings = config.warnings();
        Self::start_with(config, warnings, watch::Sender::new(String::new())).await
    }

    /// Like [`Server::start`]. `phase` gets a description of what the member does or waits for. It is
    /// empty until the member listens for clients.
    pub(super) async fn start_with(
        mut config: Config,
        mut warnings: Vec<String>,
        phase: watch::Sender<String>,
    ) -> Result<Self, StartError> {
        let checked = super::preflight::check(&mut config, &mut warnings);
        for warning in warnings {
            let ignored = config.ignored_numbers.iter().find(|ignored| ignored.warning == warning);
            let (flag, flag_value) = ignored.map(|ignored| (ignored.flag, ignored.value)).unzip();
            tracing::warn!(flag, flag_value, "{warning}");
        }
        checked?;
        // Listen first: a port in use is the most common mistake, and must be noticed before the
        // member registers at the discovery service.
        let tls = TlsPorts::open(&config)?;
        let (urls, fallback) = (config.client_sockets(), config.client_listen_fallback);
        let mut client_listeners = listen(&urls, fallback, tls.clients.as_ref(), "clients").await?;
        let sockets =
            listen_on_sockets(&config.listen_client_sockets, tls.clients.as_ref(), !urls.is_empty()).await?;
        let bound = addresses_of(&client_listeners).into_iter().zip(&urls);
        let optional_tls_addresses =
            bound.filter_map(|(address, url)| config.has_both_schemes(url).then_some(address)).collect();
        let (urls, fallback) = (&config.listen_peer_urls, config.peer_listen_fallback);
        let peer_listeners = listen(urls, fallback, tls.members.as_ref(), "peers").await?;
        config.set_ports(&addresses_of(&client_listeners), &addresses_of(&peer_listeners));
        let metrics_listeners =
            listen(&config.listen_metrics_urls, false, tls.clients.as_ref(), "metrics").await?;
        let metrics_addresses = addresses_of(&metrics_listeners);
        client_listeners.extend(metrics_listeners);
        let client_urls = config.advertise_client_urls.clone();
        phase.send_replace("reading the data directory".to_owned());
        // A directory in use must fail the start before it serves clients. That of an etcd stays unchanged for now.
        let open = || DataDir::open_with_wal(&config.data_dir(), config.wal_dir.as_deref());
        let locked = etcd_log_to_take_over(&config).is_none().then(open).transpose()?;
        let core = CoreRuntime::new().map_err(StartError::Thread)?;

        let (stop_http, stopped) = watch::channel(false);
        let mut http = JoinSet::new();
        let serve_config = frontend::ServeConfig {
            max_body_bytes: config.max_request_bytes,
            client_memory_bytes: client_memory_bytes(),
            cors: config.cors.clone(),
            host_whitelist: config.host_whitelist.clone(),
            web_editing: config.web_editing,
            strict_reads: config.strict_reads,
            auth_guest: config.auth_guest,
            enable_v2: config.enable_v2,
            report_v3: config.report_v3,
            is_etcd3: config.is_etcd3,
            slow_call: config.is_etcd3.then(|| config.slow_request.unwrap_or(SLOW_CALL)),
            needs_stable_peers: config.is_etcd3 && config.strict_reconfig_check,
            auth_token_ttl: config.auth_token_ttl,
            // The checks above have warned about an error.
            jwt: config
                .jwt_options
                .as_deref()
                .and_then(|options| frontend::Jwt::load(options).ok())
                .map(Arc::new),
            max_streams: config.max_streams,
            ping_interval: config.grpc_keepalive_interval,
            ping_timeout: config.grpc_keepalive_timeout,
            max_txn_ops: config.max_txn_ops,
            watch_progress_interval: config.watch_progress_interval,
            election_timeout: config.election_timeout,
            metrics_addresses,
            optional_tls_addresses,
            tls_ports: tls.all().map(|(name, port)| (name, Arc::clone(port))).collect(),
            client_tls: config.client_tls.clone(),
            certified_users: config.client_cert_auth,
            max_connections_per_address: config.max_connections_per_address,
            client_urls: texts(&[&config.listen_client_urls[..], &config.advertise_client_urls[..]].concat()),
            request_timeout: config.request_timeout(),
            shutdown_grace: DRAIN_TIMEOUT,
            core_runtime: Some(core.1.clone()),
            ..frontend::ServeConfig::default()
        };
        let mut stop = stopped.clone();
        let shutdown = async move {
            let _ = stop.wait_for(|stop| *stop).await;
        };
        let handle = Handle::starting(phase.subscribe(), bootstrap::is_founding(&config));
        #[cfg(feature = "v3")]
        let v3 = frontend::InProcess::new(handle.clone(), &serve_config);
        http.spawn(frontend::serve_with_sockets(
            client_listeners,
            sockets,
            handle.clone(),
            serve_config,
            shutdown,
        ));
        http.spawn(until_stopped(tls.clone().follow_files(), stopped.clone()));

        #[cfg(feature = "server")]
        if let Some(lock) = Box::pin(takeover::run(&config, &peer_listeners, &tls, &phase)).await? {
            let hold = async move {
                let _lock = lock;
                std::future::pending::<()>().await;
            };
            http.spawn(until_stopped(hold, stopped.clone()));
        }
        let data_dir = Arc::new(locked.map_or_else(open, Ok)?);
        let member = match restore_in_place(&config, &data_dir)? {
            Some(restored) => restored,
            None => bootstrap::open(&config, &data_dir, &tls, &phase).await?,
        };
        let own_urls = texts(&[&client_urls[..], &config.listen_client_urls[..]].concat());
        crate::storage::Owner::save_client_urls(&data_dir, &own_urls);
        let routes = Router::new();
        #[cfg(feature = "server")]
        let routes = routes.merge(takeover::routes(&data_dir, handle.clone())?);
        let started = StartedMember::start(&config, member, &data_dir, core, &handle)?;
        let identity = PeerIdentity {
            cluster_id: started.cluster_id,
            member_id: started.member_id,
            command_version: COMMAND_VERSION,
            peer_urls: texts(&config.initial_advertise_peer_urls),
            key: started.key,
            process_key: MemberKey::random(),
        };
        let inbox = MemberInbox {
            snapshots: started.snapshots,
            driver: started.driver.clone(),
            roster: Arc::clone(&started.roster),
            received: started.peers.received(),
            clocks: ClockComparison::default(),
            replaced_log: LogLimit::new(1),
        };
        let routes = routes.merge(peer_routes::routes(handle.clone()));
        let transport = {
            let _core = started.core.enter();
            let listeners = register_listeners(peer_listeners).map_err(StartError::Thread)?;
            let mut transport_config = TransportConfig::new(tls.members.clone(), config.election_timeout);
            transport_config.snapshot_bytes = transport_config.snapshot_bytes.max(memory::available());
            Transport::start(identity, listeners, Arc::new(inbox), routes, transport_config)
        };
        started.peers.start(transport);
        started.peers.set_hints(addresses::initial_cluster(&config, &handle.summary().members));
        let (announced_sender, announced) = watch::channel(false);
        let (announcer, name, urls) = (handle.clone(), config.name.clone(), config.announced_client_urls());
        let announce = async move {
            announcer.announce(name, urls).await;
            announced_sender.send_replace(true);
        };
        http.spawn(until_stopped(announce, stopped.clone()));
        let copy = migration::copy_from_etcd(handle.clone(), config.client_tls.clone());
        http.spawn(until_stopped(copy, stopped.clone()));
        // Clients only leave a member whose port is closed. The request for the removal is still answered.
        let (left, stop) = (started.left.clone(), stop_http.clone());
        let close_ports = async move {
            left.cancelled().await;
            stop.send_replace(true);
        };
        http.spawn(until_stopped(close_ports, stopped.clone()));
        let (peers, driver) = (started.peers.clone(), started.driver.clone());
        let transfer_timeout = config.election_timeout.max(TRANSFER_TIMEOUT_MIN);
        http.spawn(addresses::find_members(config, handle.clone(), peers, driver, stopped));
        Ok(Self {
            handle,
            client_urls,
            announced,
            driver: started.driver,
            peers: started.peers,
            linger: Some(started.linger),
            http,
            stop_http,
            ended: started.ended,
            left: started.left,
            threads: started.threads,
            data_dir: Some(data_dir),
            tls,
            transfer_timeout,
            #[cfg(feature = "v3")]
            v3,
        })
    }

    /// The URLs that clients in other processes use to reach this member.
    #[must_use]
    pub fn client_urls(&self) -> &[HttpUrl] {
        &self.client_urls
    }

    /// Returns a handle for requests to this member.
    #[must_use]
    #[doc(hidden)] // `client` is for other programs
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Reads the TLS files again at once. The member also does this every few seconds.
    pub fn reload_certificates(&self) {
        self.tls.reload();
    }

    /// Waits until the member accepts writes: it has a leader, and the cluster knows its client
    /// URLs.
    ///
    /// # Errors
    /// The reason why the member stopped before it was ready.
    pub async fn ready(&self) -> Result<(), ServerError> {
        let mut announced = self.announced.clone();
        tokio::select! {
            Ok(_) = announced.wait_for(|announced| *announced) => Ok(()),
            ended = self.ended() => {
                let reason = if self.is_removed() { "removed from its cluster" } else { "stopped" };
                ended.and(Err(ServerError(format!("the member was {reason}"))))
            }
        }
    }

    /// Whether this member knows that it was removed from its cluster. It then closes its ports for
    /// clients, and all its requests fail.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.left.is_cancelled()
    }

    /// Waits until the member has stopped, or [was removed](Server::is_removed). Call
    /// [`Server::shutdown`] afterwards.
    ///
    /// # Errors
    /// The error that forced the member to stop, for example a failure of its disk.
    pub async fn ended(&self) -> Result<(), ServerError> {
        self.left.run_until_cancelled(self.driver_ended()).await.unwrap_or(Ok(()))
    }

    async fn driver_ended(&self) -> Result<(), ServerError> {
        let mut ended = self.ended.clone();
        let ended = ended.wait_for(Option::is_some).await;
        match ended {
            Ok(result) => result.clone().unwrap_or(Ok(())).map_err(ServerError),
            Err(_) => Err(ServerError("the core thread panicked; this log contains its message".into())),
        }
    }

    /// Stops the member: transfers leadership, finishes the requests in flight, ends the watches,
    /// and closes the files.
    ///
    /// # Errors
    /// The error that had already stopped the member.
    pub async fn shutdown(mut self) -> Result<(), ServerError> {
        self.transfer_leadership().await;
        self.stop_http.send_replace(true);
        let drained = async { while self.http.join_next().await.is_some() {} };
        // The HTTP server applies `DRAIN_TIMEOUT` itself. This longer one is for a blocked runtime.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT + Duration::from_secs(1), drained).await;
        let _ = self.driver.send(DriverInput::Stop).await;
        let result = self.driver_ended().await;
        if let Some(transport) = self.peers.take_transport() {
            Transport::clone(&transport).shutdown().await;
        }
        self.linger = None;
        let threads = std::mem::take(&mut self.threads);
        let data_dir = self.data_dir.take();
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                let _ = thread.join();
            }
            drop(data_dir);
        });
        let _ = joined.await;
        result
    }

    /// Transfers leadership to another member, if this one is the leader. Without the transfer, the
    /// cluster would accept no writes until the election timeout.
    async fn transfer_leadership(&self) {
        let is_leader = |status: &Status| status.leader == status.id;
        if !is_leader(&self.handle.status()) || self.handle.summary().members.len() < 2 {
            return;
        }
        let _ = self.driver.send(DriverInput::Replica(Input::TransferLeadership)).await;
        crash_point!("stop.transferring-leadership");
        let transferred = async {
            while is_leader(&self.handle.status()) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(self.transfer_timeout, transferred).await.is_err() {
            tracing::warn!("could not transfer leadership in time; stopping anyway");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop_http.send_replace(true);
        let _ = self.driver.try_send(DriverInput::Stop);
    }
}

fn addresses_of(listeners: &[Listener]) -> Vec<SocketAddr> {
    listeners.iter().filter_map(|listener| listener.socket.local_addr().ok()).collect()
}

/// Runs a task until the member stops.
async fn until_stopped(task: impl Future<Output = ()>, mut stopped: watch::Receiver<bool>) {
    tokio::select! {
        () = task => {}
        _ = stopped.wait_for(|stop| *stop) => {}
    }
}

fn texts(urls: &[HttpUrl]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}
