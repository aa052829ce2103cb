//! The steps of a start: opens the ports, recovers the data, and starts the tasks.

use super::config::Config;
use super::error::StartError;
use super::fleet::agent::Agent;
use super::fleet::copies::Own;
use super::fleet::detour::Detour;
use super::fleet::forwarder::Forwarder;
use super::fleet::founder::Founder;
use super::fleet::shared_machine::SharedMachine;
use super::fleet::{addresses, description, door, newcomer, registration};
use super::peer_routes;
use super::port_settings::{serve_config, texts, transport_config};
use super::running::{Releases, Server};
use super::start::bootstrap::Search;
use super::start::driver::{Checked, Force, Start, Work};
use super::start::failed_disk::{self, FailedDisk};
use super::start::force_new_cluster::{self, Order};
use super::start::listen::{KeptPorts, addresses_of};
use super::start::member::RecoveredMember;
use super::start::ports::Ports;
use super::start::restore::{Backup, has_only_backup};
#[cfg(feature = "server")]
use super::start::takeover;
use super::start::way::Way;
use super::start::{advertised, follow, lone};
use super::tasks::Tasks;
use super::tls::TlsPorts;
use super::wiring::StartedMember;
use crate::frontend;
use crate::member::ServerError;
use crate::member::driver::input::DriverInput;
use crate::member::driver::thread::{CoreRuntime, register_listeners};
use crate::member::handle::{Handle, Leftovers};
use crate::member::peers::connections::Peers;
use crate::member::peers::inbox::MemberInbox;
use crate::replica::Survivors;
use crate::storage::{DataDir, Identity};
use crate::system::supervisor::Supervisor;
use crate::tls::{Listener, Tunnel};
use crate::transfer::migration;
use crate::transport::{PeerIdentity, Transport, TransportConfig};
use axum::Router;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long a stopping leader waits for the transfer of its leadership, at least.
const TRANSFER_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Further tunnels wait at the peer port, where they count towards its limits.
const TUNNELS_QUEUED_MAX: usize = 64;

/// Why a member is started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It runs as its data and its settings say.
    Run,
    /// Its cluster is full, so the daemon first forwards its clients until it has a place.
    Forward,
    /// Its disk has failed with this error, so the daemon forwards its clients before it tries again.
    AwaitDisk(String),
    /// It continues without the other members. This order is never stored, so it cannot act twice.
    Recover(Survivors),
}

impl Server {
    /// Starts a member, and blocks this thread while it reads the disk.
    ///
    /// `phase` gets a description of what the member does or waits for. It is empty until the member
    /// listens for clients. After a failure, `http` still has tasks, which keep the ports open.
    pub(super) async fn launch(
        config: Config,
        warnings: Vec<String>,
        machine: &SharedMachine,
        purpose: Purpose,
        phase: watch::Sender<String>,
        http: &mut JoinSet<()>,
        kept: &mut KeptPorts,
    ) -> Result<Self, StartError> {
        let steps = Box::pin(Self::launch_parts(config, warnings, machine, purpose, phase, http, kept));
        let panicked = |name| StartError::Thread(std::io::Error::other(ServerError::panic_of(name)));
        Supervisor::run(steps).await.map_err(panicked)?
    }

