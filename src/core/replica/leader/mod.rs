//! Everything that lasts for one term of leadership.
//!
//! A member creates a [`Leader`] when it wins an election, and drops it when it steps down. Nothing is lost
//! with it: the other members send their requests again, and this member still has its own in `requests`.
//!
//! A leader is *ready* when it has applied the first entry of its term, and so all earlier entries. Until
//! then, it only queues requests. They also wait for the `bootstrap`.
//!
//! `proposal_queue` holds the requests, `propose` turns them into entries, and `proposed` remembers what
//! those entries change. `status` reports to the followers. The folders `replication`, `handover`,
//! `membership` and `ttl` have the other parts of a leader.

mod bootstrap;
pub(crate) mod parts;
pub(crate) mod proposal_queue;
mod propose;
mod proposed;
mod status;

use crate::proto::command::Batch;
use crate::proto::command::request::Body;
use crate::proto::peer::{Outlook, Renewed, RequestNumbers};
use crate::replica::handover::Handover;
use crate::replica::leader::bootstrap::Bootstrap;
use crate::replica::leader::parts::Parts;
use crate::replica::leader::proposal_queue::ProposalQueue;
use crate::replica::leader::propose::Proposer;
use crate::replica::leader::proposed::Proposed;
use crate::replica::membership::propose::{ChangeQueue, Next};
use crate::replica::node::RaftNode;
use crate::replica::replication::Replication;
use crate::replica::ttl::lessor::Lessor;
use crate::replica::ttl::renewals::is_urgent_request;
use std::collections::BTreeSet;
use std::time::Duration;

/// The state of this member as the leader of one term.
#[derive(Debug)]
pub(crate) struct Leader {
    term: u64,
    bootstrap: Bootstrap,
    queue: ProposalQueue,
    changes: ChangeQueue,
    proposed: Proposed,
    replication: Replication,
    handover: Handover,
    /// `None` until this leader is ready.
    lessor: Option<Lessor>,
}

