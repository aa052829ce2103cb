//! Builds a store from the nodes and events of a checkpoint or snapshot.

use super::event::{Event, Node};
use super::history::{EventHistory, HistoryLimits};
use super::key::Key;
use super::keyspace::Keyspace;
use super::state_machine::Store;
use std::sync::Arc;

/// Builds a [`Store`]. Add all nodes in key order first, then the events in index order.
#[derive(Debug)]
pub struct StoreBuilder {
    index: u64,
    digest: u64,
    nodes: Keyspace,
    /// The last nodes, each of them the parent of the next one. They are not in `nodes` yet.
    chain: Vec<Node>,
    last_key: Key,
    history: EventHistory,
    /// An older store. Its nodes and events are reused if they are equal.
    older: Option<Store>,
}

impl StoreBuilder {
    /// Creates a builder for a store with this index and digest. Its history contains all events from
    /// `first_event` on, but only the newest ones within `limits`.
    #[must_use]
    pub fn new(limits: HistoryLimits, index: u64, digest: u64, first_event: u64) -> Self {
        Self {
            index,
            digest,
            nodes: Keyspace::default(),
            chain: Vec::new(),
            last_key: Key::root(),
            history: EventHistory::new(limits, first_event),
            older: None,
        }
    }

    /// Reuses the nodes and events of an older store if they are equal.
    ///
    /// When a member installs a snapshot, unchanged nodes are then in memory only once.
    #[must_use]
    pub fn reuse_from(mut self, older: Option<Store>) -> Self {
        self.older = older;
        self
    }

    /// Adds a copy of the next node, or the equal node of the older store.
    ///
    /// # Errors
    ///
    /// Returns a description of the invariant that the node breaks.
    pub fn add_node(&mut self, node: &Node) -> Result<(), String> {
        let (key, index) = (&node.key, self.index);
        if *key <= self.last_key {
            return Err(format!("node {key} is out of order"));
        }
        if node.dir == node.value.is_some() {
            return Err(format!("node {key} must be a file with a value or a directory without a value"));
        }
        if node.created == 0 || node.created > node.modified || node.modified > index {
            let (created, modified) = (node.created, node.modified);
            return Err(format!(
                "node {key} was created at {created} and modified at {modified}, but the store is at {index}"
            ));
        }
        let parent = key.parent().unwrap_or_else(Key::root);
        if self.chain.last().is_none_or(|last| last.key != parent) {
            self.insert_chain();
        }
        let is_below_dir = match self.chain.last() {
            Some(parent) => parent.dir,
            None => parent.is_root() || self.nodes.get(&parent).is_some_and(|parent| parent.dir),
        };
        if !is_below_dir {
            return Err(format!("the parent of node {key} is not a directory"));
        }
        self.last_key = node.key.clone();
        self.chain.push(node.clone());
        Ok(())
    }

    /// Inserts the nodes of the chain. Their keys share the bytes of the last one, as after a write
    /// that creates them all. Otherwise, a deep path would need much more memory after a restart.
    fn insert_chain(&mut self) {
        let mut deepest: Option<Key> = None;
        for node in self.chain.drain(..).rev() {
            let older = self.older.as_ref().and_then(|older| older.nodes.get(&node.key));
            let node = match older.filter(|older| ***older == node) {
                Some(older) => Arc::clone(older),
                None => Arc::new(node.compact(deepest.as_ref())),
            };
            deepest.get_or_insert_with(|| node.key.clone());
            self.nodes.insert(node);
        }
    }

    /// Returns a node that was added.
    #[must_use]
    pub fn node(&mut self, key: &Key) -> Option<&Arc<Node>> {
        self.insert_chain();
        self.nodes.get(key)
    }

    /// Wraps an event for [`Self::add_event`], or returns the equal event of the older store.
    #[must_use]
    pub fn share_event(&self, event: Event) -> Arc<Event> {
        let older = self.older.as_ref().and_then(|older| older.history.get(event.index));
        older.filter(|older| ***older == event).map_or_else(|| Arc::new(event), Arc::clone)
    }

    /// Changes the index from which on the history contains all events. Call it before the first one.
    pub fn begin_history_at(&mut self, first_event: u64) {
        self.history = EventHistory::new(self.history.limits(), first_event);
    }

    /// Adds the next event.
    ///
    /// # Errors
    ///
    /// Returns a description of the invariant that the event breaks.
    pub fn add_event(&mut self, event: Arc<Event>) -> Result<(), String> {
        let (found, previous, last) = (event.index, self.history.last_index(), self.index);
        if found <= previous || found > last {
            return Err(format!(
                "event {found} is not between event {previous} and the store's index {last}"
            ));
        }
        if event.node.modified != event.index {
            return Err(format!(
                "event {} contains a node that was modified at {}",
                event.index, event.node.modified
            ));
        }
        self.history.push(event);
        Ok(())
    }

    /// Returns the finished store.
    ///
    /// # Errors
    ///
    /// Fails if the history begins after the next event.
    pub fn build(mut self) -> Result<Store, String> {
        self.insert_chain();
        if let Some(older) = &self.older {
            self.nodes.count_replaced(&older.nodes);
        }
        let Self { index, digest, nodes, mut history, .. } = self;
        history.advance_to(index);
        if history.last_index() != index {
            let first = history.first_index();
            return Err(format!("the history begins at event {first}, but the store is at {index}"));
        }
        Ok(Store { nodes, history, index, digest })
    }
}