    async fn launch_parts(
        mut config: Config,
        warnings: Vec<String>,
        machine: &SharedMachine,
        purpose: Purpose,
        phase: watch::Sender<String>,
        http: &mut JoinSet<()>,
        kept: &mut KeptPorts,
    ) -> Result<Self, StartError> {
        follow::prepare(&config, machine)?;
        let mut disk = probe_disk(&config, machine, &purpose).await;
        let mut tls = check(&mut config, warnings, &mut disk).await?;
        let has_flag = config.force_new_cluster && force_new_cluster::had_flag(&config.data_dir());
        let force = match purpose {
            Purpose::Recover(_) => Force::Recovery,
            _ if has_flag => Force::LeftOver,
            _ if config.force_new_cluster => Force::Recovery,
            _ => Force::No,
        };
        let checked = Box::pin(Start::check_settings(&config, force, &tls)).await?;
        if checked.is_discarded {
            disk = FailedDisk::never();
            tls = check(&mut config, Vec::new(), &mut disk).await?;
        }

        // Listen first: a port in use is the most common mistake, and must be noticed before the
        // member registers at the discovery service.
        let ports = Ports::open(&mut config, &tls, kept).await?;
        phase.send_replace("reading the data directory".to_owned());

        // A directory in use must fail the start before it serves clients. That of an etcd stays unchanged for now.
        let way = Way::of(&config);
        let (way, locked) = match way {
            Way::TakeOver(_) => (way, None),
            _ if disk.has_problem() => (way, None),
            _ => match lock_and_choose(&config) {
                Err(error) if disk.takes(&error) => (way, None),
                chosen => chosen?,
            },
        };
        let (core_runtime, core) = CoreRuntime::new().map_err(StartError::Thread)?;
        let tasks = Tasks { set: http, stop: watch::Sender::new(false) };
        let announced = watch::Sender::new(false);
        let mut launch =
            Launch { config, tls, machine, purpose, force, checked, phase, core, announced, tasks };

        // The rest of the start may wait for long, so the client port answers health checks already.
        let jwt = super::preflight::load_jwt(&launch.config)?;
        let (serving, peer_listeners) = launch.serve_clients(ports, jwt, &way);
        let agent = Agent::new(machine, &launch.config, &launch.tls);
        if let Some((detour, agent)) = serving.detour.clone().zip(agent.clone()) {
            let (machine, config, tls) = (machine.clone(), launch.config.clone(), launch.tls.clone());
            let new_forwarder = move || Forwarder::new(&machine, &config, &tls);
            launch.tasks.spawn_until_stopped(detour.run(agent, serving.handle.clone(), new_forwarder));
        }
        let (data_dir, member, start) =
            launch.get_data((way.clone(), locked), disk, &serving, &peer_listeners, agent.as_ref()).await?;
        let start_kind = super::start_kind::StartKind::of(&way, &member);
        launch.report_leftovers(&serving.handle, has_flag)?;
        if let Some(settings) = start.first_healing_settings() {
            serving.handle.set_first_healing(settings);
        }
        let routes = launch.peer_routes(&serving.handle, &data_dir, &member, &start)?;

        let identity = member.identity.clone();
        let StartedMember { identity: peer_identity, inbox, driver, linger, peers, threads } =
            StartedMember::start(&launch.config, member, &data_dir, core_runtime, &serving.handle)?;
        peers.start(launch.start_transport(
            &serving,
            &data_dir,
            peer_listeners,
            routes,
            peer_identity,
            inbox,
        )?);
        peers.set_hints(addresses::initial_cluster(&launch.config, &serving.handle.summary().members));
        let signals = launch.start_tasks(&serving.handle, identity, start, agent, &peers, &driver);

        let Launch { config, tls, checked, mut tasks, .. } = launch;
        if let Some(urls) = checked.unanswered {
            let (handle, driver) = (serving.handle.clone(), driver.clone());
            tasks.spawn_until_stopped(lone::keep_asking(config.clone(), tls.clone(), urls, handle, driver));
        }
        Ok(Self {
            client_urls: config.advertise_client_urls.clone(),
            description: config.description(),
            transfer_timeout: config.election_timeout.max(TRANSFER_TIMEOUT_MIN),
            config: Box::new(config),
            start_kind,
            handle: serving.handle,
            announced: signals.announced,
            departing: signals.departing,
            #[cfg(feature = "server")]
            crowded_out: signals.crowded_out,
            driver,
            peers,
            linger: Some(linger),
            http: std::mem::take(tasks.set),
            front: serving.front,
            releases: Releases::default(),
            span: tracing::Span::current(),
            stop_http: tasks.stop,
            threads,
            data_dir: Some(data_dir),
            tls,
            #[cfg(feature = "v3")]
            v3: serving.v3,
        })
    }
}

/// What all phases of a start share. Its methods are the phases, in their order.
struct Launch<'a> {
    config: Config,
    tls: TlsPorts,
    machine: &'a SharedMachine,
    purpose: Purpose,
    force: Force,
    checked: Checked,
    phase: watch::Sender<String>,
    /// The runtime of the core thread.
    core: tokio::runtime::Handle,
    /// Whether the cluster knows this process.
    announced: watch::Sender<bool>,
    tasks: Tasks<'a>,
}

/// The client port, which serves before the member runs.
struct Serving {
    handle: Handle,
    front: frontend::Front,
    #[cfg(feature = "v3")]
    v3: frontend::InProcess,
    /// Serves the clients while the cluster is full.
    forwarder: Option<Arc<Forwarder>>,
    detour: Option<Arc<Detour>>,
    /// Gets the clients that forwarders pass to the peer port.
    tunnels: mpsc::Sender<Tunnel>,
}

/// The directory, its data, and the rest of the start.
type Opened = (Arc<DataDir>, RecoveredMember, Start);

