//! Applies v3 commands. A command that changes keys adds exactly one revision, and one v2 event for
//! each changed file.

use super::cancellation::Cancellation;
use super::command::{Command, Error, Op, Put, Range, Write, tree_key};
use super::plan::{Plan, Planner, Step};
use super::result::{Applied, DeferredRange, Deleted, OpResult, RangeResult, TxnResult};
use super::small_list::SmallList;
use crate::store::btree::Totals;
use crate::store::digest;
use crate::store::event::Action;
use crate::store::key::common_prefix_len;
use crate::store::key_range::KeyRange;
use crate::store::lease_tree::Lease;
use crate::store::node::{Fields, NODE_BYTES, Node, Parts, is_reserved};
use crate::store::removed::Removed;
use crate::store::revisions::{Change, ChangeList, Counters, Revisions};
use crate::store::short_ttl::ShortTtl;
use crate::store::state_machine::{Changes, Store};
use crate::store::time::ClusterTime;
use crate::store::v2::apply::Timing;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of keys that a command removes one by one, each with a v2 event. A million would take
/// longer than an election timeout. Beyond it, the v2 history begins again, as if the events had
/// overflowed it. All members must use the same value.
pub(super) const REMOVAL_EVENTS_MAX: usize = 100_000;

/// A shorter transaction has too few cache misses to overlap.
const PREFETCH_STEPS_MIN: usize = 8;

/// [`Store::frees_what_it_needs`] visits at most this many keys. They outweigh the largest request.
const CREDITED_KEYS_MAX: usize = 100_000;

/// v3 does not start above this index, because revisions could overflow.
const INDEX_MAX: u64 = 1 << 62;

impl Store {
    /// Whether v3 is off, and [`Self::start_v3`] would turn it on.
    #[must_use]
    pub fn can_start_v3(&self) -> bool {
        self.revision() == 0 && self.index <= INDEX_MAX
    }

    /// Turns v3 on. The existing nodes do not change: their revisions follow from their indexes.
    pub fn start_v3(&mut self) {
        if self.can_start_v3() {
            let current = self.index.cast_signed().strict_add(1);
            let compacted = if self.index == 0 { -1 } else { current };
            self.revisions = Revisions::new(Counters { current, compacted, ..Counters::default() });
            self.digest = digest::after_numbers(self.digest, [current]);
        }
    }

    /// Turns v3 off if no client of either API has ever written. Returns whether that is the case.
    pub fn reset_if_unused(&mut self) -> bool {
        let is_unused = self.index == 0 && !self.revisions.counters.used;
        if is_unused {
            self.revisions = Revisions::default();
        }
        is_unused
    }

    /// Advances the revision and compacts to it, because clients may have seen revisions that are lost.
    pub fn skip_revisions(&mut self, margin: u64) {
        if self.revision() > 0 {
            let current = self.revision().saturating_add_unsigned(margin);
            self.revisions =
                Revisions::new(Counters { current, compacted: current, ..self.revisions.counters });
        }
    }

    /// Applies a command at the cluster time `time`.
    ///
    /// # Errors
    /// The same error on every member. The store does not change.
    pub fn apply_v3(
        &mut self,
        time: ClusterTime,
        write: &Write,
        changes: &mut Changes,
    ) -> Result<Applied, Error> {
        self.apply_v3_with(time, write, changes, REMOVAL_EVENTS_MAX)
    }

    pub(in crate::store) fn apply_v3_with(
        &mut self,
        time: ClusterTime,
        write: &Write,
        changes: &mut Changes,
        events_max: usize,
    ) -> Result<Applied, Error> {
        self.check_started()?;
        let mut planner = Planner::new(self, write.writable.as_deref(), write.readable);
        planner.puts_reserved = write.puts_reserved;

        // Each command finds all its errors before its first change, because nothing is rolled back.
        let mut applied = Applied::default();
        match write.command {
            Command::Txn(ref txn) => {
                let plan = planner.plan(txn)?;
                let mut writer = Writer::new(self, time, changes, events_max);
                applied.txn = writer.run(&plan, write.needs_results);
                applied.deferred = writer.finish();
            }
            Command::Compact(revision) => self.compact(revision)?,
            Command::Grant { id: 0, .. } => return Err(Error::LeaseNotFound),
            Command::Grant { id, .. } if self.lease(id).is_some() => return Err(Error::LeaseExists),
            Command::Grant { id, ttl } => {
                applied.ttl = ttl.max(0);
                self.grant(time, id, applied.ttl);
            }
            Command::KeepAlive(id) => {
                applied.ttl = planner.check_lease(id)?;
                self.renew(time, id, applied.ttl);
            }
            Command::Revoke(id) => {
                planner.check_lease(id)?;
                Writer::new(self, time, changes, events_max).end_lease(id, Action::Delete);
            }
        }
        applied.revision = self.revision();
        Ok(applied)
    }

