//! Watches of ranges: every revision from the first requested one on, whole, in order and once.
//!
//! A stream has any number of watches and one short queue. A watch is either *live*, and
//! [`WatchHub::publish`] queues its revisions, or *behind*, and reads the history when its turn in the
//! queue comes. It falls behind if the queue is full, so a slow client needs little memory.
//!
//! Invariant: a watch that is behind has an entry in the queue. So if the queue is empty, all watches
//! of the stream have got everything up to the published revision. Only then is progress reported.

use super::range_index::RangeIndex;
use crate::store::key_range::KeyRange;
use crate::store::revisions::{Event, Revision, Revisions};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Size at which a queue is full and a batch is complete, in bytes. One revision may be larger.
const QUEUED_BYTES_MAX: u64 = 256 * 1024;

/// Maximum number of further watches that share a batch. It bounds the time of one call.
const SHARERS_MAX: usize = 128;

/// Maximum number of blocks of the history that a watch searches before the next one has its turn.
const BLOCKS_PER_TURN: usize = 8;

/// Identifies a stream within one hub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(u64);

/// The events of whole revisions for one watch. Never empty.
#[derive(Clone, Debug)]
pub struct Batch {
    /// With this batch, the watch has got everything up to this revision.
    pub revision: i64,
    keys: Arc<KeyRange>,
    revisions: Vec<Arc<Revision>>,
}

impl Batch {
    /// The keys of the watch.
    #[must_use]
    pub fn keys(&self) -> &KeyRange {
        &self.keys
    }

    /// The events, in order.
    pub fn events(&self) -> impl Iterator<Item = Event<'_>> {
        self.revisions.iter().flat_map(|revision| revision.events(&self.keys))
    }
}

/// What a stream returns. `id` identifies the watch.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum WatchItem {
    Events {
        id: i64,
        batch: Batch,
    },
    /// The watch has ended, because it needs a revision before `oldest`.
    Compacted {
        id: i64,
        oldest: i64,
        keys: Arc<KeyRange>,
    },
    /// The watch, or all watches of the stream, have got everything up to `revision`.
    Progress {
        id: Option<i64>,
        revision: i64,
    },
}

/// The result of [`WatchHub::next`].
#[derive(Debug)]
pub enum Next {
    /// The next item.
    Item(WatchItem),
    /// A part of the history had no event. Call again.
    Searching,
    /// Nothing until [`WatchHub::publish`] returns this stream, or the caller changes the stream.
    Idle,
    /// The stream does not exist.
    Closed,
}

#[derive(Debug)]
struct Watch {
    keys: Arc<KeyRange>,
    /// Revisions before this one are queued, returned, or not wanted.
    next: i64,
    /// Progress below this revision would make a client resume before the start of its watch.
    progress_min: i64,
    is_behind: bool,
}

#[derive(Debug)]
enum Entry {
    /// A revision, and what it counts towards the limit.
    Live(Arc<Revision>, u64),
    ReadHistory,
    Compacted(i64),
}

impl Entry {
    fn bytes(&self) -> u64 {
        if let Self::Live(_, bytes) = self { *bytes } else { 0 }
    }
}

#[derive(Debug, Default)]
struct Stream {
    watches: BTreeMap<i64, Watch>,
    queue: VecDeque<(i64, Entry)>,
    queued_bytes: u64,
    /// Unanswered requests for progress, and the revision that each must reach.
    progress: BTreeMap<Option<i64>, i64>,
}

impl Stream {
    /// Offers a revision to a watch. Returns whether the queue has grown.
    fn offer(&mut self, id: i64, revision: &Arc<Revision>) -> bool {
        let wants = |watch: &&mut Watch| {
            !watch.is_behind && watch.next <= revision.number && revision.events(&watch.keys).next().is_some()
        };
        let Some(watch) = self.watches.get_mut(&id).filter(wants) else { return false };
        let is_held =
            matches!(self.queue.back(), Some((_, Entry::Live(last, _))) if last.number == revision.number);
        if !is_held && self.queued_bytes >= QUEUED_BYTES_MAX {
            return self.fall_behind(id, revision.number);
        }
        watch.next = revision.number + 1;
        let bytes = if is_held { size_of::<(i64, Entry)>() as u64 } else { revision.held_bytes() };
        self.queued_bytes += bytes;
        self.queue.push_back((id, Entry::Live(Arc::clone(revision), bytes)));
        true
    }

    /// Lets a live watch read the history from the revision `missed` on. Returns whether it was live.
    fn fall_behind(&mut self, id: i64, missed: i64) -> bool {
        let Some(watch) = self.watches.get_mut(&id).filter(|watch| !watch.is_behind) else { return false };
        (watch.next, watch.is_behind) = (watch.next.max(missed), true);
        self.queue.push_back((id, Entry::ReadHistory));
        true
    }

