//! Applies commands, with one function for each operation of the v2 API.
//!
//! A command that fails changes nothing. A command that succeeds adds exactly one event and
//! advances the index by one. If it changes a key that v3 sees, it also adds one revision.

use super::command::{Command, Compare};
use super::error::{ErrorCode, StoreError};
use crate::store::digest;
use crate::store::event::{Action, Event};
use crate::store::key::Key;
use crate::store::keyspace::Missing;
use crate::store::node::{Fields, Node, Parts, is_reserved};
use crate::store::revisions::{Change, ChangeList, Revision};
use crate::store::short_ttl::ShortTtl;
use crate::store::state_machine::{Outcome, Store};
use crate::store::time::ClusterTime;
use bytes::Bytes;
use std::sync::Arc;

/// The time-related parameters of a command.
#[derive(Clone, Copy)]
pub(in crate::store) struct Timing {
    /// Cluster time at which the command is applied.
    now: ClusterTime,
    deadline: Option<ClusterTime>,
    ttl: ShortTtl,
    refresh: bool,
}

impl Timing {
    /// For a change without a TTL.
    pub(in crate::store) fn at(now: ClusterTime) -> Self {
        Self { now, deadline: None, ttl: ShortTtl::default(), refresh: false }
    }
}

impl Store {
    /// Applies one command at the cluster time `time`.
    ///
    /// # Errors
    ///
    /// Returns the error of the v2 API, which is the same on every member. The store does not
    /// change.
    pub fn apply(&mut self, time: ClusterTime, command: &Command) -> Result<Outcome, StoreError> {
        match command {
            Command::Set { key, value, dir, ttl, refresh } => {
                let value = (!dir).then_some(&value[..]);
                self.set(key, value, self.timing(time, *ttl, *refresh))
            }
            Command::Create { key, value, dir, ttl, refresh: _ } => {
                // A new node cannot be refreshed, so watchers are notified.
                let value = (!dir).then_some(&value[..]);
                self.create(key, value, self.timing(time, *ttl, false))
            }
            Command::CreateInOrder { key, value, dir, ttl } => {
                let value = (!dir).then_some(&value[..]);
                self.create(&self.next_in_order(key), value, self.timing(time, *ttl, false))
            }
            Command::Update { key, value, ttl, refresh } => {
                self.update(key, value, self.timing(time, *ttl, *refresh))
            }
            Command::CompareAndSwap { key, compare, value, ttl, refresh } => {
                self.compare_and_swap(key, compare, value, self.timing(time, *ttl, *refresh))
            }
            Command::Delete { key, dir, recursive } => self.delete(time, key, *dir, *recursive),
            Command::CompareAndDelete { key, compare } => self.compare_and_delete(time, key, compare),
        }
    }

    fn timing(&self, now: ClusterTime, ttl: Option<u64>, refresh: bool) -> Timing {
        let seconds = ttl.filter(|_| self.remembers_ttls).unwrap_or(0) / 1000;
        Timing { now, deadline: ttl.map(|ttl| now.plus(ttl)), ttl: ShortTtl::new(seconds, 0), refresh }
    }

    /// The key that [`Command::CreateInOrder`] would create in a directory now.
    #[must_use]
    pub fn next_in_order(&self, dir: &Key) -> Key {
        dir.child(format!("{:020}", self.index.strict_add(1)).as_bytes())
    }

    fn set(&mut self, key: &Key, value: Option<&[u8]>, timing: Timing) -> Result<Outcome, StoreError> {
        self.check_not_root(key)?;
        let old = match self.nodes.find(key) {
            Ok(old) if old.is_dir() => return Err(self.error(ErrorCode::NotFile, key)),
            Ok(old) => Some(old.clone()),
            Err(Missing::At(_)) if !timing.refresh => None,
            Err(missing) => return Err(self.missing_error(&missing)),
        };
        let value = match &old {
            Some(old) if timing.refresh && value.is_some() => old.value(),
            _ => value,
        };
        Ok(self.put(key, value, old.as_ref(), Action::Set, timing))
    }

    fn create(&mut self, key: &Key, value: Option<&[u8]>, timing: Timing) -> Result<Outcome, StoreError> {
        self.check_not_root(key)?;
        match self.nodes.find(key) {
            Ok(_) => Err(self.error(ErrorCode::NodeExist, key)),
            // A lock must have one owner, whichever API has created it.
            Err(Missing::At(_)) if value.is_some() && self.has_flat_twin(key) => {
                Err(self.error(ErrorCode::NodeExist, key))
            }
            Err(Missing::At(_)) => Ok(self.put(key, value, None, Action::Create, timing)),
            Err(missing) => Err(self.missing_error(&missing)),
        }
    }

