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
use crate::store::key_range::KeyRange;
use crate::store::revision_index::{BLOCK_EVENTS, BlockIndex, Effect, Location};
use imbl::Vector;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

/// A search reads this many events before it uses an index. A watcher of a busy key then needs none.
const NEAR_EVENTS: usize = 16;

/// Maximum number of blocks in one search. It bounds the time of a call.
const BLOCKS_PER_SEARCH: usize = 4;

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
    /// One for each [`BLOCK_EVENTS`] events. The first search of a block creates its index.
    blocks: Arc<VecDeque<Arc<OnceLock<BlockIndex>>>>,
    /// The number of events before the first block. They remain of a block whose first events were dropped.
    loose: usize,
    bytes: usize,
    first_index: u64,
    last_index: u64,
}

impl EventHistory {
    /// An empty history whose first event will have at least the index `first_index`.
    pub(in crate::store) fn new(limits: HistoryLimits, first_index: u64) -> Self {
        let last_index = first_index.saturating_sub(1);
        Self {
            limits,
            events: Vector::new(),
            blocks: Arc::default(),
            loose: 0,
            bytes: 0,
            first_index,
            last_index,
        }
    }

    /// Appends the next event and drops old ones beyond the limits.
    pub(in crate::store) fn push(&mut self, event: Arc<Event>) {
        assert!(event.index > self.last_index, "events are added in order");
        self.last_index = event.index;
        self.bytes += event.bytes();
        self.events.push_back(event);
        if self.events.len() == self.loose + (self.blocks.len() + 1) * BLOCK_EVENTS {
            Arc::make_mut(&mut self.blocks).push_back(Arc::default());
        }
        while self.events.len() > self.limits.events || self.bytes > self.limits.bytes {
            let Some(oldest) = self.events.pop_front() else { break };
            self.bytes = self.bytes.strict_sub(oldest.bytes());
            self.first_index = oldest.index.strict_add(1);
            if self.loose == 0 && !self.blocks.is_empty() {
                Arc::make_mut(&mut self.blocks).pop_front();
                self.loose = BLOCK_EVENTS;
            }
            self.loose = self.loose.saturating_sub(1);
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
        self.between(self.position(index), self.len())
    }

    /// The position of the first event at or after an index.
    fn position(&self, index: u64) -> usize {
        self.events.binary_search_by_key(&index, |event| event.index).unwrap_or_else(|next| next)
    }

    fn between(&self, first: usize, end: usize) -> impl Iterator<Item = &Arc<Event>> {
        self.events.focus().narrow(first..end).into_iter()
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
        let mut next = since;
        while next <= self.last_index {
            match self.search(key, recursive, next, |_| true) {
                Ok(event) => return Ok(Some(Arc::clone(event))),
                Err(later) => next = later,
            }
        }
        Ok(None)
    }

    /// Like [`Self::scan`], but searches only a part of the history, and skips events that are not wanted.
    ///
    /// # Errors
    ///
    /// This part has no such event. The error is the first index that was not searched.
    pub fn search(
        &self,
        key: &Key,
        recursive: bool,
        since: u64,
        is_wanted: impl Fn(&Event) -> bool,
    ) -> Result<&Arc<Event>, u64> {
        let matches = |event: &&Arc<Event>| event.matches(key, recursive) && is_wanted(event);
        let start = self.position(since);
        let mut next = self.len().min(start + NEAR_EVENTS);
        if let Some(event) = self.between(start, next).find(matches) {
            return Ok(event);
        }

        // `0` is the byte after `/`.
        let range_end = if recursive { [key.stem(), b"0"].concat() } else { Vec::new() };
        let keys = KeyRange::new(key.to_bytes(), range_end.into());
        for _ in 0..BLOCKS_PER_SEARCH {
            let (block, end) = self.block_at(next);
            let found = if let Some((first, index)) = block {
                let offsets = index.find(&keys, |at| self.events[first + usize::from(at.0)].node.key());
                let positions = offsets.into_iter().map(|offset| first + usize::from(offset));
                positions.filter(|at| *at >= next).map(|at| &self.events[at]).find(matches)
            } else {
                self.between(next, end).find(matches)
            };
            if let Some(event) = found {
                return Ok(event);
            }
            next = end;
        }
        Err(self.events.get(next).map_or(self.last_index.strict_add(1), |event| event.index))
    }

    /// The first position and the index of the block that contains a position, and the end of the block.
    /// The oldest and the newest events may be in no block. For those, it returns only where they end.
    fn block_at(&self, position: usize) -> (Option<(usize, &BlockIndex)>, usize) {
        let Some(number) = position.checked_sub(self.loose).map(|behind| behind / BLOCK_EVENTS) else {
            return (None, self.loose);
        };
        let Some(index) = self.blocks.get(number) else { return (None, self.len()) };
        let first = self.loose + number * BLOCK_EVENTS;
        (Some((first, index.get_or_init(|| self.index_block(first)))), first + BLOCK_EVENTS)
    }

    /// The removal of a directory concerns other keys than its own, so each search of the block visits it.
    fn index_block(&self, first: usize) -> BlockIndex {
        let (mut locations, mut removed_dirs) = (Vec::new(), Vec::new());
        for (event, offset) in self.between(first, first + BLOCK_EVENTS).zip(0..) {
            if event.node.is_dir() && event.action.removes() {
                removed_dirs.push(offset);
            } else if !event.refresh {
                locations.push((event.node.key(), Location(offset, 0, 0), Effect::default()));
            }
        }
        BlockIndex::new(locations, removed_dirs)
    }
}
