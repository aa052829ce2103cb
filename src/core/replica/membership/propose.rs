//! How the leader checks and proposes membership changes.
//!
//! Only the leader knows which members are reachable. If a change would leave no reachable quorum,
//! the leader proposes a refusal instead.

use crate::proto::command::request::Body;
use crate::proto::command::{
    Batch, Change, ChangeKind, Entry as CommandEntry, HealingReason, Refusal, RefusalReason, Request,
};
use crate::proto::peer::Outlook;
use crate::replica::admission::Admission;
use crate::replica::effects::Effects;
use crate::replica::membership::healing::{Healer, Step};
use crate::replica::membership::roll_call::{RollCalls, Subject};
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::state::codec;
use crate::replica::state::conf_change::configuration;
use crate::replica::state::version::BASELINE_VERSION;
use prost::Message as _;
use raft::eraftpb::{ConfChangeV2, Message};
use std::collections::VecDeque;
use std::time::Duration;

/// The leader's decision about a change.
enum Decision {
    /// Propose a change of raft's configuration.
    Configure(Box<ConfChangeV2>),
    /// Propose it in a normal entry.
    Entry,
    /// Propose a refusal.
    Refuse(Refusal),
    /// Wait for more answers to the roll call.
    Wait,
    /// Transfer leadership first, because the change removes this leader.
    TransferLeadership,
}

/// What the leader must do after [`ChangeQueue::advance`].
pub(crate) enum Next {
    /// Propose this request like any other one, and advance again.
    Enqueue(Batch),
    /// Transfer leadership, because the next change takes the vote of this leader.
    TransferLeadership,
    /// Nothing for now.
    Wait,
}

/// The membership changes that this leader has not proposed yet.
#[derive(Debug)]
pub(crate) struct ChangeQueue {
    /// Batches of one request each, with their deadlines.
    queue: VecDeque<(Duration, Batch)>,
    roll_calls: RollCalls,
    healer: Healer,
}

impl ChangeQueue {
    /// `previous` is the last report of the previous leader.
    pub(crate) fn new(node: &RaftNode, previous: Option<&Outlook>) -> Self {
        Self { queue: VecDeque::new(), roll_calls: RollCalls::default(), healer: Healer::new(node, previous) }
    }

    /// What self-healing reports to all members. `None` while it is off.
    pub(crate) fn outlook(&self, node: &RaftNode, peers: &Peers, admission: &Admission) -> Option<Outlook> {
        self.healer.outlook(node, peers, admission)
    }

    /// Moves the membership changes of a batch to this queue.
    pub(crate) fn take_from(&mut self, node: &RaftNode, batch: &mut Batch, deadline: Duration) {
        let is_change = |request: &mut Request| matches!(request.body, Some(Body::Change(_)));
        let changes: Vec<_> = batch.requests.extract_if(.., is_change).collect();
        for request in changes {
            let is_same = |(_, waiting): &(Duration, Batch)| {
                waiting.session == batch.session && waiting.requests[0].number == request.number
            };
            if self.queue.len() < node.thresholds().queued_changes && !self.queue.iter().any(is_same) {
                self.queue.push_back((deadline, Batch { requests: vec![request], ..*batch }));
            }
        }
    }

    /// Drops the changes that have timed out, and old answers to the roll call.
    pub(crate) fn tick(&mut self, node: &RaftNode, now: Duration) {
        let expires = self.queue.front().is_some_and(|(deadline, _)| *deadline <= now);
        if expires || self.roll_calls.is_over(node) {
            self.roll_calls.end();
        }
        self.queue.retain(|(deadline, _)| *deadline > now);
        self.healer.tick(node);
    }

    pub(crate) fn on_heartbeat_response(&mut self, answer: &Message) {
        self.healer.on_answer(answer.from);
        self.roll_calls.on_heartbeat_response(answer);
    }

    /// Decides about the oldest change. If there is none, promotes a learner that has caught up, or takes a
    /// step of self-healing.
    pub(crate) fn advance(
        &mut self,
        node: &mut RaftNode,
        peers: &Peers,
        admission: &Admission,
        effects: &mut Effects,
    ) -> Next {
        // `raft` silently drops a second change while one is in progress.
        if node.raft().has_pending_conf() {
            return Next::Wait;
        }
        let Some(change) = self.oldest().cloned() else {
            let step =
                promotion_of_learner(node, peers).or_else(|| self.healer.next_step(node, peers, admission));
            return step.map_or(Next::Wait, |step| self.take_step(node, effects, step));
        };

        // The request stays first in the queue, so no other machine gets the place.
        if let Some(step) = self.healer.make_room(node, peers, admission, &change) {
            // The report of the previous leader may be outdated. Within an election timeout, this one knows better.
            let is_gone = self.healer.misses(node, step.member);
            return if is_gone { self.take_step(node, effects, step) } else { Next::Wait };
        }
        match self.decide(node, effects, &change) {
            Decision::Wait => Next::Wait,
            Decision::TransferLeadership => Next::TransferLeadership,
            Decision::Entry => Next::Enqueue(self.take_oldest()),
            Decision::Configure(configuration) => {
                propose_configuration(node, *configuration, self.take_oldest());
                Next::Wait
            }
            Decision::Refuse(refusal) => {
                let mut batch = self.take_oldest();
                batch.requests[0].body = Some(Body::Refusal(refusal));
                Next::Enqueue(batch)
            }
        }
    }