    /// Changes the value and deadline of a file, or the deadline of a directory.
    ///
    /// As in etcd, the update of a directory changes `modifiedIndex` only in the event, not in the
    /// stored directory.
    fn update(&mut self, key: &Key, value: &Bytes, timing: Timing) -> Result<Outcome, StoreError> {
        self.check_not_root(key)?;
        let old = self.find(key)?.clone();
        if !old.is_dir() {
            return Ok(self.modify(&old, value, Action::Update, timing));
        }
        if !value.is_empty() {
            return Err(self.error(ErrorCode::NotFile, key));
        }
        let stored =
            Parts { deadline: timing.deadline, ttl: timing.ttl, v3: Fields::default(), ..old.parts() };
        self.nodes.insert(old.derive(stored));
        let node = old.derive(Parts { modified: self.index.strict_add(1), ..stored });
        Ok(self.record(Action::Update, node, Some(old), timing))
    }

    fn compare_and_swap(
        &mut self,
        key: &Key,
        compare: &Compare,
        value: &Bytes,
        timing: Timing,
    ) -> Result<Outcome, StoreError> {
        self.check_not_root(key)?;
        let old = self.find_matching(key, compare)?;
        Ok(self.modify(&old, value, Action::CompareAndSwap, timing))
    }

    fn delete(
        &mut self,
        time: ClusterTime,
        key: &Key,
        dir: bool,
        recursive: bool,
    ) -> Result<Outcome, StoreError> {
        self.check_not_root(key)?;
        let node = self.find(key)?.clone();
        if node.is_dir() && !dir && !recursive {
            return Err(self.error(ErrorCode::NotFile, key));
        }
        if node.is_dir() && !recursive && !self.nodes.is_empty_dir(key.as_bytes()) {
            return Err(self.error(ErrorCode::DirNotEmpty, key));
        }
        Ok(self.remove(time, &node, Action::Delete))
    }

    fn compare_and_delete(
        &mut self,
        time: ClusterTime,
        key: &Key,
        compare: &Compare,
    ) -> Result<Outcome, StoreError> {
        if key.is_root() {
            // etcd returns this code here instead of `RootReadOnly`, and no cause.
            return Err(StoreError::new(ErrorCode::NotFile, Bytes::new(), self.index));
        }
        let node = self.find_matching(key, compare)?;
        Ok(self.remove(time, &node, Action::CompareAndDelete))
    }

    /// Fails for the root, which can be neither written nor removed.
    fn check_not_root(&self, key: &Key) -> Result<(), StoreError> {
        if key.is_root() { Err(self.error(ErrorCode::RootReadOnly, key)) } else { Ok(()) }
    }

    /// Returns the file at a key if it meets the condition.
    fn find_matching(&self, key: &Key, compare: &Compare) -> Result<Node, StoreError> {
        let node = self.find(key)?;
        let Some(value) = node.value() else { return Err(self.error(ErrorCode::NotFile, key)) };
        match mismatch(value, node.modified(), compare) {
            None => Ok(node.clone()),
            Some(cause) => Err(StoreError::new(ErrorCode::TestFailed, cause, self.index)),
        }
    }

    /// Stores a new node, which replaces the file `old` if it exists.
    ///
    /// Creates missing parent directories at the same index, without separate events.
    fn put(
        &mut self,
        key: &Key,
        value: Option<&[u8]>,
        old: Option<&Node>,
        action: Action,
        timing: Timing,
    ) -> Outcome {
        let index = self.index.strict_add(1);
        if old.is_none() {
            self.nodes.create_parents(key.as_bytes(), index, false);
        }
        let dir = value.is_none();
        // A file replaces the flat key with its name.
        let flat = if old.is_none() && !dir && self.has_flat_twin(key) {
            self.nodes.remove_flat(key.as_bytes())
        } else {
            None
        };
        let node = Parts {
            value,
            dir,
            deadline: timing.deadline,
            ttl: timing.ttl,
            ..Parts::directory(key.as_bytes(), index)
        };
        let (node, revision) = self.insert(node, old.or(flat.as_ref()), timing);
        Outcome { revision, ..self.record(action, node, old.cloned(), timing) }
    }

    /// Stores the node of a v2 write with its v3 fields. Also returns the revision, if v3 sees a change.
    fn insert(
        &mut self,
        mut node: Parts<'_>,
        before: Option<&Node>,
        timing: Timing,
    ) -> (Node, Option<Arc<Revision>>) {
        let is_seen = self.is_seen_by_v3(node.key);
        let refreshed = before.filter(|before| timing.refresh && !before.is_leased());
        if is_seen && !node.dir {
            node.v3 = refreshed.map_or_else(|| self.next_fields(before), Node::fields);
            self.digest = digest::after_fields(self.digest, &node.v3);
        }
        let node = before.map_or_else(|| Node::new(node), |before| before.derive(node));
        self.nodes.insert(node.clone());
        let change = match refreshed {
            _ if !is_seen => None,
            _ if node.is_dir() => before.cloned().map(Change::Delete),
            Some(_) => None,
            None => Some(Change::Put { before: before.cloned(), after: node.clone() }),
        };
        (node, change.map(|change| self.add_revision(timing.now, ChangeList::One(change))))
    }

