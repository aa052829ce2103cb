//! Takes over the nodes and events of another store, with their indexes.
//!
//! Until [`Store::start_ttls`], the deadline of a node is its TTL as it was seen last, counted from
//! time 0: the other store may refresh it unnoticed. So no node may expire before.
//!
//! The data comes from another program. Whatever it contains, the invariants of the store hold.

use super::digest;
use super::event::{Action, Event};
use super::key::Key;
use super::node::{Node, Parts};
use super::state_machine::{Outcome, Store};
use super::time::ClusterTime;
use super::v2::apply::Timing;
use super::v2::history::EventHistory;

impl Store {
    /// Applies an event of the other store. Its index is that of the last change of `node`.
    ///
    /// Returns `None` if the index is not higher than that of this store, which has the event
    /// already.
    pub fn import_event(
        &mut self,
        time: ClusterTime,
        action: Action,
        node: &Node,
        prev_node: Option<&Node>,
    ) -> Option<Outcome> {
        if node.modified() <= self.index || node.path().is_root() {
            return None;
        }
        self.advance_to(node.modified().strict_sub(1));

        let mut before_removal = None;
        if action.removes() {
            // The watchers of keys below a removed directory must find out whether their key existed.
            if !self.nodes.is_empty_dir(node.key()) {
                before_removal = Some(Box::new(self.clone()));
            }
            self.remove_subtree(&node.to_key());
        } else {
            // As in etcd, the update of a directory does not change its index.
            let old = self.nodes.get(node.key()).filter(|old| old.is_dir() && action == Action::Update);
            let modified = old.map_or(node.modified(), Node::modified);
            self.put_imported(&node.derive(Parts { modified, ..node.parts() }));
        }

        // Watchers need the real deadline.
        let shown = |node: &Node, has_value: bool| {
            let deadline = node.deadline().map(|ttl| time.plus(ttl.0));
            let value = if has_value { node.value() } else { None };
            node.derive(Parts { value, deadline, ..node.parts() })
        };
        let (node, prev_node) = (shown(node, !action.removes()), prev_node.map(|node| shown(node, true)));
        let outcome = self.record(action, node, prev_node, Timing::at(time));
        Some(Outcome { before_removal, ..outcome })
    }

    /// Adds or replaces a node without an event.
    pub fn import_node(&mut self, node: &Node) {
        if !node.path().is_root() {
            self.advance_to(node.modified().max(1));
            self.put_imported(node);
            self.update_digest(Action::Set, node.clone());
        }
    }

    /// Removes a node and everything below it without an event.
    pub fn remove_imported(&mut self, key: &Key) {
        if let Some(node) = self.nodes.get(key.as_bytes()).cloned() {
            self.remove_subtree(key);
            self.update_digest(Action::Delete, node);
        }
    }

    /// Forgets all events, because later ones are missing. The next event has at least the index
    /// `first_event`.
    pub fn restart_history(&mut self, first_event: u64) {
        let first_event = first_event.max(self.index.strict_add(1));
        self.history = EventHistory::new(self.history.limits(), first_event);
        self.index = first_event - 1;
    }

    /// Lets the TTLs of all nodes begin at `time`. Each is at least `ttl_min_ms` long.
    pub fn start_ttls(&mut self, time: ClusterTime, ttl_min_ms: u64) {
        for node in self.nodes.expiring().cloned().collect::<Vec<_>>() {
            let deadline = node.deadline().map(|ttl| time.plus(ttl.0.max(ttl_min_ms)));
            self.nodes.insert(node.derive(Parts { deadline, ..node.parts() }));
        }
    }

    fn remove_subtree(&mut self, key: &Key) {
        self.nodes.remove_below(key);
        self.nodes.remove(key.as_bytes());
    }

    /// Stores a node, and makes sure that its parents are directories and that its indexes are in
    /// order.
    fn put_imported(&mut self, node: &Node) {
        let is_dir = |key: &Key| self.nodes.get(key.as_bytes()).is_some_and(Node::is_dir);
        let missing: Vec<Key> =
            node.to_key().ancestors().filter(|ancestor| !ancestor.is_root() && !is_dir(ancestor)).collect();
        let modified = node.modified().max(1);
        let created = node.created().clamp(1, modified);
        for key in missing {
            self.nodes.insert(Node::new(Parts::directory(key.as_bytes(), created)));
        }
        if !node.is_dir() {
            self.nodes.remove_below(&node.to_key());
        }
        let value = (!node.is_dir()).then(|| node.value().unwrap_or_default());
        self.nodes.insert(node.derive(Parts { value, created, modified, ..node.parts() }));
    }

    /// Members compare their digests, which must contain changes without an event, too.
    fn update_digest(&mut self, action: Action, node: Node) {
        let (index, time) = (self.index, ClusterTime::default());
        let event = Event { index, action, node, prev_node: None, refresh: false, time };
        self.digest = digest::after(self.digest, &event);
    }
}