    fn oldest(&self) -> Option<&Change> {
        match &self.queue.front()?.1.requests[0].body {
            Some(Body::Change(change)) => Some(change),
            _ => None,
        }
    }

    fn take_oldest(&mut self) -> Batch {
        self.roll_calls.end();
        self.queue.pop_front().expect("the leader has decided about a queued change").1
    }

    fn decide(&mut self, node: &RaftNode, effects: &mut Effects, change: &Change) -> Decision {
        let Some(configuration) = configuration(change) else { return Decision::Entry };
        // A change that the state will refuse is proposed anyway, so that the client gets the reason.
        let removes_voter = change.kind() == ChangeKind::Remove && node.is_voter(change.member);
        if !removes_voter || node.state().check(change).is_err() {
            return Decision::Configure(Box::new(configuration));
        }

        self.roll_calls.call(node, effects, Subject::Removal);
        let remaining = node.voters().iter().copied().filter(|id| *id != change.member);
        if let Err(refusal) = self.check_quorum_of(node, remaining, node.config().strict_reconfig) {
            return if self.roll_calls.is_over(node) { Decision::Refuse(refusal) } else { Decision::Wait };
        }
        if change.member == node.id() {
            return Decision::TransferLeadership;
        }
        Decision::Configure(Box::new(configuration))
    }

    /// Checks that a quorum of these voters has answered the roll call and can vote. Unless the check
    /// `is_strict`, it always passes. The state itself refuses to lose its last voter.
    fn check_quorum_of(
        &self,
        node: &RaftNode,
        voters: impl Iterator<Item = u64>,
        is_strict: bool,
    ) -> Result<(), Refusal> {
        let (mut count, mut reachable) = (0, 0);
        for id in voters {
            count += 1;
            reachable += u32::from(self.roll_calls.is_present(id) && !lacks_acknowledged_entries(node, id));
        }
        if is_strict && reachable <= count / 2 {
            return Err(Refusal {
                reason: RefusalReason::NoQuorum.into(),
                voters: count,
                in_reach: reachable,
            });
        }
        Ok(())
    }

    /// Proposes a change for which no client waits, when the members that it relies on have answered.
    fn take_step(&mut self, node: &mut RaftNode, effects: &mut Effects, step: Step) -> Next {
        let Step { kind, member, reason, successor } = step;
        let is_promotion = kind == ChangeKind::Vote;
        let subject = if is_promotion { Subject::Vote(member) } else { Subject::Healing(member) };
        self.roll_calls.call(node, effects, subject);

        // Only an operator may risk the quorum.
        let is_strict = node.config().strict_reconfig || reason != HealingReason::Unspecified;
        let others = node.voters().iter().copied().filter(|id| *id != member);
        let has_quorum = self.check_quorum_of(node, others.chain(is_promotion.then_some(member)), is_strict);
        if has_quorum.is_err() || successor.is_some_and(|id| !self.roll_calls.is_present(id)) {
            return Next::Wait;
        }
        if member == node.id() {
            // An attempt that the successor ignores would hold up all writes for an election timeout.
            let is_ready = node.has_quorum_of(|id| node.knows_present_members(id));
            return if is_ready && self.healer.take_transfer(node) {
                Next::TransferLeadership
            } else {
                Next::Wait
            };
        }

        // The state refuses a duplicate, so the request needs no session.
        let change = Change { kind: kind.into(), member, reason: reason.into(), ..Change::default() };
        let Some(configuration) = configuration(&change) else { return Next::Wait };
        let requests = vec![Request { number: 0, body: Some(Body::Change(change)) }];
        let batch =
            Batch { session: codec::NO_SESSION, requests, version: BASELINE_VERSION, ..Batch::default() };
        propose_configuration(node, configuration, batch);
        self.roll_calls.end();
        Next::Wait
    }
}

/// Returns the step that makes one learner a voter. It must have caught up and must not be a standby.
///
/// It must also have announced its data directory. Until then, an empty machine at its address gets its id, and
/// would be a voter without the log and the votes of this one.
fn promotion_of_learner(node: &RaftNode, peers: &Peers) -> Option<Step> {
    // The state of raft's `Progress` does not matter. After a snapshot, it is `Probe` until the next
    // write.
    let state = node.state();
    let member = state.membership.learners.iter().copied().find(|id| {
        state.members.get(id).is_some_and(|info| !info.standby && info.incarnation != 0)
            && peers.has_caught_up(node, *id)
    })?;
    Some(Step { kind: ChangeKind::Vote, member, reason: HealingReason::Unspecified, successor: Some(member) })
}

fn propose_configuration(node: &mut RaftNode, mut configuration: ConfChangeV2, batch: Batch) {
    let entry = CommandEntry { version: batch.version, batches: vec![batch], ..CommandEntry::default() };
    configuration.set_context(entry.encode_to_vec().into());
    // This fails if this leader is about to step down. The origin then sends the request again.
    let _ = node.propose_conf_change(configuration);
}

/// Whether another member lacks entries that it has acknowledged, because it was restored from a
/// copy. It does not vote until it has them again, see `participation::rollback`.
fn lacks_acknowledged_entries(node: &RaftNode, id: u64) -> bool {
    let acknowledged = node.state().acknowledged.get(&id).copied().unwrap_or(0);
    id != node.id() && node.matched(id) < acknowledged
}
