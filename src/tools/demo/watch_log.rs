//! The events that one watcher received, and a check that none is missing.
//!
//! Each event contains the previous node of its key. If the watcher did not receive the event of
//! this node, there is a gap.

use crate::embed::Event;
use std::collections::{HashMap, VecDeque};
use std::time::Instant;

/// Maximum number of events that are kept for the view.
const MAX_RECENT: usize = 12;

/// An event that the client of the v3 API received.
#[derive(Clone, Debug)]
pub(super) struct V3Change {
    pub(super) service: String,
    /// `None` if the key was removed.
    pub(super) address: Option<String>,
    /// The number of writes of the key so far.
    pub(super) version: i64,
    pub(super) received: Instant,
}

/// An event that a watcher of the v2 API received.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) index: u64,
    pub(super) is_removal: bool,
    pub(super) received: Instant,
}

#[derive(Debug, Default)]
pub(super) struct WatchLog {
    /// The member that the watcher is connected to.
    pub(super) member: usize,
    /// The index of every event, in the order of arrival.
    pub(super) indexes: Vec<u64>,
    /// Events that were out of order, repeated or missing.
    pub(super) errors: Vec<String>,
    /// How often the watcher had to connect to another member.
    pub(super) reconnects: u64,
    /// Indexes and texts of the last events, for the view.
    pub(super) recent: VecDeque<(u64, String)>,
    /// The events of each key.
    changes: HashMap<String, Vec<Change>>,
}

impl WatchLog {
    pub(super) fn new(member: usize) -> Self {
        Self { member, ..Self::default() }
    }

    /// The index of the last event; 0 if there is none.
    pub(super) fn last(&self) -> u64 {
        self.indexes.last().copied().unwrap_or(0)
    }

    /// The events of one key, in the order of arrival.
    pub(super) fn changes(&self, key: &str) -> &[Change] {
        self.changes.get(key).map_or(&[], Vec::as_slice)
    }

    /// Records an event. Returns whether it created its key.
    pub(super) fn record(&mut self, event: &Event, now: Instant) -> bool {
        let (key, index) = (&event.node.key, event.node.modified_index);
        if index <= self.last() {
            self.errors.push(format!("event {index} came after event {}", self.last()));
        }
        let previous = event.prev_node.as_ref().map(|node| node.modified_index);
        let last_seen = self.changes(key).last().filter(|last| !last.is_removal).map(|last| last.index);
        if previous != last_seen {
            self.errors.push(format!(
                "event {index} of {key} follows event {}, but the last one received is {}",
                display(previous),
                display(last_seen)
            ));
        }
        self.indexes.push(index);
        let change = Change { index, is_removal: event.is_removal(), received: now };
        self.changes.entry(key.clone()).or_default().push(change);
        last_seen.is_none()
    }

    /// Keeps an event for the view.
    pub(super) fn remember(&mut self, event: &Event) {
        if self.recent.len() == MAX_RECENT {
            self.recent.pop_front();
        }
        let text = format!("{:<7} {} {}", event.action.name(), event.node.key, event.node.value);
        self.recent.push_back((event.node.modified_index, text));
    }
}

fn display(index: Option<u64>) -> String {
    index.map_or_else(|| "none".to_owned(), |index| index.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::action_named;
    use crate::v2_client::Node;

    fn event(action: &str, key: &str, index: u64, previous: Option<u64>) -> Event {
        let node = |index| Node { key: key.to_owned(), modified_index: index, ..Node::default() }.into();
        Event { action: action_named(action).unwrap(), node: node(index), prev_node: previous.map(node) }
    }

    fn errors(events: &[Event]) -> Vec<String> {
        let mut log = WatchLog::new(0);
        for event in events {
            log.record(event, Instant::now());
        }
        log.errors
    }

    #[test]
    fn complete_events_have_no_errors() {
        let events = [
            event("set", "/a", 3, None),
            event("set", "/b", 4, None),
            event("set", "/a", 7, Some(3)),
            event("expire", "/a", 8, Some(7)),
            event("create", "/a", 9, None),
        ];
        assert_eq!(errors(&events), [""; 0]);
    }

    #[test]
    fn missing_repeated_and_late_events_are_errors() {
        let (first, second, third) =
            (event("set", "/a", 1, None), event("set", "/a", 2, Some(1)), event("set", "/a", 3, Some(2)));
        assert_eq!(
            errors(&[first.clone(), third.clone()]),
            ["event 3 of /a follows event 2, but the last one received is 1"]
        );
        assert_eq!(errors(&[first.clone(), second.clone(), second.clone()]).len(), 2);
        assert_eq!(errors(&[second, first, third])[1], "event 1 came after event 2");
        let expired = event("expire", "/a", 2, Some(1));
        let events = [event("set", "/a", 1, None), expired, event("set", "/a", 3, Some(1))];
        assert_eq!(errors(&events).len(), 1);
    }
}
