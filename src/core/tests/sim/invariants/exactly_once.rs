//! A request takes effect at most once, however often it is sent. It never takes effect if its
//! client got an error that excludes this.

use bytes::Bytes;
use quorate_core::store::Event;
use std::collections::{HashMap, HashSet};

#[derive(Default)]
pub struct ExactlyOnce {
    requested: HashSet<Bytes>,
    applied: HashMap<Bytes, u64>,
    refused: HashSet<Bytes>,
}

impl ExactlyOnce {
    pub fn requested(&mut self, value: Bytes) {
        assert!(self.requested.insert(value), "each write must have a unique value");
    }

    /// Call when the first member applies an event.
    pub fn applied(&mut self, event: &Event) {
        // The heartbeats of `world::services` repeat their values.
        if event.node.key().starts_with(b"/services/") {
            return;
        }
        let unique = |value: &Bytes| !value.is_empty() && !event.action.removes() && !event.refresh;
        let Some(value) = event.node.value().map(Bytes::copy_from_slice).filter(unique) else { return };
        assert!(self.requested.contains(&value), "no client requested this: {event:?}");
        assert!(!self.refused.contains(&value), "applied after the client got an error: {event:?}");
        let before = self.applied.insert(value, event.index);
        assert_eq!(before, None, "the write was applied twice: {event:?}");
    }

    /// Call when a client got an error which means that the write will not be applied.
    pub fn refused(&mut self, value: Bytes) {
        assert!(
            !self.applied.contains_key(&value),
            "the client got an error, but the write was applied: {value:?}"
        );
        self.refused.insert(value);
    }
}
