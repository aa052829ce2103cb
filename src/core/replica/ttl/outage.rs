//! Notices the outages after which the short TTLs begin again.
//!
//! An *outage* is a time in which no write could be stored, and which is so long that clients give up. Such a
//! client may not try again before its next heartbeat, so it is not enough that the clock has stopped:
//!
//! ```text
//!  second   0          41      45         53           72          90
//!           set, 60 s  outage  set fails  outage ends  key expires  next set
//! ```
//!
//! The leader concludes that there was an outage if it has not heard a leader for [`OUTAGE_TIMEOUTS`] election
//! timeouts before its election, or applies no entry for [`STALL_TIMEOUTS`]. It also assumes one if a voter
//! cannot rule it out (`early_ack_note`). A time in which renewals are refused for lack of disk space is an outage
//! too, however short it is (`admission::capacity`).
//!
//! So the TTLs can also begin again after an ordinary election: if a voter has just started, if the new leader was
//! cut off itself, or if the old one had open early acknowledgements. If the new leader was frozen during an
//! outage, it may not notice that outage, and the TTLs only pause.
//!
//! After a recovery, the outage lasts for a client until its own daemon has copied the keys. So the clock stays
//! stopped until then ([`AwaitedMachines`]), and the TTLs that have begun again are still whole.

use crate::proto::peer::Recovery;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::store::ClusterTime;
use std::time::Duration;

/// The length of an outage, in election timeouts. An ordinary election takes at most two.
const OUTAGE_TIMEOUTS: u32 = 3;

/// The same under one leader. It is longer, because an entry on slow but working disks waits for two writes.
const STALL_TIMEOUTS: u32 = 4;

/// From this many bytes of uncommitted entries on, a thin link may be the reason that none is applied. The
/// leader then waits [`LARGE_FACTOR`] times as long.
const LARGE_BYTES: usize = 256 << 10;
const LARGE_FACTOR: u32 = 2;

/// How long a leader waits for the machines that answered before a recovery. One that finds the cluster full never
/// becomes a member.
const RETURN_TIME_MAX: Duration = Duration::from_secs(60);

/// The same while a member is connected, and has not copied the keys yet.
const COPY_TIME_MAX: Duration = Duration::from_secs(600);

/// Such a member may lose its connection for this long.
const RECONNECT_TIME: Duration = Duration::from_secs(15);

/// Whether a new leader, which last heard from a leader at `last_contact`, ends an outage.
pub(super) fn preceded_election(node: &RaftNode, last_contact: Option<Duration>, now: Duration) -> bool {
    last_contact
        .is_some_and(|time| now.saturating_sub(time) >= node.config().election_timeout() * OUTAGE_TIMEOUTS)
}

/// Notices that a leader makes no progress, because disks hang or because its process was paused.
#[derive(Debug)]
pub(super) struct StallDetector {
    applied: u64,
    /// The last tick at which the leader had applied a further entry, or all of them.
    progress_at: Duration,
}

impl StallDetector {
    pub(super) fn new(node: &RaftNode, now: Duration) -> Self {
        Self { applied: node.applied(), progress_at: now }
    }

    /// Returns whether a further outage has begun. An earlier one lasts while `is_restarting`.
    pub(super) fn tick(&mut self, node: &RaftNode, is_restarting: bool, now: Duration) -> bool {
        let factor = if node.raft().uncommitted_size() >= LARGE_BYTES { LARGE_FACTOR } else { 1 };
        let limit = node.config().election_timeout() * STALL_TIMEOUTS * factor;
        let is_outage = !is_restarting && now.saturating_sub(self.progress_at) >= limit;
        let has_progress = node.applied() > self.applied || node.applied() == node.last_index();
        if has_progress || is_outage || is_restarting {
            *self = Self::new(node, now);
        }
        is_outage
    }
}

/// The machines that must join a recovered cluster before its clock runs.
#[derive(Debug)]
pub(super) struct AwaitedMachines {
    peer_urls: Vec<String>,
    since: Duration,
    until: Duration,
}

impl AwaitedMachines {
    /// `None` if the clock has run since the recovery. So a new leader continues the wait of the one before it.
    pub(super) fn after(recovery: &Recovery, time: ClusterTime, now: Duration) -> Option<Self> {
        (recovery.time_ms == time.0 && !recovery.awaited_urls.is_empty()).then(|| Self {
            peer_urls: recovery.awaited_urls.clone(),
            since: now,
            until: now + RETURN_TIME_MAX,
        })
    }

    pub(super) fn is_over(&mut self, node: &RaftNode, peers: &Peers, now: Duration) -> bool {
        let state = node.state();
        let serves = |id: &u64| state.incarnation_of(*id) != 0 && node.matched(*id) > 0;
        let has_returned =
            |url| state.members.iter().any(|(id, info)| info.peer_urls.contains(url) && serves(id));
        if state.members.keys().any(|id| peers.is_connected(*id) && !serves(id)) {
            self.until = self.until.max(now + RECONNECT_TIME).min(self.since + COPY_TIME_MAX);
        }
        self.peer_urls.iter().all(has_returned) || now >= self.until
    }
}