    /// The lease that a command would renew. `None` if it is no keep-alive, or would fail.
    pub(crate) fn lease_renewed_by(&self, write: &Write) -> Option<Lease> {
        let Command::KeepAlive(id) = write.command else { return None };
        Planner::new(self, write.writable.as_deref(), write.readable).check_lease(id).ok()?;
        self.lease(id)
    }

    fn compact(&mut self, revision: i64) -> Result<(), Error> {
        if revision <= self.compacted() {
            return Err(Error::Compacted);
        }
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }
        self.revisions.compact(revision, self.history.limits());
        self.digest = digest::after_numbers(self.digest, [revision]);
        Ok(())
    }

    fn grant(&mut self, time: ClusterTime, id: i64, ttl: i64) {
        self.renew(time, id, ttl);
        if let Some(user) = &self.revisions.origin.user {
            self.leases.set_owner(id, user);
        }
    }

    fn renew(&mut self, time: ClusterTime, id: i64, ttl: i64) {
        let deadline = time.plus(ttl.unsigned_abs().saturating_mul(1000));
        self.leases.insert(Lease { id, ttl, deadline, restarts: 0 });
        self.revisions.counters.used = true;
        self.digest = digest::after_numbers(self.digest, [id, ttl, deadline.0.cast_signed()]);
    }

    /// Removes a lease and its keys. Returns the number of keys.
    pub(in crate::store) fn expire_lease(
        &mut self,
        time: ClusterTime,
        id: i64,
        changes: &mut Changes,
    ) -> usize {
        Writer::new(self, time, changes, REMOVAL_EVENTS_MAX).end_lease(id, Action::Expire)
    }

    /// Whether any branch of a command may increase [`Self::memory_bytes`].
    #[must_use]
    pub fn is_increased_by_v3(&self, command: &Command) -> bool {
        let grows = |put: &Put| {
            let old = self.pair(&put.key).and_then(Node::value);
            old.is_none_or(|old| put.value.len() > old.len())
        };
        match command {
            Command::Txn(txn) => txn.any(&|op| matches!(op, Op::Put(put) if grows(put))),
            Command::Grant { .. } => true,
            Command::Compact(_) | Command::Revoke(_) | Command::KeepAlive(_) => false,
        }
    }

    /// Whether a transaction has deletes or shorter values that make up for its puts, if it is applied next.
    ///
    /// An earlier write may change its branch, or delete the same keys. So the caller must limit the growth.
    #[must_use]
    pub fn frees_what_it_needs(&self, command: &Command) -> bool {
        let Command::Txn(txn) = command else { return false };
        let Ok(plan) = Planner::new(self, None, (0, i64::MAX)).plan(txn) else { return false };
        let mut deletes = Vec::new();
        let mut growth = self.growth_by_puts(&plan, &mut deletes);
        if !txn.any(&|op| matches!(op, Op::Delete(_))) {
            return growth < 0;
        }

        // The ranges may overlap.
        let mut credited = BTreeSet::new();
        for node in deletes.into_iter().flat_map(|keys| self.pairs(keys)).take(CREDITED_KEYS_MAX) {
            if growth <= 0 {
                break;
            }
            if credited.insert(node.key()) {
                growth -= (node.size() + NODE_BYTES).cast_signed();
            }
        }
        growth <= 0
    }

    /// Returns how many bytes the puts of a plan add to [`Self::memory_bytes`], and collects its deletes.
    fn growth_by_puts<'t>(&self, plan: &Plan<'t>, deletes: &mut Vec<&'t KeyRange>) -> i64 {
        let mut growth = 0;
        for step in plan.steps.iter() {
            match step {
                Step::Put(put) => growth += self.growth_by(put),
                Step::Delete(keys) => deletes.push(keys),
                Step::Txn(plan) => growth += self.growth_by_puts(plan, deletes),
                Step::Range(_) => {}
            }
        }
        growth
    }

    fn growth_by(&self, put: &Put) -> i64 {
        let bytes = |length: usize| (length as u64).cast_signed();
        match self.pair(&put.key) {
            Some(_) if put.ignore_value => 0,
            Some(old) => bytes(put.value.len()) - bytes(old.value_len()),
            None => {
                let existing = tree_key(put.key.clone()).and_then(|_| self.nodes.vacancy(&put.key));
                let missing = existing.map_or(0..0, |existing| existing + 1..put.key.len());
                let directories = missing.filter(|end| put.key[*end] == b'/');
                let sizes = directories.chain([put.key.len() + put.value.len()]);
                sizes.map(|size| bytes(size) + NODE_BYTES.cast_signed()).sum()
            }
        }
    }
}