impl Leader {
    /// `previous` is the last report of the previous leader.
    pub(crate) fn new(node: &RaftNode, previous: Option<&Outlook>) -> Self {
        Self {
            term: node.status().term,
            bootstrap: Bootstrap::default(),
            queue: ProposalQueue::default(),
            changes: ChangeQueue::new(node, previous),
            proposed: Proposed::default(),
            replication: Replication::new(node),
            handover: Handover::new(),
            lessor: None,
        }
    }

    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.lessor.is_some()
    }

    pub(crate) fn become_ready(&mut self, lessor: Lessor) {
        assert!(self.lessor.replace(lessor).is_none(), "a leader starts its clock once");
    }

    /// Ends the term. Only the cluster time of the lessor is needed afterwards.
    pub(crate) fn step_down(self) -> Option<Lessor> {
        self.lessor
    }

    pub(crate) fn queue(&self) -> &ProposalQueue {
        &self.queue
    }

    pub(crate) fn lessor(&self) -> Option<&Lessor> {
        self.lessor.as_ref()
    }

    pub(crate) fn lessor_mut(&mut self) -> Option<&mut Lessor> {
        self.lessor.as_mut()
    }

    pub(crate) fn changes(&mut self) -> &mut ChangeQueue {
        &mut self.changes
    }

    pub(crate) fn replication(&mut self) -> &mut Replication {
        &mut self.replication
    }

    pub(crate) fn handover(&mut self) -> &mut Handover {
        &mut self.handover
    }

    /// Whether an operator has asked for the transfer to this member.
    pub(crate) fn is_moving_to(&self, member: u64) -> bool {
        self.handover.is_wanted(member)
    }

    /// Queues requests of this member or of a follower.
    pub(crate) fn enqueue(&mut self, parts: &Parts, now: Duration, mut batch: Batch) {
        self.changes.take_from(parts.node, &mut batch, now + parts.node.config().request_timeout);
        if !batch.requests.is_empty() {
            self.queue.push(batch, now, parts.requests.groups_renewals());
        }
    }

    /// Queues the requests of a follower. A full queue takes only renewals, because their TTLs keep running.
    /// During the bootstrap, it also takes announcements, because it does not drain without them.
    pub(crate) fn enqueue_forwarded(
        &mut self,
        parts: &mut Parts,
        now: Duration,
        from: u64,
        mut batch: Batch,
    ) {
        let version_max = parts.node.state().usable_version().min(parts.node.config().versions.newest);
        if batch.version > version_max {
            return;
        }
        let bytes_max = parts.node.thresholds().queue_bytes;
        if self.queue.bytes() >= bytes_max {
            let takes_renewals = self.queue.bytes() < bytes_max + bytes_max / 4;
            let is_bootstrapping = bootstrap::is_pending(parts.node);
            batch.requests.retain(|request| match request.body {
                Some(Body::Announce(_)) => is_bootstrapping,
                _ => takes_renewals && is_urgent_request(request),
            });
        }
        self.drop_refused(parts, now, from, &mut batch);
        if !batch.requests.is_empty() {
            self.queue.drop_copies(&mut batch, parts.node.last_index());
            self.enqueue(parts, now, batch);
        }
    }

    /// Removes queued requests whose clients have given up.
    pub(crate) fn abandon(&mut self, session: u64, numbers: &BTreeSet<u64>) {
        self.queue.remove(session, numbers);
    }

    /// Answers the inquiry of a follower: returns the writes that this leader lacks, if there are any.
    pub(crate) fn find_missing(&self, mut inquiry: RequestNumbers) -> Option<RequestNumbers> {
        inquiry.numbers.retain(|number| !self.queue.has_taken(inquiry.session, *number));
        (!inquiry.numbers.is_empty()).then_some(inquiry)
    }

    pub(crate) fn on_applied(&mut self, index: u64) {
        self.queue.on_applied(index);
    }

    /// Lets cluster time pass, unless the owners of keys cannot renew them.
    pub(crate) fn advance_clock(&mut self, parts: &Parts, now: Duration) {
        let Some(lessor) = &mut self.lessor else { return };
        lessor.set_renewals_blocked(parts.admission.is_exhausted());
        lessor.advance_clock(parts.node, bootstrap::is_pending(parts.node), now);
    }

    /// Proposes what is due: membership changes, requests and expiries.
    pub(crate) fn propose(&mut self, parts: &mut Parts, now: Duration) {
        // Changes come first, because some of them become ordinary requests.
        while self.is_ready() && parts.may_propose() && !bootstrap::lacks_version(parts.node) {
            match self.changes.advance(parts.node, parts.peers, parts.admission, parts.effects) {
                Next::Enqueue(batch) => self.queue.push(batch, now, false),
                Next::TransferLeadership => {
                    self.handover.transfer(parts.node, parts.peers);
                    break;
                }
                Next::Wait => break,
            }
        }
        if let Some(mut proposer) = self.proposer(parts, now) {
            proposer.propose();
        }
    }

    /// A member reports keep-alives that it cannot answer in time. It repeats the report if this leader
    /// cannot propose now.
    pub(crate) fn on_late_keep_alives(&mut self, parts: &mut Parts, now: Duration, from: u64, late: Batch) {
        if let Some(mut proposer) = self.proposer(parts, now) {
            proposer.renew_late(from, late);
        }
    }

    /// Returns the answers to late keep-alives that are safe now, each with its member.
    ///
    /// An entry of this leader has renewed their leases, so they leave the queue. After the disks have
    /// hung, they would otherwise delay the keep-alives that still wait.
    pub(crate) fn take_answers(&mut self, node: &RaftNode) -> Vec<(u64, Renewed)> {
        let answers = self.lessor.as_mut().map_or_default(|lessor| lessor.take_answers(node));
        for (_, renewed) in &answers {
            self.queue.remove(renewed.session, &renewed.numbers.iter().copied().collect());
        }
        answers
    }

    /// When this leader has work, even if no input arrives.
    pub(crate) fn wake_at(&mut self, parts: &mut Parts, now: Duration) -> Option<Duration> {
        let proposal = self.proposer(parts, now).and_then(|proposer| proposer.wake_at());
        proposal.into_iter().chain(self.replication.wake_at()).min()
    }

    /// `None` unless this leader is ready and has room for entries.
    fn proposer<'a, 'p>(&'a mut self, parts: &'a mut Parts<'p>, now: Duration) -> Option<Proposer<'a, 'p>> {
        if !parts.has_room_for_entries() {
            return None;
        }
        let Self { bootstrap, queue, proposed, replication, lessor, .. } = self;
        Some(Proposer { parts, bootstrap, queue, proposed, replication, lessor: lessor.as_mut()?, now })
    }
}
