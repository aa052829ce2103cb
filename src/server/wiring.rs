//! Creates the parts of a member, connects them, and starts their threads. The sockets are opened
//! by `launch`.

use super::StartError;
use super::config::Config;
use super::memory::{self, LOG_HELD_BYTES};
use super::start::member::RecoveredMember;
use super::start::quota::{quota_bytes, quota_for_older_members};
use super::start::{bootstrap, keyless};
use crate::limits::LogLimit;
use crate::member::Status;
use crate::member::alarms::Alarms;
use crate::member::core::clock::ClusterClock;
use crate::member::core::context::{DriverContext, KnownStatus, Settings};
use crate::member::core::driver::Driver;
use crate::member::core::input::{self, DriverInput};
use crate::member::core::published::Published;
use crate::member::core::request_queue::{RequestQueue, RequestReceiver};
use crate::member::core::slow_requests::SlowReads;
use crate::member::core::thread::CoreRuntime;
use crate::member::core::view::view_of;
use crate::member::disk::background::BackgroundThread;
use crate::member::disk::checkpoint_plan::{CheckpointPlan, CheckpointPolicy};
use crate::member::disk::log_reader::{Convert, LogReader};
use crate::member::disk::log_thread::LogThread;
use crate::member::disk::monitor::{DiskMonitor, FreeSpace};
use crate::member::handle::{Handle, Running, SharedLog};
use crate::member::peers::connections::Peers;
use crate::member::peers::snapshots::{SnapshotReceiver, StateBuilder};
use crate::member::stats::ServerStats;
use crate::member::watch::{self, WatchDispatcher};
use crate::replica::{CommandVersions, Replica, ReplicaConfig, Roster};
use crate::storage::{DataDir, Identity, Storage};
use crate::transport::MemberKey;
use arc_swap::ArcSwap;
use crossbeam_channel::Receiver;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;
use tokio::runtime::Handle as RuntimeHandle;
use tokio::sync::{mpsc, oneshot, watch as watch_channel};

/// A member whose threads are running, but that has no sockets yet.
pub(super) struct StartedMember {
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    pub(super) key: MemberKey,
    pub(super) driver: mpsc::Sender<DriverInput>,
    /// The runtime of the core thread.
    pub(super) core: RuntimeHandle,
    /// See [`CoreRuntime::run`].
    pub(super) linger: oneshot::Sender<()>,
    pub(super) roster: Arc<ArcSwap<Roster>>,
    pub(super) peers: Peers,
    pub(super) snapshots: SnapshotReceiver,
    pub(super) threads: Vec<JoinHandle<()>>,
}

/// Maximum number of log lines in a minute that say whether the cluster refuses writes.
const REFUSAL_LINES_PER_MINUTE: u32 = 10;

/// The same for lines about a slow disk.
const DISK_LINES_PER_MINUTE: u32 = 10;

