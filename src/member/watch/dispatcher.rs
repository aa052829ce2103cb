//! The live watchers, and the watch thread that sends events to them.

use super::queue::{self, Queue, Sender};
use crate::member::driver::published::Published;
use crate::member::{ClockReading, RangeWatches, WatchEvent};
use crate::store::v3::{Revision, Revisions};
use crate::store::{Event, Key, Outcome, WatcherHub, WatcherId};
use crate::system::thread_state::ThreadState;
use crossbeam_channel::Receiver;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio::sync::Semaphore;

/// Capacity of the watch thread's queue, in batches. If the queue overflows, live watchers read the
/// history.
pub(crate) const BATCHES_MAX: usize = 256;

/// The queue is also full if its events have this size, in bytes.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// This many batches always fit, because the history may drop a large removal before a retry.
const BATCHES_MIN: usize = 4;

/// How many watchers search a long history at the same time. Otherwise, a client could delay the requests of
/// others with thousands of watches that begin at an old index.
const SEARCHES_MAX: usize = 4;

/// Events that were applied together, for the watch thread.
pub(crate) struct AppliedBatch {
    pub outcomes: Vec<Outcome>,
    pub clock: ClockReading,
    /// Earlier events were not sent to the watch thread, so live watchers must read the history.
    pub gap: bool,
    /// After this batch, the member stops (`false`) or resumes (`true`) serving watches.
    pub open: Option<bool>,
    /// For v3 watchers: the history, and its newest revisions.
    pub revisions: Option<(Revisions, Vec<Arc<Revision>>)>,
}

impl AppliedBatch {
    fn bytes(&self) -> usize {
        let revisions = self.revisions.iter().flat_map(|(_, newest)| newest);
        let events = self.outcomes.iter().map(|outcome| outcome.event.bytes());
        events.chain(revisions.map(|revision| revision.held_bytes() as usize)).sum()
    }
}

pub(super) struct LiveWatcher {
    queue: Sender,
    /// The first index that the watcher has not seen.
    from: u64,
}

#[derive(Default)]
pub(super) struct Live {
    hub: WatcherHub,
    pub(super) watchers: HashMap<WatcherId, LiveWatcher>,
    /// Events up to this index were delivered to all live watchers that match them.
    pub(super) delivered: u64,
    closed: bool,
}

impl Live {
    /// Removes the watchers one by one. A new hub would reuse their ids, and watchers unregister
    /// their id when they are dropped.
    fn clear(&mut self) {
        for (id, _) in self.watchers.drain() {
            self.hub.remove(id);
        }
    }
}

/// The live watchers of this member.
pub(crate) struct WatchDispatcher {
    pub(super) published: Arc<Published>,
    pub(crate) ranges: Arc<RangeWatches>,
    live: Mutex<Live>,
    /// Number of live watchers, including one that is registering.
    count: AtomicUsize,
    /// Number of all watches, including those that read the history.
    pub(crate) open_watches: AtomicUsize,
    /// Size of the batches that wait for the watch thread.
    queued_bytes: AtomicUsize,
    /// Number of batches that were queued, and that the watch thread has finished.
    queued: AtomicU64,
    finished: AtomicU64,
    /// Where the kernel reports the state of the watch thread.
    pub(crate) state_file: OnceLock<PathBuf>,
    /// Limits the watchers that search a long history at the same time.
    pub(super) searches: Semaphore,
}

impl WatchDispatcher {
    pub(crate) fn new(published: Arc<Published>) -> Arc<Self> {
        Arc::new(Self {
            published,
            ranges: Arc::default(),
            live: Mutex::default(),
            count: AtomicUsize::new(0),
            open_watches: AtomicUsize::new(0),
            queued_bytes: AtomicUsize::new(0),
            queued: AtomicU64::new(0),
            finished: AtomicU64::new(0),
            state_file: OnceLock::new(),
            searches: Semaphore::new(SEARCHES_MAX),
        })
    }

