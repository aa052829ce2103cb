//! Memory that the server needs while it waits for clients.
//!
//! Clients occupy memory if they send a request slowly, or do not read a response.
//! [`ClientMemory`] limits the sum for all connections. If it is exceeded, the connection that has
//! made no progress for the longest time is closed. So slow clients cannot prevent others from
//! sending requests.
//!
//! Clients also need memory although they are not slow. They get [shares](crate::member::shares) of it: large
//! requests and responses wait for theirs, and new streams and watches are refused without one.

use crate::limits::LogLimit;
use crate::member::shares::{Budget, ClientId, Limits, Share};
use std::collections::{BTreeMap, HashMap};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};

/// A response up to this size needs no share, in bytes.
pub(crate) const SMALL_MESSAGE_BYTES: usize = 16 << 10;

/// While responses wait for memory, a client must read something of its large ones in this time.
const STALL_MAX: Duration = Duration::from_secs(5);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// While uploads wait for memory, the others must arrive at this rate, in bytes per second. They may fall
/// behind by [`STALL_MAX`].
const UPLOAD_RATE_MIN: f64 = 65_536.0;

/// The memory of all connections.
#[derive(Debug)]
pub(crate) struct ClientMemory {
    /// Limit for those that wait for their clients, in bytes.
    max: usize,
    waiting: Mutex<Waiting>,
    streams: Arc<Budget>,
    requests: Arc<Budget>,
    /// Large requests from their first bytes on. They are in `requests` too when they have arrived.
    uploads: Arc<Budget>,
    /// They are also in `waiting` while they are sent, but cannot fill it.
    responses: Arc<Budget>,
    log_limit: LogLimit,
}

#[derive(Debug, Default)]
struct Waiting {
    /// Sum of all entries, in bytes.
    bytes: usize,
    /// Ordered by the time of the last progress.
    by_number: BTreeMap<u64, Entry>,
    next_number: u64,
    next_stall_check: Option<Instant>,
}

impl Waiting {
    fn insert(&mut self, entry: Entry) -> u64 {
        self.next_number += 1;
        self.bytes += entry.bytes;
        self.by_number.insert(self.next_number, entry);
        self.next_number
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        self.by_number.remove(&number).inspect(|entry| self.bytes -= entry.bytes)
    }

    fn close(&mut self, number: u64) {
        match self.remove(number).map(|entry| entry.owner) {
            Some(Owner::Request(lost)) => _ = lost.send(()),
            Some(Owner::Connection(lost)) => lost.notify_one(),
            None => {}
        }
    }
}

#[derive(Debug)]
struct Entry {
    bytes: usize,
    owner: Owner,
    /// For a large message: its client, and the time of its last progress.
    progress: Option<(ClientId, Instant)>,
}

/// Who learns that an entry has lost its memory.
#[derive(Debug)]
enum Owner {
    Request(oneshot::Sender<()>),
    Connection(Arc<Notify>),
}

/// Memory for a stream or a watch, until this is dropped.
pub(crate) type Reserved = Share;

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

/// Keeps a slow upload from holding memory that others wait for.
#[derive(Debug)]
pub(crate) struct Pace {
    uploads: Arc<Budget>,
    client: ClientId,
    /// The upload is too slow from this time on.
    due: tokio::time::Instant,
}

