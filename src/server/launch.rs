//! The steps of a start: opens the ports, recovers the data, and starts the tasks.

use super::addresses;
use super::config::{Config, HttpUrl};
use super::error::StartError;
use super::memory::{self, client_memory_bytes};
use super::peer_routes;
use super::running::{DRAIN_TIMEOUT, Releases, Server};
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
use crate::member::core::thread::{CoreRuntime, register_listeners};
use crate::member::handle::Handle;
use crate::member::peers::clocks::ClockComparison;
use crate::member::peers::inbox::MemberInbox;
use crate::replica::COMMAND_VERSION;
use crate::storage::DataDir;
use crate::tls::Listener;
use crate::transfer::migration;
use crate::transport::{MemberKey, PeerIdentity, Transport, TransportConfig};
use axum::Router;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::Instrument as _;

/// How long a stopping leader waits for the transfer of its leadership, at least.
const TRANSFER_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// etcd's default of `--warning-unary-request-duration`.
const SLOW_CALL: Duration = Duration::from_millis(300);

/// Replaces longer times, which would overflow an `Instant`.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Updates the small files of a member whose data is open.
fn note_start(config: &Config, dir: &DataDir) -> Result<(), StartError> {
    let own_urls = texts(&[&config.advertise_client_urls[..], &config.listen_client_urls[..]].concat());
    crate::storage::Owner::save_client_urls(dir, &own_urls);
    Ok(super::start::force_new_cluster::note_start(dir, config.force_new_cluster)?)
}

#[cfg(feature = "server")]
fn keep_etcd_out(config: &Config, dir: &DataDir, may_be_older: bool) {
    if let Err(error) = crate::storage::set_etcd_aside(&config.data_dir(), dir, may_be_older) {
        tracing::error!(
            "cannot create the file member/snap: {error}. Do not start etcd here; any files of etcd are outdated"
        );
    }
}

async fn hold(_lock: impl Send) {
    std::future::pending::<()>().await;
}

impl Server {
    /// Starts a member, and blocks this thread while it reads the disk.
    ///
    /// `phase` gets a description of what the member does or waits for. It is empty until the member
    /// listens for clients. After a failure, `http` still has tasks, which keep the ports open.
    pub(super) async fn launch(
        mut config: Config,
        mut warnings: Vec<String>,
        phase: watch::Sender<String>,
        http: &mut JoinSet<()>,
    ) -> Result<Self, StartError> {
        let checked = super::preflight::check(&mut config, &mut warnings);
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        checked?;
        let tls = TlsPorts::open(&config)?;
        if !bootstrap::has_data(&config) {
            Box::pin(super::start::strangers::check_listed(&config, &tls)).await?;
        }
        // Listen first: a port in use is the most common mistake, and must be noticed before the
        // member registers at the discovery service.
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
        let serve_config = frontend::ServeConfig {
            metrics_addresses,
            optional_tls_addresses,
            takes_over: locked.is_none(),
            core_runtime: Some(core.1.clone()),
            ..serve_config(&config, &tls)
        };
        let mut stop = stopped.clone();
        let shutdown = async move {
            let _ = stop.wait_for(|stop| *stop).await;
        };
        let handle = Handle::starting(phase.subscribe(), bootstrap::is_founding(&config));
        #[cfg(feature = "v3")]
        let v3 = frontend::InProcess::new(handle.clone(), &serve_config);
        let front = frontend::Front::new(handle.clone(), serve_config);
        http.spawn(front.serve(client_listeners, sockets, shutdown).in_current_span());
        http.spawn(until_stopped(tls.clone().follow_files(), stopped.clone()));

        #[cfg(feature = "server")]
        let is_restart = crate::storage::has_member(&config.data_dir());
        #[cfg(feature = "server")]
        let taken = Box::pin(takeover::run(&config, &peer_listeners, &tls, &phase)).await?;
        #[cfg(not(feature = "server"))]
        let taken = None::<(_, _, ())>;
        let (data_dir, member) = if let Some((data_dir, member, lock)) = taken {
            http.spawn(until_stopped(hold(lock), stopped.clone()));
            (data_dir, member)
        } else {
            let data_dir = locked.map_or_else(open, Ok)?;
            let member = match restore_in_place(&config, &data_dir)? {
                Some(restored) => restored,
                None => bootstrap::open(&config, &data_dir, &tls, &phase).await?,
            };
            (data_dir, member)
        };
        let data_dir = Arc::new(data_dir);
        #[cfg(feature = "server")]
        keep_etcd_out(
            &config,
            &data_dir,
            is_restart && member.recovered.state.enabled_version < crate::replica::LIMITS_VERSION,
        );
        note_start(&config, &data_dir)?;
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
            transport_config.snapshot_bytes = transport_config.snapshot_bytes.max(memory::available(&config));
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
        let (member, stop) = (handle.clone(), stop_http.clone());
        let close_ports = async move {
            member.ended().await;
            stop.send_replace(true);
        };
        http.spawn(until_stopped(close_ports, stopped.clone()));
        let (peers, driver) = (started.peers.clone(), started.driver.clone());
        let transfer_timeout = config.election_timeout.max(TRANSFER_TIMEOUT_MIN);
        http.spawn(addresses::find_members(config, handle.clone(), peers, driver, stopped).in_current_span());
        Ok(Self {
            handle,
            client_urls,
            announced,
            driver: started.driver,
            peers: started.peers,
            linger: Some(started.linger),
            http: std::mem::take(http),
            front,
            releases: Releases::default(),
            span: tracing::Span::current(),
            stop_http,
            threads: started.threads,
            data_dir: Some(data_dir),
            tls,
            transfer_timeout,
            #[cfg(feature = "v3")]
            v3,
        })
    }
}

