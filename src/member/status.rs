//! The state of a member, for health checks, statistics and metrics.

use super::metrics::DurationCounts;
use super::view::{Member, Summary};
use crate::replica::{AlarmKind, Condition, DiskHealth, Probation, RaisedAlarm};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A member's view of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The id of this member.
    pub id: u64,
    /// The name of this member.
    pub name: String,
    /// What a starting member does or waits for; empty when it has started.
    pub start_phase: String,
    /// The id of the cluster; 0 if it has none yet.
    pub cluster_id: u64,
    /// What the core has last reported.
    pub condition: Condition,
    /// How long this member has known the leader.
    pub leader_uptime: Duration,
    /// Time since this member last heard from a working leader, or was one. `None` if it has not since
    /// it started.
    pub leader_contact: Option<Duration>,
    /// Why the discovery token does not lead new machines to this cluster. Only the leader checks that.
    pub token_problem: Option<Arc<TokenProblem>>,
    /// The names and peer URLs of the voters that this member waits for, if it has found no quorum.
    pub awaited_voters: Vec<String>,
    /// Time since the thread that runs Raft last made progress. It runs at least with each heartbeat.
    pub core_delay: Duration,
    /// Number of keys that have expired since the process started.
    pub expired: u64,
    /// Whether the cluster can rely on this member: the member takes part in it, has its vote or is a
    /// standby, has contact with a working leader, and its client URLs are known.
    pub healthy: bool,
    /// The active alarms.
    pub alarms: Vec<Alarm>,
    /// The alarms behind [`Alarm::Raised`].
    pub raised: Vec<RaisedAlarm>,
    /// Free space of the data directory's file system, in bytes.
    pub free_disk_bytes: Option<u64>,
}

/// Why a discovery token does not lead to its cluster. The texts are those of the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenProblem {
    /// It belongs to another cluster.
    Lost,
    /// The service has dropped it for good, and the settings name no members, so no machine can join.
    Gone(String),
    /// The service does not answer, and the settings name no members, so no machine with the same settings can join.
    Unanswered(String),
    /// The service fails, but the settings name members, through which machines can join.
    NeedsPeers(String),
}

/// A condition that needs the attention of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// The disk of this member is nearly full.
    NoSpace,
    /// The disk of this member is full. It cannot write its log, and does not count towards a
    /// quorum.
    DiskFull,
    /// The data directory of this member is gone, or its disk prevents its start.
    DiskFailed,
    /// The keyspace has reached its quota.
    Quota,
    /// The leader refuses writes that need space.
    WritesRefused,
    /// The state of this member differs from the state of the other members, so it serves no keys.
    Corrupt,
    /// This member was removed from its cluster, and serves no keys.
    Removed,
    /// Other members report that this member must not take part in the cluster. It serves no keys
    /// until the reports are confirmed or refuted.
    Suspended,
    /// This member's version does not support an entry of the leader's log, so it cannot apply new
    /// entries.
    Outdated,
    /// There seem to be two clusters with the id of this one. This alarm alone stops nothing.
    Split,
    /// An operator has raised an alarm, so the cluster refuses writes.
    Raised,
}

impl Status {
    pub(crate) fn has_lost_token(&self) -> bool {
        self.token_problem.as_deref() == Some(&TokenProblem::Lost)
    }

    /// Whether a new machine with the settings of this leader would fail at the discovery service.
    pub(crate) fn lacks_discovery(&self) -> bool {
        matches!(self.token_problem.as_deref(), Some(TokenProblem::Gone(_) | TokenProblem::Unanswered(_)))
    }

    /// Whether this member takes itself for the leader.
    pub fn is_leader(&self) -> bool {
        self.condition.leader != 0 && self.condition.leader == self.id
    }

    /// What a member that has just started waits for, in a cluster that protects itself against updates.
    pub(crate) fn probation(&self, summary: &Summary) -> Option<String> {
        let safety = self.condition.outlook.as_ref().and_then(|outlook| outlook.safety);
        let applies = self.condition.is_on_probation && summary.healing_settings().guards_updates();
        applies.then(|| Probation::describe(safety, &summary.member_infos))
    }

