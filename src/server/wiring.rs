//! Creates the parts of a member, connects them, and starts their threads. The sockets are opened
//! by `launch`.

use super::StartError;
use super::config::Config;
use super::memory::{self, LOG_HELD_BYTES};
use super::start::member::RecoveredMember;
use super::start::quota::quota_bytes;
use super::start::{bootstrap, keyless};
use crate::limits::LogLimit;
use crate::member::alarms::Alarms;
use crate::member::disk::background::BackgroundThread;
use crate::member::disk::checkpoint_plan::{CheckpointPlan, CheckpointPolicy};
use crate::member::disk::log_reader::{Convert, LogReader};
use crate::member::disk::log_thread::{DiskJob, LogThread};
use crate::member::disk::monitor::{DiskMonitor, FreeSpace};
use crate::member::disk::presence::Presence;
use crate::member::driver::clock::ClusterClock;
use crate::member::driver::context::{DriverContext, KnownStatus, Settings};
use crate::member::driver::event_loop::Driver;
use crate::member::driver::input::{self, DriverInput};
use crate::member::driver::published::Published;
use crate::member::driver::request_queue::{RequestQueue, RequestReceiver};
use crate::member::driver::slow_requests::SlowReads;
use crate::member::driver::thread::CoreRuntime;
use crate::member::driver::view::view_of;
use crate::member::driver::watchdog::Watchdog;
use crate::member::handle::{Handle, Running, SharedLog};
use crate::member::memory::MemoryBudget;
use crate::member::peers::connections::{PeerList, Peers};
use crate::member::peers::inbox::MemberInbox;
use crate::member::peers::snapshots::{SnapshotReceiver, StateBuilder};
use crate::member::stats::ServerStats;
use crate::member::watch::{self, AppliedBatch, WatchDispatcher};
use crate::replica::{
    COMMAND_VERSION, CommandVersions, Condition, LogRead, Recovered, Replica, ReplicaConfig, Roster, State,
    Thresholds,
};
use crate::storage::{Anchor, Checkpoints, DataDir, Identity, Log, Storage, StorageError};
use crate::system::supervisor::{self, Supervisor};
use crate::transport::{MemberKey, PeerIdentity};
use arc_swap::ArcSwap;
use crossbeam_channel::{Receiver, Sender};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;
use tokio::sync::{mpsc, oneshot, watch as watch_channel};

/// A member whose threads are running, but that has no sockets yet.
pub(super) struct StartedMember {
    /// How the transport introduces this member.
    pub(super) identity: PeerIdentity,
    /// Where the transport delivers what it receives.
    pub(super) inbox: MemberInbox,
    pub(super) driver: mpsc::Sender<DriverInput>,
    /// See [`CoreRuntime::run`].
    pub(super) linger: oneshot::Sender<()>,
    pub(super) peers: Peers,
    pub(super) threads: Vec<JoinHandle<()>>,
}

/// Maximum number of log lines in a minute that say whether the cluster refuses writes.
const REFUSAL_LINES_PER_MINUTE: u32 = 10;

/// The same for lines about a slow disk.
const DISK_LINES_PER_MINUTE: u32 = 10;