/// Makes the changes of one revision.
struct Writer<'a> {
    store: &'a mut Store,
    time: ClusterTime,
    for_watchers: &'a mut Changes,
    changes: SmallList<Change>,
    /// See [`REMOVAL_EVENTS_MAX`].
    events_left: usize,
    ranges: usize,
    deferred: Vec<DeferredRange>,
}

impl<'a> Writer<'a> {
    fn new(
        store: &'a mut Store,
        time: ClusterTime,
        for_watchers: &'a mut Changes,
        events_left: usize,
    ) -> Self {
        Self {
            store,
            time,
            for_watchers,
            changes: SmallList::new(),
            events_left,
            ranges: 0,
            deferred: Vec::new(),
        }
    }

    fn revision(&self) -> i64 {
        self.store.revision() + i64::from(!self.changes.is_empty())
    }

    fn finish(self) -> Vec<DeferredRange> {
        if !self.changes.is_empty() {
            self.store.revisions.counters.used = true;
            let changes = match self.changes {
                SmallList::One(change) => ChangeList::One(change),
                SmallList::Other(changes) => changes.into(),
            };
            self.for_watchers.revisions.push(self.store.add_revision(self.time, changes));
        }
        self.deferred
    }

    fn run(&mut self, plan: &Plan<'_>, needs_results: bool) -> TxnResult {
        if plan.steps.len() >= PREFETCH_STEPS_MIN {
            self.store.nodes.prefetch(plan.steps.iter().filter_map(|step| match step {
                Step::Put(put) => Some(&put.key[..]),
                _ => None,
            }));
        }
        let mut results = Vec::with_capacity(if needs_results { plan.steps.len() } else { 0 });
        for step in plan.steps.iter() {
            let result = match step {
                Step::Range(_) if !needs_results => continue,
                Step::Range(range) => OpResult::Range(self.range(range)),
                Step::Put(put) => {
                    let previous = self.put(put);
                    OpResult::Put { revision: self.revision(), previous }
                }
                Step::Delete(keys) => {
                    let deleted = self.delete(keys);
                    OpResult::Delete { revision: self.revision(), deleted }
                }
                Step::Txn(plan) => OpResult::Txn(self.run(plan, needs_results)),
            };
            results.extend(needs_results.then_some(result));
        }
        TxnResult { succeeded: plan.succeeded, results }
    }

    fn range(&mut self, range: &Range) -> RangeResult {
        let result = if range.is_cheap() {
            self.store.present_range(range, &Cancellation::default())
        } else {
            let store = self.store.clone();
            self.deferred.push(DeferredRange { position: self.ranges, range: range.clone(), store });
            RangeResult::default()
        };
        self.ranges += 1;
        RangeResult { revision: self.revision(), ..result }
    }

    /// Returns the previous version of the key.
    fn put(&mut self, put: &Put) -> Option<Node> {
        let before = self.store.pair(&put.key).cloned();
        let file = before.clone().filter(|node| !node.is_flat());
        let mut node = self.next_version(put, before.as_ref());
        let store = &mut *self.store;

        // A key becomes a file if the tree has room for its path. Only files use an index of v2.
        let may_become_file = file.is_none() && !is_reserved(&put.key) && tree_key(put.key.clone()).is_some();
        let vacancy = may_become_file.then(|| store.nodes.vacancy(&put.key)).flatten();
        if file.is_some() || vacancy.is_some() {
            (node.created, node.modified) = (store.index.strict_add(1), store.index.strict_add(1));
        }
        if let Some(existing) = vacancy {
            store.nodes.remove_flat(&put.key);
            store.nodes.create_parents_after(existing, node.key, node.created, true);
        }

        let after = before.as_ref().map_or_else(|| Node::new(node), |before| before.derive(node));
        store.nodes.insert(after.clone());
        store.digest = digest::after_fields(store.digest, &node.v3);
        if after.is_flat() {
            store.add_to_digest(&put.key);
            store.add_to_digest(after.value().unwrap_or_default());
        } else {
            let timing = Timing::at(self.time);
            self.for_watchers.push(store.record(Action::Set, after.clone(), file, timing));
        }
        self.changes.push(Change::Put { before: before.clone(), after });
        before
    }

    /// The node after a put, without indexes.
    fn next_version<'p>(&self, put: &'p Put, before: Option<&'p Node>) -> Parts<'p> {
        let kept_value = if put.ignore_value { before.and_then(Node::value) } else { None };
        let value = kept_value.or(Some(&put.value));
        let (lease, deadline, ttl) = match before {
            Some(before) if put.ignore_lease => (before.lease(), before.deadline(), before.parts().ttl),
            _ => (put.lease, None, ShortTtl::default()),
        };
        let by_v3 = before.is_none_or(Node::is_by_v3);
        let v3 = Fields { lease, by_v3, ..self.store.next_fields(before) };
        Parts { key: &put.key, value, dir: false, deadline, ttl, created: 0, modified: 0, v3 }
    }

