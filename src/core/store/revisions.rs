//! The revision counter, and the changes of the most recent revisions.
//!
//! The counter and the compacted revision are replicated. How many revisions a member keeps is its
//! own decision, so the result of a command must never depend on them.

use super::free::free_elsewhere;
use super::key_range::KeyRange;
use super::later_changes::LaterChanges;
use super::node::{NODE_BYTES, Node};
use super::origin::Origin;
use super::removed::{FREE_INLINE_MAX, Removed};
use super::revision_index::{BLOCK_EVENTS, BlockIndex, Effect, Location};
use super::time::ClusterTime;
use super::v2::history::HistoryLimits;
use imbl::Vector;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// Estimated memory of a change without its nodes, in bytes.
const CHANGE_BYTES: u64 = 112;

/// Maximum number of compacted revisions that one command frees. The next commands free the others, so
/// that a compaction does not delay writes.
const FREED_MAX: usize = 256;

/// What happened to one key.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    /// The revision of the change.
    pub revision: i64,
    /// `None` if the key was created.
    pub before: Option<&'a Node>,
    /// `None` if the key was deleted.
    pub after: Option<&'a Node>,
}

impl<'a> Event<'a> {
    /// The key after the change, or before it if it was deleted.
    #[must_use]
    pub fn node(&self) -> &'a Node {
        self.after.or(self.before).expect("a change has a node")
    }

    /// The key before the change, or after it if it was created.
    pub(super) fn earliest_node(&self) -> &'a Node {
        self.before.unwrap_or_else(|| self.node())
    }

    /// How the event changes the number of keys.
    pub(super) fn growth(&self) -> i8 {
        i8::from(self.before.is_none()) - i8::from(self.after.is_none())
    }
}

/// What one operation did.
#[derive(Debug)]
pub(super) enum Change {
    Put { before: Option<Node>, after: Node },
    Delete(Node),
    DeleteMany(Arc<Removed>),
}

impl Change {
    /// The new node is not counted: it is in the keyspace, or a later change has replaced it.
    fn memory_bytes(&self) -> u64 {
        CHANGE_BYTES
            + match self {
                Self::Put { before: None, .. } => 0,
                Self::Put { before: Some(node), .. } | Self::Delete(node) => node.size() + NODE_BYTES,
                Self::DeleteMany(removed) => removed.totals.memory_bytes() + NODE_BYTES,
            }
    }
}

/// The changes of a revision. Most have only one, which needs no allocation.
#[derive(Debug)]
pub(super) enum ChangeList {
    One(Change),
    Many(Box<[Change]>),
}

impl From<Vec<Change>> for ChangeList {
    fn from(changes: Vec<Change>) -> Self {
        <[Change; 1]>::try_from(changes).map_or_else(|many| Self::Many(many.into()), |[one]| Self::One(one))
    }
}

impl ChangeList {
    fn as_slice(&self) -> &[Change] {
        match self {
            Self::One(change) => std::slice::from_ref(change),
            Self::Many(changes) => changes,
        }
    }
}

/// The changes of one command or expiry.
#[derive(Debug)]
pub struct Revision {
    /// The revision.
    pub number: i64,
    /// When it was applied.
    pub time: ClusterTime,
    /// Who has caused it.
    pub origin: Origin,
    memory_bytes: u64,
    changes: ChangeList,
}

impl Revision {
    pub(super) fn new(number: i64, time: ClusterTime, origin: Origin, changes: ChangeList) -> Self {
        Self {
            number,
            time,
            origin,
            memory_bytes: changes.as_slice().iter().map(Change::memory_bytes).sum(),
            changes,
        }
    }

