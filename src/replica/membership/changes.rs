//! Membership changes that the leader has not proposed yet, and when each peer last sent something.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Change};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Maximum number of queued changes. Further ones are dropped, and their origins send them again.
const QUEUE_MAX: usize = 64;

/// The change for which the leader calls the roll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The oldest queued change.
    Removal,
    /// The promotion of this learner.
    Vote(u64),
}

/// A roll call in progress, see `roll_call`.
#[derive(Debug)]
pub(crate) struct RollCall {
    pub(crate) subject: Subject,
    pub(crate) context: Bytes,
    /// The ticks of the first and of the last question.
    pub(crate) begun: u64,
    pub(crate) asked: Option<u64>,
    /// The leader, and the members that have answered.
    pub(crate) present: BTreeSet<u64>,
}

/// The data that a leader needs to decide about membership changes.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Batches of one request each, with their deadlines.
    queue: VecDeque<(Duration, Batch)>,
    /// Ticks since the start of this member.
    pub(crate) ticks: u64,
    /// The tick at which each peer last sent something.
    pub(crate) last_heard: BTreeMap<u64, u64>,
    pub(crate) roll_call: Option<RollCall>,
    /// Number of roll calls since the start of this member.
    pub(crate) roll_calls: u64,
}

impl Changes {
    pub(crate) fn tick(&mut self, now: Duration, election_ticks: u64) {
        let expires = self.queue.front().is_some_and(|(deadline, _)| *deadline <= now);
        if expires || self.is_roll_call_over(election_ticks) {
            self.roll_call = None;
        }
        self.ticks += 1;
        self.queue.retain(|(deadline, _)| *deadline > now);
    }

    pub(crate) fn on_heard(&mut self, peer: u64) {
        self.last_heard.insert(peer, self.ticks);
    }

    pub(crate) fn on_heartbeat_answered(&mut self, peer: u64, context: &[u8]) {
        if let Some(call) = self.roll_call.as_mut().filter(|call| call.context == context) {
            call.present.insert(peer);
        }
    }

    /// Whether a member has answered the roll call.
    pub(crate) fn is_present(&self, id: u64) -> bool {
        self.roll_call.as_ref().is_some_and(|call| call.present.contains(&id))
    }

    /// Whether the members had an election timeout to answer. The next tick discards their answers.
    pub(crate) fn is_roll_call_over(&self, election_ticks: u64) -> bool {
        self.roll_call.as_ref().is_some_and(|call| self.ticks - call.begun > election_ticks)
    }

    pub(crate) fn clear(&mut self) {
        self.queue.clear();
        self.roll_call = None;
    }

    /// Moves the membership changes of a batch to this queue.
    pub(crate) fn take_from(&mut self, batch: &mut Batch, deadline: Duration) {
        if !batch.requests.iter().any(|request| matches!(request.body, Some(Body::Change(_)))) {
            return;
        }
        let (changes, others) = std::mem::take(&mut batch.requests)
            .into_iter()
            .partition::<Vec<_>, _>(|request| matches!(request.body, Some(Body::Change(_))));
        batch.requests = others;
        for request in changes {
            let is_same = |(_, waiting): &(Duration, Batch)| {
                waiting.session == batch.session && waiting.requests[0].number == request.number
            };
            if self.queue.len() < QUEUE_MAX && !self.queue.iter().any(is_same) {
                self.queue.push_back((deadline, Batch { requests: vec![request], ..*batch }));
            }
        }
    }

    /// The oldest queued change.
    pub(crate) fn front(&self) -> Option<&Change> {
        self.queue.front().and_then(|(_, batch)| match &batch.requests[0].body {
            Some(Body::Change(change)) => Some(change),
            _ => None,
        })
    }

    pub(crate) fn pop(&mut self) -> Option<Batch> {
        self.roll_call = None;
        self.queue.pop_front().map(|(_, batch)| batch)
    }
}
