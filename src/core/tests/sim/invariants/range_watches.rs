//! A v3 watcher gets whole revisions, in order and once, also if it reads slowly or continues at
//! another member. Progress never overtakes an event.

use super::revisions::{Change, Revisions, change};
use crate::coverage::Coverage;
use quorate_core::store::Store;
use quorate_core::store::v3::{KeyRange, Next, Revision, StreamId, WatchHub, WatchItem};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One stream with several watches, and the production hub that serves it.
pub struct RangeWatcher {
    /// The member to which it is connected, and the run of its process.
    pub at: Option<(usize, u64)>,
    hub: WatchHub,
    stream: StreamId,
    /// The range and the next revision of each watch.
    watches: BTreeMap<i64, (KeyRange, i64)>,
}

impl RangeWatcher {
    pub fn new() -> Self {
        // Equal watches can share a batch.
        let shared = KeyRange::prefix("/shared/".into());
        let ranges = [KeyRange::all(), shared.clone(), shared, KeyRange::single("/shared/0".into())];
        let watches = (0..).zip(ranges.map(|keys| (keys, 1))).collect();
        Self { at: None, hub: WatchHub::default(), stream: StreamId::default(), watches }
    }

    /// Checks that a new watch gets all events from the revision `first` on.
    pub fn catch_up(store: &Store, keys: KeyRange, first: i64, known: &Revisions) {
        let mut watcher = Self { watches: [(0, (keys, first))].into(), ..Self::new() };
        watcher.connect(store);
        watcher.read(store, usize::MAX, |_| {}, known, &mut Coverage::default());
    }

    pub fn connect(&mut self, store: &Store) {
        self.hub.close(self.stream);
        self.stream = self.hub.open();
        for (id, (keys, next)) in &self.watches {
            assert!(self.hub.add(self.stream, store.revisions(), *id, keys.clone(), *next));
        }
    }

    pub fn publish(&mut self, store: &Store, newest: &[Arc<Revision>]) {
        self.hub.publish(store.revisions(), newest);
    }

    /// Requests progress, and reads at most `count` items. `store` is the published state. The events
    /// pass through `deliver` on their way to the client.
    pub fn read(
        &mut self,
        store: &Store,
        count: usize,
        deliver: impl Fn(&mut Vec<Change>),
        known: &Revisions,
        coverage: &mut Coverage,
    ) {
        self.hub.request_progress(self.stream, None, store.revision());
        for _ in 0..count {
            match self.hub.next(self.stream) {
                Next::Item(WatchItem::Events { id, batch }) => {
                    let mut changes: Vec<_> = batch.events().map(change).collect();
                    deliver(&mut changes);
                    coverage.note("v3 events");
                    for id in [id].into_iter().chain(self.hub.take_sharers(self.stream, &batch)) {
                        self.received(id, batch.revision, &changes, known);
                    }
                }
                Next::Item(WatchItem::Progress { revision, .. }) => {
                    assert!(revision >= store.revision(), "progress is older than a read");
                    coverage.note("v3 progress");
                    self.progress(revision, known);
                }
                Next::Item(WatchItem::Compacted { id, oldest, .. }) => {
                    let (keys, next) = self.watches.get_mut(&id).expect("the watch exists");
                    assert!(*next < oldest, "revision {next} is not compacted");
                    coverage.note("v3 watches compacted");
                    *next = oldest;
                    assert!(self.hub.add(self.stream, store.revisions(), id, keys.clone(), oldest));
                }
                Next::Searching => {}
                Next::Idle | Next::Closed => return self.check_idle(store, known),
            }
        }
        for (id, taken) in self.hub.taken_revisions(self.stream) {
            let (keys, next) = &self.watches[&id];
            assert_eq!(known.changes(keys, *next, taken), [], "these events count as taken");
        }
    }

    /// Cancels one watch, and adds it again where it has stopped.
    pub fn renew_watch(&mut self, store: &Store, id: i64) {
        if let Some((keys, next)) = self.watches.get(&id) {
            assert!(self.hub.cancel(self.stream, id));
            assert!(self.hub.add(self.stream, store.revisions(), id, keys.clone(), *next));
        }
    }

    fn check_idle(&self, store: &Store, known: &Revisions) {
        for (keys, next) in self.watches.values() {
            assert_eq!(known.changes(keys, *next, store.revision()), [], "these events do not arrive");
        }
    }

    /// Whether no watch has got this revision yet.
    pub fn is_before(&self, revision: i64) -> bool {
        self.watches.values().all(|(_, next)| *next <= revision)
    }

    pub fn progress(&mut self, revision: i64, known: &Revisions) {
        for id in self.watches.keys().copied().collect::<Vec<_>>() {
            self.received(id, revision, &[], known);
        }
    }

    fn received(&mut self, id: i64, revision: i64, changes: &[Change], known: &Revisions) {
        let (keys, next) = self.watches.get_mut(&id).expect("the watch exists");
        assert!(revision + 1 >= *next, "the watch went back from {next} to {revision}");
        assert_eq!(changes, known.changes(keys, *next, revision), "wrong events from {next} to {revision}");
        *next = revision + 1;
    }
}
