//! The store and its read operations. See [`apply`](super::v2::apply) for the write operations.

use super::digest;
use super::event::Event;
use super::key::Key;
use super::keyspace::{Keyspace, Missing};
use super::leases::Leases;
use super::node::{Node, Parts};
use super::origin::Origin;
use super::removed::Removed;
use super::revisions::{Revision, Revisions};
use super::time::ClusterTime;
use super::v2::command::{Command, HEARTBEAT_BYTES_MAX};
use super::v2::error::{ErrorCode, StoreError};
use super::v2::history::{EventHistory, HistoryLimits};
use bytes::Bytes;
use std::borrow::Cow;
use std::sync::Arc;

/// The result of a successful command or an expiry.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The event, which is also in the history.
    pub event: Arc<Event>,
    /// The store before the removal of a directory with children; `None` for other events.
    ///
    /// [`WatcherHub`](super::WatcherHub) uses it to find out which watched keys were removed. It
    /// keeps the removed nodes in memory, so drop it after the watchers were notified.
    pub before_removal: Option<Box<Store>>,
    /// The nodes below that directory, or those of a v3 command that ends with this event. Dropped after
    /// `before_removal` and after the new state is published, so that it frees them.
    pub removed: Option<Arc<Removed>>,
    /// The revision that a v2 command or an expiry has created.
    pub revision: Option<Arc<Revision>>,
}

/// Collects what watchers must get.
#[derive(Debug, Default)]
pub struct Changes {
    /// For v2 watchers, in the order of their indexes.
    pub events: Vec<Outcome>,
    /// For v3 watchers, in order.
    pub revisions: Vec<Arc<Revision>>,
    /// Keys have changed without v2 events, so the v2 history begins again.
    pub cleared: bool,
}

impl Changes {
    /// Adds the result of a v2 command or an expiry.
    pub fn push(&mut self, mut outcome: Outcome) {
        self.revisions.extend(outcome.revision.take());
        self.events.push(outcome);
    }
}

/// The keyspace with its event history and digest. A clone costs O(1).
#[derive(Clone, Debug)]
pub struct Store {
    pub(super) nodes: Keyspace,
    pub(super) history: EventHistory,
    pub(super) index: u64,
    pub(super) digest: u64,
    pub(super) leases: Leases,
    pub(super) revisions: Revisions,
    /// See [`Self::remember_ttls`]. It is not stored.
    pub(super) remembers_ttls: bool,
}

impl Store {
    /// An empty store at index 0.
    #[must_use]
    pub fn new(limits: HistoryLimits) -> Self {
        Self {
            nodes: Keyspace::default(),
            history: EventHistory::new(limits, 1),
            index: 0,
            digest: 0,
            leases: Leases::default(),
            revisions: Revisions::default(),
            remembers_ttls: false,
        }
    }

    /// Advances the index without an event, so that the history gets a gap. Does nothing if the
    /// index is not lower.
    ///
    /// For data of an etcd: its index also counts internal writes.
    pub fn advance_to(&mut self, index: u64) {
        self.index = self.index.max(index);
        self.history.advance_to(index);
    }

    /// The next changes are the expiries of an entry with this wall clock.
    pub fn begin_entry(&mut self, wall_ms: u64) {
        self.revisions.origin = Origin { wall_ms, user: None, is_expiry: true };
    }

    /// The next changes are those of a client. `user` is empty if it has none.
    pub fn begin_request(&mut self, user: &[u8]) {
        let origin = &mut self.revisions.origin;
        origin.is_expiry = false;
        if user.is_empty() {
            origin.user = None;
        } else if origin.user.as_deref().map(str::as_bytes) != Some(user) {
            origin.user = Some(String::from_utf8_lossy(user).into());
        }
    }

    /// The user who has got a lease.
    #[must_use]
    pub fn lease_owner(&self, id: i64) -> Option<&str> {
        self.leases.owner(id)
    }

    /// The number of leases that a user has got.
    #[must_use]
    pub fn leases_of(&self, user: &str) -> u64 {
        self.leases.count_of(user)
    }

    /// The earliest deadline of any node or lease.
    #[must_use]
    pub fn next_deadline(&self) -> Option<ClusterTime> {
        let node = self.nodes.next_to_expire().and_then(Node::deadline);
        let Some(lease) = self.leases.next_deadline() else { return node };
        Some(node.map_or(lease, |node| node.min(lease)))
    }

    /// The nodes that have a deadline, in the order in which they expire.
    pub fn expiring(&self) -> impl Iterator<Item = &Node> {
        self.nodes.expiring()
    }

    /// The number of nodes that have a deadline.
    #[must_use]
    pub fn ttl_count(&self) -> usize {
        self.nodes.expiring_len()
    }

    /// The index of the last change, 0 before the first. Clients see it as `X-Etcd-Index`.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The rolling digest of all events so far; 0 before the first.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Includes a change of the replicated state outside the keyspace in the digest.
    pub fn add_to_digest(&mut self, change: &[u8]) {
        self.digest = digest::after_other(self.digest, change);
    }

    /// The node at `key`. The root is a directory that was created at index 0.
    ///
    /// # Errors
    ///
    /// [`ErrorCode::NotDir`] if an ancestor is a file; the cause is this file. Otherwise
    /// [`ErrorCode::KeyNotFound`]; the cause is the first key on the path that does not exist.
    pub fn get(&self, key: &Key) -> Result<Node, StoreError> {
        if key.is_root() {
            return Ok(Node::new(Parts::directory(b"/", 0)));
        }
        self.find(key).map(|node| self.for_v2(node.clone()))
    }

