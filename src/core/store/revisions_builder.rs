//! Builds the history of revisions from a checkpoint or snapshot.
//!
//! These store only the key before each change, newest change first. The key after a change is the
//! one before its next change, or else the present one.

use super::keyspace::Keyspace;
use super::node::Node;
use super::origin::Origin;
use super::removed::Removed;
use super::revisions::{Change, Counters, Revision, Revisions};
use super::time::ClusterTime;
use super::v2::history::HistoryLimits;
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct RevisionsBuilder {
    /// The counters of the member that stored the history.
    pub(super) stored: Counters,
    limits: HistoryLimits,
    revisions: Revisions,
    /// The changed keys, as they were before all changes that were added so far. Keys that were only
    /// created are left out, because there may be millions.
    earlier: HashMap<Box<[u8]>, Option<Node>>,
    /// The time, the origin and the changes of the unfinished revision, last change first.
    time: ClusterTime,
    pub(super) origin: Origin,
    changes: Vec<Change>,
    /// Deleted keys that precede `changes`, in descending order.
    deleted: Vec<Node>,
    /// The limits are reached, so older changes are ignored.
    is_full: bool,
}

impl RevisionsBuilder {
    pub(super) fn new(stored: Counters, limits: HistoryLimits) -> Self {
        Self {
            stored,
            limits,
            revisions: Revisions::new(stored),
            earlier: HashMap::new(),
            time: ClusterTime::default(),
            origin: Origin::default(),
            changes: Vec::new(),
            deleted: Vec::new(),
            is_full: false,
        }
    }

    fn unfinished(&self) -> i64 {
        self.revisions.first_kept() - 1
    }

    pub(super) fn add(
        &mut self,
        present: &Keyspace,
        (revision, time): (i64, ClusterTime),
        key: &[u8],
        before: Option<Node>,
    ) -> Result<(), String> {
        if revision != self.unfinished() {
            self.finish_revision();
        }
        if self.is_full {
            return Ok(());
        }
        if revision != self.unfinished() || revision < self.stored.oldest.max(1) {
            return Err(format!("revision {revision} is out of order"));
        }
        self.time = time;

        let after = self.undo(present, revision, key, before.as_ref());
        match (before, after) {
            (before, Some(after)) if after.mod_revision() == revision => {
                self.finish_deletion();
                self.changes.push(Change::Put { before, after });
            }
            (Some(before), None) => {
                // One deletion has its keys in order, so a key out of order belongs to another one.
                if self.deleted.last().is_some_and(|later| later.key() <= key) {
                    self.finish_deletion();
                }
                self.deleted.push(before);
            }
            _ => return Err(format!("revision {revision} does not fit the later ones")),
        }
        Ok(())
    }

    /// Returns the node that a change has left at `key`, and notes that the key was `before` until then.
    /// A checkpoint does not store that node, because the next change or the keyspace has it.
    fn undo(&mut self, present: &Keyspace, revision: i64, key: &[u8], before: Option<&Node>) -> Option<Node> {
        match (self.earlier.get_mut(key), before) {
            (Some(earlier), _) => std::mem::replace(earlier, before.cloned()),
            (None, None) => present.pair(key).cloned(),
            (None, Some(_)) => {
                self.earlier.insert(key.into(), before.cloned());
                present.pair(key).filter(|node| !self.has_creation_of(node, revision)).cloned()
            }
        }
    }

    /// Whether the change that has created a present key was added, in `revision` or a later one.
    fn has_creation_of(&self, node: &Node, revision: i64) -> bool {
        let is_creation =
            |change: &Change| matches!(change, Change::Put { before: None, after } if after.is(node));
        node.create_revision() > revision
            || (node.create_revision() == revision && self.changes.iter().any(is_creation))
    }

    fn finish_deletion(&mut self) {
        if self.deleted.len() > 1 {
            let pairs = self.deleted.drain(..).rev().collect();
            self.changes.push(Change::DeleteMany(Arc::new(Removed::from_sorted(pairs))));
        }
        self.changes.extend(self.deleted.pop().map(Change::Delete));
    }

    fn finish_revision(&mut self) {
        self.finish_deletion();
        if !self.changes.is_empty() {
            let changes: Vec<_> = self.changes.drain(..).rev().collect();
            let origin = std::mem::take(&mut self.origin);
            let revision = Revision::new(self.unfinished(), self.time, origin, changes.into());
            self.is_full = !self.revisions.prepend(revision, self.limits);
        }
    }

    pub(super) fn build(mut self) -> Revisions {
        self.finish_revision();
        // The revision at which v3 started has no changes.
        if !self.is_full && self.unfinished() == self.stored.oldest {
            self.revisions.counters.oldest = self.stored.oldest;
        }
        self.revisions.form_blocks();
        self.revisions
    }
}
