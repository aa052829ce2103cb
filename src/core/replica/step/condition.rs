//! What the core reports about its member, as one value.

use crate::proto::peer::{Outlook, Reserve};
use crate::replica::admission::capacity::LowSpace;
use crate::replica::effects::RaftStatus;
use crate::replica::log::latency::DiskHealth;
use crate::replica::step::Replica;
use std::sync::Arc;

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
    /// Whether this follower drops new entries, because too many wait for its full or stalled disk.
    pub waits_for_disk: bool,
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
    /// The present condition of this member.
    pub fn condition(&self) -> Condition {
        let RaftStatus { term, leader, leads, commit, low_space, healthy, disk, can_stop } = self.status();
        let (state, reserve, outlook) = (self.state(), self.reserve(), self.outlook());
        let writes = self.log.writes();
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
            waits_for_disk: !leads
                && writes.is_full()
                && (writes.is_disk_full() || disk == DiskHealth::Stalled),
            reserve,
            outlook: outlook.cloned(),
            is_on_probation: self.is_on_probation(),
        }
    }
}
