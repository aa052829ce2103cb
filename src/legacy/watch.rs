//! Events and watches of a member in the same process.

use super::stored_node::Node;
use crate::member::{self, ClockReading};
use crate::store::{self, Action, ClusterTime, Key};
use bytes::Bytes;
use std::sync::{Arc, OnceLock};

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The index of the change.
    pub index: u64,
    /// The kind of change.
    pub action: Action,
    /// The node after the change.
    pub node: Arc<Node>,
    /// The node before the change, if it existed.
    pub prev_node: Option<Arc<Node>>,
    /// Whether only the time to live was renewed.
    pub refresh: bool,
    /// The cluster time of the change.
    pub time: ClusterTime,
}

impl Event {
    pub(super) fn of(event: &store::Event) -> Arc<Self> {
        let store::Event { index, action, node, prev_node, refresh, time } = event.clone();
        let (node, prev_node) = (Arc::new(Node::of(&node)), prev_node.map(|node| Arc::new(Node::of(&node))));
        Arc::new(Self { index, action, node, prev_node, refresh, time })
    }

    /// Whether this event concerns a watcher of `key`.
    pub fn matches(&self, key: &Key, recursive: bool) -> bool {
        let Self { index, action, node, prev_node, refresh, time } = self.clone();
        let (node, prev_node) = (node.packed(), prev_node.map(|node| node.packed()));
        store::Event { index, action, node, prev_node, refresh, time }.matches(key, recursive)
    }
}

/// A request to watch a key.
#[derive(Clone, Debug)]
pub struct WatchRequest {
    /// The key or directory.
    pub key: Key,
    /// Also watch everything below the directory.
    pub recursive: bool,
    /// Return all events, not only the first.
    pub stream: bool,
    /// The index of the first event to return. 0 means the next event.
    pub since: u64,
}

/// An event for a watcher.
#[derive(Debug)]
pub struct Notice {
    /// The event.
    pub event: Arc<Event>,
    /// The clocks at the time when this member applied the event.
    pub clock: ClockReading,
    /// An empty place for the rendered event.
    pub rendered: OnceLock<Bytes>,
}

/// An item that a watch returns.
#[derive(Clone, Debug)]
pub enum WatchItem {
    /// An event.
    Event(Arc<Notice>),
    /// The watch ended because the watcher was too slow.
    Lagged {
        /// The index of the last event that the watch returned.
        delivered: u64,
    },
    /// The watch ended because the member installed a snapshot, and skipped events.
    Cleared,
}

/// A registered watcher. Dropping it removes the watcher.
pub trait Watch: Send + 'static {
    /// Returns the index of the store at the time when the watcher was registered.
    fn registered_index(&self) -> u64;
    /// Returns an index up to which `next` has returned all events. Call this only after `next` was pending.
    fn seen(&self) -> u64;
    /// Returns the next item; `None` when the watch has ended. Cancelling the call loses no item.
    fn next(&mut self) -> impl Future<Output = Option<WatchItem>> + Send;
}

/// The watch of a [`Handle`](super::Handle).
pub struct NodeWatch(pub(super) member::Watch);

impl Watch for NodeWatch {
    fn registered_index(&self) -> u64 {
        self.0.registered_index()
    }

    fn seen(&self) -> u64 {
        self.0.seen()
    }

    async fn next(&mut self) -> Option<WatchItem> {
        Some(match self.0.next().await? {
            member::WatchItem::Event(item) => {
                let notice =
                    Notice { event: Event::of(&item.event), clock: item.clock, rendered: OnceLock::new() };
                WatchItem::Event(Arc::new(notice))
            }
            member::WatchItem::Lagged { delivered } => WatchItem::Lagged { delivered },
        })
    }
}