    fn take(&mut self, id: i64, entry: Entry, history: &Revisions) -> Option<WatchItem> {
        self.queued_bytes -= entry.bytes();
        let watch = self.watches.get_mut(&id)?;
        let oldest = history.counters.oldest;
        let compacted = |oldest: i64| WatchItem::Compacted { id, oldest, keys: Arc::clone(&watch.keys) };
        let (revision, revisions) = match entry {
            Entry::Live(revision, _) => (revision.number, vec![revision]),
            Entry::Compacted(oldest) => return Some(compacted(oldest)),
            Entry::ReadHistory if watch.next < oldest => return Some(compacted(oldest)),
            Entry::ReadHistory => {
                let mut found = Vec::new();
                for _ in 0..BLOCKS_PER_TURN {
                    found = watch.read(history);
                    if !found.is_empty() || !watch.is_behind {
                        break;
                    }
                }
                if watch.is_behind {
                    self.queue.push_back((id, Entry::ReadHistory));
                }
                (watch.next - 1, found)
            }
        };
        let batch = Batch { revision, keys: Arc::clone(&watch.keys), revisions };
        (!batch.revisions.is_empty()).then_some(WatchItem::Events { id, batch })
    }

    /// Answers a request for progress. The queue must be empty.
    fn take_progress(&mut self, revision: i64) -> Option<WatchItem> {
        let has_begun = |watch: &Watch| watch.progress_min <= revision;
        loop {
            let id = *self.progress.iter().find(|(_, wanted)| **wanted <= revision)?.0;
            self.progress.remove(&id);
            let is_valid = match id {
                Some(id) => self.watches.get(&id).is_some_and(has_begun),
                None => !self.watches.is_empty() && self.watches.values().all(has_begun),
            };
            if is_valid {
                return Some(WatchItem::Progress { id, revision });
            }
        }
    }
}

impl Watch {
    /// Reads a part of the history. The watch is live again when it reaches the end.
    fn read(&mut self, history: &Revisions) -> Vec<Arc<Revision>> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let (candidates, end) = history.search_block(&self.keys, self.next);
        for revision in candidates {
            if bytes >= QUEUED_BYTES_MAX {
                self.next = revision.number;
                return found;
            }
            if revision.events(&self.keys).next().is_some() {
                bytes += revision.held_bytes();
                found.push(Arc::clone(revision));
            }
        }
        (self.next, self.is_behind) = (end, end <= history.counters.current);
        found
    }
}

/// The v3 watches of one member. While it has streams, it must get every new revision.
#[derive(Debug, Default)]
pub struct WatchHub {
    /// The history that was published last.
    history: Revisions,
    streams: BTreeMap<StreamId, Stream>,
    index: RangeIndex<(StreamId, i64)>,
    /// Idle streams whose progress needs a later revision.
    awaiting_progress: BTreeSet<StreamId>,
    last_stream: u64,
}

impl WatchHub {
    /// The number of streams.
    #[must_use]
    pub fn stream_count(&self) -> usize {
        self.streams.len()
    }

    /// The number of watches.
    #[must_use]
    pub fn watch_count(&self) -> usize {
        self.index.len()
    }

    /// Adds a stream. Ids are not reused.
    pub fn open(&mut self) -> StreamId {
        self.last_stream += 1;
        self.streams.insert(StreamId(self.last_stream), Stream::default());
        StreamId(self.last_stream)
    }

    /// Removes a stream with its watches.
    pub fn close(&mut self, stream: StreamId) {
        for (id, watch) in self.streams.remove(&stream).unwrap_or_default().watches {
            self.index.remove(&watch.keys, (stream, id));
        }
        self.awaiting_progress.remove(&stream);
        if self.streams.is_empty() {
            self.history = Revisions::default();
        }
    }

    /// Removes all streams.
    pub fn close_all(&mut self) {
        *self = Self { last_stream: self.last_stream, ..Self::default() };
    }

    /// Adds a watch from the revision `start` on; 0 means after the present one. Returns `false` if the
    /// id is in use. `history` must have been read after the stream was opened.
    pub fn add(
        &mut self,
        stream: StreamId,
        history: &Revisions,
        id: i64,
        keys: KeyRange,
        start: i64,
    ) -> bool {
        if self.watch_count() == 0 {
            self.publish(history, &[]);
        }
        let Some(Stream { watches, queue, .. }) = self.streams.get_mut(&stream) else { return true };
        if watches.contains_key(&id) {
            return false;
        }
        let (current, oldest) = (history.counters.current, history.counters.oldest);
        let (next, progress_min) = if start == 0 { (current + 1, current) } else { (start, start) };
        let is_behind = next < oldest || next <= self.history.counters.current;
        if is_behind {
            queue.push_back((id, if next < oldest { Entry::Compacted(oldest) } else { Entry::ReadHistory }));
        }
        self.index.insert(&keys, (stream, id));
        // Saves a tenth of the memory of many equal watches.
        let equal = watches.values().next_back().filter(|last| *last.keys == keys);
        let keys = equal.map_or_else(|| Arc::new(keys), |last| Arc::clone(&last.keys));
        watches.insert(id, Watch { keys, next, progress_min, is_behind });
        true
    }