impl StartedMember {
    /// Starts the threads, and lets `handle` pass requests to them.
    pub(super) fn start(
        config: &Config,
        member: RecoveredMember,
        data_dir: &Arc<DataDir>,
        runtime: CoreRuntime,
        handle: &Handle,
    ) -> Result<Self, StartError> {
        let RecoveredMember { identity, mut storage, recovered, new_log_bytes } = member;
        let quota_bytes = quota_bytes(config, data_dir, recovered.state.store.memory_bytes())?;
        log_state(&identity, &recovered);
        let (driver_ends, ends) = channels();
        let shared = Shared::new(config, &identity, &recovered.state, quota_bytes, ends.driver);
        let replica = new_replica(config, &identity, recovered, &storage, quota_bytes, &shared.clock)?;
        let settings = driver_settings(config, &identity, &storage, new_log_bytes);

        // The reserve depends on the size of the disk, so the monitor measures once before it runs.
        let anchors =
            [data_dir.anchor(), storage.log.anchor()].into_iter().chain(storage.checkpoints.anchor());
        let mut disk_monitor =
            shared.disk_monitor(config, data_dir, shared.presence(anchors), ends.stopped.clone());
        disk_monitor.check();
        // Checkpoints and snapshots leave half of the reserve free for the log.
        storage.checkpoints.set_reserve_bytes(shared.space.reserve_bytes() / 2);

        let (log, checkpoints) = (Arc::new(storage.log), Arc::new(storage.checkpoints));
        let snapshots = shared.snapshot_receiver(config, &checkpoints, settings.memory);
        let shared_log = SharedLog::new(&log);
        let log_reader = shared.log_reader(&identity, &log, ends.log_reads);
        let watchdog = shared.watchdog(config, &replica, ends.stopped.clone());
        let log_thread = shared.log_thread(data_dir, log, &checkpoints, ends.disk_jobs, ends.stopped);
        let context = shared.driver_context(config, driver_ends, checkpoints, data_dir);
        let driver = Driver::new(replica, context, settings);

        let (clock_dir, watches) = (Arc::clone(data_dir), Arc::clone(&shared.watches));
        let (linger, linger_ended) = oneshot::channel();
        let threads = vec![
            thread("log", move || log_thread.run())?,
            thread("catch-up", move || log_reader.run())?,
            thread("space", move || disk_monitor.run())?,
            thread("clock", move || save_cluster_times(&clock_dir, &ends.saved_times))?,
            thread("watches", move || watches.run(&ends.watch_batches))?,
            thread("watchdog", move || watchdog.run())?,
            thread("core", move || runtime.run(driver, linger_ended))?,
        ];

        handle.set_running(shared.for_handle(config, ends.client_urls_known, shared_log));
        Ok(Self {
            identity: peer_identity(config, &identity),
            inbox: shared.inbox(snapshots),
            driver: shared.driver,
            linger,
            peers: shared.peers,
            threads,
        })
    }
}

/// The driver's ends of its channels. [`DriverContext`] describes them.
struct DriverEnds {
    inputs: mpsc::Receiver<DriverInput>,
    disk_jobs: mpsc::UnboundedSender<DiskJob>,
    log_reads: Sender<LogRead>,
    watch_batches: Sender<AppliedBatch>,
    saved_times: Sender<(u64, u64)>,
    client_urls_known: watch_channel::Sender<bool>,
    running: Sender<()>,
}

/// The opposite ends. The other threads stop when the driver has dropped its ends.
struct OtherEnds {
    driver: mpsc::Sender<DriverInput>,
    disk_jobs: mpsc::UnboundedReceiver<DiskJob>,
    log_reads: Receiver<LogRead>,
    watch_batches: Receiver<AppliedBatch>,
    saved_times: Receiver<(u64, u64)>,
    client_urls_known: watch_channel::Receiver<bool>,
    stopped: Receiver<()>,
}

fn channels() -> (DriverEnds, OtherEnds) {
    let inputs = mpsc::channel(input::QUEUE_MAX);
    let disk_jobs = mpsc::unbounded_channel();
    let log_reads = crossbeam_channel::unbounded();
    let watch_batches = crossbeam_channel::bounded(watch::BATCHES_MAX);
    let saved_times = crossbeam_channel::unbounded();
    let client_urls_known = watch_channel::channel(false);
    let (running, stopped) = crossbeam_channel::bounded(0);
    let of_driver = DriverEnds {
        inputs: inputs.1,
        disk_jobs: disk_jobs.0,
        log_reads: log_reads.0,
        watch_batches: watch_batches.0,
        saved_times: saved_times.0,
        client_urls_known: client_urls_known.0,
        running,
    };
    let of_others = OtherEnds {
        driver: inputs.0,
        disk_jobs: disk_jobs.1,
        log_reads: log_reads.1,
        watch_batches: watch_batches.1,
        saved_times: saved_times.1,
        client_urls_known: client_urls_known.1,
        stopped,
    };
    (of_driver, of_others)
}