    /// The events that a range shows, in the order of the changes.
    pub fn events<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = Event<'a>> {
        self.select(|removed| removed.within(keys)).filter(|event| keys.shows(event.node()))
    }

    /// Like [`Self::events`], but includes hidden keys.
    pub fn all_events_in<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = Event<'a>> {
        self.select(|removed| removed.within(keys)).filter(|event| keys.contains(event.node().key()))
    }

    /// The directories with a TTL below the one that this revision has removed. `None` if it has removed
    /// none, or if it was loaded from a checkpoint.
    pub fn removed_directories(&self) -> Option<impl Iterator<Item = &Node>> {
        match self.changes.as_slice() {
            [Change::DeleteMany(removed)] if removed.has_directories() => {
                Some(removed.expiring_directories())
            }
            _ => None,
        }
    }

    /// All events, including those of hidden keys.
    pub fn all_events(&self) -> impl DoubleEndedIterator<Item = Event<'_>> {
        self.select(Removed::pairs)
    }

    fn select<'a>(
        &'a self,
        part: impl Fn(&'a Removed) -> &'a [Node],
    ) -> impl DoubleEndedIterator<Item = Event<'a>> {
        let revision = self.number;
        self.changes.as_slice().iter().flat_map(move |change| {
            let (put, deleted) = match change {
                Change::Put { before, after } => {
                    (Some(Event { revision, before: before.as_ref(), after: Some(after) }), &[][..])
                }
                Change::Delete(node) => (None, std::slice::from_ref(node)),
                Change::DeleteMany(removed) => (None, part(removed)),
            };
            put.into_iter().chain(deleted.iter().map(move |node| Event {
                revision,
                before: Some(node),
                after: None,
            }))
        })
    }

    /// Adds the events that a range shows. A removal is one run, which is only read as far as necessary.
    fn add_events_to<'a>(&'a self, later: &mut LaterChanges<'a>, keys: &'a KeyRange) {
        for (at, change) in self.changes.as_slice().iter().enumerate() {
            if let Change::DeleteMany(removed) = change {
                let within = removed.within(keys);
                let shown = within.iter().filter(|node| keys.shows(node));
                let count = if removed.has_hidden() { shown.clone().count() } else { within.len() };
                later.add_run(-count.cast_signed(), shown);
            } else if let Some(event) = self.event(at, 0).filter(|event| keys.shows(event.node())) {
                later.add(event.growth(), event.earliest_node());
            }
        }
    }

    /// The event at a position within one change.
    fn event(&self, change: usize, at: usize) -> Option<Event<'_>> {
        let (before, after) = match self.changes.as_slice().get(change)? {
            Change::DeleteMany(removed) => (Some(removed.pairs().get(at)?), None),
            _ if at > 0 => return None,
            Change::Put { before, after } => (before.as_ref(), Some(after)),
            Change::Delete(node) => (Some(node), None),
        };
        Some(Event { revision: self.number, before, after })
    }

    pub(super) fn event_count(&self) -> usize {
        let count =
            |change: &Change| if let Change::DeleteMany(removed) = change { removed.len() } else { 1 };
        self.changes.as_slice().iter().map(count).sum()
    }

    /// The numbers of keys that were written and deleted.
    pub fn puts_and_deletes(&self) -> (usize, usize) {
        let puts =
            self.changes.as_slice().iter().filter(|change| matches!(change, Change::Put { .. })).count();
        (puts, self.event_count() - puts)
    }

    /// Estimated memory of the nodes before and after the changes, in bytes.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        let new = |change: &Change| if let Change::Put { after, .. } = change { after.size() } else { 0 };
        self.memory_bytes + self.changes.as_slice().iter().map(new).sum::<u64>()
    }
}

/// The numbers that describe the revisions of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The present revision; 0 while v3 is off.
    pub current: i64,
    /// The revision of the last compaction; -1 if there was none.
    pub compacted: i64,
    /// This member can read and watch from this revision on. Not replicated.
    pub oldest: i64,
    /// A v3 client has changed something.
    pub used: bool,
}