    /// Removes a watch with its queued items. Returns whether it existed.
    pub fn cancel(&mut self, stream: StreamId, id: i64) -> bool {
        let Some(found) = self.streams.get_mut(&stream) else { return false };
        let Some(watch) = found.watches.remove(&id) else { return false };
        self.index.remove(&watch.keys, (stream, id));
        found.progress.remove(&Some(id));
        found.queue.retain(|(other, _)| *other != id);
        found.queued_bytes = found.queue.iter().map(|(_, entry)| entry.bytes()).sum();
        true
    }

    /// Requests a [`WatchItem::Progress`] of at least `revision`, for one watch or for the stream. As in
    /// etcd, there is none without a watch, or with one that starts in the future.
    pub fn request_progress(&mut self, stream: StreamId, id: Option<i64>, revision: i64) {
        if let Some(stream) = self.streams.get_mut(&stream).filter(|stream| !stream.watches.is_empty()) {
            stream.progress.insert(id, revision);
        }
    }

    /// Delivers the revisions up to the end of `history`. Returns the streams that may have new items.
    ///
    /// `newest` are the last revisions, in order. The history may have dropped a large one already.
    pub fn publish(&mut self, history: &Revisions, newest: &[Arc<Revision>]) -> Vec<StreamId> {
        let (delivered, current) = (self.history.counters.current, history.counters.current);
        if self.streams.is_empty() || current <= delivered {
            return Vec::new();
        }
        self.history = history.clone();
        let mut woken: Vec<_> = std::mem::take(&mut self.awaiting_progress).into_iter().collect();
        if self.watch_count() == 0 {
            return woken;
        }
        for number in delivered + 1..=current {
            let given = newest.binary_search_by_key(&number, |revision| revision.number).ok();
            let revision = given.map(|at| &newest[at]).or_else(|| history.get(number));
            for (stream, id) in self.candidates(revision) {
                let has_news = self.streams.get_mut(&stream).is_some_and(|stream| match revision {
                    Some(revision) => stream.offer(id, revision),
                    None => stream.fall_behind(id, number),
                });
                if has_news && woken.last() != Some(&stream) {
                    woken.push(stream);
                }
            }
            if revision.is_none() {
                break;
            }
        }
        woken
    }

    /// The watches that a revision may concern. An unknown revision may concern all.
    fn candidates(&self, revision: Option<&Arc<Revision>>) -> Vec<(StreamId, i64)> {
        match revision.filter(|revision| revision.event_count() < self.watch_count()) {
            Some(revision) => self.index.candidates(revision.all_events().map(|event| event.node().key())),
            None => self.index.all(),
        }
    }

    /// Takes the next items of a stream as long as they are `batch` for further watches. Returns their ids.
    pub fn take_sharers(&mut self, stream: StreamId, batch: &Batch) -> Vec<i64> {
        let mut ids = Vec::new();
        let (Some(found), [only]) = (self.streams.get_mut(&stream), &batch.revisions[..]) else { return ids };
        while ids.len() < SHARERS_MAX
            && let Some((id, Entry::Live(revision, bytes))) = found.queue.front()
            && revision.number == only.number
            && revision.number == batch.revision
            && found.watches.get(id).is_some_and(|watch| watch.keys == batch.keys)
        {
            ids.push(*id);
            found.queued_bytes -= bytes;
            found.queue.pop_front();
        }
        ids
    }

    /// For each watch of a stream, the revision up to which its events have been taken.
    #[must_use]
    pub fn taken_revisions(&self, stream: StreamId) -> BTreeMap<i64, i64> {
        let Some(found) = self.streams.get(&stream) else { return BTreeMap::new() };
        let current = self.history.counters.current;
        let queued_up_to = |watch: &Watch| if watch.is_behind { watch.next - 1 } else { current };
        let mut taken: BTreeMap<_, _> =
            found.watches.iter().map(|(id, watch)| (*id, queued_up_to(watch))).collect();
        for (id, entry) in &found.queue {
            if let (Entry::Live(revision, _), Some(taken)) = (entry, taken.get_mut(id)) {
                *taken = (*taken).min(revision.number - 1);
            }
        }
        taken
    }

    /// Takes the next item of a stream.
    pub fn next(&mut self, stream: StreamId) -> Next {
        let Some(found) = self.streams.get_mut(&stream) else { return Next::Closed };
        let Some((id, entry)) = found.queue.pop_front() else {
            let progress = found.take_progress(self.history.counters.current);
            if !found.progress.is_empty() {
                self.awaiting_progress.insert(stream);
            }
            return progress.map_or(Next::Idle, Next::Item);
        };
        let item = found.take(id, entry, &self.history);
        // The entry that ends a watch is its last one.
        if matches!(item, Some(WatchItem::Compacted { .. }))
            && let Some(watch) = found.watches.remove(&id)
        {
            self.index.remove(&watch.keys, (stream, id));
        }
        item.map_or(Next::Searching, Next::Item)
    }
}