    /// Whether a member is a standby that has stopped or is silent, and that self-healing will drop.
    pub(crate) fn is_gone(&self, summary: &Summary, id: u64) -> bool {
        let is_silent =
            self.condition.outlook.as_ref().is_some_and(|outlook| !outlook.silence_of(id).is_zero());
        let is_gone =
            |info: &crate::replica::MemberInfo| info.is_spare() && (is_silent || info.departure().is_some());
        id != self.id
            && summary.healing_settings().is_on
            && summary.member_infos.get(&id).is_some_and(is_gone)
    }

    /// The members for the lists from which clients take their endpoints. Standbys that are gone have no client URLs.
    pub(crate) fn members_for_clients(&self, summary: &Summary) -> Vec<Member> {
        let mut members: Vec<Member> = summary.members.values().cloned().collect();
        members
            .iter_mut()
            .filter(|member| self.is_gone(summary, member.id))
            .for_each(|member| member.client_urls.clear());
        members
    }

    pub(crate) fn has_raised(&self, kind: AlarmKind) -> bool {
        self.raised.iter().any(|alarm| alarm.kind == kind)
    }

    /// Whether this member cannot store entries, because its disk is full, hangs or has failed.
    pub(crate) fn has_failing_storage(&self) -> bool {
        // A member that needs a snapshot does not even try to write its log.
        let cannot_catch_up = self.alarms.contains(&Alarm::NoSpace) && !self.condition.is_current;
        cannot_catch_up
            || self.condition.disk == DiskHealth::Stalled
            || [Alarm::DiskFull, Alarm::DiskFailed].iter().any(|alarm| self.alarms.contains(alarm))
    }

    /// Whether writes are refused for a reason that etcd calls `NOSPACE`.
    pub(crate) fn lacks_space(&self) -> bool {
        [Alarm::WritesRefused, Alarm::Quota, Alarm::DiskFull].iter().any(|alarm| self.alarms.contains(alarm))
    }
}

impl Alarm {
    /// Returns the name in `/health` and in the metrics. Alarms that etcd also has use etcd's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::DiskFull => "DISKFULL",
            Self::DiskFailed => "DISKFAILED",
            Self::Quota => "QUOTA",
            Self::WritesRefused => "WRITESREFUSED",
            Self::Corrupt => "CORRUPT",
            Self::Removed => "REMOVED",
            Self::Suspended => "SUSPENDED",
            Self::Outdated => "OUTDATED",
            Self::Split => "SPLIT",
            Self::Raised => "RAISED",
        }
    }
}

/// Statistics of the messages that a member has exchanged with the other members.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    /// The other members, by id.
    pub peers: BTreeMap<u64, PeerTraffic>,
    /// Messages with log entries that leaders have sent to this member.
    pub received: Appends,
    /// Messages with log entries that this member has sent as the leader.
    pub sent: Appends,
}

/// Statistics of the messages exchanged with one other member since it was added.
#[derive(Clone, Debug, Default)]
pub struct PeerTraffic {
    /// Whether there is a connection to the member.
    pub connected: bool,
    /// Why the last connection failed or ended; `None` while there is one.
    pub last_error: Option<String>,
    /// Whether the member has a connection to this one.
    pub is_calling: bool,
    /// How long the member has been connected without a failure.
    pub connected_for: Duration,
    /// For how long all attempts to connect have failed.
    pub failing_for: Option<Duration>,
    /// Number of acknowledged messages whose latency was measured.
    pub receipts: u64,
    /// Latency of these messages.
    pub latency: Latency,
    /// The same latencies as a histogram, whose first bucket ends at 0.1 ms.
    pub round_trips: DurationCounts,
    /// Number of connections that could not be opened or were lost.
    pub failures: u64,
    /// Bytes sent to the member.
    pub bytes_sent: u64,
    /// Bytes received from the member.
    pub bytes_received: u64,
}

/// Statistics of the time between a message and its acknowledgement. All fields are zero if there
/// are no measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    /// The last measurement.
    pub last: Duration,
    /// Mean.
    pub mean: Duration,
    /// Standard deviation.
    pub deviation: Duration,
    /// Minimum.
    pub min: Duration,
    /// Maximum.
    pub max: Duration,
}

/// Statistics of messages with log entries.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Appends {
    /// Number of messages.
    pub count: u64,
    /// Recent rate, in messages per second.
    pub per_second: f64,
    /// Recent rate, in bytes per second.
    pub bytes_per_second: f64,
}
