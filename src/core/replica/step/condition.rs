//! What the core reports about its member, as one value.

use crate::proto::peer::{Outlook, Reserve};
use crate::replica::admission::capacity::LowSpace;
use crate::replica::effects::RaftStatus;
use crate::replica::log::latency::DiskHealth;
use crate::replica::step::Replica;
use std::sync::Arc;
use std::time::Duration;

/// A member that starts serves its old state after this time without a leader. A running leader calls it much sooner.
const LEADER_WAIT: Duration = Duration::from_secs(3);

/// The condition of a member. The server publishes it whenever any field has changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Condition {
    /// The current term.
    pub term: u64,
    /// The highest log index that is known to be committed.
    pub committed: u64,
    /// The highest log index that is applied.
    pub applied: u64,
    /// The leader's id; 0 if unknown.
    pub leader: u64,
    /// See [`RaftStatus::leads`].
    pub leads: bool,
    /// See [`RaftStatus::healthy`].
    pub healthy: bool,
    /// See [`RaftStatus::can_stop`].
    pub can_stop: bool,
    /// See [`RaftStatus::low_space`].
    pub low_space: Option<LowSpace>,
    /// See [`RaftStatus::disk`].
    pub disk: DiskHealth,
    /// Whether this member has applied what its leader had committed a moment ago. It can do so without a working disk.
    pub is_current: bool,
    /// See [`Replica::reserve`].
    pub reserve: Option<Reserve>,
    /// See [`Replica::outlook`].
    pub outlook: Option<Arc<Outlook>>,
    /// See [`Replica::is_on_probation`].
    pub is_on_probation: bool,
}

impl Condition {
    /// Keeps only what still holds if this report is old. A stalled member can say nothing about its cluster.
    #[must_use]
    pub fn outdated(&self) -> Self {
        let Self { term, committed, applied, low_space, disk, is_on_probation, .. } = *self;
        Self { term, committed, applied, low_space, disk, is_on_probation, ..Self::default() }
    }
}

impl Replica {
    /// Whether a member that has just started may begin to answer local reads: it has caught up, or has found no leader.
    pub fn may_serve_own_state(&self) -> bool {
        let ticks = u32::try_from(self.health.leaderless_ticks(&self.node)).unwrap_or(u32::MAX);
        self.health.is_current(&self.node) || self.node.config().tick.saturating_mul(ticks) >= LEADER_WAIT
    }

    /// The present condition of this member.
    pub fn condition(&self) -> Condition {
        let RaftStatus { term, leader, leads, commit, low_space, healthy, disk, can_stop } = self.status();
        let (state, reserve, outlook) = (self.state(), self.reserve(), self.outlook());
        // Raft lets only a voter time out, so a standby would remember its last leader for ever.
        let forgets_leader = self.has_lost_leader() && !state.membership.voters.contains(&self.node.id());
        Condition {
            term,
            committed: commit,
            applied: state.applied.index,
            leader: if forgets_leader { 0 } else { leader },
            leads,
            healthy,
            can_stop,
            low_space,
            disk,
            is_current: self.health.is_current(&self.node),
            reserve,
            outlook: outlook.cloned(),
            is_on_probation: self.is_on_probation(),
        }
    }
}
