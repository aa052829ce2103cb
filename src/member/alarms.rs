//! Alarms for the operator. `/health` and the metrics show them. The code that raises an alarm also
//! logs it.

use crate::member::grant_gate::GrantGate;
use crate::member::stall::Stall;
use crate::member::{Alarm, BackendError, ServerError};
use crate::replica::{AlarmKind, Condition, Failure, LowSpace, RaisedAlarm};
use crate::store::{NODE_BYTES, Store};
use arc_swap::ArcSwap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{SetOnce, watch};
use tokio_util::sync::CancellationToken;

/// The alarms of this member, and whether each is active.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    /// The disk is nearly full.
    pub space: AtomicBool,
    /// The disk is full, and the log waits for space.
    pub full: AtomicBool,
    /// How the data directory was lost; see [`super::disk::presence`].
    pub lost_directory: OnceLock<String>,
    /// The keyspace has reached its quota.
    pub quota: AtomicBool,
    /// The state of this member differs from the other members. It no longer serves clients.
    pub diverged: AtomicBool,
    /// This member was removed from its cluster. It no longer serves clients.
    pub removed: AtomicBool,
    /// Cancelled after `removed` is set. The member then closes its ports for clients.
    pub left: CancellationToken,
    /// Why the driver has ended, or that it is stuck. This is set before its requests fail.
    pub stopped: SetOnce<ServerError>,
    /// The core thread has stalled. The member serves no clients until it continues.
    pub stall: Stall,
    /// Other members report a problem with this one. It serves no clients until a majority confirms
    /// the problem or another member contradicts it.
    pub suspended: AtomicBool,
    /// This member cannot read an entry of its leader's log.
    pub outdated: AtomicBool,
    /// There seem to be two clusters with the id of this one.
    pub split: AtomicBool,
    /// Clients should go to another member. Health checks name the cause instead.
    pub cut_off: watch::Sender<bool>,
    /// The cluster copies an etcd.
    pub migrating: watch::Sender<bool>,
    /// Closed while keep-alives have a long backlog.
    pub grants: GrantGate,
    /// Set when this member knows a leader for the first time since its start.
    pub found_leader: SetOnce<()>,
    /// Set when this member has caught up since its start, or has given up waiting for a leader.
    pub serves_own_state: SetOnce<()>,
    /// What the last survey has shown about a missing quorum.
    pub lost_quorum: ArcSwap<LostQuorum>,
}

/// Why there is no quorum, and the way out. Empty while there is a leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct LostQuorum {
    /// The names and peer URLs of the voters without which there is none.
    pub awaited_voters: Vec<String>,
    /// The name of the member that an operator could recover.
    pub survivor: Option<String>,
    /// The cluster has a quorum without this member, and does not take it back.
    pub is_refused: bool,
}

impl Alarms {
    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        let has_changed =
            self.cut_off.send_if_modified(|known| std::mem::replace(known, is_cut_off) != is_cut_off);
        if has_changed && is_cut_off {
            tracing::warn!(
                "this member is cut off from the cluster: ending the watches and keep-alives of clients that can resume"
            );
        } else if has_changed {
            tracing::info!("this member is no longer cut off");
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (Alarm, bool)> {
        [
            (Alarm::NoSpace, &self.space),
            (Alarm::DiskFull, &self.full),
            (Alarm::Quota, &self.quota),
            (Alarm::Corrupt, &self.diverged),
            (Alarm::Removed, &self.removed),
            (Alarm::Suspended, &self.suspended),
            (Alarm::Outdated, &self.outdated),
            (Alarm::Split, &self.split),
        ]
        .into_iter()
        .map(|(alarm, active)| (alarm, active.load(Ordering::Relaxed)))
        .chain([(Alarm::DiskFailed, self.lost_directory.get().is_some())])
    }
}

/// Converts a failure of the replica to the error that the client gets.
pub(crate) fn error_of(reason: Failure) -> BackendError {
    match reason {
        Failure::Timeout => BackendError::Timeout,
        Failure::NoLeader => BackendError::NoLeader,
        Failure::Overloaded => BackendError::Overloaded,
        Failure::NoSpace(LowSpace::Disk) | Failure::RefusedByLeader(LowSpace::Disk) => BackendError::NoSpace,
        Failure::NoSpace(LowSpace::Quota)
        | Failure::RefusedByLeader(LowSpace::Quota)
        | Failure::Alarm(AlarmKind::NoSpace) => BackendError::Quota,
        Failure::Alarm(AlarmKind::Corrupt) => BackendError::CorruptAlarm,
        Failure::Removed => BackendError::Removed,
        Failure::Diverged => BackendError::Corrupt,
        Failure::Suspended => BackendError::Suspended,
        Failure::UnsupportedByMembers => BackendError::UnsupportedByMembers,
        Failure::UpgradeNotFinished => BackendError::UpgradeNotFinished,
    }
}

/// Logs the alarms that an operator has raised or disarmed.
pub(crate) fn log_raised(before: &[RaisedAlarm], now: &[RaisedAlarm]) {
    for alarm in now.iter().filter(|alarm| !before.contains(alarm)) {
        tracing::warn!(
            alarm = alarm.kind.name(),
            "ALARM: an operator has raised an alarm. The cluster refuses writes until `quorate ctl alarm disarm`"
        );
    }
    for alarm in before.iter().filter(|alarm| !now.contains(alarm)) {
        tracing::info!(alarm = alarm.kind.name(), "an operator has disarmed an alarm");
    }
}

/// Says how much of the quota the directories take. Clients of the v3 API never see them, so their
/// operators do not expect that. The store does not know the size of the paths of the directories alone.
pub(crate) fn describe_directories(directories: usize, memory_bytes: u64) -> String {
    let bytes = directories as u64 * NODE_BYTES;
    format!(
        "In use: {memory_bytes} bytes. Of that, directories: {directories}, with {bytes} bytes plus their paths"
    )
}

/// Logs that the cluster has started or stopped refusing writes.
pub(crate) fn log_refusal(now: &Condition, store: &Store) {
    match now.low_space {
        Some(LowSpace::Disk) => tracing::warn!(
            leads = now.leads,
            "the cluster refuses writes, because the disks of too many members are nearly full; reads and deletes still \
             work, and live services keep their keys"
        ),
        Some(LowSpace::Quota) => tracing::warn!(
            leads = now.leads,
            "the cluster refuses writes that need memory, because its keys have reached -quota-backend-bytes; reads, \
             deletes and renewals still work. {}",
            describe_directories(store.directory_count(), store.memory_bytes())
        ),
        None => tracing::info!("the cluster accepts writes again"),
    }
}
