//! Applies the v3 requests that are in the log of an etcd, but not yet in its database.
//!
//! A request that failed in etcd fails here too, and changes nothing. Our own store is not used,
//! because it would need all values in memory, and has other rules for rights and hidden keys.

use super::database::Database;
use super::location::{Location, decode};
use super::users::end_of;
use crate::auth::Access::{Read, Write};
use crate::proto::etcd::operation::Kind;
use crate::proto::etcd::v3_request::Change;
use crate::proto::etcd::{
    AlarmChange, Caller, Compare, Entry, InternalRaftRequest, KeyValue, Lease, LeaseGrant, Operation, Put,
    V3Request,
};
use crate::transfer::snapshot::LEASE_TTL_MAX;
use prost::Message as _;
use std::io;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// Kinds of alarms.
const NO_SPACE: u32 = 1;
const CORRUPT: u32 = 2;

/// The shortest TTL that etcd grants with its default election timeout, in seconds.
const TTL_MIN: i64 = 2;

fn kinds(operations: &[Operation]) -> impl Iterator<Item = &Kind> {
    operations.iter().filter_map(|operation| operation.kind.as_ref())
}

impl Database {
    /// Applies a log entry, unless the file contains it already.
    pub(in crate::transfer::import) fn apply(&mut self, entry: &Entry) -> io::Result<()> {
        if entry.index <= self.applied
            || entry.r#type != 0
            || InternalRaftRequest::decode(entry.data.clone()).is_err()
        {
            return Ok(());
        }
        let V3Request { caller, change, auth_change } = decode(entry.data.clone())?;
        let caller = caller.unwrap_or_default();
        if let Some(change) = auth_change {
            self.users.apply(&caller, change);
        }
        let Some(change) = change else { return Ok(()) };
        match change {
            Change::Alarm(AlarmChange { action: 1, member, kind }) => _ = self.alarms.insert((kind, member)),
            Change::Alarm(AlarmChange { action: 2, member, kind }) => _ = self.alarms.remove(&(kind, member)),
            _ if self.has_alarm(CORRUPT) => {}
            Change::Put(put) if self.may_put(&caller, &put) => self.transact(&caller, &Kind::Put(put))?,
            Change::DeleteRange(delete) => self.transact(&caller, &Kind::DeleteRange(delete))?,
            Change::Txn(txn) => {
                let txn = Kind::Txn(txn);
                let may_be_denied = !self.may_put_all(&caller, &txn);
                let before = self.revision;
                self.transact(&caller, &txn)?;
                self.is_doubtful |= may_be_denied && self.revision > before;
            }
            Change::Compaction(to) if to.revision <= self.revision => {
                self.compacted = self.compacted.max(to.revision);
            }
            Change::LeaseGrant(LeaseGrant { ttl, id })
                if id != 0 && ttl <= LEASE_TTL_MAX && !self.has_alarm(NO_SPACE) =>
            {
                self.leases.entry(id).or_insert(Lease { id, ttl: ttl.max(TTL_MIN) });
            }
            Change::LeaseRevoke(Lease { id, .. }) if self.may_use_lease(&caller, id) => self.revoke(id),
            _ => {}
        }
        Ok(())
    }

    pub(in crate::transfer::import) fn is_corrupt(&self) -> bool {
        self.has_alarm(CORRUPT)
    }

    fn has_alarm(&self, kind: u32) -> bool {
        self.alarms.iter().any(|alarm| alarm.0 == kind)
    }

