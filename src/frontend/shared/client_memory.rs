//! Memory that the server needs while it waits for clients.
//!
//! Clients occupy memory if they send a request slowly, or do not read a response.
//! [`ClientMemory`] limits the sum for all connections. If it is exceeded, the connection that has
//! made no progress for the longest time is closed. So slow clients cannot prevent others from
//! sending requests.
//!
//! Streams and watches of the v3 API need memory although their clients are not slow. They reserve it
//! from a second amount of the same size. If that is used up, new ones are refused.

use crate::limits::LogLimit;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::sync::{Notify, oneshot};

/// The memory of all connections that wait for their clients.
#[derive(Debug)]
pub(crate) struct ClientMemory {
    /// In bytes.
    max: usize,
    waiting: Mutex<Waiting>,
    /// Sum of all [`Reserved`], in bytes.
    reserved: AtomicUsize,
    log_limit: LogLimit,
}

#[derive(Debug, Default)]
struct Waiting {
    /// Sum of all entries, in bytes.
    bytes: usize,
    /// Ordered by age.
    by_number: BTreeMap<u64, Entry>,
    next_number: u64,
}

#[derive(Debug)]
struct Entry {
    bytes: usize,
    owner: Owner,
}

/// Who learns that an entry has lost its memory.
#[derive(Debug)]
enum Owner {
    Request(oneshot::Sender<()>),
    Connection(Arc<Notify>),
}

/// Memory for a stream or a watch, until this is dropped.
#[derive(Debug)]
pub(crate) struct Reserved {
    memory: Arc<ClientMemory>,
    bytes: usize,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.memory.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Memory of a connection that waits for its client, until this is dropped.
#[derive(Debug)]
pub(crate) struct Waits {
    _charge: Charge,
    /// `None` after it was ready.
    lost: Option<oneshot::Receiver<()>>,
}

/// An entry, until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    memory: Arc<ClientMemory>,
    number: u64,
}

impl ClientMemory {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            waiting: Mutex::default(),
            reserved: AtomicUsize::new(0),
            log_limit: LogLimit::new(1),
        })
    }

    /// Adds a connection that needs this much memory while it waits for its client. Closes others if
    /// the limit is exceeded.
    pub(crate) fn wait(self: &Arc<Self>, bytes: usize) -> Waits {
        let (owner, lost) = oneshot::channel();
        Waits { _charge: self.add(bytes, Owner::Request(owner)), lost: Some(lost) }
    }

    /// Like [`Self::wait`], for one of the many messages of a connection. Notifies `lost` instead.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize, lost: &Arc<Notify>) -> Charge {
        self.add(bytes, Owner::Connection(Arc::clone(lost)))
    }

    /// Reserves memory that nobody can take away. Returns `None` if too little is left.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reserved> {
        let before = self.reserved.fetch_add(bytes, Ordering::Relaxed);
        let reserved = Reserved { memory: Arc::clone(self), bytes };
        let fits = before + bytes <= self.max;
        if !fits && self.log_limit.allows() {
            tracing::warn!(
                bytes_max = self.max,
                "refused a v3 stream or watch, because the others need too much memory"
            );
        }
        fits.then_some(reserved)
    }

    fn add(self: &Arc<Self>, bytes: usize, owner: Owner) -> Charge {
        let mut waiting = self.waiting();
        let number = waiting.next_number;
        waiting.next_number += 1;
        waiting.bytes += bytes;
        waiting.by_number.insert(number, Entry { bytes, owner });
        let mut closed = 0;
        while waiting.bytes > self.max
            && let Some((_, oldest)) = waiting.by_number.pop_first()
        {
            waiting.bytes -= oldest.bytes;
            closed += 1;
            match oldest.owner {
                Owner::Request(lost) => _ = lost.send(()),
                Owner::Connection(lost) => lost.notify_one(),
            }
        }
        drop(waiting);
        if closed > 0 && self.log_limit.allows() {
            tracing::warn!(
                closed,
                bytes_max = self.max,
                "closed connections of slow clients, because unfinished requests and unread responses needed too \
                 much memory"
            );
        }
        Charge { memory: Arc::clone(self), number }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waits {
    /// Ready when the connection must be closed.
    pub(crate) fn poll_lost(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(lost) = &mut self.lost {
            _ = ready!(Pin::new(lost).poll(context));
            self.lost = None;
        }
        Poll::Ready(())
    }

    /// Waits until the connection must be closed.
    pub(crate) async fn lost(&mut self) {
        std::future::poll_fn(|context| self.poll_lost(context)).await;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut waiting = self.memory.waiting();
        if let Some(entry) = waiting.by_number.remove(&self.number) {
            waiting.bytes -= entry.bytes;
        }
    }
}

#[cfg(test)]
#[test]
fn the_connection_that_waits_longest_is_closed() {
    let memory = ClientMemory::new(10);
    let mut waits: Vec<Waits> = [3, 3, 3].map(|bytes| memory.wait(bytes)).into();
    drop(waits.remove(0));
    waits.push(memory.wait(4));
    let mut context = Context::from_waker(std::task::Waker::noop());
    let mut lost = |waits: &mut [Waits]| -> Vec<bool> {
        waits.iter_mut().map(|waits| waits.poll_lost(&mut context).is_ready()).collect()
    };
    assert_eq!(lost(&mut waits), [false; 3], "10 bytes are allowed");
    waits.push(memory.wait(4));
    assert_eq!(lost(&mut waits), [true, true, false, false]);
    waits.push(memory.wait(11));
    assert_eq!(lost(&mut waits), [true; 5], "a connection may exceed the limit alone");
    drop(waits);
    assert_eq!(memory.waiting().bytes, 0);
}
