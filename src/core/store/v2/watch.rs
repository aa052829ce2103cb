//! Finds the watchers that must get an event.
//!
//! The rules for live events are those of etcd:
//! - a watcher gets the events of its key and, if it is recursive, of all keys below it;
//! - a path segment that starts with `_` hides an event from the watchers of keys above this
//!   segment;
//! - the removal of a directory notifies the watchers of all keys that existed below it;
//! - a TTL refresh notifies no watcher.
//!
//! One deliberate difference: every watcher gets an event once. etcd notifies a stream watcher of a
//! removed key twice.
//!
//! The hub does not deliver events, and it does not store at which index a watcher starts.

use crate::store::key::{Key, after_subtree};
use crate::store::state_machine::Outcome;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Identifies a watcher within one hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatcherId(pub u64);

/// The watchers of one key. The recursive ones (`true`) come last, so that an event below the key does not
/// visit the others.
type Watchers = BTreeSet<(bool, WatcherId)>;

/// Sorts before all recursive watchers, and after all others.
const FIRST_RECURSIVE: (bool, WatcherId) = (true, WatcherId(0));

/// The watchers of one member, by the key that they watch.
///
/// Matching an event costs one lookup for each level of its key, and visits only watchers that get the event.
/// For the removal of a directory, it also visits all watchers below the directory.
#[derive(Debug, Default)]
pub struct WatcherHub {
    /// No value is empty.
    by_key: BTreeMap<Key, Watchers>,
    by_id: BTreeMap<WatcherId, Key>,
    last_id: u64,
}

impl WatcherHub {
    /// A hub without watchers.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a watcher of `key` and, if `recursive`, of everything below it. Ids are not reused.
    pub fn insert(&mut self, key: Key, recursive: bool) -> WatcherId {
        self.last_id += 1;
        let id = WatcherId(self.last_id);
        // All watchers of a key share one copy of it.
        let key = match self.by_key.entry(key) {
            Entry::Occupied(mut entry) => {
                entry.get_mut().insert((recursive, id));
                entry.key().clone()
            }
            Entry::Vacant(entry) => {
                let key = entry.key().clone();
                entry.insert(Watchers::from([(recursive, id)]));
                key
            }
        };
        self.by_id.insert(id, key);
        id
    }

    /// Removes a watcher. Returns whether it existed.
    pub fn remove(&mut self, id: WatcherId) -> bool {
        let Some(key) = self.by_id.remove(&id) else { return false };
        if let Some(watchers) = self.by_key.get_mut(&key) {
            _ = watchers.remove(&(false, id)) || watchers.remove(&(true, id));
            if watchers.is_empty() {
                self.by_key.remove(&key);
            }
        }
        true
    }

    /// The number of watchers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are no watchers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Calls `notify` once for each watcher that must get the event.
    ///
    /// The order is fixed: watchers of ancestors from the root down, then watchers of the key
    /// itself. For a removal, watchers below the key come first, in descending key order, then
    /// those of the key, then those of ancestors. Of the watchers of one key, the recursive ones come last,
    /// otherwise they are in the order of registration.
    pub fn for_each_match(&self, outcome: &Outcome, mut notify: impl FnMut(WatcherId)) {
        let event = &outcome.event;
        if event.refresh || self.is_empty() {
            return;
        }
        let key = &event.node.to_key();
        if event.action.removes() {
            self.notify_below(outcome, &mut notify);
            self.notify_at(key, &mut notify);
        }
        self.above(key).for_each(&mut notify);
        if !event.action.removes() {
            self.notify_at(key, &mut notify);
        }
    }

    /// Returns whether a watcher gets the event. For a removal, this may be `true` although there is no such
    /// watcher, because there may be very many watchers below the key.
    pub fn may_match(&self, outcome: &Outcome) -> bool {
        let event = &outcome.event;
        let is_watched = |key: Key| self.by_key.contains_key(&key) || self.above(&key).next().is_some();
        !event.refresh && !self.is_empty() && (event.action.removes() || is_watched(event.node.to_key()))
    }

    /// The recursive watchers of the directories above a key, from the root down.
    fn above(&self, key: &Key) -> impl Iterator<Item = WatcherId> {
        // The key is visible from a directory unless a hidden segment starts below the directory.
        let hidden = key.as_bytes().windows(2).rposition(|pair| pair == b"/_");
        let is_visible = move |watched: &Key| hidden.is_none_or(|hidden| hidden < watched.stem().len());
        let watched = key.ancestors().filter(is_visible).filter_map(|watched| self.by_key.get(&watched));
        watched.flat_map(|watchers| watchers.range(FIRST_RECURSIVE..)).map(|(_, id)| *id)
    }

    /// Notifies the watchers of exactly this key.
    fn notify_at(&self, key: &Key, notify: &mut impl FnMut(WatcherId)) {
        self.by_key.get(key).into_iter().flatten().for_each(|(_, id)| notify(*id));
    }

    /// Notifies the watchers of keys that were removed together with their directory.
    fn notify_below(&self, outcome: &Outcome, notify: &mut impl FnMut(WatcherId)) {
        let Some(before) = &outcome.before_removal else { return };
        let dir = outcome.event.node.to_key();
        let subtree = (Bound::Excluded(dir.clone()), Bound::Excluded(after_subtree(&dir)));
        for (watched, watchers) in self.by_key.range(subtree).rev() {
            if before.contains(watched) {
                for (_, id) in watchers {
                    notify(*id);
                }
            }
        }
    }
}
