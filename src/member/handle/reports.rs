//! What the member knows about itself. These functions do not wait.

use super::Handle;
use crate::auth::Auth;
use crate::history::HistoryId;
use crate::member::error::BackendError;
use crate::member::metrics::Metrics;
use crate::member::stall::Thread;
use crate::member::stats::{write_alarms, write_disk_state, write_v3_metrics};
use crate::member::status::{Alarm, Status, TokenProblem, Traffic};
use crate::member::view::{ClockReading, Summary};
use crate::replica::Lineage;
use crate::store::ClusterTime;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

impl Handle {
    /// Returns statistics of the state that this member has applied.
    pub fn summary(&self) -> Arc<Summary> {
        self.running().map_or_default(|running| running.published.summary())
    }

    /// Returns what tells the history of the applied state from others.
    pub fn lineage(&self) -> Lineage {
        self.running().map_or_default(|running| running.published.lineage())
    }

    /// Returns the bootstrap and the recoveries of the applied state, oldest first.
    pub(crate) fn foundings(&self) -> Arc<Vec<crate::replica::Founding>> {
        self.running().map_or_default(|running| running.published.foundings())
    }

    /// Returns the random values of the cluster, or `None` if the applied state has none yet.
    pub(crate) fn history_id(&self) -> Option<HistoryId> {
        HistoryId::of_foundings(&self.foundings())
    }

    /// Returns the ids that an operator or a recovery has removed.
    pub(crate) fn removed_members(&self) -> Arc<BTreeSet<u64>> {
        self.running().map_or_default(|running| running.published.removed_members())
    }

    /// Like [`Self::summary`], but only if some user has a rate.
    pub fn summary_with_rates(&self) -> Option<Arc<Summary>> {
        self.running().ok()?.published.summary_with_rates()
    }

    /// Returns the users and roles if this revision is not the current one.
    pub fn auth_if_changed(&self, revision: u64) -> Option<Arc<Auth>> {
        self.running().ok()?.published.auth_if_changed(revision)
    }

    /// Whether [`Self::auth_if_changed`] is valid. It is not while this member starts or joins a cluster, because
    /// it has no state yet.
    pub fn knows_users(&self) -> bool {
        // The index is 0 until a joining member has received the state.
        self.running().map_or(self.0.is_founding, |running| running.published.summary().raft_index > 0)
    }

    /// Reads the cluster time and the wall clock.
    pub fn clock(&self) -> ClockReading {
        match self.running() {
            Ok(running) => running.clock.read(),
            Err(_) => ClockReading { cluster: ClusterTime::default(), wall: SystemTime::now() },
        }
    }

    /// The monotonic time at which the driver last ran.
    pub(crate) fn last_turn(&self) -> std::time::Duration {
        self.running().map_or_default(|running| running.clock.driver_ran())
    }

    /// Returns the member's view of the cluster.
    pub fn status(&self) -> Status {
        let Ok(running) = self.running() else {
            let alarms = Vec::from_iter(self.waits_for_disk().then_some(Alarm::DiskFailed));
            return Status { start_phase: self.0.phase.borrow().clone(), alarms, ..Status::default() };
        };
        let known = running.status.load();
        let now = if self.is_stalled() { known.condition.outdated() } else { known.condition.clone() };
        let raised = running.published.summary().raised_alarms.clone();
        let alarms = (now.low_space.map(|_| Alarm::WritesRefused).into_iter())
            .chain(running.alarms.all().filter_map(|(alarm, active)| active.then_some(alarm)))
            .chain((!raised.is_empty()).then_some(Alarm::Raised));
        let mut status = Status {
            id: known.id,
            name: known.name.to_string(),
            start_phase: String::new(),
            cluster_id: known.cluster_id,
            leader_uptime: known.leader_since.elapsed(),
            leader_contact: running.clock.since_leader_contact(),
            token_problem: self.0.token_problem.load_full(),
            awaited_voters: Vec::new(),
            core_delay: running.clock.since_progress(),
            expired: known.expired,
            // After a stall, clients are sent away until the next turn of the driver.
            healthy: now.healthy
                && !self.is_cut_off()
                && !running.alarms.stopped.initialized()
                && *running.client_urls_known.borrow(),
            alarms: alarms.collect(),
            raised,
            free_disk_bytes: running.space.free_bytes(),
            condition: now,
        };
        if may_lack_quorum(&status) {
            status.awaited_voters.clone_from(&running.alarms.lost_quorum.load().awaited_voters);
        }
        status
    }

    /// Says how the data directory of the running member was lost, if it was.
    pub(crate) fn lost_directory(&self) -> Option<&str> {
        self.running().ok()?.alarms.lost_directory.get().map(String::as_str)
    }