    pub(super) fn live(&self) -> MutexGuard<'_, Live> {
        // After a panic, a delivery may be incomplete. Watchers then find the event in the history.
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a batch for the watch thread. Returns `false` if the queue is full.
    pub(crate) fn offer(&self, queue: &crossbeam_channel::Sender<AppliedBatch>, batch: AppliedBatch) -> bool {
        let bytes = batch.bytes();
        let has_room = self.queued_bytes.fetch_add(bytes, Ordering::Relaxed) < QUEUED_BYTES_MAX
            || queue.len() < BATCHES_MIN;
        let is_queued = has_room && queue.try_send(batch).is_ok();
        if is_queued {
            self.queued.fetch_add(1, Ordering::Relaxed);
        } else {
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        is_queued
    }

    /// Queues a batch without events. Blocks if the queue is full, but not for long: the watch thread never waits for
    /// a watcher.
    pub(crate) fn send(&self, queue: &crossbeam_channel::Sender<AppliedBatch>, batch: AppliedBatch) {
        self.queued.fetch_add(1, Ordering::Relaxed);
        _ = queue.send(batch);
    }

    /// The number of the batch that the watch thread must finish next, if it has work.
    pub(crate) fn due_batch(&self) -> Option<u64> {
        Some(self.finished.load(Ordering::Relaxed)).filter(|done| *done < self.queued.load(Ordering::Relaxed))
    }

    /// Runs the watch thread: delivers batches until the driver is dropped, then ends all watches.
    pub(crate) fn run(&self, batches: &Receiver<AppliedBatch>) {
        if let Some(file) = ThreadState::own_file() {
            _ = self.state_file.set(file);
        }
        while let Ok(batch) = batches.recv() {
            self.queued_bytes.fetch_sub(batch.bytes(), Ordering::Relaxed);
            let AppliedBatch { outcomes, clock, gap, open, revisions } = batch;
            if gap {
                self.unregister_all();
            }
            self.deliver(&outcomes, clock);
            if let Some((history, newest)) = revisions {
                self.ranges.publish(&history, &newest);
            }
            if let Some(open) = open {
                self.set_open(open);
            }
            self.finished.fetch_add(1, Ordering::Relaxed);
        }
        self.set_open(false);
    }

    /// Whether there may be a live watcher that has not read the last published state.
    pub(crate) fn has_live_watchers(&self) -> bool {
        fence(Ordering::SeqCst);
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Returns whether the watch thread must deliver these events, which must already be published.
    /// If no watcher matches them, they count as delivered.
    pub(crate) fn has_watcher_for(&self, outcomes: &[Outcome]) -> bool {
        let (Some(first), Some(last)) = (outcomes.first(), outcomes.last()) else { return false };
        if !self.has_live_watchers() {
            return false;
        }
        // The watch thread may hold the lock for a long time, and the driver must not wait for it.
        let Ok(mut live) = self.live.try_lock() else { return true };
        // Earlier events are not delivered yet, and these must follow them without a gap.
        if first.event.index > live.delivered + 1 {
            return true;
        }
        let found = outcomes.iter().any(|outcome| live.hub.may_match(outcome));
        if !found {
            live.delivered = live.delivered.max(last.event.index);
        }
        found
    }

    /// Must be called while the lock is held. The fence orders this store before the caller's next
    /// read of the published state.
    fn set_count(&self, count: usize) {
        self.count.store(count, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Sends events to the live watchers that match them. The events must already be published.
    pub(crate) fn deliver(&self, outcomes: &[Outcome], clock: ClockReading) {
        let live = &mut *self.live();
        if let Some(last) = outcomes.last() {
            live.delivered = live.delivered.max(last.event.index);
        }
        if live.watchers.is_empty() {
            return;
        }

        let mut finished = Vec::new();
        for outcome in outcomes {
            // All watchers share one event, and an event without a watcher is never created.
            let mut event = None;
            let watchers = &live.watchers;
            live.hub.for_each_match(outcome, |id| {
                let watcher = watchers.get(&id).filter(|watcher| watcher.from <= outcome.event.index);
                let Some(watcher) = watcher else { return };
                let event = event.get_or_insert_with(|| watch_event(&outcome.event, clock));
                if !watcher.queue.send(event) {
                    finished.push(id);
                }
            });

            // The hub cannot change while it is searched, so these watchers leave it only now.
            for id in finished.drain(..) {
                live.hub.remove(id);
                if let (Some(watcher), Some(event)) = (live.watchers.remove(&id), &event) {
                    watcher.queue.send_last(event);
                }
            }
        }
        self.set_count(live.watchers.len());
    }

    /// Makes all live watchers read the history again, because events were not delivered. If the
    /// history does not contain these events either (after a snapshot), the watches end with
    /// [`WatchItem::Lagged`](crate::member::WatchItem::Lagged).
    pub(crate) fn unregister_all(&self) {
        let live = &mut *self.live();
        live.clear();
        self.set_count(0);
    }

    /// `false` ends all watches and rejects new ones; `true` accepts them again.
    pub(crate) fn set_open(&self, open: bool) {
        self.ranges.set_open(open);
        let live = &mut *self.live();
        live.closed = !open;
        if !open {
            live.clear();
            self.set_count(0);
        }
    }

    /// Registers a watcher that has seen every event before `next`, unless the published state
    /// contains more events.
    pub(super) fn register(&self, key: &Key, recursive: bool, once: bool, next: u64) -> Registration {
        let live = &mut *self.live();
        if live.closed {
            return Registration::Closed;
        }
        // Must precede the read of the published state, see the module's documentation.
        self.set_count(live.watchers.len() + 1);
        let published = self.published.index();
        if published >= next {
            self.set_count(live.watchers.len());
            return Registration::MoreToRead;
        }
        if live.watchers.is_empty() {
            // While there are no live watchers, the driver sends no events to the watch thread.
            live.delivered = live.delivered.max(published);
        }
        let (sender, queue) = queue::channel(once);
        let id = live.hub.insert(key.clone(), recursive);
        live.watchers.insert(id, LiveWatcher { queue: sender, from: next });
        Registration::Live(id, queue)
    }

    pub(super) fn unregister(&self, id: WatcherId) {
        let live = &mut *self.live();
        live.hub.remove(id);
        live.watchers.remove(&id);
        self.set_count(live.watchers.len());
    }
}

pub(super) fn watch_event(event: &Arc<Event>, clock: ClockReading) -> Arc<WatchEvent> {
    Arc::new(WatchEvent { event: Arc::clone(event), clock, rendered: OnceLock::new() })
}

pub(super) enum Registration {
    Live(WatcherId, Queue),
    /// The published state contains events that the watcher has not read.
    MoreToRead,
    /// The member does not serve watches.
    Closed,
}