/// Consecutive revisions that share an index.
#[derive(Debug)]
struct Block {
    /// The revision after the last one.
    end: i64,
    index: OnceLock<BlockIndex>,
}

/// The most recent revisions, without gaps. A clone costs O(1).
#[derive(Clone, Debug, Default)]
pub struct Revisions {
    pub(super) counters: Counters,
    /// Ends with the present revision. Revisions before the oldest one wait to be freed.
    kept: Vector<Arc<Revision>>,
    /// The blocks that are kept completely, by their first revision.
    blocks: Arc<BTreeMap<i64, Arc<Block>>>,
    /// The numbers of revisions and of events after the last block.
    unfinished_block: (i64, usize),
    /// That of the next revision.
    pub(super) origin: Origin,
    /// The wall clock of the revision before the kept ones; 0 if it is not known.
    dropped_wall_ms: u64,
    memory_bytes: u64,
}

impl Revisions {
    /// A history that begins with the present revision.
    pub(super) fn new(counters: Counters) -> Self {
        Self { counters: Counters { oldest: counters.current, ..counters }, ..Self::default() }
    }

    /// The present, the compacted and the oldest revision.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Estimated memory that only this history needs, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// The changes of a revision, if they are kept.
    #[must_use]
    pub fn get(&self, number: i64) -> Option<&Arc<Revision>> {
        self.kept.get(usize::try_from(number.checked_sub(self.first_kept())?).ok()?)
    }

    /// The kept revisions from `number` on.
    pub fn iter_from(&self, number: i64) -> impl Iterator<Item = &Arc<Revision>> {
        let skipped = usize::try_from(number.saturating_sub(self.first_kept())).unwrap_or(0);
        (skipped < self.kept.len()).then(|| self.kept.focus().narrow(skipped..)).into_iter().flatten()
    }

