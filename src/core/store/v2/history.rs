//! The most recent events. After a disconnection, a watcher continues from them.
//!
//! Invariant: all events from [`EventHistory::first_index`] to [`EventHistory::last_index`], in
//! order. Normally each of these indexes has an event. Data of an etcd has gaps, because its index
//! also counts internal writes, see [`Store::advance_to`](crate::store::Store::advance_to).
//!
//! As in etcd, a scan of the history returns more events than a live watcher gets: also changes of
//! hidden keys, and the removal of a directory above a watched key that did not exist.
//!
//! One deliberate difference: this module compares whole path segments. etcd compares the path of a
//! removed directory as a string, so a watcher of `/wdx` gets the removal of `/wd`.

use crate::store::event::Event;
use crate::store::key::Key;
use imbl::Vector;
use std::sync::Arc;

/// Limits of the event history. The oldest events are dropped when either limit is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Upper bound of the number of events.
    pub events: usize,
    /// Upper bound of the size of all keys and values in the events, in bytes. The memory use is
    /// higher.
    pub bytes: usize,
    /// Upper bound of the memory for old revisions, in bytes. Until a v3 client has written, the other
    /// two limits apply to the revisions too.
    pub v3_bytes: usize,
}

/// The most recent events. A clone costs O(1).
#[derive(Clone, Debug)]
pub struct EventHistory {
    limits: HistoryLimits,
    events: Vector<Arc<Event>>,
    bytes: usize,
    first_index: u64,
    last_index: u64,
}

impl EventHistory {
    /// An empty history whose first event will have at least the index `first_index`.
    pub(in crate::store) fn new(limits: HistoryLimits, first_index: u64) -> Self {
        let last_index = first_index.saturating_sub(1);
        Self { limits, events: Vector::new(), bytes: 0, first_index, last_index }
    }

    /// Appends the next event and drops old ones beyond the limits.
    pub(in crate::store) fn push(&mut self, event: Arc<Event>) {
        assert!(event.index > self.last_index, "events are added in order");
        self.last_index = event.index;
        self.bytes += event.bytes();
        self.events.push_back(event);
        while self.events.len() > self.limits.events || self.bytes > self.limits.bytes {
            let Some(oldest) = self.events.pop_front() else { break };
            self.bytes = self.bytes.strict_sub(oldest.bytes());
            self.first_index = oldest.index.strict_add(1);
        }
    }

    /// Records that there is no event up to `index` after the last one.
    pub(in crate::store) fn advance_to(&mut self, index: u64) {
        self.last_index = self.last_index.max(index);
    }

    /// The index from which on all events are kept.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.first_index
    }

    /// The index of the store: that of the last event, unless the index was advanced without one.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    /// The last event, if it is kept.
    #[must_use]
    pub fn last(&self) -> Option<&Arc<Event>> {
        self.events.last()
    }

    /// The number of events that are kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Whether no event is kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Size of the keys and values in the events that are kept, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The limits with which the history was created.
    #[must_use]
    pub fn limits(&self) -> HistoryLimits {
        self.limits
    }

    /// The event at an index, if it is kept.
    #[must_use]
    pub fn get(&self, index: u64) -> Option<&Arc<Event>> {
        if index < self.first_index {
            return None;
        }
        let age = usize::try_from(self.last_index.checked_sub(index)?).ok()?;
        // A checkpoint asks for each event. Only a history with gaps needs the search.
        let expected =
            self.events.len().checked_sub(age.saturating_add(1)).and_then(|at| self.events.get(at));
        expected
            .filter(|event| event.index == index)
            .or_else(|| self.events.get(self.events.binary_search_by_key(&index, |event| event.index).ok()?))
    }

    /// The events from `index` to the last one. Starts with the oldest event if the event at
    /// `index` is no longer kept.
    pub fn iter_from(&self, index: u64) -> impl Iterator<Item = &Arc<Event>> {
        let found = self.events.binary_search_by_key(&index, |event| event.index);
        let skipped = found.unwrap_or_else(|next| next);
        self.events.focus().narrow(skipped..).into_iter()
    }

    /// Returns the first event at or after the index `since` that matches a watcher of `key`; see
    /// [`Event::matches`].
    ///
    /// Returns `None` if there is no such event yet, or if `since` is 0, which means "only new
    /// events".
    ///
    /// # Errors
    ///
    /// Returns [`Self::first_index`] as the error if the event at `since` is no longer kept.
    pub fn scan(&self, key: &Key, recursive: bool, since: u64) -> Result<Option<Arc<Event>>, u64> {
        if since == 0 {
            return Ok(None);
        }
        if since < self.first_index() {
            return Err(self.first_index());
        }
        Ok(self.iter_from(since).find(|event| event.matches(key, recursive)).cloned())
    }
}
