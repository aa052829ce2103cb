//! All members have the same event at each index, and no index is skipped.
//!
//! The event of the first member that applies an index is the reference for the others. From these
//! events, an independent model stores the versions of each key, and determines the correct result
//! of a read at an index.

use bytes::Bytes;
use quorate_core::store::{Event, Key, Store};
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Default)]
pub struct History {
    /// The event of index `n` is at `n - 1`.
    events: Vec<Arc<Event>>,
    versions: HashMap<Key, Vec<(u64, Option<Bytes>)>>,
}

impl History {
    /// Call when a member applies an event. Returns whether it is the first member to do so.
    pub fn applied(&mut self, member: u64, event: &Arc<Event>) -> bool {
        let at = (event.index - 1) as usize;
        if let Some(known) = self.events.get(at) {
            assert_eq!(**known, **event, "member {member} has a different event at index {}", event.index);
            return false;
        }
        assert_eq!(at, self.events.len(), "member {member} skipped an index");
        let value = event.node.value().map(Bytes::copy_from_slice).filter(|_| !event.action.removes());
        self.versions.entry(event.node.to_key()).or_default().push((event.index, value));
        self.events.push(Arc::clone(event));
        true
    }

    pub fn last_index(&self) -> u64 {
        self.events.len() as u64
    }

    pub fn event(&self, index: u64) -> Option<&Arc<Event>> {
        self.events.get(usize::try_from(index.checked_sub(1)?).ok()?)
    }

    /// The value of a key at an index.
    pub fn value_at(&self, key: &Key, index: u64) -> Option<Bytes> {
        let versions = self.versions.get(key)?;
        let until = versions.partition_point(|(at, _)| *at <= index);
        versions.get(until.checked_sub(1)?)?.1.clone()
    }

    /// Call when a client receives an event as the answer to a write.
    pub fn answered(&self, event: &Arc<Event>) {
        assert_eq!(self.event(event.index), Some(event), "the answer is not in the history");
    }

    /// Call when a client reads a key.
    pub fn read(&self, store: &Store, key: &Key) {
        let found = store.get(key).ok().and_then(|node| node.value().map(Bytes::copy_from_slice));
        assert_eq!(found, self.value_at(key, store.index()), "read of {key:?} at {}", store.index());
    }

    /// Checks the final state of a member against all events.
    pub fn check_final(&self, store: &Store) {
        assert_eq!(store.index(), self.last_index(), "events were lost");
        let files = store.nodes().filter(|node| !node.is_dir());
        let found: HashMap<Key, Bytes> =
            files.filter_map(|n| Some((n.to_key(), Bytes::copy_from_slice(n.value()?)))).collect();
        let latest =
            self.versions.iter().filter_map(|(key, all)| Some((key.clone(), all.last()?.1.clone()?)));
        assert_eq!(found, latest.collect::<HashMap<_, _>>(), "the keys do not match the events");
    }
}