    fn delete(&mut self, keys: &KeyRange) -> Deleted {
        let (nodes, select) = (&self.store.nodes, |node: &Node| keys.shows(node));
        let directories = |totals: Totals| totals.nodes - totals.files - totals.flat;
        let count = if keys.is_single() { 0 } else { nodes.count(keys) };
        let removed = if count > self.events_left {
            self.remove_at_once(keys, select)
        } else if count > 1 && nodes.is_walk_faster(keys, directories(nodes.totals(keys))) {
            self.remove_in_walk(Action::Delete, keys, select)
        } else {
            self.remove_each(self.store.pairs(keys).cloned().collect(), Action::Delete)
        };
        self.record_removal(removed)
    }

    /// Returns the number of removed keys.
    fn end_lease(mut self, id: i64, action: Action) -> usize {
        let count = self.store.nodes.leased_count(id);
        let (all, select) = (KeyRange::all(), |node: &Node| node.lease() == id);
        let removed = if count > self.events_left {
            self.remove_at_once(&all, select)
        } else {
            let pairs: Vec<_> = self.store.lease_keys(id).cloned().collect();
            if self.store.nodes.is_walk_faster(&all, directories_above(&pairs)) {
                self.remove_in_walk(action, &all, select)
            } else {
                self.remove_each(pairs, action)
            }
        };
        self.record_removal(removed);
        self.store.leases.remove(id);
        self.store.digest = digest::after_numbers(self.store.digest, [id, 0]);
        self.finish();
        count
    }

    /// Like [`Self::remove_each`], for the pairs within `keys` that `select` chooses.
    fn remove_in_walk(&mut self, action: Action, keys: &KeyRange, select: impl Fn(&Node) -> bool) -> Removed {
        let removed = self.store.nodes.remove_pairs(keys, select);
        let pairs = removed.pairs().to_vec();
        self.events_left = self.events_left.saturating_sub(pairs.len());
        for node in &pairs {
            if node.is_flat() {
                self.store.add_to_digest(node.key());
            } else {
                self.for_watchers.push(self.store.record_removed(self.time, node, action));
            }
        }
        if removed.totals.files > 0
            && let Some(last) = self.for_watchers.events.last_mut()
        {
            last.removed = Some(Arc::new(removed));
        }
        Removed::from_sorted(pairs)
    }

    /// Removes `pairs`, each file with a v2 event.
    fn remove_each(&mut self, pairs: Vec<Node>, action: Action) -> Removed {
        self.events_left = self.events_left.saturating_sub(pairs.len());
        for (at, node) in pairs.iter().enumerate() {
            if node.is_flat() {
                self.store.nodes.remove_flat(node.key());
                self.store.add_to_digest(node.key());
                continue;
            }
            self.for_watchers.push(self.store.remove_one(self.time, node, action));
            let path = node.key();
            let dir = &path[..path.len() - node.path().name().len()];
            if !pairs.get(at + 1).is_some_and(|next| !next.is_flat() && next.key().starts_with(dir)) {
                self.store.nodes.remove_empty_parents(&node.to_key());
            }
        }
        Removed::from_sorted(pairs)
    }

    /// Each file uses an index, but gets no v2 event.
    fn remove_at_once(&mut self, keys: &KeyRange, select: impl Fn(&Node) -> bool) -> Removed {
        let removed = self.store.nodes.remove_pairs(keys, select);
        if removed.totals.files > 0 {
            self.store
                .restart_history(self.store.index.strict_add(removed.totals.files as u64).strict_add(1));
            self.for_watchers.cleared = true;
        }
        removed
    }

    fn record_removal(&mut self, removed: Removed) -> Deleted {
        let removed = Arc::new(removed);
        match removed.len() {
            0 => return removed,
            1 => self.changes.push(Change::Delete(removed.pairs()[0].clone())),
            _ => self.changes.push(Change::DeleteMany(Arc::clone(&removed))),
        }
        let store = &mut *self.store;
        let numbers = [removed.len() as u64, store.index, store.node_count() as u64, store.byte_count()];
        store.digest = digest::after_numbers(store.digest, numbers.map(u64::cast_signed));
        removed
    }
}

/// About the number of directories above sorted pairs, without those that contain all of them.
fn directories_above(pairs: &[Node]) -> usize {
    let own = pairs.windows(2).filter(|pair| !pair[1].is_flat()).map(|pair| {
        let key = pair[1].key();
        key[common_prefix_len(pair[0].key(), key)..].split(|byte| *byte == b'/').count() - 1
    });
    own.sum()
}
