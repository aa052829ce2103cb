//! What the core reports about its member, as one value.

use crate::proto::peer::{Outlook, Reserve};
use crate::replica::admission::capacity::LowSpace;
use crate::replica::effects::RaftStatus;
use crate::replica::log::latency::DiskHealth;
use crate::replica::step::Replica;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The condition of a member. The server publishes it whenever any field has changed.
///
/// Each field without `serde(skip)` is part of `/v2/status`, and so reaches `quorate status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    /// The current term.
    pub term: u64,
    /// The highest log index that is known to be committed.
    pub committed: u64,
    /// The highest log index that is applied.
    pub applied: u64,
    /// How many more voters can fail at the same time; `None` if no leader has said so.
    pub failures_survived: Option<u32>,
    /// The standbys that can take a vote now; `None` also while self-healing is off.
    pub ready_standbys: Option<u32>,
    /// Whether self-healing is about to replace a voter, or to add one.
    pub repairing: bool,
    /// The leader's id; 0 if unknown.
    #[serde(skip)]
    pub leader: u64,
    /// See [`RaftStatus::leads`].
    #[serde(skip)]
    pub leads: bool,
    /// See [`RaftStatus::healthy`].
    #[serde(skip)]
    pub healthy: bool,
    /// See [`RaftStatus::can_stop`].
    #[serde(skip)]
    pub can_stop: bool,
    /// See [`RaftStatus::low_space`].
    #[serde(skip)]
    pub low_space: Option<LowSpace>,
    /// See [`RaftStatus::disk`].
    #[serde(skip)]
    pub disk: DiskHealth,
    /// See [`Replica::reserve`].
    #[serde(skip)]
    pub reserve: Option<Reserve>,
    /// See [`Replica::outlook`].
    #[serde(skip)]
    pub outlook: Option<Arc<Outlook>>,
    /// See [`Replica::is_on_probation`].
    #[serde(skip)]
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
        let heals = state.healing.is_some_and(|healing| healing.is_on);
        // Raft lets only a voter time out, so a standby would remember its last leader for ever.
        let forgets_leader = self.has_lost_leader() && !state.membership.voters.contains(&self.node.id());
        Condition {
            term,
            committed: commit,
            applied: state.applied.index,
            failures_survived: reserve.map(|reserve| reserve.failures),
            ready_standbys: reserve.filter(|_| heals).map(|reserve| reserve.standbys),
            repairing: outlook.and_then(|outlook| outlook.safety).is_some_and(|safety| safety.is_repairing),
            leader: if forgets_leader { 0 } else { leader },
            leads,
            healthy,
            can_stop,
            low_space,
            disk,
            reserve,
            outlook: outlook.cloned(),
            is_on_probation: self.is_on_probation(),
        }
    }
}
