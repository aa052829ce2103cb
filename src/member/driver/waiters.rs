//! The clients that wait for a reply of the replica, by the token of their request.

use super::barrier::BarrierReply;
use super::change::{ChangeReply, Changed};
use super::slow_requests::{SlowWrites, Timing};
use super::view::member;
use crate::member::alarms::error_of;
use crate::member::stats::ServerStats;
use crate::member::{BackendError, V3Error, View, Written};
use crate::replica::{Replica, Reply, Token};
use crate::store::{Event, StoreError, v3};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

pub(crate) type WriteReply = oneshot::Sender<Result<Written, BackendError>>;
pub(crate) type WriteV3Reply = oneshot::Sender<Result<v3::Applied, V3Error>>;
pub(crate) type ReadReply = oneshot::Sender<Result<Arc<View>, BackendError>>;
/// Also gets the time when the core thread took the read from the queue.
pub(crate) type TimedReadReply = oneshot::Sender<Result<(Arc<View>, Instant), BackendError>>;

/// A write counts as abandoned only after this time. So a client may send one and close its connection at
/// once, as with etcd's v2 API.
const ABANDONED_AFTER: Duration = Duration::from_millis(20);

/// This bit marks the token of a request that continues after its client has given up.
const LASTING: u64 = 1 << 63;

/// Where to send the result of a request.
pub(crate) enum Waiter {
    Write(WriteReply, Timing),
    WriteV3(WriteV3Reply, Timing),
    Read(TimedReadReply, Instant),
    /// A read with [`Consistency::FailFast`](crate::member::Consistency).
    ImpatientRead(TimedReadReply, Instant),
    Barrier(BarrierReply),
    Change(ChangeReply),
}

pub(crate) struct Waiters {
    by_token: HashMap<Token, Waiter>,
    /// The requests whose tokens have the bit [`LASTING`].
    lasting: HashMap<Token, Waiter>,
    next_token: u64,
    pub(crate) slow_writes: SlowWrites,
}

impl Waiters {
    pub(crate) fn new(stats: Arc<ServerStats>) -> Self {
        let (by_token, lasting) = Default::default();
        Self { by_token, lasting, next_token: 0, slow_writes: SlowWrites::new(stats) }
    }

    /// Adds a client, and returns the token for its request.
    pub(crate) fn add(&mut self, waiter: Waiter) -> Token {
        self.insert(Token(self.next_token), waiter)
    }

    /// The same for a request that [`Self::take_abandoned`] never returns.
    pub(crate) fn add_lasting(&mut self, waiter: Waiter) -> Token {
        self.insert(Token(self.next_token | LASTING), waiter)
    }

    fn insert(&mut self, token: Token, waiter: Waiter) -> Token {
        self.next_token += 1;
        self.map_of(token).insert(token, waiter);
        token
    }

    fn map_of(&mut self, token: Token) -> &mut HashMap<Token, Waiter> {
        if token.0 & LASTING == 0 { &mut self.by_token } else { &mut self.lasting }
    }

    fn remove(&mut self, token: Token) -> Option<Waiter> {
        self.map_of(token).remove(&token)
    }

    /// Removes the changes whose clients have given up, and returns their tokens.
    pub(crate) fn take_abandoned(&mut self) -> BTreeSet<Token> {
        let abandoned = self.by_token.extract_if(|_, waiter| waiter.is_abandoned());
        abandoned.map(|(token, _)| token).collect()
    }

    /// There is no leader: fails the reads that do not wait for the next one.
    pub(crate) fn fail_impatient_reads(&mut self) {
        let impatient = self.by_token.extract_if(|_, waiter| matches!(waiter, Waiter::ImpatientRead(..)));
        impatient.for_each(|(_, waiter)| waiter.fail(BackendError::NoLeader));
    }

    /// Sends a reply to its client, if the client is still connected. The state that contains the
    /// effect of the request must already be published; `view` returns this state.
    pub(crate) fn answer(&mut self, reply: Reply, replica: &Replica, view: impl FnOnce() -> Arc<View>) {
        match reply {
            Reply::Write { token, result } => {
                if let Some(Waiter::Write(reply, timing)) = self.remove(token) {
                    self.slow_writes.end(&timing);
                    let _ = reply.send(written(result, replica));
                }
            }
            Reply::WriteV3 { token, result } => {
                if let Some(Waiter::WriteV3(reply, timing)) = self.remove(token) {
                    self.slow_writes.end(&timing);
                    let _ = reply.send(result.map_err(V3Error::Store));
                }
            }
            Reply::Read { token } => match self.remove(token) {
                Some(Waiter::Read(reply, taken) | Waiter::ImpatientRead(reply, taken)) => {
                    let _ = reply.send(Ok((view(), taken)));
                }
                Some(Waiter::Barrier(reply)) => {
                    view(); // publishes the state again if it was withdrawn
                    reply.send(Ok(()));
                }
                _ => {}
            },
            Reply::Announced { token } => self.answer_change(token, Changed::Applied),
            Reply::AuthChanged { token, applied } => {
                self.answer_change(token, if applied { Changed::Applied } else { Changed::Outdated });
            }
            Reply::Changed { token, result } => {
                let learners = &replica.state().membership.learners;
                let result = result.map(|(id, info)| member(id, &info, learners.contains(&id)));
                self.answer_change(token, Changed::Members(result));
            }
            Reply::Failed { token, reason } => self.fail(token, error_of(reason)),
        }
    }

    fn fail(&mut self, token: Token, error: BackendError) {
        if let Some(waiter) = self.remove(token) {
            if let Waiter::Write(_, timing) | Waiter::WriteV3(_, timing) = &waiter {
                self.slow_writes.end(timing);
            }
            waiter.fail(error);
        }
    }

    fn answer_change(&mut self, token: Token, changed: Changed) {
        if let Some(Waiter::Change(reply)) = self.remove(token) {
            let _ = reply.send(Ok(changed));
        }
    }
}

impl Waiter {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Write(reply, timing) => reply.is_closed() && timing.age() >= ABANDONED_AFTER,
            Self::WriteV3(reply, timing) => reply.is_closed() && timing.age() >= ABANDONED_AFTER,
            Self::Change(reply) => reply.is_closed(),
            Self::Read(..) | Self::ImpatientRead(..) | Self::Barrier(_) => false,
        }
    }

    fn fail(self, error: BackendError) {
        match self {
            Self::Write(reply, _) => drop(reply.send(Err(error))),
            Self::WriteV3(reply, _) => drop(reply.send(Err(error.into()))),
            Self::Read(reply, _) | Self::ImpatientRead(reply, _) => drop(reply.send(Err(error))),
            Self::Barrier(reply) => reply.send(Err(error)),
            Self::Change(reply) => drop(reply.send(Err(error))),
        }
    }
}

fn written(result: Result<Arc<Event>, StoreError>, replica: &Replica) -> Result<Written, BackendError> {
    let raft_index = replica.state().applied.index;
    let raft_term = replica.status().term;
    Ok(Written { event: result?, raft_index, raft_term })
}