    /// A node as v2 clients see it: with the deadline of its lease.
    pub(super) fn for_v2(&self, node: Node) -> Node {
        if !node.is_leased() {
            return node;
        }
        node.derive(Parts {
            deadline: self.leases.get(node.lease()).map(|lease| lease.deadline),
            ..node.parts()
        })
    }

    /// Whether there is a node at `key`.
    #[must_use]
    pub fn contains(&self, key: &Key) -> bool {
        key.is_root() || self.nodes.get(key.as_bytes()).is_some()
    }

    /// The direct children of a directory in key order, including hidden ones.
    ///
    /// Empty if `dir` is not a directory. The cost does not depend on the number of nodes below the
    /// children.
    pub fn children<'a>(&'a self, dir: &Key) -> impl Iterator<Item = Node> + use<'a> {
        self.nodes.children(dir).map(|node| self.for_v2(node.clone()))
    }

    /// All nodes below a directory in key order, including hidden ones.
    pub fn descendants<'a>(&'a self, dir: &Key) -> impl Iterator<Item = Node> + use<'a> {
        self.nodes.descendants(dir).map(|node| self.for_v2(node.clone()))
    }

    /// The nodes below a directory whose keys are at or after `start`, in key order.
    pub fn descendants_from<'a>(
        &'a self,
        dir: &Key,
        start: &Key,
    ) -> impl Iterator<Item = Cow<'a, Node>> + use<'a> {
        let for_v2 = |node: &'a Node| {
            if node.is_leased() { Cow::Owned(self.for_v2(node.clone())) } else { Cow::Borrowed(node) }
        };
        self.nodes.descendants_from(dir, start).map(for_v2)
    }

    /// All nodes except the root, in key order.
    pub fn nodes(&self) -> impl Iterator<Item = Node> {
        self.nodes.iter().cloned()
    }

    /// All nodes after `key`, in key order.
    pub fn nodes_after(&self, key: &Key) -> impl Iterator<Item = &Node> {
        self.nodes.after(key)
    }

    /// The node at `key`; `None` for the root.
    #[must_use]
    pub fn node(&self, key: &Key) -> Option<&Node> {
        self.nodes.get(key.as_bytes())
    }

    /// The number of nodes, without the root.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The number of directories, without the root.
    #[must_use]
    pub fn directory_count(&self) -> usize {
        self.nodes.directory_count()
    }

    /// Size of all keys and values, in bytes.
    #[must_use]
    pub fn byte_count(&self) -> u64 {
        self.nodes.bytes()
    }

    /// Estimated memory that the nodes and leases need, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.nodes.memory_bytes() + self.leases.memory_bytes()
    }

    /// Estimated memory of all nodes that have been replaced or removed since the member started, in
    /// bytes. An older clone of the store needs at most the difference between both numbers in
    /// addition to this store.
    #[must_use]
    pub fn replaced_bytes(&self) -> u64 {
        self.nodes.replaced_bytes()
    }

    /// Whether a command may increase [`Self::memory_bytes`]. A renewal with a value of the same
    /// length does not, and neither does a command that fails.
    #[must_use]
    pub fn is_increased_by(&self, command: &Command) -> bool {
        let is_longer = |key: &Key, value: &Bytes| {
            let old = self.nodes.get(key.as_bytes()).map(Node::value_len);
            old.map(|old| value.len() > old)
        };
        match command {
            Command::CreateInOrder { .. } => true,
            Command::Create { key, .. } => !self.contains(key),
            Command::Set { refresh: true, .. }
            | Command::Update { refresh: true, .. }
            | Command::CompareAndSwap { refresh: true, .. }
            | Command::Delete { .. }
            | Command::CompareAndDelete { .. } => false,
            Command::Set { key, value, .. } => is_longer(key, value).unwrap_or(true),
            Command::Update { key, value, .. } | Command::CompareAndSwap { key, value, .. } => {
                is_longer(key, value).unwrap_or(false)
            }
        }
    }

    /// Whether a command is a heartbeat: a refresh, or a write with a TTL to an expiring node. The value must be
    /// the same or small, such as a timestamp.
    #[must_use]
    pub fn is_renewal(&self, command: &Command) -> bool {
        match command {
            Command::Set { refresh: true, .. }
            | Command::Update { refresh: true, .. }
            | Command::CompareAndSwap { refresh: true, .. } => true,
            Command::Set { key, value, ttl: Some(_), dir: false, .. }
            | Command::Update { key, value, ttl: Some(_), .. }
            | Command::CompareAndSwap { key, value, ttl: Some(_), .. } => {
                let old = self.nodes.get(key.as_bytes());
                let is_same = |old: &Node| old.value().unwrap_or_default() == &value[..];
                old.is_some_and(|old| old.expires() && (value.len() <= HEARTBEAT_BYTES_MAX || is_same(old)))
            }
            _ => false,
        }
    }

    /// The event history.
    #[must_use]
    pub fn history(&self) -> &EventHistory {
        &self.history
    }

    /// The node at `key`, which must not be the root, or the error for the client.
    pub(super) fn find(&self, key: &Key) -> Result<&Node, StoreError> {
        self.nodes.find(key).map_err(|missing| self.missing_error(&missing))
    }

    pub(super) fn missing_error(&self, missing: &Missing) -> StoreError {
        match missing {
            Missing::At(key) => self.error(ErrorCode::KeyNotFound, key),
            Missing::BelowFile(file) => self.error(ErrorCode::NotDir, file),
        }
    }

    /// An error whose cause is `key`, at the current index.
    pub(super) fn error(&self, code: ErrorCode, key: &Key) -> StoreError {
        StoreError::new(code, Bytes::copy_from_slice(key.as_bytes()), self.index)
    }
}