    /// Says which thread has stalled, if one has.
    pub(crate) fn describe_stall(&self) -> Option<String> {
        let running = self.running().ok()?;
        Some(match running.alarms.stall.thread()? {
            thread @ Thread::Core => {
                format!("{thread} has stalled for {} s", running.clock.driver_delay().as_secs())
            }
            thread @ Thread::Watches => format!("{thread} has stalled"),
        })
    }

    /// The name of the member with the newest log, if a member with this status could only continue with a recovery.
    pub(crate) fn survivor(&self, status: &Status) -> Option<String> {
        let running = self.running().ok().filter(|_| may_lack_quorum(status))?;
        running.alarms.lost_quorum.load().survivor.clone()
    }

    /// Whether a member with this status has no leader, because its cluster does not take it back.
    pub(crate) fn is_refused(&self, status: &Status) -> bool {
        may_lack_quorum(status) && self.running().is_ok_and(|it| it.alarms.lost_quorum.load().is_refused)
    }

    /// By how much the wall clock of this member was ahead of that of its last leader. 0 if they agreed.
    pub(crate) fn clock_ahead_seconds(&self) -> i64 {
        self.running().map_or(0, |running| running.peers.clocks().seconds_ahead())
    }

    pub(crate) fn set_token_problem(&self, problem: Option<TokenProblem>) {
        self.0.token_problem.store(problem.map(Arc::new));
    }

    /// Returns why this member refuses all requests for keys, including reads of its own state.
    /// Returns `None` if it serves keys.
    pub fn refusal(&self) -> Option<BackendError> {
        let active = |alarm: &AtomicBool| alarm.load(Ordering::Relaxed);
        let alarms = &self.running().ok()?.alarms;
        match () {
            () if active(&alarms.diverged) => Some(BackendError::Corrupt),
            () if active(&alarms.removed) => Some(BackendError::Removed),
            () if alarms.stopped.initialized() => Some(BackendError::Stopped),
            () if active(&alarms.suspended) => Some(BackendError::Suspended),
            () if alarms.stall.is_active() => Some(BackendError::Timeout),
            () => None,
        }
    }

    /// Whether clients should go to another member.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.running().is_ok_and(|running| *running.alarms.cut_off.borrow())
    }

    /// Returns this member's limit of the memory for keys, in bytes, if it has one.
    pub fn quota_bytes(&self) -> Option<u64> {
        self.running().ok().map(|running| running.stats.quota_bytes).filter(|bytes| *bytes > 0)
    }

    /// Returns statistics of the messages exchanged with the other members.
    pub fn traffic(&self) -> Traffic {
        self.running().map_or_default(|running| running.peers.traffic())
    }

    /// The number of v2 watches that exist.
    #[cfg(feature = "internals")]
    pub fn watchers(&self) -> usize {
        self.running().map_or(0, |running| running.watches.open_watches.load(Ordering::Relaxed))
    }

    /// Adds the member's own metrics.
    pub fn metrics(&self, metrics: &mut Metrics) {
        let Ok(running) = self.running() else {
            if self.waits_for_disk() {
                write_alarms(metrics, [(Alarm::DiskFailed, true)].into_iter());
            }
            return;
        };
        let (peers, space) = (running.peers.connected() as f64, &running.space);
        let (status, summary) = (self.status(), self.summary());
        running.stats.write_metrics(metrics, |id| status.is_gone(&summary, id));
        write_v3_metrics(metrics, &summary, &running.watches.ranges);
        for (name, help, value) in [
            ("quorate_peers_connected", "Number of members that this one has a connection to.", peers),
            (
                "quorate_disk_free_bytes",
                "Free space of the data directory's file system.",
                space.free_bytes().map_or(f64::INFINITY, |bytes| bytes as f64),
            ),
            (
                "quorate_disk_reserve_bytes",
                "Writes are refused if less space than this is free.",
                space.reserve_bytes() as f64,
            ),
        ] {
            metrics.gauge(name, help, value);
        }
        let known = running.status.load();
        write_disk_state(metrics, known.condition.disk);
        let refused = known.condition.low_space.is_some();
        let raised = !summary.raised_alarms.is_empty();
        let of_cluster = [(Alarm::WritesRefused, refused), (Alarm::Raised, raised)];
        write_alarms(metrics, running.alarms.all().chain(of_cluster));
    }
}

/// Whether the last survey without a leader still describes the cluster.
fn may_lack_quorum(status: &Status) -> bool {
    status.condition.reserve.is_none() && !status.healthy
}
