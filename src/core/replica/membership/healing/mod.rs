//! Self-healing: the leader moves votes to living members, and drops dead standbys.
//!
//! `attendance` measures which members answer. `plan` and `places` derive the next step from that and from the
//! state, and `propose` checks the step with a roll call. A step is one change of raft's configuration, so a vote transfer
//! takes two steps. No record of it is needed: the next leader sees that there are too few or
//! too many voters, and continues.
//!
//! Safety does not depend on the measurements. A wrong one costs an unneeded vote transfer.
//!
//! A dropped member is not removed. It may return with its id, because it still has its log, its term and
//! its vote, like any member after a long partition. A machine that has lost them always gets a new id.
//!
//! A standby that an operator has added is never promoted or dropped. It lacks that mark if it was added before
//! command version 5, or before all founders had started.

mod attendance;
pub(crate) mod places;
mod plan;

pub(super) use plan::Step;

use crate::proto::command::{Change, ChangeKind, Presence};
use crate::proto::peer::{Outlook, Reserve};
use crate::replica::admission::Admission;
use crate::replica::membership::healing::attendance::{FORGET_AFTER_DELAYS, Record, STABLE_AFTER};
use crate::replica::membership::healing::plan::{Cluster, Contact, Disk, Fitness, Seat};
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::state::healing::Healing;
use crate::replica::state::members::ChangeError;
use std::collections::BTreeMap;

/// A leader that must give up its vote first hands over. The successor may ignore that, so the second attempt
/// follows after one election timeout. Each attempt holds up writes, so the interval doubles up to this.
const TRANSFER_INTERVAL_MAX_TIMEOUTS: u64 = 8;

/// A member that stores nothing has failed only after this many times the usual duration of a commit. Otherwise,
/// the votes would move in circles while all disks are slow.
const FAILURE_COMMITS: u32 = 4;

/// What the leader of one term knows about the members.
#[derive(Debug, Default)]
pub(super) struct Healer {
    /// Empty while self-healing is off.
    records: BTreeMap<u64, Record>,
    /// Whether the plan may have a step. An idle cluster plans once per tick.
    is_due: bool,
    next_transfer: u64,
    /// The interval between the last attempt to hand over and `next_transfer`, in election timeouts.
    transfer_interval: u64,
}

impl Healer {
    /// Continues with the last report of the previous leader.
    pub(super) fn new(node: &RaftNode, previous: Option<&Outlook>) -> Self {
        let inherit = |id: &u64| Some((*id, Record::inherit(previous?, *id)));
        Self { records: node.state().members.keys().filter_map(inherit).collect(), ..Self::default() }
    }

    pub(super) fn tick(&mut self, node: &RaftNode) {
        let healing = settings(node);
        self.is_due = healing.is_some();
        let Some(healing) = healing else { return self.records.clear() };
        let (config, forget_after) = (node.config(), healing.vote_delay.saturating_mul(FORGET_AFTER_DELAYS));
        self.records.retain(|id, _| node.is_member(*id));
        for (id, info) in node.state().members.iter() {
            let record = self.records.entry(*id).or_default();
            record.tick(config.tick, config.election_timeout(), forget_after, info.departure().is_some());
        }
        self.on_answer(node.id());
    }

    /// A member has answered a heartbeat. Other messages do not show that it hears this leader.
    pub(super) fn on_answer(&mut self, member: u64) {
        if let Some(record) = self.records.get_mut(&member) {
            record.on_answer();
        }
    }

    /// Whether this leader itself has had no answer from a member for an election timeout.
    pub(super) fn misses(&self, node: &RaftNode, member: u64) -> bool {
        self.records.get(&member).is_some_and(|record| record.is_quiet(node.config().election_timeout()))
    }

    /// What the leader reports to all members. `None` while self-healing is off.
    pub(super) fn outlook(&self, node: &RaftNode, peers: &Peers, admission: &Admission) -> Option<Outlook> {
        let outlook = self.cluster(node, peers, admission, settings(node)?).outlook(node.raft().term);
        let timeout = node.config().election_timeout();
        let attendance = self.records.iter().filter_map(|(id, record)| record.report(*id, timeout)).collect();
        Some(Outlook { attendance, ..outlook })
    }

    /// Returns the step that makes room for a machine that asks to join a full cluster, if there is one.
    pub(super) fn make_room(
        &self,
        node: &RaftNode,
        peers: &Peers,
        admission: &Admission,
        change: &Change,
    ) -> Option<Step> {
        if change.kind() != ChangeKind::Join || node.state().check(change) != Err(ChangeError::TooMany) {
            return None;
        }
        let outlook = self.outlook(node, peers, admission)?;
        let (member, reason) = places::gives_way(&node.state().members, &outlook, &change.newcomer?)?;
        Some(Step { kind: ChangeKind::Drop, member, reason, successor: None })
    }

