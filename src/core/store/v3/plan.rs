//! Decides which branches of a transaction run, and checks them before anything changes.
//!
//! As in etcd, nested comparisons also see the state before the transaction.

use super::command::{Compare, Error, Op, Put, Range, Relation, Target, Txn};
use super::small_list::SmallList;
use crate::store::key_range::KeyRange;
use crate::store::node::{Node, is_reserved};
use crate::store::state_machine::Store;

/// Maximum number of keys that a transaction visits, including directories and hidden keys. Comparisons
/// and deletes delay all other writes, and results need memory. All members must use the same value.
pub(super) const KEYS_MAX: usize = 2_000_000;

/// The operations that will run. None of them can fail.
pub(super) struct Plan<'a> {
    pub succeeded: bool,
    pub steps: SmallList<Step<'a>>,
}

pub(super) enum Step<'a> {
    Range(&'a Range),
    Put(&'a Put),
    Delete(&'a KeyRange),
    Txn(Box<Plan<'a>>),
}

pub(super) struct Planner<'a> {
    store: &'a Store,
    writable: Option<&'a [KeyRange]>,
    readable: (i64, i64),
    pub(super) puts_reserved: bool,
    keys_left: usize,
    has_deleted_range: bool,
}

impl<'a> Planner<'a> {
    /// See [`Write`](super::Write) for the arguments.
    pub(super) fn new(store: &'a Store, writable: Option<&'a [KeyRange]>, readable: (i64, i64)) -> Self {
        Self {
            store,
            writable,
            readable,
            puts_reserved: false,
            keys_left: KEYS_MAX,
            has_deleted_range: false,
        }
    }

    pub(super) fn plan<'t>(&mut self, txn: &'t Txn) -> Result<Plan<'t>, Error> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && self.holds(compare)?;
        }
        let mut steps = SmallList::new();
        for op in if succeeded { &txn.success } else { &txn.failure } {
            let step = match op {
                Op::Range(range) => self.check_range(range).map(|()| Step::Range(range)),
                Op::Put(put) => self.check_put(put).map(|()| Step::Put(put)),
                Op::Delete(keys) => self.check_delete(keys).map(|()| Step::Delete(keys)),
                Op::Txn(txn) => self.plan(txn).map(|plan| Step::Txn(Box::new(plan))),
            };
            steps.push(step?);
        }
        Ok(Plan { succeeded, steps })
    }

    fn spend(&mut self, keys: usize) -> Result<(), Error> {
        self.keys_left = self.keys_left.checked_sub(keys).ok_or(Error::TooManyOps)?;
        Ok(())
    }

    fn spend_walk(&mut self, keys: &KeyRange) -> Result<(), Error> {
        self.spend(self.store.nodes.walk(keys).take(self.keys_left + 1).count())
    }

    fn holds(&mut self, compare: &Compare) -> Result<bool, Error> {
        if compare.keys.is_single() {
            return Ok(meets(self.store.nodes.pair(compare.keys.start()), compare));
        }
        let mut found = false;
        for node in self.store.nodes.walk(&compare.keys) {
            self.spend(1)?;
            if !compare.keys.shows(node) {
                continue;
            }
            if !meets(Some(node), compare) {
                return Ok(false);
            }
            found = true;
        }
        Ok(found || meets(None, compare))
    }

    fn check_range(&mut self, range: &Range) -> Result<(), Error> {
        // As in etcd, only a read outside a transaction takes every negative revision for the present.
        if range.revision < self.store.compacted().min(0) {
            return Err(Error::Compacted);
        }
        let (oldest, newest) = self.readable;
        check_revision(
            range.revision,
            oldest.max(self.store.compacted()),
            newest.min(self.store.revision()),
        )?;
        if range.keys.is_single() {
            self.spend(1)
        } else if range.keys.may_show_hidden() {
            self.spend_walk(&range.keys)
        } else {
            self.spend(range.visits(self.store.nodes.count(&range.keys)))
        }
    }

    /// The first range may have any size, so that a client can always delete all its keys.
    fn check_delete(&mut self, keys: &KeyRange) -> Result<(), Error> {
        let is_free = keys.is_single() || !std::mem::replace(&mut self.has_deleted_range, true);
        if is_free { Ok(()) } else { self.spend_walk(keys) }
    }

    fn check_put(&self, put: &Put) -> Result<(), Error> {
        if put.key.is_empty() {
            return Err(Error::EmptyKey);
        }
        if is_reserved(&put.key) && !self.puts_reserved {
            return Err(Error::PermissionDenied);
        }
        if put.lease != 0 {
            self.check_lease(put.lease)?;
        }
        if (put.ignore_value || put.ignore_lease) && self.store.nodes.pair(&put.key).is_none() {
            return Err(Error::KeyNotFound);
        }
        Ok(())
    }

    /// Checks that a lease exists, and that the user may write all its keys. Returns its TTL.
    pub(super) fn check_lease(&self, id: i64) -> Result<i64, Error> {
        let lease = self.store.leases.get(id).ok_or(Error::LeaseNotFound)?;
        let Some(writable) = self.writable else { return Ok(lease.ttl) };
        let mut unchecked = Some(&[][..]);
        while let Some(node) = unchecked.and_then(|start| self.store.nodes.leased(id, start).next()) {
            let right = writable.iter().find(|right| right.contains(node.key()));
            unchecked = right.ok_or(Error::PermissionDenied)?.end().map(|end| &end[..]);
        }
        Ok(lease.ttl)
    }
}

/// Checks the revision of a read. 0 and negative numbers mean the present.
pub(super) fn check_revision(revision: i64, oldest: i64, newest: i64) -> Result<(), Error> {
    match revision {
        ..=0 => Ok(()),
        _ if revision > newest => Err(Error::FutureRevision),
        _ if revision < oldest => Err(Error::Compacted),
        _ => Ok(()),
    }
}

/// A missing key has the number 0 in all fields, and fails every comparison of its value.
fn meets(node: Option<&Node>, compare: &Compare) -> bool {
    let fields = node.map_or_default(Node::fields);
    let order = match &compare.target {
        Target::Version(version) => fields.version.cmp(version),
        Target::Create(revision) => fields.create_revision.cmp(revision),
        Target::Mod(revision) => fields.mod_revision.cmp(revision),
        Target::Lease(lease) => fields.lease.cmp(lease),
        Target::Value(value) => match node.and_then(|node| node.value()) {
            Some(stored) => stored.cmp(value),
            None => return false,
        },
    };
    match compare.relation {
        Relation::Equal => order.is_eq(),
        Relation::Greater => order.is_gt(),
        Relation::Less => order.is_lt(),
        Relation::NotEqual => order.is_ne(),
    }
}