impl StartedMember {
    pub(super) fn start(
        config: &Config,
        member: RecoveredMember,
        data_dir: &Arc<DataDir>,
        (runtime, core): (CoreRuntime, RuntimeHandle),
        handle: &Handle,
    ) -> Result<Self, StartError> {
        let RecoveredMember { identity, mut storage, recovered, new_log_bytes } = member;
        let clock = Arc::new(ClusterClock::new());
        let quota_bytes = quota_bytes(config, data_dir, recovered.state.store.memory_bytes())?;
        let replica_config = replica_config(config, &identity, quota_bytes);
        let plan = checkpoint_plan(config, &identity, &storage, new_log_bytes);
        tracing::info!(
            name = identity.name,
            member = format_args!("{:x}", identity.member_id),
            cluster = format_args!("{:x}", identity.cluster_id),
            applied = recovered.state.applied.index,
            log_entries = recovered.entries.len(),
            "the member continues with this state"
        );
        let others = recovered.state.members.iter();
        let others = others.filter(|(id, _)| **id != identity.member_id);
        let peers = Peers::default();
        // Must happen before the driver starts, because the driver updates the peers.
        peers.set_peers(others.map(|(id, info)| (*id, info.peer_urls.clone())).collect());
        let view = view_of(&recovered.state);
        let roster = Arc::new(ArcSwap::from_pointee(recovered.state.roster()));
        let mut replica = Replica::new(replica_config, recovered, clock.now())
            .map_err(|error| StartError::Damaged(error.to_string()))?;
        replica.set_disk_base(storage.log.summary().base);
        if let Some(bytes) = quota_for_older_members(config, replica.state().store.memory_bytes()) {
            replica.set_quota_for_older_members(bytes);
        }
        let status = Status {
            id: identity.member_id,
            name: identity.name.clone(),
            cluster_id: identity.cluster_id,
            ..Status::default()
        };
        let status = Arc::new(ArcSwap::from_pointee(KnownStatus { status, leader_since: Instant::now() }));

        let (driver_sender, inputs) = mpsc::channel(input::QUEUE_MAX);
        let (disk_sender, disk_jobs) = mpsc::unbounded_channel();
        let (watch_sender, watch_batches) = crossbeam_channel::bounded(watch::BATCHES_MAX);
        let (time_sender, saved_times) = crossbeam_channel::unbounded();
        let (running, stopped) = crossbeam_channel::bounded(0);
        let (linger_sender, linger) = oneshot::channel();
        let (client_urls_sender, client_urls_known) = watch_channel::channel(false);

        let requests = Arc::new(RequestQueue::new(driver_sender.clone()));
        let published = Published::new(view, driver_sender.clone());
        let watches = WatchDispatcher::new(Arc::clone(&published));
        let (space, alarms) = (Arc::new(FreeSpace::default()), Arc::new(Alarms::default()));
        let disk_monitor = DiskMonitor {
            dirs: [data_dir.log_path(), data_dir.state_path()],
            space: Arc::clone(&space),
            reserve: config.disk_reserve_bytes,
            alarms: Arc::clone(&alarms),
            driver: driver_sender.clone(),
            stopped: stopped.clone(),
        };
        disk_monitor.check();
        // Checkpoints and snapshots leave half of the reserve free for the log.
        let log_reserve_bytes = space.reserve_bytes() / 2;
        storage.checkpoints.set_reserve_bytes(log_reserve_bytes);
        let limits = bootstrap::history_limits(config);
        let memory = memory::budget(memory::available(config), limits.v3_bytes as u64);
        let builder =
            StateBuilder { driver: driver_sender.clone(), limits, published: Arc::clone(&published), memory };
        let snapshots = SnapshotReceiver::new(data_dir, log_reserve_bytes, builder);
        let checkpoints = Arc::new(storage.checkpoints);
        let stats = Arc::new(ServerStats::new(quota_bytes, config.slow_request));
        let (log, (log_reads, reads)) = (Arc::new(storage.log), crossbeam_channel::unbounded());
        let convert =
            (identity.format != Identity::FORMAT).then_some(keyless::convert_for_follower as Convert);
        let log_reader = LogReader { log: Arc::clone(&log), convert, reads, driver: driver_sender.clone() };
        let shared_log = SharedLog::new(&log);
        let log_thread = LogThread {
            log,
            cleanup: BackgroundThread::default(),
            checkpoints: Arc::clone(&checkpoints),
            jobs: disk_jobs,
            driver: driver_sender.clone(),
            stats: Arc::clone(&stats),
            space: Arc::clone(&space),
            alarms: Arc::clone(&alarms),
            slow_sync_log: LogLimit::new(1),
            stopped,
        };
        let context = DriverContext {
            inputs,
            requests: RequestReceiver::new(Arc::clone(&requests)),
            driver_sender: driver_sender.clone(),
            disk: disk_sender,
            log_reads,
            watch_batches: watch_sender,
            watches: Arc::clone(&watches),
            peers: peers.clone(),
            published: Arc::clone(&published),
            status: Arc::clone(&status),
            client_urls_known: client_urls_sender,
            roster: Arc::clone(&roster),
            clock: Arc::clone(&clock),
            checkpoints,
            stats: Arc::clone(&stats),
            alarms: Arc::clone(&alarms),
            refusal_log: LogLimit::new(REFUSAL_LINES_PER_MINUTE),
            disk_log: LogLimit::new(DISK_LINES_PER_MINUTE),
            data_dir: Arc::downgrade(data_dir),
            space: Arc::clone(&space),
            _running: running,
            saved_times: time_sender,
        };
        let driver = Driver::new(
            replica,
            context,
            Settings {
                tick: config.heartbeat_interval,
                checkpoints: plan,
                memory,
                retention: config.retention,
            },
        );

        let (clock_dir, watch_thread) = (Arc::clone(data_dir), Arc::clone(&watches));
        let threads = vec![
            spawn("log", move || log_thread.run())?,
            spawn("backlog", move || log_reader.run())?,
            spawn("space", move || disk_monitor.run())?,
            spawn("clock", move || save_cluster_times(&clock_dir, &saved_times))?,
            spawn("watches", move || watch_thread.run(&watch_batches))?,
            spawn("core", move || runtime.run(driver, linger))?,
        ];
        handle.set_running(Running {
            driver: driver_sender.clone(),
            requests,
            published,
            status,
            client_urls_known,
            watches,
            clock,
            stats,
            space,
            alarms: Arc::clone(&alarms),
            peers: peers.clone(),
            slow_reads: SlowReads::new(config.slow_request),
            log: shared_log,
        });
        Ok(Self {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            key: MemberKey::new(&identity.key.0),
            driver: driver_sender,
            core,
            linger: linger_sender,
            roster,
            peers,
            snapshots,
            threads,
        })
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
        if let Err(error) = data_dir.save_clock(term, ms) {
            tracing::warn!(%error, "could not save the cluster time; after a restart, keys may expire later");
        }
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, StartError> {
    std::thread::Builder::new()
        .name(name.into())
        .spawn(crate::logging::in_span(work))
        .map_err(StartError::Thread)
}