/// What several parts of a member use. Each method creates one of these parts.
struct Shared {
    driver: mpsc::Sender<DriverInput>,
    requests: Arc<RequestQueue>,
    published: Arc<Published>,
    watches: Arc<WatchDispatcher>,
    status: Arc<ArcSwap<KnownStatus>>,
    roster: Arc<ArcSwap<Roster>>,
    peers: Peers,
    clock: Arc<ClusterClock>,
    stats: Arc<ServerStats>,
    space: Arc<FreeSpace>,
    alarms: Arc<Alarms>,
}

impl Shared {
    fn new(
        config: &Config,
        identity: &Identity,
        state: &State,
        quota_bytes: u64,
        driver: mpsc::Sender<DriverInput>,
    ) -> Self {
        let published = Published::new(view_of(state), driver.clone());
        published.set_past(state);
        Self {
            requests: Arc::new(RequestQueue::new(driver.clone())),
            driver,
            watches: WatchDispatcher::new(Arc::clone(&published)),
            published,
            status: Arc::new(ArcSwap::from_pointee(first_status(identity))),
            roster: Arc::new(ArcSwap::from_pointee(state.roster())),
            peers: first_peers(identity, state),
            clock: Arc::new(ClusterClock::new()),
            stats: Arc::new(ServerStats::new(quota_bytes, config.slow_request)),
            space: Arc::default(),
            alarms: Arc::default(),
        }
    }