/// The signals between a server and its background tasks.
struct Signals {
    announced: watch::Receiver<bool>,
    departing: CancellationToken,
    #[cfg(feature = "server")]
    crowded_out: CancellationToken,
}

impl Launch<'_> {
    /// Also returns the listeners for other members.
    fn serve_clients(
        &mut self,
        ports: Ports,
        jwt: Option<frontend::Jwt>,
        way: &Way,
    ) -> (Serving, Vec<Listener>) {
        let Self { config, tls, tasks, .. } = self;
        let forwarder = (self.purpose == Purpose::Forward).then(|| Forwarder::new(self.machine, config, tls));
        let can_forward = config.can_join_by_itself() && self.machine.lock().can_forward();
        let detour = (can_forward || forwarder.is_some()).then(|| Detour::new(forwarder.clone()));
        let mut serve_config = frontend::ServeConfig {
            diversion: detour.clone().map(|detour| detour as _),
            takes_over: matches!(way, Way::TakeOver(_)),
            core_runtime: Some(self.core.clone()),
            ..serve_config(config, tls)
        };
        serve_config.logins.jwt = jwt.map(Arc::new);
        serve_config.listeners.metrics_addresses = ports.metrics_addresses;
        serve_config.listeners.optional_tls_addresses = ports.optional_tls_addresses;
        let is_founding = matches!(way, Way::Found | Way::Seek)
            && !config.joins_listed_members()
            && config.bootstrap().is_ok();
        let handle = Handle::starting(self.phase.subscribe(), is_founding);
        #[cfg(feature = "v3")]
        let v3 = frontend::InProcess::new(handle.clone(), &serve_config);
        let front = frontend::Front::new(handle.clone(), serve_config);

        let (for_clients, for_peers) = (addresses_of(&ports.clients), addresses_of(&ports.peers));
        tasks.spawn_until_stopped(advertised::check(config.clone(), for_clients, for_peers));
        let (tunnels, arrivals) = mpsc::channel(TUNNELS_QUEUED_MAX);
        tasks.start(front.serve(ports.clients, ports.client_sockets, arrivals, tasks.stopped()));
        tasks.spawn_until_stopped(tls.clone().follow_files());
        let serving = Serving {
            handle,
            front,
            #[cfg(feature = "v3")]
            v3,
            forwarder,
            detour,
            tunnels,
        };
        (serving, ports.peers)
    }

    /// Repeats [`Self::open`] until the disk works. Fails if the locked directory is lost while the start waits.
    async fn get_data(
        &mut self,
        (mut way, mut locked): (Way, Option<DataDir>),
        mut disk: FailedDisk,
        serving: &Serving,
        peer_listeners: &[Listener],
        agent: Option<&Agent>,
    ) -> Result<Opened, StartError> {
        loop {
            if disk.has_problem() {
                let _answering = newcomer::serve(self.machine, &self.config, peer_listeners)?;
                disk.wait(&serving.handle, &self.phase).await;
                match lock_and_choose(&self.config) {
                    Err(error) if disk.takes(&error) => continue,
                    chosen => (way, locked) = chosen?,
                }
            }
            let anchor = locked.as_ref().map(|dir| Arc::clone(dir.anchor()));
            let opened = tokio::select! {
                opened = self.open(way.clone(), locked.take(), serving, peer_listeners, agent) => opened,
                lost = failed_disk::await_loss(anchor) => Err(lost.into()),
            };
            if !opened.as_ref().is_err_and(|error| disk.takes(error)) {
                return opened;
            }
        }
    }

    /// Waits for a place if the cluster is full, and opens or creates the data of the member.
    async fn open(
        &mut self,
        way: Way,
        locked: Option<DataDir>,
        serving: &Serving,
        peer_listeners: &[Listener],
        agent: Option<&Agent>,
    ) -> Result<Opened, StartError> {
        let Self { config, phase, tasks, purpose, .. } = self;
        let seeks = matches!(way, Way::Seek | Way::Restore(_));
        let is_newcomer = config.can_join_by_itself() && (seeks || *purpose == Purpose::Forward);
        let _answering =
            is_newcomer.then(|| newcomer::serve(self.machine, config, peer_listeners)).transpose()?;
        if let Some((forwarder, agent)) = serving.forwarder.clone().zip(agent) {
            follow::finish(&config.data_dir())?;
            let until_served = forwarder.await_place(agent, serving.handle.clone(), phase).await?;
            tasks.spawn_until_stopped(until_served);
        }
        Box::pin(self.open_data(way, locked, peer_listeners, agent)).await
    }

    /// Takes over from an etcd, restores a backup, recovers the member's own data, or forms a cluster. The directory of
    /// an etcd is not `locked`, because it stays unchanged until the takeover.
    #[cfg_attr(not(feature = "server"), allow(unused_variables, reason = "only the program takes over"))]
    async fn open_data(
        &mut self,
        way: Way,
        locked: Option<DataDir>,
        peer_listeners: &[Listener],
        agent: Option<&Agent>,
    ) -> Result<Opened, StartError> {
        let Self { config, tls, phase, tasks, purpose, force, checked, .. } = self;
        let mut work = Work { tls: Some(tls), search: Some(Search { tls, agent, phase }), ..Work::default() };
        let dir = match (way, locked) {
            (_, Some(dir)) if let Purpose::Recover(survivors) = purpose => {
                // A recovery never creates a member.
                super::start::bootstrap::identity_of(&dir)?;
                work.order = Some(Order::Command(survivors));
                dir
            }
            (Way::ForceNewCluster, Some(dir)) => {
                work.order = Some(Order::Flag);
                dir
            }
            (Way::Restore(file), Some(dir)) => {
                work.backup = Some(Backup::of_start(config, file)?);
                dir
            }
            (_, Some(dir)) => dir,
            #[cfg(feature = "server")]
            (Way::TakeOver(log), None) => {
                let (dir, member, lock) =
                    Box::pin(takeover::run(config, peer_listeners, tls, phase, log)).await?;
                // An etcd that was started before the takeover may still wait for the lock of its database.
                tasks.spawn_until_stopped(hold(lock));
                work.member = Some(member);
                dir
            }
            _ => unreachable!("only the program takes over, and every other start locks its directory"),
        };

        let dir = Arc::new(dir);
        let mut start = Start::load(config, *force, &dir, checked)?;
        let member = start.open(&dir, work).await?;
        #[cfg(feature = "server")]
        keep_etcd_out(config, &dir);
        note_start(config, &dir)?;
        Ok((dir, member, start))
    }

    /// Lets the status name a flag or old data that the operator should remove.
    fn report_leftovers(&mut self, handle: &Handle, has_flag: bool) -> Result<(), StartError> {
        let lost_writes = follow::finish(&self.config.data_dir())?;
        handle.set_leftovers(Leftovers { has_flag, lost_writes });
        self.tasks.spawn_until_stopped(follow::forget_deleted(self.config.data_dir(), handle.clone()));
        Ok(())
    }

    /// The routes of the peer port that are not part of the transport.
    #[cfg_attr(
        not(feature = "server"),
        allow(unused_variables, clippy::unnecessary_wraps, reason = "only the program takes over")
    )]
    fn peer_routes(
        &self,
        handle: &Handle,
        dir: &Arc<DataDir>,
        member: &RecoveredMember,
        start: &Start,
    ) -> Result<Router, StartError> {
        let routes = Router::new();
        #[cfg(feature = "server")]
        let routes = routes.merge(takeover::routes(dir, handle.clone())?);
        let founder = Founder::of_member(&self.config, &member.recovered.state)
            .or_else(|| Founder::of_restored_member(&self.config, || has_only_backup(&self.config, member)));
        let door = door::routes(
            handle.clone(),
            &self.config,
            founder,
            start.first_healing_settings().is_some(),
            self.announced.subscribe(),
        );
        Ok(routes.merge(peer_routes::routes(handle.clone())).merge(door))
    }

    /// The connections to the other members run on the core thread, beside the driver.
    #[cfg_attr(not(feature = "server"), allow(unused_variables, reason = "only the program takes over"))]
    fn start_transport(
        &self,
        serving: &Serving,
        dir: &DataDir,
        listeners: Vec<Listener>,
        routes: Router,
        identity: PeerIdentity,
        inbox: MemberInbox,
    ) -> Result<Transport, StartError> {
        let questions = peer_routes::questions(serving.front.clone(), tokio::runtime::Handle::current());
        let _core = self.core.enter();
        let listeners = register_listeners(listeners).map_err(StartError::Thread)?;
        let config = TransportConfig {
            tunnels: self.config.accepts_tunnels().then(|| serving.tunnels.clone()),
            #[cfg(feature = "server")]
            retired_incarnations: takeover::retired_incarnations(dir)?,
            ..transport_config(&self.config, &self.tls)
        };
        Ok(Transport::start(identity, listeners, Arc::new(inbox), routes, questions, config))
    }

    /// These tasks may need a leader, so the start does not wait for them.
    fn start_tasks(
        &mut self,
        handle: &Handle,
        identity: Identity,
        start: Start,
        agent: Option<Agent>,
        peers: &Peers,
        driver: &mpsc::Sender<DriverInput>,
    ) -> Signals {
        let Self { config, tasks, force, .. } = self;
        if self.machine.lock().has_served() {
            handle.end_probation();
        }

        // The entry of this member, and the token.
        let (departing, crowded_out) = (CancellationToken::new(), CancellationToken::new());
        let (announced, sender) = (self.announced.subscribe(), self.announced.clone());
        let described =
            description::keep_described(config.clone(), handle.clone(), start, sender, driver.clone());
        // The task would contradict a member that says that it stops.
        let described = departing.clone().run_until_cancelled_owned(Box::pin(described));
        tasks.spawn_until_stopped(async move {
            described.await;
        });
        let (on_replaced, replaced) = watch::channel(Vec::new());
        if let Some(service) = config.discovery_service() {
            tasks.spawn_until_stopped(registration::keep_registered(
                service,
                !config.peers.is_empty(),
                identity.incarnation,
                handle.clone(),
                on_replaced,
            ));
        }

        // Its place in the cluster.
        let (introduction, introduced) = watch::channel(BTreeMap::new());
        if let Some(agent) = agent {
            let (handle, departing, crowded_out) = (handle.clone(), departing.clone(), crowded_out.clone());
            tasks.spawn_until_stopped(async move {
                let listed = Box::pin(agent.keep_listed(&identity, &handle, &introduction));
                if departing.run_until_cancelled(listed).await.is_some() {
                    crowded_out.cancel();
                }
            });
        }
        tasks.spawn_until_stopped(migration::copy_from_etcd(handle.clone(), config.client_tls.clone()));
        tasks.close_ports_after_end(handle);
        let (peers, driver, stop) = (peers.clone(), driver.clone(), tasks.stop.subscribe());
        let own = Own { introduced, replaced, is_recovered: *force == Force::Recovery };
        tasks.start(addresses::find_members(config.clone(), handle.clone(), peers, driver, own, stop));
        Signals {
            announced,
            departing,
            #[cfg(feature = "server")]
            crowded_out,
        }
    }
}

