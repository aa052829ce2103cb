//! Self-healing: the leader moves votes to living members, and drops dead standbys.
//!
//! This file measures which members answer. `plan` derives the next step from that and from the state, and
//! `propose` checks the step with a roll call. A step is one change of raft's configuration, so a swap of
//! two roles takes two steps. No record of a swap is needed: the next leader sees that there are too few or
//! too many voters, and continues.
//!
//! Safety does not depend on the measurements. A wrong one costs an unneeded swap.
//!
//! A dropped member is not removed. It may return with its id, because it still has its log, its term and
//! its vote, like any member after a long partition. A machine that has lost them always gets a new id.

mod plan;

pub(super) use plan::Step;

use crate::proto::command::Presence;
use crate::proto::peer::Reserve;
use crate::replica::admission::Admission;
use crate::replica::membership::healing::plan::{Cluster, Seat};
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::state::healing::Healing;
use std::collections::BTreeMap;
use std::time::Duration;

/// A standby is stable after it has answered for this time, or for a third of the vote delay if that is less.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// A leader that must give up its vote first hands over. A new voter may ignore that, so the second attempt
/// follows after one election timeout. Each attempt holds up writes, so the interval doubles up to this.
const TRANSFER_INTERVAL_MAX_TIMEOUTS: u64 = 8;

/// The answers of one member to the heartbeats of this leader, in ticks.
#[derive(Debug)]
struct Answers {
    /// The last one. Before the first, the tick at which this leader began to wait for it.
    last: u64,
    /// The first one after the last gap.
    steady_since: Option<u64>,
}

/// What the leader of one term has measured. It knows nothing of earlier terms, so each delay begins
/// again with an election.
#[derive(Debug, Default)]
pub(super) struct Healer {
    /// Empty while self-healing is off.
    answers: BTreeMap<u64, Answers>,
    /// Whether the plan may have a step. An idle cluster plans once per tick.
    is_due: bool,
    next_transfer: u64,
    /// The interval between the last attempt to hand over and `next_transfer`, in election timeouts.
    transfer_interval: u64,
}

impl Healer {
    pub(super) fn tick(&mut self, node: &RaftNode) {
        self.is_due = settings(node).is_some();
        if !self.is_due {
            return self.answers.clear();
        }
        self.answers.retain(|id, _| node.is_member(*id));
        for id in node.state().members.keys() {
            self.answers.entry(*id).or_insert(Answers { last: node.ticks(), steady_since: None });
        }
        self.on_answer(node, node.id());
    }

    /// A member has answered a heartbeat. Other messages do not show that it hears this leader.
    pub(super) fn on_answer(&mut self, node: &RaftNode, member: u64) {
        let Some(answers) = self.answers.get_mut(&member) else { return };
        if answers.steady_since.is_none() || node.ticks() - answers.last > node.election_ticks() {
            answers.steady_since = Some(node.ticks());
        }
        answers.last = node.ticks();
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
        let since = |tick: u64| {
            node.config().tick.saturating_mul(u32::try_from(node.ticks() - tick).unwrap_or(u32::MAX))
        };
        let timeout = node.config().election_timeout();
        // On a slow network, a living member may be silent for an election timeout.
        let vote_delay = healing.vote_delay.min(healing.remove_delay).max(timeout * 2);

        let seats = node.state().members.iter().map(|(id, info)| {
            let answers = self.answers.get(id);
            let silence = answers.map_or(Duration::ZERO, |answers| since(answers.last));
            let steady_for = answers.and_then(|answers| answers.steady_since).map(since);
            Seat {
                id: *id,
                info,
                is_voter: node.is_voter(*id),
                silence,
                is_quiet: silence > timeout,
                is_ready: silence <= timeout && is_ready(node, peers, admission, *id),
                is_stable: steady_for.is_some_and(|time| time >= STABLE_AFTER.min(vote_delay / 3)),
            }
        });
        let healing = Healing { vote_delay, remove_delay: healing.remove_delay.max(vote_delay), ..healing };
        Cluster { healing, leader: node.id(), seats: seats.collect() }
    }
}

/// The settings, if self-healing is on.
fn settings(node: &RaftNode) -> Option<Healing> {
    node.state().healing.filter(|healing| healing.is_on)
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