impl Pace {
    /// Waits for the next part of the upload. Returns `None` if the upload must be refused.
    pub(crate) async fn next<T>(&self, part: impl Future<Output = T>) -> Option<T> {
        let overdue = async {
            tokio::time::sleep_until(self.due).await;
            while !self.uploads.is_contended(self.client) {
                tokio::time::sleep(STALL_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            part = part => Some(part),
            () = overdue => None,
        }
    }

    /// Records that more bytes have arrived.
    pub(crate) fn advance(&mut self, bytes: usize) {
        let now = tokio::time::Instant::now();
        let earned = Duration::from_secs_f64(bytes as f64 / UPLOAD_RATE_MIN);
        self.due = (self.due.max(now) + earned).min(now + STALL_MAX);
    }
}

impl ClientMemory {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let eighth = max / 8;
        let eighths = |connection: usize, address: usize, all: usize| Limits {
            connection: connection * eighth,
            address: address * eighth,
            all: all * eighth,
        };
        Arc::new(Self {
            max,
            waiting: Mutex::default(),
            streams: Budget::new(eighths(6, 7, 8)),
            requests: Budget::new(eighths(2, 3, 4)),
            uploads: Budget::with_reserve(eighths(1, 2, 3), 2 * eighth),
            responses: Budget::with_reserve(eighths(2, 4, 5), 2 * eighth),
            log_limit: LogLimit::new(1),
        })
    }

    /// Adds a connection that needs this much memory while it waits for its client. Closes others if
    /// the limit is exceeded.
    pub(crate) fn wait(self: &Arc<Self>, bytes: usize) -> Waits {
        self.wait_as(None, bytes)
    }

    /// Like [`Self::wait`], for a connection that may have memory for a response.
    pub(crate) fn wait_for(self: &Arc<Self>, client: ClientId, bytes: usize) -> Waits {
        self.wait_as(Some(client), bytes)
    }

    fn wait_as(self: &Arc<Self>, client: Option<ClientId>, bytes: usize) -> Waits {
        let (owner, lost) = oneshot::channel();
        Waits { _charge: self.add(client, bytes, Owner::Request(owner)), lost: Some(lost) }
    }

    /// Like [`Self::wait_for`], for one of the many messages of a connection. Notifies `lost` instead.
    pub(crate) fn charge(self: &Arc<Self>, client: ClientId, bytes: usize, lost: &Arc<Notify>) -> Charge {
        self.add(Some(client), bytes, Owner::Connection(Arc::clone(lost)))
    }

    /// Reserves memory that nobody can take away. Returns `None` if the client's share is used up.
    pub(crate) fn try_reserve(&self, client: ClientId, bytes: usize) -> Option<Reserved> {
        self.streams.try_take(client, bytes)
    }

    /// Like [`Self::try_reserve`], for a request that is refused without the memory.
    pub(crate) fn reserve(&self, client: ClientId, bytes: usize) -> Option<Reserved> {
        let reserved = self.try_reserve(client, bytes);
        if reserved.is_none() && self.log_limit.allows() {
            tracing::warn!(
                ?client,
                bytes_max = self.max,
                "refused a v3 stream or watch, because its client has used up its share of the memory"
            );
        }
        reserved
    }

    /// Waits until a request that has arrived may be served. Meanwhile, it counts as unfinished. Returns
    /// `None` if these need too much memory.
    pub(crate) async fn for_request(self: &Arc<Self>, client: ClientId, bytes: usize) -> Option<Share> {
        self.take_or_wait(&self.requests, client, bytes, bytes).await
    }

    /// Like [`Self::for_request`], before the request is read. Only `buffered` bytes of it can arrive meanwhile.
    pub(crate) async fn for_upload(
        self: &Arc<Self>,
        client: ClientId,
        bytes: usize,
        buffered: usize,
    ) -> Option<(Share, Pace)> {
        let share = self.take_or_wait(&self.uploads, client, bytes, buffered).await?;
        let due = tokio::time::Instant::now() + STALL_MAX;
        Some((share, Pace { uploads: Arc::clone(&self.uploads), client, due }))
    }

    async fn take_or_wait(
        self: &Arc<Self>,
        budget: &Arc<Budget>,
        client: ClientId,
        bytes: usize,
        buffered: usize,
    ) -> Option<Share> {
        if let Some(share) = budget.try_take(client, bytes) {
            return Some(share);
        }
        let mut waits = self.wait(buffered);
        tokio::select! {
            share = budget.take(client, bytes) => Some(share),
            () = waits.lost() => None,
        }
    }

    /// Returns `None` if a response of this size would have to wait.
    pub(crate) fn try_for_response(&self, client: ClientId, bytes: usize) -> Option<Share> {
        self.responses.try_take(client, bytes)
    }

    /// Waits for the memory of a response. Closes connections that have such memory and do not read.
    pub(crate) async fn for_response(&self, client: ClientId, bytes: usize) -> Share {
        let mut share = pin!(self.responses.take(client, bytes));
        loop {
            match tokio::time::timeout(STALL_CHECK_INTERVAL, share.as_mut()).await {
                Ok(share) => return share,
                Err(_) => self.close_stalled(Instant::now()),
            }
        }
    }

    fn close_stalled(&self, now: Instant) {
        let mut waiting = self.waiting();
        if waiting.next_stall_check.is_some_and(|next| now < next) {
            return;
        }
        waiting.next_stall_check = Some(now + STALL_CHECK_INTERVAL);
        // Of the entries of a client, the one with the latest progress stays in the map.
        let mut stalled = HashMap::new();
        for (number, entry) in &waiting.by_number {
            let Some((client, at)) = entry.progress else { continue };
            let latest = stalled.entry(client).or_insert((*number, at));
            if at > latest.1 {
                *latest = (*number, at);
            }
        }
        stalled.retain(|client, (_, at)| now >= *at + STALL_MAX && self.responses.is_used_by(*client));
        for (number, _) in stalled.values() {
            waiting.close(*number);
        }
        drop(waiting);
        self.log_closed(stalled.len());
    }

    fn add(self: &Arc<Self>, client: Option<ClientId>, bytes: usize, owner: Owner) -> Charge {
        let progress = client.filter(|_| bytes > SMALL_MESSAGE_BYTES).map(|client| (client, Instant::now()));
        let mut waiting = self.waiting();
        let number = waiting.insert(Entry { bytes, owner, progress });
        let mut closed = 0;
        while waiting.bytes > self.max
            && let Some((&oldest, _)) = waiting.by_number.first_key_value()
        {
            waiting.close(oldest);
            closed += 1;
        }
        drop(waiting);
        self.log_closed(closed);
        Charge { memory: Arc::clone(self), number }
    }

    fn log_closed(&self, closed: usize) {
        if closed > 0 && self.log_limit.allows() {
            tracing::warn!(
                closed,
                bytes_max = self.max,
                "closed connections of slow clients, because unfinished requests and unread responses needed too \
                 much memory"
            );
        }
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

impl Charge {
    /// Records that the client has read a part of the message.
    pub(crate) fn progress(&mut self) {
        self.move_to_end(|_| Instant::now());
    }

    /// Lets older entries lose their memory first. The client has made no progress.
    pub(crate) fn postpone(&mut self) {
        self.move_to_end(|at| at);
    }

    fn move_to_end(&mut self, time: impl FnOnce(Instant) -> Instant) {
        let mut waiting = self.memory.waiting();
        if let Some(entry) = waiting.remove(self.number) {
            let progress = entry.progress.map(|(client, at)| (client, time(at)));
            self.number = waiting.insert(Entry { progress, ..entry });
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.memory.waiting().remove(self.number);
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

#[cfg(test)]
#[test]
fn a_client_that_reads_is_not_closed() {
    use futures_util::FutureExt as _;
    const MIB: usize = 1 << 20;
    let memory = ClientMemory::new(8 * MIB);
    let client = |number: usize| ClientId::new([192, 0, 2, number as u8].into(), number);
    let lost: [Arc<Notify>; 4] = Default::default();
    let closed = || lost.each_ref().map(|lost| lost.notified().now_or_never().is_some());
    let mut charges = [0, 1, 2].map(|at| memory.charge(client(at), 2 * MIB, &lost[at]));
    charges[0].progress();
    let _newest = memory.charge(client(3), 3 * MIB, &lost[3]);
    assert_eq!(closed(), [false, true, false, false]);

    let _response = memory.try_for_response(client(2), 2 * MIB).unwrap();
    memory.close_stalled(Instant::now() + STALL_MAX);
    assert_eq!(closed(), [false, false, true, false], "only this one keeps responses waiting");
}