/// Finds the mistakes that need neither a port nor the data, and loads the certificates.
async fn check(
    config: &mut Config,
    mut warnings: Vec<String>,
    disk: &mut FailedDisk,
) -> Result<TlsPorts, StartError> {
    // The warnings often explain the error, so they are logged first.
    let checked = super::preflight::check(config, &mut warnings);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    if !checked.as_ref().is_err_and(|error| disk.takes(error)) {
        checked?;
    }

    let tls = TlsPorts::open(config)?;
    if !Way::of(config).has_data() {
        Box::pin(super::start::strangers::check_listed(config, &tls)).await?;
    }
    Ok(tls)
}

/// Only the daemon of a fleet waits for the disk of its member.
async fn probe_disk(config: &Config, machine: &SharedMachine, purpose: &Purpose) -> FailedDisk {
    let can_forward = config.can_join_by_itself() && machine.lock().can_forward();
    let problem = match purpose {
        Purpose::AwaitDisk(problem) => Some(problem.clone()),
        Purpose::Run if can_forward && Way::of(config) == Way::Resume => None,
        _ => return FailedDisk::never(),
    };
    FailedDisk::probe(config.data_dir(), problem, config.election_timeout).await
}

/// Another process may change the directory until this one has its lock, so the choice comes second.
fn lock_and_choose(config: &Config) -> Result<(Way, Option<DataDir>), StartError> {
    let dir = DataDir::open_with_wal(&config.data_dir(), config.wal_dir.as_deref())?;
    Ok(match Way::of(config) {
        way @ Way::TakeOver(_) => (way, None),
        way => (way, Some(dir)),
    })
}

/// Updates the small files of a member whose data is open.
fn note_start(config: &Config, dir: &DataDir) -> Result<(), StartError> {
    let own_urls = texts(&[&config.advertise_client_urls[..], &config.listen_client_urls[..]].concat());
    crate::storage::Owner::save_client_urls(dir, &own_urls);
    Ok(force_new_cluster::note_start(dir, config.force_new_cluster)?)
}

#[cfg(feature = "server")]
fn keep_etcd_out(config: &Config, dir: &DataDir) {
    if let Err(error) = crate::storage::set_etcd_aside(&config.data_dir(), dir) {
        tracing::error!(
            "cannot create the file member/snap: {error}. Do not start etcd here; any files of etcd are outdated"
        );
    }
}

async fn hold(_lock: impl Send) {
    std::future::pending::<()>().await;
}
