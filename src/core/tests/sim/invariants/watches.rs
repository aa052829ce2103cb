//! A watcher receives each event once and in order, starting at the requested index, also if it
//! continues at another member. If the next event is no longer available, it gets an error.

use crate::coverage::Coverage;
use quorate_core::store::{Event, Store};

pub struct Watcher {
    /// The member to which it is connected.
    pub at: Option<usize>,
    /// When it connects to another member.
    pub back_at: u64,
    /// The next index that it must receive.
    next: u64,
    pub seen: u64,
}

impl Watcher {
    pub fn new() -> Self {
        Self { at: None, back_at: 0, next: 1, seen: 0 }
    }

    pub fn next(&self) -> u64 {
        self.next
    }

    /// Connects to a member, and receives the events that it missed from the member's history.
    pub fn resume(&mut self, store: &Store, coverage: &mut Coverage) {
        let history = store.history();
        if self.next < history.first_index() {
            coverage.note("watchers cleared");
            self.next = store.index() + 1;
            return;
        }
        let events: Vec<_> = history.iter_from(self.next).cloned().collect();
        for event in &events {
            self.receive(event);
        }
        assert!(
            self.next > store.index(),
            "received events up to {}, but the member has applied {}",
            self.next - 1,
            store.index()
        );
        coverage.note_many("events resumed", events.len() as u64);
    }

    /// Receives an event of its member. A member that lags behind sends events that the watcher
    /// already has.
    pub fn receive(&mut self, event: &Event) {
        if event.index < self.next {
            return;
        }
        assert_eq!(event.index, self.next, "the watcher missed an event");
        self.next += 1;
        self.seen += 1;
    }
}