    /// Whether v3 would take a file at `key` for a flat key that exists.
    fn has_flat_twin(&self, key: &Key) -> bool {
        self.nodes.get_flat(key.as_bytes()).is_some() && !is_reserved(key.as_bytes())
    }

    fn is_seen_by_v3(&self, key: &[u8]) -> bool {
        self.revisions.counters.current > 0 && !is_reserved(key)
    }

    /// The fields of a key without a lease that is written in the next revision.
    pub(in crate::store) fn next_fields(&self, before: Option<&Node>) -> Fields {
        let revision = self.revisions.counters.current.strict_add(1);
        let before = before.map_or(Fields { create_revision: revision, ..Fields::default() }, Node::fields);
        Fields { mod_revision: revision, version: before.version.saturating_add(1), lease: 0, ..before }
    }

    pub(in crate::store) fn add_revision(&mut self, time: ClusterTime, changes: ChangeList) -> Arc<Revision> {
        self.revisions.push(time, changes, self.history.limits())
    }

    /// Changes the value and deadline of a file. A refresh changes the deadline only.
    fn modify(&mut self, old: &Node, value: &Bytes, action: Action, timing: Timing) -> Outcome {
        let value = if timing.refresh { old.value() } else { Some(&value[..]) };
        let modified = self.index.strict_add(1);
        let node = Parts { value, deadline: timing.deadline, ttl: timing.ttl, modified, ..old.parts() };
        let (node, revision) = self.insert(node, Some(old), timing);
        Outcome { revision, ..self.record(action, node, Some(old.clone()), timing) }
    }

    /// Removes a node and all its descendants.
    pub(in crate::store) fn remove(&mut self, time: ClusterTime, old: &Node, action: Action) -> Outcome {
        let (mut before_removal, mut removed) = (None, None);
        if old.is_dir() && !self.nodes.is_empty_dir(old.key()) {
            before_removal = Some(Box::new(self.clone()));
            removed = Some(Arc::new(self.nodes.remove_below(&old.to_key())));
        }
        let change = match &removed {
            _ if !self.is_seen_by_v3(old.key()) => None,
            Some(removed) if !removed.is_empty() => Some(Change::DeleteMany(Arc::clone(removed))),
            _ => (!old.is_dir()).then(|| Change::Delete(old.clone())),
        };
        let revision = change.map(|change| self.add_revision(time, ChangeList::One(change)));
        Outcome { before_removal, removed, revision, ..self.remove_one(time, old, action) }
    }

    /// Removes a node without children. Adds an event, but no revision.
    pub(in crate::store) fn remove_one(&mut self, time: ClusterTime, old: &Node, action: Action) -> Outcome {
        self.nodes.remove(old.key());
        self.record_removed(time, old, action)
    }

    /// Adds the event for a node that was removed.
    pub(in crate::store) fn record_removed(
        &mut self,
        time: ClusterTime,
        old: &Node,
        action: Action,
    ) -> Outcome {
        let node = Parts {
            dir: old.is_dir(),
            created: old.created(),
            ..Parts::directory(old.key(), self.index.strict_add(1))
        };
        self.record(action, old.derive(node), Some(old.clone()), Timing::at(time))
    }

    /// Adds the next event, and advances index and digest.
    pub(in crate::store) fn record(
        &mut self,
        action: Action,
        node: Node,
        prev_node: Option<Node>,
        timing: Timing,
    ) -> Outcome {
        let event = Arc::new(Event {
            index: self.index.strict_add(1),
            action,
            node: self.for_v2(node),
            prev_node: prev_node.map(|node| self.for_v2(node)),
            refresh: timing.refresh,
            time: timing.now,
        });
        self.index = event.index;
        self.digest = digest::after(self.digest, &event);
        self.history.push(event.clone());
        Outcome { event, before_removal: None, removed: None, revision: None }
    }
}

/// Returns `None` if the condition is met. Otherwise returns the cause of the error as etcd formats
/// it: first the value, then the index, each as `[given != actual]`.
fn mismatch(value: &[u8], modified: u64, compare: &Compare) -> Option<Vec<u8>> {
    let value_differs = !compare.prev_value.is_empty() && compare.prev_value != *value;
    let index_differs = compare.prev_index != 0 && compare.prev_index != modified;
    let values = || [b"[", &compare.prev_value[..], b" != ", value, b"]"].concat();
    let indexes = || format!("[{} != {modified}]", compare.prev_index).into_bytes();
    match (value_differs, index_differs) {
        (false, false) => None,
        (true, false) => Some(values()),
        (false, true) => Some(indexes()),
        (true, true) => Some([values(), indexes()].join(&b' ')),
    }
}
