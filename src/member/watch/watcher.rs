//! A single watch: reads the history, then receives live events.

use super::dispatcher::{Registration, WatchDispatcher, watch_event};
use super::queue::Queue;
use crate::member::{BackendError, ClockReading, View, WatchEvent, WatchItem, WatchRequest};
use crate::store::{ErrorCode, Event, Key, StoreError, WatcherId};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a watcher waits before it reads the history again, if the driver is overloaded.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(10);

enum Mode {
    /// Reads the history.
    History,
    /// Receives events through a queue.
    Live(WatcherId, Queue),
    Finished,
}

/// A watch of a [`Handle`](crate::member::Handle). Dropping it removes the watcher.
pub struct Watch {
    dispatcher: Arc<WatchDispatcher>,
    key: Key,
    recursive: bool,
    stream: bool,
    registered_index: u64,
    /// The first index that the watcher has not seen.
    next: u64,
    clock: ClockReading,
    mode: Mode,
}

/// Result of reading a part of the history.
enum Scan {
    Found(Arc<WatchEvent>),
    /// This part contains no matching event, but there may be more.
    Nothing,
    CaughtUp,
    /// The history no longer contains the next event.
    Cleared,
    Stopped,
}

impl Watch {
    /// Starts a watch.
    ///
    /// # Errors
    /// [`ErrorCode::EventIndexCleared`] if the history no longer contains the requested index.
    pub(crate) fn begin(
        dispatcher: &Arc<WatchDispatcher>,
        request: WatchRequest,
        clock: ClockReading,
    ) -> Result<Self, StoreError> {
        let summary = dispatcher.published.summary();
        let (index, oldest) = (summary.index, summary.first_event_index);
        if request.since != 0 && request.since < oldest {
            let cause = format!("the requested history has been cleared [{oldest}/{}]", request.since);
            return Err(StoreError::new(ErrorCode::EventIndexCleared, cause, index));
        }
        let next = if request.since == 0 { index + 1 } else { request.since };
        dispatcher.open_watches.fetch_add(1, Ordering::Relaxed);
        Ok(Self {
            dispatcher: Arc::clone(dispatcher),
            key: request.key,
            recursive: request.recursive,
            stream: request.stream,
            registered_index: index,
            next,
            clock,
            mode: Mode::History,
        })
    }

    fn scan(&mut self, view: &View) -> Scan {
        let history = view.store.history();
        if self.next > view.store.index() {
            return Scan::CaughtUp;
        }
        if self.next < history.first_index() {
            return Scan::Cleared;
        }
        match history.search(&self.key, self.recursive, self.next, |event| self.sees(event)) {
            Ok(event) => {
                self.next = event.index + 1;
                Scan::Found(watch_event(event, self.clock))
            }
            Err(next) => {
                self.next = next;
                Scan::Nothing
            }
        }
    }

    /// Reads a part of the published history.
    async fn read_history(&mut self) -> Scan {
        let last = self.dispatcher.published.index();
        if self.next > last {
            return Scan::CaughtUp;
        }
        let scan = match self.view().await {
            Ok(view) => self.scan(&view),
            Err(failure) => return failure,
        };
        if matches!(scan, Scan::Nothing) && self.next <= last {
            // Boxed, because every watcher has the memory for this future, also while it is live.
            return Box::pin(self.search_history()).await;
        }
        scan
    }

    /// Searches the rest of the published history when it is this watcher's turn. A watcher that finds an
    /// event soon does not need a turn, so it does not wait for those that find nothing.
    async fn search_history(&mut self) -> Scan {
        let dispatcher = Arc::clone(&self.dispatcher);
        let _turn = dispatcher.searches.acquire().await;
        let view = match self.view().await {
            Ok(view) => view,
            Err(failure) => return failure,
        };
        loop {
            match self.scan(&view) {
                Scan::Nothing if self.next <= view.store.index() => tokio::task::yield_now().await,
                scan => return scan,
            }
        }
    }

    async fn view(&self) -> Result<Arc<View>, Scan> {
        match self.dispatcher.published.view().await {
            Ok(view) => Ok(view),
            Err(BackendError::Overloaded | BackendError::LoadingSnapshot) => {
                tokio::time::sleep(OVERLOAD_PAUSE).await;
                Err(Scan::Nothing)
            }
            Err(_) => Err(Scan::Stopped),
        }
    }

    fn register(&self) -> Registration {
        self.dispatcher.register(&self.key, self.recursive, !self.stream, self.next)
    }

    /// As in etcd, a watch returns events of hidden keys only if they are older than the watch.
    fn sees(&self, event: &Event) -> bool {
        event.index <= self.registered_index || !event.node.path().hidden_below(&self.key)
    }

    fn found(&mut self, event: Arc<WatchEvent>) -> WatchItem {
        self.next = event.event.index + 1;
        if !self.stream {
            self.finish();
        }
        WatchItem::Event(event)
    }

    fn finish(&mut self) {
        if let Mode::Live(id, _) = std::mem::replace(&mut self.mode, Mode::Finished) {
            self.dispatcher.unregister(id);
        }
    }

    /// Returns the index of the store at the time when the watcher was registered.
    pub fn registered_index(&self) -> u64 {
        self.registered_index
    }

    /// Returns an index up to which `next` has returned all matching events. It is at most the
    /// index of the store. Call this only after a call of `next` was pending.
    pub fn seen(&self) -> u64 {
        let read = self.next.saturating_sub(1);
        let live = self.dispatcher.live();
        // A registered watcher with an empty queue has seen everything that was delivered.
        let up_to_date = match &self.mode {
            Mode::Live(id, queue) => queue.is_empty() && live.watchers.contains_key(id),
            Mode::History | Mode::Finished => false,
        };
        let seen = if up_to_date { read.max(live.delivered) } else { read };
        seen.min(self.dispatcher.published.index())
    }

    /// Returns the next item. Returns `None` when the member shuts down, or after the first event
    /// if the watch is not a stream. No item is lost if the future is dropped before it is ready.
    pub async fn next(&mut self) -> Option<WatchItem> {
        loop {
            match &mut self.mode {
                Mode::Finished => return None,
                Mode::Live(_, queue) => match queue.recv().await {
                    Some(event) => {
                        if !self.stream {
                            self.mode = Mode::Finished; // `deliver` has unregistered it
                        }
                        return Some(self.found(event));
                    }
                    // The queue overflowed, or the member stopped serving watches.
                    None => self.mode = Mode::History,
                },
                // The watcher reads the history in parts, and goes live when it has read all of it.
                Mode::History => match self.read_history().await {
                    Scan::Found(event) => return Some(self.found(event)),
                    Scan::Stopped => self.finish(),
                    Scan::Nothing => tokio::task::yield_now().await,
                    Scan::Cleared => {
                        self.finish();
                        return Some(WatchItem::Lagged { delivered: self.next - 1 });
                    }
                    Scan::CaughtUp => match self.register() {
                        Registration::Live(id, queue) => self.mode = Mode::Live(id, queue),
                        Registration::MoreToRead => {}
                        Registration::Closed => self.finish(),
                    },
                },
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.finish();
        self.dispatcher.open_watches.fetch_sub(1, Ordering::Relaxed);
    }
}
