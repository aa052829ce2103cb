//! Connects the driver with the other parts of the member.

use super::clock::ClusterClock;
use super::input::DriverInput;
use super::published::Published;
use super::request_queue::RequestReceiver;
use crate::limits::LogLimit;
use crate::member::ServerError;
use crate::member::alarms::Alarms;
use crate::member::disk::checkpoint_plan::CheckpointPlan;
use crate::member::disk::log_thread::DiskJob;
use crate::member::disk::monitor::FreeSpace;
use crate::member::memory::MemoryBudget;
use crate::member::peers::connections::Peers;
use crate::member::stats::ServerStats;
use crate::member::watch::{AppliedBatch, WatchDispatcher};
use crate::replica::{Condition, LogRead, Roster};
use crate::storage::{Checkpoints, DataDir};
use crate::system::supervisor::Supervisor;
use crate::text::setting::Audience;
use arc_swap::ArcSwap;
use crossbeam_channel::Sender;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// What the driver has last published about this member.
#[derive(Clone, Debug)]
pub(crate) struct KnownStatus {
    pub id: u64,
    pub name: Arc<str>,
    pub cluster_id: u64,
    pub condition: Condition,
    /// When it first saw the current leader.
    pub leader_since: Instant,
    /// Number of keys that have expired since the process started.
    pub expired: u64,
}

/// The queues and the shared state that connect the driver with the other parts.
pub(crate) struct DriverContext {
    pub inputs: mpsc::Receiver<DriverInput>,
    pub requests: RequestReceiver,
    /// Sends to `inputs`, for threads that the driver starts.
    pub driver_sender: mpsc::Sender<DriverInput>,
    pub disk: mpsc::UnboundedSender<DiskJob>,
    pub log_reads: Sender<LogRead>,
    pub watch_batches: Sender<AppliedBatch>,
    pub watches: Arc<WatchDispatcher>,
    pub peers: Peers,
    pub published: Arc<Published>,
    pub status: Arc<ArcSwap<KnownStatus>>,
    /// Whether the published state contains the client URLs of this member.
    pub client_urls_known: watch::Sender<bool>,
    pub roster: Arc<ArcSwap<Roster>>,
    pub clock: Arc<ClusterClock>,
    pub checkpoints: Arc<Checkpoints>,
    pub stats: Arc<ServerStats>,
    pub alarms: Arc<Alarms>,
    pub supervisor: Supervisor,
    /// Who reads the error with which the member stops.
    pub audience: Audience,
    /// For lines that say whether the cluster refuses writes.
    pub refusal_log: LogLimit,
    /// For lines that say whether the disk is slow.
    pub disk_log: LogLimit,
    pub data_dir: Weak<DataDir>,
    pub space: Arc<FreeSpace>,
    /// Closes a channel when the driver is dropped. Background threads wait on it instead of sleeping.
    pub _running: Sender<()>,
    /// Terms and cluster times in milliseconds, for the thread that saves them.
    pub saved_times: Sender<(u64, u64)>,
}

impl DriverContext {
    /// Reads or writes a note, unless the directory is closed. The watchdog does not stop the member meanwhile.
    pub(crate) fn with_data_dir<T>(&self, work: impl FnOnce(&DataDir) -> T) -> Option<T> {
        let dir = self.data_dir.upgrade()?;
        self.alarms.stall.uses_disk.store(true, Ordering::Relaxed);
        let result = work(&dir);
        self.alarms.stall.uses_disk.store(false, Ordering::Relaxed);
        Some(result)
    }

    /// Fails if another thread or task has panicked, or if the watchdog has already stopped the member.
    pub(crate) fn check_other_parts(&self) -> Result<(), ServerError> {
        let panic = self.supervisor.panicked().map(ServerError::panic_of);
        panic.or_else(|| self.alarms.stopped.get().cloned()).map_or(Ok(()), Err)
    }
}

/// Settings of the driver.
#[derive(Debug)]
pub(crate) struct Settings {
    /// The heartbeat interval.
    pub tick: Duration,
    pub checkpoints: CheckpointPlan,
    pub memory: MemoryBudget,
    pub retention: Option<super::short_history::Retention>,
}