    /// Returns the change that the cluster needs next, if any.
    pub(super) fn next_step(
        &mut self,
        node: &RaftNode,
        peers: &Peers,
        admission: &Admission,
    ) -> Option<Step> {
        if !self.is_due {
            return None;
        }
        let step =
            settings(node).and_then(|healing| self.cluster(node, peers, admission, healing).next_step());
        self.is_due = step.is_some();
        step
    }

    /// Whether this leader may begin a hand-over now.
    pub(super) fn take_transfer(&mut self, node: &RaftNode) -> bool {
        let is_due = node.ticks() >= self.next_transfer;
        if is_due {
            self.transfer_interval = (2 * self.transfer_interval).clamp(1, TRANSFER_INTERVAL_MAX_TIMEOUTS);
            self.next_transfer = node.ticks() + self.transfer_interval * node.election_ticks();
        }
        is_due
    }

    fn cluster<'a>(
        &self,
        node: &'a RaftNode,
        peers: &Peers,
        admission: &Admission,
        healing: Healing,
    ) -> Cluster<'a> {
        let timeout = node.config().election_timeout();
        let commit_time = peers.links().commit_time(node.id(), node.voters()).unwrap_or_default();
        let lag_max = healing.vote_delay.max(commit_time.saturating_mul(FAILURE_COMMITS));
        let seats = node.state().members.iter().map(|(id, info)| {
            let record = self.records.get(id).copied().unwrap_or_default();
            let contact = if record.is_quiet(timeout) {
                Contact::Quiet(record.silence(timeout))
            } else if record.steady() < STABLE_AFTER.min(healing.vote_delay / 3) {
                Contact::Recent
            } else {
                Contact::Stable
            };
            let disk = if peers.lag(node, *id) >= lag_max {
                Disk::Failed
            } else if peers.is_stuck(node, *id) {
                Disk::Stuck
            } else {
                Disk::Stores
            };

            // A standby that copies the keys stores no entries either, but it reports no slow disk.
            let is_broken = disk == Disk::Failed && peers.disk_reports().is_slow(*id);
            let fitness = if is_broken || admission.is_peer_low(*id) || peers.is_stalled(node, *id) {
                Fitness::Unfit
            } else if !record.is_quiet(timeout) && is_ready(node, peers, admission, *id) {
                Fitness::Ready
            } else {
                Fitness::Fit
            };
            Seat {
                id: *id,
                info,
                is_voter: node.is_voter(*id),
                matched: node.matched(*id),
                knows_members: node.knows_present_members(*id),
                contact,
                flaps: record.flaps(),
                disk,
                space: admission.level_of(node, peers, *id),
                fitness,
            }
        });
        Cluster { healing, leader: node.id(), seats: seats.collect() }
    }
}

/// The settings that take effect, if self-healing is on.
fn settings(node: &RaftNode) -> Option<Healing> {
    let healing = node.state().healing.filter(|healing| healing.is_on)?;
    // On a slow network, a living member may be silent for an election timeout.
    let vote_delay = healing.vote_delay.min(healing.remove_delay).max(node.config().election_timeout() * 2);
    Some(Healing { vote_delay, remove_delay: healing.remove_delay.max(vote_delay), ..healing })
}

/// Whether a member is a standby that could do the work of a voter at once.
fn is_ready(node: &RaftNode, peers: &Peers, admission: &Admission, id: u64) -> bool {
    let state = node.state();
    let is_willing = state.members.get(&id).is_some_and(|info| {
        info.may_get_vote() && info.incarnation != 0 && info.description.presence() == Presence::Running
    });
    is_willing
        && peers.has_caught_up(node, id)
        && node.matched(id) >= state.acknowledged.get(&id).copied().unwrap_or(0).max(1)
        && !peers.is_stalled(node, id)
        && !admission.is_peer_low(id)
}

/// How well the cluster of this leader is prepared for failures.
pub(crate) fn reserve(node: &RaftNode, peers: &Peers, admission: &Admission) -> Reserve {
    let working = node.voters().iter().filter(|id| peers.is_working(node, **id)).count();
    let learners = node.state().membership.learners.iter();
    let standbys = learners.filter(|id| peers.is_connected(**id) && is_ready(node, peers, admission, **id));
    Reserve {
        failures: working.saturating_sub(node.voters().len() / 2 + 1) as u32,
        standbys: if settings(node).is_some() { standbys.count() as u32 } else { 0 },
    }
}
