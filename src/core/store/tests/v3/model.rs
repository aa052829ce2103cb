//! A simple model of the v3 API: one sorted map for each revision.

use crate::store::v3::{Compare, Error, KeyRange, Op, Put, Range, Relation, SortBy, Target, Txn};
use crate::store::{Event, Node};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Pair {
    pub key: Bytes,
    value: Bytes,
    created: i64,
    modified: i64,
    version: i64,
    pub lease: i64,
    by_v3: bool,
}

impl Pair {
    pub(super) fn of(node: &Node) -> Self {
        Self {
            key: node.to_key().to_bytes(),
            value: node.to_value(),
            created: node.create_revision(),
            modified: node.mod_revision(),
            version: node.version(),
            lease: node.lease(),
            by_v3: node.is_by_v3(),
        }
    }

    /// The only hidden segment in the tests is `_h`.
    pub(super) fn is_in(&self, keys: &KeyRange) -> bool {
        let secret = self.key.windows(3).rposition(|part| part == b"/_h").filter(|_| !self.by_v3);
        let is_named = |at: usize| {
            let limit = [&self.key[..at], b"/_i"].concat();
            keys.start().starts_with(&self.key[..at + 3])
                && keys.end().is_some_and(|end| end[..] <= limit[..])
        };
        self.key >= *keys.start()
            && keys.end().is_none_or(|end| self.key < *end)
            && secret.is_none_or(is_named)
    }
}

/// A result in a form that is easy to compare: the revision, the pairs, and the count of a range.
pub(super) type Answer = (i64, Vec<Pair>, Option<(usize, bool)>);

/// A revision, and a pair before and after it.
pub(super) type Change = (i64, Option<Pair>, Option<Pair>);

pub(super) struct Model {
    pub revision: i64,
    pub compacted: i64,
    pub leases: BTreeSet<i64>,
    pub changes: Vec<Change>,
    present: BTreeMap<Bytes, Pair>,
    past: BTreeMap<i64, BTreeMap<Bytes, Pair>>,
}

impl Model {
    pub(super) fn new() -> Self {
        Self {
            revision: 1,
            compacted: -1,
            leases: BTreeSet::new(),
            changes: Vec::new(),
            present: BTreeMap::new(),
            past: [(1, BTreeMap::new())].into(),
        }
    }

    fn newest(&self) -> i64 {
        self.changes.last().map_or(1, |change| change.0)
    }

    pub(super) fn commit(&mut self) {
        self.revision = self.newest();
        self.past.entry(self.revision).or_insert_with(|| self.present.clone());
    }

    fn put(&mut self, put: &Put, by_v3: bool) -> Option<Pair> {
        let (before, next) = (self.present.get(&put.key).cloned(), self.revision + 1);
        let mut pair =
            before.clone().unwrap_or(Pair { key: put.key.clone(), created: next, by_v3, ..Pair::default() });
        (pair.modified, pair.version) = (next, pair.version + 1);
        if !put.ignore_value {
            pair.value = put.value.clone();
        }
        if !put.ignore_lease {
            pair.lease = put.lease;
        }
        self.present.insert(put.key.clone(), pair.clone());
        self.changes.push((next, before.clone(), Some(pair)));
        before
    }

    pub(super) fn delete(&mut self, select: impl Fn(&Pair) -> bool) -> Vec<Pair> {
        let deleted: Vec<_> = self.present.values().filter(|pair| select(pair)).cloned().collect();
        self.present.retain(|_, pair| !select(pair));
        self.changes.extend(deleted.iter().map(|pair| (self.revision + 1, Some(pair.clone()), None)));
        deleted
    }

    /// Follows an event of the v2 API. `files` were at or below its key before.
    pub(super) fn follow(&mut self, event: &Event, files: &[Bytes]) {
        let (key, before) = (event.node.to_key().to_bytes(), event.prev_node.as_ref());
        if let Some(value) = event.node.value().map(Bytes::copy_from_slice) {
            if !event.refresh || self.present[&key].lease != 0 {
                self.put(&Put { key, value, ..Put::default() }, false);
            }
        } else if event.action.removes() || before.is_some_and(|node| !node.is_dir()) {
            self.delete(|pair| files.contains(&pair.key));
        }
        self.commit();
    }

