//! Streams of v3 watches. This module lets tasks wait for a [`WatchHub`], which contains the logic.

use crate::store::Store;
use crate::store::v3::{Batch, KeyRange, Next, Revision, Revisions, StreamId, WatchHub, WatchItem};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The v3 watches of a member.
#[derive(Debug, Default)]
pub struct RangeWatches {
    locked: Mutex<Locked>,
    has_streams: AtomicBool,
}

#[derive(Debug, Default)]
struct Locked {
    hub: WatchHub,
    waiting: HashMap<StreamId, Waker>,
    closed: bool,
}

impl RangeWatches {
    fn lock(&self) -> MutexGuard<'_, Locked> {
        self.locked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a stream without watches.
    pub fn open(self: &Arc<Self>) -> WatchStream {
        let mut locked = self.lock();
        if locked.closed {
            return WatchStream::default();
        }
        self.has_streams.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        WatchStream { watches: Arc::clone(self), id: locked.hub.open() }
    }

    /// Whether [`Self::publish`] is needed for a state that readers can see already. If not, each later
    /// stream finds that state when it reads. Does not wait.
    pub fn has_streams(&self) -> bool {
        fence(Ordering::SeqCst);
        self.has_streams.load(Ordering::Relaxed)
    }

    /// The numbers of streams and of watches.
    pub fn counts(&self) -> (usize, usize) {
        let hub = &self.lock().hub;
        (hub.stream_count(), hub.watch_count())
    }

    /// Delivers new revisions; see [`WatchHub::publish`].
    pub fn publish(&self, history: &Revisions, newest: &[Arc<Revision>]) {
        // The first reader of a large removal sorts it. Streams must not wait for that.
        for revision in newest {
            revision.all_events().for_each(drop);
        }
        let mut locked = self.lock();
        let streams = locked.hub.publish(history, newest);
        let wakers: Vec<_> = streams.iter().filter_map(|stream| locked.waiting.remove(stream)).collect();
        drop(locked);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// `false` ends all streams, also new ones; `true` accepts them again.
    pub fn set_open(&self, open: bool) {
        let mut locked = self.lock();
        locked.closed = !open;
        if !open {
            locked.hub.close_all();
            locked.waiting.drain().for_each(|(_, waker)| waker.wake());
        }
    }
}

/// Any number of watches with one order of items. Dropping it removes them. The default has ended.
#[derive(Debug, Default)]
pub struct WatchStream {
    watches: Arc<RangeWatches>,
    id: StreamId,
}

impl WatchStream {
    /// Adds a watch from the revision `start` on; 0 means after the revision of `store`. Returns `false`
    /// if the id is in use. `store` must have been read after this stream was opened.
    pub fn add(&mut self, store: &Store, id: i64, keys: KeyRange, start: i64) -> bool {
        self.watches.lock().hub.add(self.id, store.revisions(), id, keys, start)
    }

    /// Removes a watch, and returns whether it existed. No item of it follows.
    pub fn cancel(&mut self, id: i64) -> bool {
        self.watches.lock().hub.cancel(self.id, id)
    }

    /// See [`WatchHub::request_progress`].
    pub fn request_progress(&mut self, id: Option<i64>, revision: i64) {
        self.watches.lock().hub.request_progress(self.id, id, revision);
    }

    /// Returns the next item, or `None` if the member no longer serves watches. No item is lost if the
    /// future is dropped.
    pub async fn next(&mut self) -> Option<WatchItem> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    /// See [`WatchHub::take_sharers`].
    pub fn take_sharers(&mut self, batch: &Batch) -> Vec<i64> {
        self.watches.lock().hub.take_sharers(self.id, batch)
    }

    /// See [`WatchHub::taken_revisions`].
    #[must_use]
    pub fn taken_revisions(&self) -> BTreeMap<i64, i64> {
        self.watches.lock().hub.taken_revisions(self.id)
    }

    fn poll_next(&self, context: &Context<'_>) -> Poll<Option<WatchItem>> {
        let mut locked = self.watches.lock();
        match locked.hub.next(self.id) {
            Next::Item(item) => return Poll::Ready(Some(item)),
            Next::Closed => return Poll::Ready(None),
            Next::Searching => context.waker().wake_by_ref(),
            Next::Idle => drop(locked.waiting.insert(self.id, context.waker().clone())),
        }
        Poll::Pending
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let mut locked = self.watches.lock();
        locked.hub.close(self.id);
        locked.waiting.remove(&self.id);
        self.watches.has_streams.store(locked.hub.stream_count() > 0, Ordering::Relaxed);
    }
}