fn serve_config(config: &Config, tls: &TlsPorts) -> frontend::ServeConfig {
    frontend::ServeConfig {
        max_body_bytes: config.max_request_bytes,
        client_memory_bytes: client_memory_bytes(config),
        cors: config.cors.clone(),
        host_whitelist: config.host_whitelist.clone(),
        web_editing: config.web_editing,
        strict_reads: config.strict_reads,
        auth_guest: config.auth_guest,
        enable_v2: config.enable_v2,
        enable_gateway: config.enable_grpc_gateway,
        report_v3: config.report_v3,
        is_etcd3: config.is_etcd3,
        slow_call: config.is_etcd3.then(|| config.slow_request.unwrap_or(SLOW_CALL)),
        needs_stable_peers: config.is_etcd3 && config.strict_reconfig_check,
        auth_token_ttl: config.auth_token_ttl.min(FOREVER),
        // `preflight` has warned about an error.
        jwt: config
            .jwt_options
            .as_deref()
            .and_then(|options| frontend::Jwt::load(options).ok())
            .map(Arc::new),
        max_streams: config.max_streams,
        ping_interval: config.grpc_keepalive_interval.min(FOREVER),
        ping_timeout: config.grpc_keepalive_timeout.min(FOREVER),
        max_txn_ops: config.max_txn_ops,
        watch_progress_interval: config.watch_progress_interval,
        election_timeout: config.election_timeout,
        tls_ports: tls.all().map(|(name, port)| (name, Arc::clone(port))).collect(),
        client_tls: config.client_tls.clone(),
        certified_users: config.client_cert_auth,
        max_connections_per_address: config.max_connections_per_address,
        client_urls: texts(&[&config.listen_client_urls[..], &config.advertise_client_urls[..]].concat()),
        request_timeout: config.request_timeout(),
        shutdown_grace: DRAIN_TIMEOUT,
        ..frontend::ServeConfig::default()
    }
}

fn addresses_of(listeners: &[Listener]) -> Vec<SocketAddr> {
    listeners.iter().filter_map(|listener| listener.socket.local_addr().ok()).collect()
}

/// Runs a task until the member stops.
fn until_stopped(
    task: impl Future<Output = ()>,
    mut stopped: watch::Receiver<bool>,
) -> impl Future<Output = ()> {
    let limited = async move {
        tokio::select! {
            () = task => {}
            _ = stopped.wait_for(|stop| *stop) => {}
        }
    };
    limited.in_current_span()
}

fn texts(urls: &[HttpUrl]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}
