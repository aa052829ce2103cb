//! Refuses writes for lack of space (see `capacity`), or because some members do not support them
//! yet.

pub(crate) mod capacity;

use crate::proto::command::request::Body;
use crate::proto::peer::{LeaderStatus, SpaceLevel};
use crate::replica::admission::capacity::{Accepted, LowSpace, ceiling, is_allowed};
use crate::replica::failure::Failure;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::state::alarms::{AlarmKind, RaisedAlarm};
use crate::replica::ttl::renewals::moves_deadline;
use std::cell::Cell;
use std::collections::BTreeMap;

/// What this member knows about free space and alarms.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The free space on the disk of this member.
    own_level: SpaceLevel,
    /// A commit needs another voter whose disk is exhausted. Updated with each tick.
    is_quorum_exhausted: bool,
    /// Members that reported low space, and for how many more ticks the report is valid.
    low_peers: BTreeMap<u64, usize>,
    /// Why the leader refuses writes, as it reported.
    leader_low_space: Option<LowSpace>,
    /// The present leader has reported whether it refuses writes.
    has_leader_report: bool,
    /// An applied index, and the strictest raised alarm in that state.
    cached_alarm: Cell<(u64, Option<AlarmKind>)>,
}

impl Admission {
    /// Returns the error for a request of a local client that may not be proposed.
    pub(crate) fn refusal(&self, node: &RaftNode, body: &Body) -> Option<Failure> {
        let state = node.state();
        let needed = (node.config().versions.needed_by)(body);
        if needed > state.usable_version() {
            let is_supported = needed <= state.supported_version();
            return Some(if is_supported {
                Failure::UpgradeNotFinished
            } else {
                Failure::UnsupportedByMembers
            });
        }

        // Without the keys, an update would look like a new key, and so would a heartbeat at a follower
        // that is behind. The leader checks them too.
        if !node.has_keys() || (!node.status().leads && moves_deadline(body)) {
            return None;
        }
        let low_space = self.low_space(node)?;
        let accepted = self.accepted(node, low_space);
        (!is_allowed(body, accepted, &state.store)).then_some(Failure::NoSpace(low_space))
    }

    /// The writes that this member still accepts. Only the leader refuses renewals, because only it can stop
    /// the clock.
    pub(crate) fn accepted(&self, node: &RaftNode, low_space: LowSpace) -> Accepted {
        let is_at_ceiling = || node.state().store.memory_bytes() >= ceiling(node.config().quota_bytes);
        match low_space {
            LowSpace::Quota if node.status().leads && is_at_ceiling() => Accepted::NoGrowth,
            LowSpace::Quota => Accepted::NoNetGrowth,
            LowSpace::Disk if node.status().leads && self.is_exhausted() => Accepted::Deletes,
            LowSpace::Disk => Accepted::RenewalsAndDeletes,
        }
    }

    /// Whether this member, as the leader, has no disk space for renewals.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.own_level == SpaceLevel::Exhausted || self.is_quorum_exhausted
    }

    /// Returns why writes that need space are refused now. A follower returns what its leader
    /// reported.
    pub(crate) fn low_space(&self, node: &RaftNode) -> Option<LowSpace> {
        if !node.status().leads {
            return self.leader_low_space;
        }
        let has_space = |id| id == node.id() || !self.is_peer_low(id);
        let is_quorum_low = !self.low_peers.is_empty() && !node.has_quorum_of(has_space);
        if self.is_disk_low() || is_quorum_low || self.is_quorum_exhausted {
            return Some(LowSpace::Disk);
        }
        let quota = node.config().quota_bytes;
        (quota > 0 && node.state().store.memory_bytes() >= quota).then_some(LowSpace::Quota)
    }

    /// Like [`Self::low_space`], for the alarm. An election frees no space, so the alarm lasts until the next
    /// leader has decided. Writes wait for that decision instead.
    pub(crate) fn last_known_low_space(&self, node: &RaftNode, is_ready_leader: bool) -> Option<LowSpace> {
        let low_space = self.low_space(node);
        if is_ready_leader || self.has_leader_report {
            low_space
        } else {
            low_space.or(node.status().low_space)
        }
    }

    /// The strictest alarm that an operator has raised in the applied state.
    pub(crate) fn applied_alarm(&self, node: &RaftNode) -> Option<AlarmKind> {
        if self.cached_alarm.get().0 != node.applied() {
            let strictest = RaisedAlarm::all(&node.state().store).iter().map(|alarm| alarm.kind).max();
            self.cached_alarm.set((node.applied(), strictest));
        }
        self.cached_alarm.get().1
    }

    pub(crate) fn set_own_level(&mut self, level: SpaceLevel) {
        self.own_level = level;
    }

    pub(crate) fn own_level(&self) -> SpaceLevel {
        self.own_level
    }

    /// The free space of a member. One that has not reported it recently may be near its reserve.
    pub(crate) fn level_of(&self, node: &RaftNode, peers: &Peers, member: u64) -> SpaceLevel {
        if member == node.id() {
            return self.own_level;
        }
        let reported = peers.links().space_level(member).unwrap_or(SpaceLevel::Filling);
        if self.is_peer_low(member) { reported.max(SpaceLevel::Low) } else { reported }
    }

    pub(crate) fn is_disk_low(&self) -> bool {
        self.own_level >= SpaceLevel::Low
    }

    pub(crate) fn is_peer_low(&self, peer: u64) -> bool {
        self.low_peers.contains_key(&peer)
    }

    /// Adds the decision of this leader to its status.
    pub(crate) fn report(&self, node: &RaftNode, status: &mut LeaderStatus) {
        status.low_space = self.is_disk_low();
        status.refuses_writes = match self.low_space(node) {
            None => 0,
            Some(LowSpace::Disk) => 1,
            Some(LowSpace::Quota) => 2,
        };
    }

    /// Records what a peer reports. If the peer is the leader and refuses writes, returns the error for
    /// the requests that its status lists.
    pub(crate) fn on_status(&mut self, node: &RaftNode, from: u64, status: &LeaderStatus) -> Option<Failure> {
        if status.low_space {
            // The report is valid for an election timeout, which is the same on all members.
            self.low_peers.insert(from, node.config().election_ticks);
        } else {
            self.low_peers.remove(&from);
        }
        if from != node.status().leader || status.term != node.status().term {
            return None;
        }

        self.has_leader_report = true;
        self.leader_low_space = match status.refuses_writes {
            0 => None,
            2 => Some(LowSpace::Quota),
            _ => Some(LowSpace::Disk),
        };
        let alarm = AlarmKind::from_number(status.raised_alarm).map(Failure::Alarm);
        alarm.or(self.leader_low_space.map(Failure::RefusedByLeader))
    }

    /// Forgets the report of the previous leader.
    pub(crate) fn on_leader_changed(&mut self) {
        self.leader_low_space = None;
        self.has_leader_report = false;
    }

    pub(crate) fn tick(&mut self, node: &RaftNode, peers: &Peers) {
        // Followers keep track too, so that a new leader knows both from its start.
        let links = peers.links();
        let is_exhausted = |id: u64| links.space_level(id) == Some(SpaceLevel::Exhausted);
        let can_store = |id: u64| id == node.id() || (links.report(id).is_some() && !is_exhausted(id));
        self.is_quorum_exhausted =
            node.voters().iter().any(|id| is_exhausted(*id)) && !node.has_quorum_of(can_store);

        // Nobody reports during an election, and its winner needs the last reports.
        if node.status().leader != 0 {
            self.low_peers.retain(|_, ticks| {
                *ticks -= 1;
                *ticks > 0
            });
        }
    }
}