    fn revoke(&mut self, id: i64) {
        if self.leases.remove(&id).is_some() {
            let revision = self.revision + 1;
            let leased = self.keys.iter().filter(|(_, (lease, _))| *lease == id);
            for key in leased.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                self.history.add(revision, &key, self.keys.remove(&key), true);
                self.revision = revision;
            }
        }
    }

    fn may_put_all(&self, caller: &Caller, operation: &Kind) -> bool {
        match operation {
            Kind::Put(put) => self.may_put(caller, put),
            Kind::Txn(txn) => {
                kinds(&txn.success).chain(kinds(&txn.failure)).all(|inner| self.may_put_all(caller, inner))
            }
            Kind::Range(_) | Kind::DeleteRange(_) => true,
        }
    }

    /// The rights that older patch releases of etcd only check outside of transactions.
    fn may_put(&self, caller: &Caller, put: &Put) -> bool {
        self.may_use_lease(caller, put.lease)
            && (!put.prev_kv || self.users.allow(caller, Read, &put.key, &[]))
    }

    fn may_use_lease(&self, caller: &Caller, id: i64) -> bool {
        let mut keys = self.keys.iter().filter(|(_, (lease, _))| *lease == id);
        id == 0 || !self.users.enabled || keys.all(|(key, _)| self.users.allow(caller, Write, key, &[]))
    }

    /// Checks rights and space, for both branches of a transaction.
    fn is_admitted(&self, caller: &Caller, operation: &Kind) -> bool {
        let allow = |access, key: &[u8], end: &[u8]| self.users.allow(caller, access, key, end);
        match operation {
            Kind::Range(range) => allow(Read, &range.key, &range.range_end),
            Kind::Put(put) => allow(Write, &put.key, &[]) && !self.has_alarm(NO_SPACE),
            Kind::DeleteRange(delete) => {
                allow(Write, &delete.key, &delete.range_end)
                    && (!delete.prev_kv || allow(Read, &delete.key, &delete.range_end))
            }
            Kind::Txn(txn) => {
                txn.compares.iter().all(|compare| allow(Read, &compare.key, &compare.range_end))
                    && kinds(&txn.success)
                        .chain(kinds(&txn.failure))
                        .all(|inner| self.is_admitted(caller, inner))
            }
        }
    }

    fn transact(&mut self, caller: &Caller, operation: &Kind) -> io::Result<()> {
        let mut chosen = Vec::new();
        self.choose(operation, &mut chosen)?;
        if !self.is_admitted(caller, operation) || !chosen.iter().all(|operation| self.is_possible(operation))
        {
            return Ok(());
        }
        let revision = self.revision + 1;
        for operation in chosen {
            match operation {
                Kind::Put(put) => self.put(put, revision)?,
                Kind::DeleteRange(delete) => {
                    let keys: Vec<_> =
                        self.range(&delete.key, &delete.range_end).map(|(key, _)| key.to_vec()).collect();
                    for key in keys {
                        self.history.add(revision, &key, self.keys.remove(&*key), true);
                        self.revision = revision;
                    }
                }
                Kind::Range(_) | Kind::Txn(_) => {}
            }
        }
        Ok(())
    }

    /// Collects the operations to execute. All comparisons see the state before the transaction.
    fn choose<'a>(&self, operation: &'a Kind, chosen: &mut Vec<&'a Kind>) -> io::Result<()> {
        let Kind::Txn(txn) = operation else {
            chosen.push(operation);
            return Ok(());
        };
        let mut succeeds = true;
        for compare in &txn.compares {
            let mut found = self.range(&compare.key, &compare.range_end).peekable();
            succeeds &= found.peek().is_some() || holds(compare, &KeyValue::default());
            for (_, location) in found {
                succeeds &= holds(compare, &location.load(&self.file)?);
            }
        }
        kinds(if succeeds { &txn.success } else { &txn.failure })
            .try_for_each(|inner| self.choose(inner, chosen))
    }

    fn is_possible(&self, operation: &Kind) -> bool {
        match operation {
            Kind::Range(range) => {
                range.revision <= 0
                    || (self.compacted..=self.revision).contains(&range.revision.unsigned_abs())
            }
            Kind::Put(put) => {
                (put.lease == 0 || self.leases.contains_key(&put.lease))
                    && (!(put.ignore_value || put.ignore_lease) || self.keys.contains_key(&*put.key))
            }
            Kind::DeleteRange(_) | Kind::Txn(_) => true,
        }
    }

    fn put(&mut self, put: &Put, revision: u64) -> io::Result<()> {
        let old = match self.keys.get(&*put.key) {
            Some((_, location)) => location.load(&self.file)?,
            None => KeyValue { create_revision: revision, ..KeyValue::default() },
        };
        let new = KeyValue {
            key: put.key.clone(),
            create_revision: old.create_revision,
            mod_revision: revision,
            version: old.version + 1,
            value: if put.ignore_value { old.value } else { put.value.clone() },
            lease: if put.ignore_lease { old.lease } else { put.lease },
        };
        let before = self.keys.insert(put.key[..].into(), (new.lease, Location::Log(Box::new(new))));
        self.history.add(revision, &put.key, before, false);
        self.revision = revision;
        Ok(())
    }

    fn range(&self, key: &[u8], range_end: &[u8]) -> impl Iterator<Item = (&[u8], &Location)> {
        let end = end_of(key, range_end);
        let found = self.keys.range::<[u8], _>((Included(key), end.as_deref().map_or(Unbounded, Excluded)));
        found.map(|(key, (_, location))| (&**key, location))
    }
}

/// Evaluates a comparison for one key. A missing key has version 0.
fn holds(compare: &Compare, found: &KeyValue) -> bool {
    let order = match compare.target {
        0 => found.version.cast_signed().cmp(&compare.version),
        1 => found.create_revision.cast_signed().cmp(&compare.create_revision),
        2 => found.mod_revision.cast_signed().cmp(&compare.mod_revision),
        3 if found.version == 0 => return false,
        3 => found.value.cmp(&compare.value),
        _ => found.lease.cmp(&compare.lease),
    };
    match compare.result {
        0 => order.is_eq(),
        1 => order.is_gt(),
        2 => order.is_lt(),
        _ => order.is_ne(),
    }
}