    pub(super) fn range(&self, range: &Range) -> Result<Answer, Error> {
        let state = match range.revision {
            ..=0 => &self.present,
            old if old < self.compacted => return Err(Error::Compacted),
            old => self.past.get(&old).ok_or(Error::FutureRevision)?,
        };
        let mut pairs: Vec<_> = state.values().filter(|pair| pair.is_in(&range.keys)).cloned().collect();
        let count = pairs.len();
        pairs.retain(|pair| {
            !range.count_only
                && pair.modified >= range.min_mod_revision
                && (range.max_create_revision == 0 || pair.created <= range.max_create_revision)
        });
        let field = |pair: &Pair| match range.sort_by {
            SortBy::Key => (0, pair.key.clone()),
            SortBy::Value => (0, pair.value.clone()),
            SortBy::Version => (pair.version, Bytes::new()),
            SortBy::Create => (pair.created, Bytes::new()),
            SortBy::Mod => (pair.modified, Bytes::new()),
        };
        if range.descending {
            pairs.sort_by_cached_key(|pair| std::cmp::Reverse(field(pair)));
        } else {
            pairs.sort_by_cached_key(field);
        }
        let limit = if range.limit == 0 { count } else { usize::try_from(range.limit).unwrap() };
        let more = pairs.len() > limit;
        pairs.truncate(limit);
        Ok((self.newest(), pairs, Some((count, more))))
    }

    fn holds(&self, compare: &Compare) -> bool {
        let meets = |pair: &Pair| {
            let order = match &compare.target {
                Target::Version(version) => pair.version.cmp(version),
                Target::Create(revision) => pair.created.cmp(revision),
                Target::Mod(revision) => pair.modified.cmp(revision),
                Target::Lease(lease) => pair.lease.cmp(lease),
                Target::Value(value) => pair.value.cmp(value),
            };
            [
                (Relation::Equal, order.is_eq()),
                (Relation::NotEqual, order.is_ne()),
                (Relation::Less, order.is_lt()),
                (Relation::Greater, order.is_gt()),
            ]
            .contains(&(compare.relation, true))
        };
        let mut pairs = self.present.values().filter(|pair| pair.is_in(&compare.keys)).peekable();
        if pairs.peek().is_some() {
            pairs.all(meets)
        } else {
            !matches!(compare.target, Target::Value(_)) && meets(&Pair::default())
        }
    }

    fn chosen<'a>(&self, txn: &'a Txn) -> Vec<&'a Op> {
        let ops =
            if txn.compare.iter().all(|compare| self.holds(compare)) { &txn.success } else { &txn.failure };
        ops.iter().flat_map(|op| if let Op::Txn(txn) = op { self.chosen(txn) } else { vec![op] }).collect()
    }

    pub(super) fn txn(&mut self, txn: &Txn) -> Result<Vec<Answer>, Error> {
        let ops = self.chosen(txn);
        for op in &ops {
            match op {
                Op::Put(put) if put.lease != 0 && !self.leases.contains(&put.lease) => {
                    return Err(Error::LeaseNotFound);
                }
                Op::Put(put)
                    if (put.ignore_lease || put.ignore_value) && !self.present.contains_key(&put.key) =>
                {
                    return Err(Error::KeyNotFound);
                }
                Op::Range(range) if range.revision < self.compacted.min(0) => return Err(Error::Compacted),
                Op::Range(range) => drop(self.range(range)?),
                _ => {}
            }
        }
        let answers = ops.into_iter().map(|op| {
            let pairs = match op {
                Op::Range(range) => return self.range(range),
                Op::Put(put) => self.put(put, true).into_iter().collect(),
                Op::Delete(keys) => self.delete(|pair| pair.is_in(keys)),
                Op::Txn(_) => unreachable!("they were flattened"),
            };
            Ok((self.newest(), pairs, None))
        });
        answers.collect()
    }
}