    fn presence<'a>(&self, anchors: impl Iterator<Item = &'a Arc<Anchor>>) -> Presence {
        Presence {
            anchors: anchors.cloned().collect(),
            alarms: Arc::clone(&self.alarms),
            driver: self.driver.clone(),
        }
    }

    fn disk_monitor(
        &self,
        config: &Config,
        data_dir: &DataDir,
        presence: Presence,
        stopped: Receiver<()>,
    ) -> DiskMonitor {
        DiskMonitor {
            dirs: [data_dir.log_path(), data_dir.state_path()],
            presence,
            space: Arc::clone(&self.space),
            reserve: config.disk_reserve_bytes,
            alarms: Arc::clone(&self.alarms),
            driver: self.driver.clone(),
            stopped,
            level: crate::replica::SpaceLevel::Ample,
        }
    }

    fn watchdog(&self, config: &Config, replica: &Replica, stopped: Receiver<()>) -> Watchdog {
        Watchdog {
            clock: Arc::clone(&self.clock),
            alarms: Arc::clone(&self.alarms),
            watches: Arc::clone(&self.watches),
            applied_requests: replica.applied_requests(),
            election_timeout: config.election_timeout,
            stopped,
        }
    }

    fn snapshot_receiver(
        &self,
        config: &Config,
        checkpoints: &Arc<Checkpoints>,
        memory: MemoryBudget,
    ) -> SnapshotReceiver {
        let builder = StateBuilder {
            driver: self.driver.clone(),
            limits: bootstrap::history_limits(config),
            published: Arc::clone(&self.published),
            memory,
        };
        SnapshotReceiver::new(checkpoints, builder)
    }

    fn log_reader(&self, identity: &Identity, log: &Arc<Log>, reads: Receiver<LogRead>) -> LogReader {
        let convert =
            (identity.format != Identity::FORMAT).then_some(keyless::convert_for_follower as Convert);
        LogReader { log: Arc::clone(log), convert, reads, driver: self.driver.clone() }
    }

    fn log_thread(
        &self,
        data_dir: &DataDir,
        log: Arc<Log>,
        checkpoints: &Arc<Checkpoints>,
        jobs: mpsc::UnboundedReceiver<DiskJob>,
        stopped: Receiver<()>,
    ) -> LogThread {
        // Each write checks these, so one is better than two.
        let separate = Some(data_dir.anchor()).filter(|member| !member.contains(log.anchor()));
        LogThread {
            presence: self.presence(separate.into_iter().chain([log.anchor()])),
            log,
            cleanup: BackgroundThread::default(),
            checkpoints: Arc::clone(checkpoints),
            jobs,
            driver: self.driver.clone(),
            stats: Arc::clone(&self.stats),
            space: Arc::clone(&self.space),
            alarms: Arc::clone(&self.alarms),
            slow_sync_log: LogLimit::new(1),
            stopped,
        }
    }

    fn driver_context(
        &self,
        config: &Config,
        ends: DriverEnds,
        checkpoints: Arc<Checkpoints>,
        data_dir: &Arc<DataDir>,
    ) -> DriverContext {
        DriverContext {
            inputs: ends.inputs,
            requests: RequestReceiver::new(Arc::clone(&self.requests)),
            driver_sender: self.driver.clone(),
            disk: ends.disk_jobs,
            log_reads: ends.log_reads,
            watch_batches: ends.watch_batches,
            watches: Arc::clone(&self.watches),
            peers: self.peers.clone(),
            published: Arc::clone(&self.published),
            status: Arc::clone(&self.status),
            client_urls_known: ends.client_urls_known,
            roster: Arc::clone(&self.roster),
            clock: Arc::clone(&self.clock),
            checkpoints,
            stats: Arc::clone(&self.stats),
            alarms: Arc::clone(&self.alarms),
            supervisor: Supervisor::current(),
            audience: config.audience,
            refusal_log: LogLimit::new(REFUSAL_LINES_PER_MINUTE),
            disk_log: LogLimit::new(DISK_LINES_PER_MINUTE),
            data_dir: Arc::downgrade(data_dir),
            space: Arc::clone(&self.space),
            _running: ends.running,
            saved_times: ends.saved_times,
        }
    }

    fn for_handle(
        &self,
        config: &Config,
        client_urls_known: watch_channel::Receiver<bool>,
        log: SharedLog,
    ) -> Running {
        Running {
            driver: self.driver.clone(),
            requests: Arc::clone(&self.requests),
            published: Arc::clone(&self.published),
            status: Arc::clone(&self.status),
            client_urls_known,
            watches: Arc::clone(&self.watches),
            clock: Arc::clone(&self.clock),
            stats: Arc::clone(&self.stats),
            space: Arc::clone(&self.space),
            alarms: Arc::clone(&self.alarms),
            peers: self.peers.clone(),
            slow_reads: SlowReads::new(config.slow_request),
            log,
        }
    }

    fn inbox(&self, snapshots: SnapshotReceiver) -> MemberInbox {
        MemberInbox {
            snapshots,
            driver: self.driver.clone(),
            roster: Arc::clone(&self.roster),
            received: self.peers.received(),
            clocks: self.peers.clocks(),
            replaced_log: LogLimit::new(1),
        }
    }
}

fn log_state(identity: &Identity, recovered: &Recovered) {
    tracing::info!(
        name = identity.name,
        member = format_args!("{:x}", identity.member_id),
        cluster = format_args!("{:x}", identity.cluster_id),
        applied = recovered.state.applied.index,
        log_entries = recovered.entries.len(),
        "the member starts with this state"
    );
}

fn first_status(identity: &Identity) -> KnownStatus {
    KnownStatus {
        id: identity.member_id,
        name: identity.name.as_str().into(),
        cluster_id: identity.cluster_id,
        condition: Condition { is_on_probation: true, ..Condition::default() },
        leader_since: Instant::now(),
        expired: 0,
    }
}