    /// The kept revisions from `number` on that may have changed one of the keys, hidden or not, in order.
    pub fn changes_of<'a>(
        &'a self,
        keys: &'a KeyRange,
        number: i64,
    ) -> impl Iterator<Item = &'a Arc<Revision>> {
        let mut next = number;
        let blocks = std::iter::from_fn(move || {
            let revisions;
            (revisions, next) = (next <= self.counters.current).then(|| self.search_block(keys, next))?;
            Some(revisions)
        });
        blocks.flatten()
    }

    /// Like [`Self::changes_of`], up to the end of a block. Also returns the revision after the last
    /// one that was searched.
    pub(super) fn search_block(&self, keys: &KeyRange, number: i64) -> (Vec<&Arc<Revision>>, i64) {
        let number = number.max(self.first_kept());
        if number > self.counters.current {
            return (Vec::new(), number);
        }
        let (block, end) = self.block_at(number);
        let Some((first, index)) = block else {
            let revisions = self.between(number, end);
            return (
                revisions.filter(|revision| revision.all_events_in(keys).next().is_some()).collect(),
                end,
            );
        };
        let offsets = index.find(keys, |location| self.event_at(first, location).node().key());
        let revisions = offsets.into_iter().map(|offset| self.in_block(first, offset));
        (revisions.filter(|revision| revision.number >= number).collect(), end)
    }

    /// The changes of a range after `revision`. They are incomplete if `goes_on` has returned `false`.
    pub(super) fn changes_after<'a>(
        &'a self,
        keys: &'a KeyRange,
        revision: i64,
        goes_on: impl Fn() -> bool,
    ) -> LaterChanges<'a> {
        let mut later = LaterChanges::default();
        let mut number = revision.strict_add(1).max(self.first_kept());
        while number <= self.counters.current && goes_on() {
            let (block, end) = self.block_at(number);
            match block {
                Some((first, index)) if first == number => self.add_block_to(&mut later, keys, first, index),
                // The sums of an index are of no use for a part of its block.
                _ => self.between(number, end).for_each(|revision| revision.add_events_to(&mut later, keys)),
            }
            number = end;
        }
        later
    }

    fn add_block_to<'a>(
        &'a self,
        later: &mut LaterChanges<'a>,
        keys: &'a KeyRange,
        first: i64,
        index: &'a BlockIndex,
    ) {
        let (locations, growth) = index.within(keys, |location| self.event_at(first, location).node().key());
        let events = locations.iter().map(move |location| self.event_at(first, *location));
        let shown = events.filter(|event| keys.shows(event.node()));
        let growth = growth.unwrap_or_else(|| shown.clone().map(|event| isize::from(event.growth())).sum());
        later.add_run(growth, shown.map(|event| event.earliest_node()));
        for offset in &index.large {
            self.in_block(first, *offset).add_events_to(later, keys);
        }
    }

    fn between(&self, first: i64, end: i64) -> impl Iterator<Item = &Arc<Revision>> {
        self.iter_from(first).take_while(move |revision| revision.number < end)
    }

    /// The first revision and the index of the block that contains a revision, and the end of the block.
    /// At both ends of the history there is no block; then the end is that of the revisions without one.
    fn block_at(&self, number: i64) -> (Option<(i64, &BlockIndex)>, i64) {
        if let Some((&first, block)) = self.blocks.range(..=number).next_back()
            && number < block.end
        {
            let index = block.index.get_or_init(|| self.index_block(first, block.end));
            return (Some((first, index)), block.end);
        }
        let next = self.blocks.range(number..).next();
        (None, next.map_or(self.counters.current.strict_add(1), |(first, _)| *first))
    }

    fn in_block(&self, first: i64, offset: u16) -> &Arc<Revision> {
        self.get(first + i64::from(offset)).expect("the block is complete")
    }

    fn event_at(&self, first: i64, Location(offset, change, pair): Location) -> Event<'_> {
        let event = self.in_block(first, offset).event(usize::from(change), usize::from(pair));
        event.expect("the index belongs to this block")
    }

    fn index_block(&self, first: i64, end: i64) -> BlockIndex {
        let (mut locations, mut large) = (Vec::new(), Vec::new());
        for (revision, offset) in self.between(first, end).zip(0..) {
            if revision.event_count() > usize::from(u8::MAX) {
                large.push(offset);
                continue;
            }
            for change in 0..revision.changes.as_slice().len() {
                let events =
                    (0..=u8::MAX).map_while(|at| Some((revision.event(change, usize::from(at))?, at)));
                locations.extend(events.map(|(event, at)| {
                    let effect = Effect { growth: event.growth(), is_hidden: event.node().is_hidden() };
                    (event.node().key(), Location(offset, change as u8, at), effect)
                }));
            }
        }
        BlockIndex::new(locations, large)
    }

    /// Adds the next revision to the unfinished block, and ends the block if it is full.
    fn extend_block(&mut self, revision: &Revision) {
        let (revisions, events) = &mut self.unfinished_block;
        *revisions += 1;
        *events += revision.event_count().max(1);
        if *events >= BLOCK_EVENTS {
            let (revisions, _) = std::mem::take(&mut self.unfinished_block);
            let end = revision.number.strict_add(1);
            let first = (end - revisions).max(self.first_kept());
            Arc::make_mut(&mut self.blocks).insert(first, Arc::new(Block { end, index: OnceLock::new() }));
        }
    }

    /// Divides the history into blocks. Call it once, after the last [`Self::prepend`].
    pub(super) fn form_blocks(&mut self) {
        for revision in &self.kept.clone() {
            self.extend_block(revision);
        }
    }

    /// The earliest revision to which the kept changes lead back.
    #[must_use]
    pub fn earliest_undoable(&self) -> i64 {
        (self.first_kept() - 1).max(self.counters.compacted).max(1)
    }

    /// The revision that was the present one at `time`, if the history shows that.
    #[must_use]
    pub fn at_time(&self, time: ClusterTime) -> Option<i64> {
        let is_earlier = |revision: &Arc<Revision>| revision.time.cmp(&time).then(Ordering::Less);
        let count = self.kept.binary_search_by(is_earlier).unwrap_or_else(|count| count);
        let number = self.kept.get(count.checked_sub(1)?)?.number;
        (number >= self.earliest_undoable()).then_some(number)
    }

    /// When a revision was written, in milliseconds since 1970.
    #[must_use]
    pub fn wall_ms(&self, number: i64) -> Option<u64> {
        let dropped = (number == self.first_kept() - 1).then_some(self.dropped_wall_ms);
        self.get(number).map(|revision| revision.origin.wall_ms).or(dropped).filter(|ms| *ms > 0)
    }

    /// The last revision that is not known to be later than this wall clock.
    #[must_use]
    pub fn last_not_after(&self, wall_ms: u64) -> i64 {
        let is_earlier =
            |revision: &Arc<Revision>| revision.origin.wall_ms.cmp(&wall_ms).then(Ordering::Less);
        let count = self.kept.binary_search_by(is_earlier).unwrap_or_else(|count| count);
        self.first_kept() - 1 + (count as u64).cast_signed()
    }

    pub(super) fn first_kept(&self) -> i64 {
        self.counters.current.strict_add(1) - (self.kept.len() as u64).cast_signed()
    }

    /// Adds the next revision.
    pub(super) fn push(
        &mut self,
        time: ClusterTime,
        changes: ChangeList,
        limits: HistoryLimits,
    ) -> Arc<Revision> {
        self.counters.current = self.counters.current.strict_add(1);
        let revision = Arc::new(Revision::new(self.counters.current, time, self.origin.clone(), changes));
        self.memory_bytes += revision.memory_bytes;
        self.kept.push_back(Arc::clone(&revision));
        self.extend_block(&revision);
        self.trim(limits);
        revision
    }

    /// Adds the revision before the first kept one. Returns `false` if it exceeds the limits.
    pub(super) fn prepend(&mut self, revision: Revision, limits: HistoryLimits) -> bool {
        let number = revision.number;
        self.counters.oldest = number;
        self.memory_bytes += revision.memory_bytes;
        self.kept.push_front(Arc::new(revision));
        self.trim(limits);
        self.counters.oldest == number
    }

    /// Keeps the changes of `revision` itself, because clients may watch from it.
    pub(super) fn compact(&mut self, revision: i64, limits: HistoryLimits) {
        self.counters.compacted = revision;
        self.counters.oldest = self.counters.oldest.max(revision);
        self.trim(limits);
    }

    /// Frees old revisions until the others are within the limits, but never the newest one.
    fn trim(&mut self, limits: HistoryLimits) {
        let (count_max, bytes_max) = if self.counters.used {
            (usize::MAX, limits.v3_bytes)
        } else {
            (limits.events, limits.v3_bytes.min(limits.bytes))
        };
        let (mut freed, mut postponed) = (0, Vec::new());
        while self.kept.len() > 1 {
            let fits = self.kept.len() <= count_max && self.memory_bytes <= bytes_max as u64;
            if fits && (freed >= FREED_MAX || self.first_kept() >= self.counters.oldest) {
                break;
            }
            let Some(first) = self.kept.pop_front() else { break };
            self.dropped_wall_ms = first.origin.wall_ms;
            self.memory_bytes = self.memory_bytes.strict_sub(first.memory_bytes);
            self.counters.oldest = self.counters.oldest.max(first.number + 1);
            if self.blocks.first_key_value().is_some_and(|(start, _)| *start == first.number) {
                Arc::make_mut(&mut self.blocks).remove(&first.number);
            }
            freed += 1;
            if freed > FREE_INLINE_MAX {
                postponed.push(first);
            }
        }
        if !postponed.is_empty() {
            free_elsewhere(postponed);
        }
    }
}