/// Must run before the driver starts, because it would overwrite the driver's updates of the peers.
fn first_peers(identity: &Identity, state: &State) -> Peers {
    let others = state.members.iter().filter(|(id, _)| **id != identity.member_id);
    let peers = Peers::default();
    // The driver says which connections are needed.
    let urls: BTreeMap<_, _> = others.map(|(id, info)| (*id, info.peer_urls.clone())).collect();
    peers.set_peers(PeerList { optional: urls.keys().copied().collect(), urls });
    peers
}

pub(super) fn peer_identity(config: &Config, identity: &Identity) -> PeerIdentity {
    PeerIdentity {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
        command_version: COMMAND_VERSION,
        peer_urls: config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect(),
        key: MemberKey::new(&identity.key.0),
        process_key: MemberKey::random(),
    }
}

fn new_replica(
    config: &Config,
    identity: &Identity,
    recovered: Recovered,
    storage: &Storage,
    quota_bytes: u64,
    clock: &ClusterClock,
) -> Result<Replica, StartError> {
    let replica_config = replica_config(config, identity, quota_bytes);
    let mut replica = Replica::new(replica_config, recovered, clock.now())
        .map_err(|error| StartError::Damaged(error.to_string()))?;
    replica.set_disk_base(storage.log.summary().base);
    Ok(replica)
}

fn driver_settings(config: &Config, identity: &Identity, storage: &Storage, new_log_bytes: u64) -> Settings {
    let history_bytes = bootstrap::history_limits(config).v3_bytes as u64;
    Settings {
        tick: config.heartbeat_interval,
        checkpoints: checkpoint_plan(config, identity, storage, new_log_bytes),
        memory: memory::budget(memory::available(config), history_bytes),
        retention: config.retention,
    }
}

fn checkpoint_plan(
    config: &Config,
    identity: &Identity,
    storage: &Storage,
    new_log_bytes: u64,
) -> CheckpointPlan {
    let policy = CheckpointPolicy {
        entries: config.snapshot_count,
        log_bytes_min: config.log_bytes_min,
        log_bytes_max: config.log_bytes_max,
    };
    let newest = storage.checkpoints.newest().unwrap_or_default();
    CheckpointPlan::new(policy, identity.member_id, newest.index, new_log_bytes)
}

fn replica_config(config: &Config, identity: &Identity, quota_bytes: u64) -> ReplicaConfig {
    ReplicaConfig {
        id: identity.member_id,
        session: rand::random(),
        seed: rand::random(),
        tick: config.heartbeat_interval,
        election_ticks: election_ticks(config),
        request_timeout: config.request_timeout(),
        incarnation: identity.incarnation,
        strict_reconfig: config.strict_reconfig_check,
        hands_over: config.leader_handover,
        log_held_bytes: LOG_HELD_BYTES,
        quota_bytes,
        versions: CommandVersions::default(),
        thresholds: Thresholds::DEFAULT,
    }
}

fn election_ticks(config: &Config) -> usize {
    let ticks = config.election_timeout.as_millis() / config.heartbeat_interval.as_millis().max(1);
    usize::try_from(ticks).unwrap_or(usize::MAX).max(2)
}

/// Saves the cluster time until the driver is dropped. Runs on a separate thread, so that a slow or
/// full disk delays neither the core nor the log.
fn save_cluster_times(data_dir: &DataDir, times: &Receiver<(u64, u64)>) {
    for (term, ms) in times {
        match data_dir.save_clock(term, ms) {
            // The alarm reports a lost directory.
            Ok(()) | Err(StorageError::Gone { .. } | StorageError::Covered { .. }) => {}
            Err(error) => {
                tracing::warn!(%error, "could not save the cluster time; after a restart, keys may expire later");
            }
        }
    }
}

fn thread(name: &'static str, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, StartError> {
    supervisor::thread(name, work).map_err(StartError::Thread)
}
