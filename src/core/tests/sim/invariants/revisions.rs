//! All members have the same changes in each revision, and no revision is skipped.
//!
//! The first member that applies a revision is the reference. Its changes determine the correct
//! result of each v3 read, comparison and watch.

use bytes::Bytes;
use quorate_core::store::v3::{Event, KeyRange, Range, RangeResult, Revision, SortBy};
use quorate_core::store::{Node, Store};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a v3 client sees of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    pub key: Bytes,
    pub value: Option<Bytes>,
    pub modified: i64,
    created: i64,
    version: i64,
    lease: i64,
}

pub fn pair(node: &Node) -> Pair {
    Pair {
        key: node.to_key().to_bytes(),
        value: node.value().map(Bytes::copy_from_slice),
        modified: node.mod_revision(),
        created: node.create_revision(),
        version: node.version(),
        lease: node.lease(),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub revision: i64,
    key: Bytes,
    before: Option<Pair>,
    after: Option<Pair>,
}

pub fn change(event: Event<'_>) -> Change {
    Change {
        revision: event.revision,
        key: event.node().to_key().to_bytes(),
        before: event.before.map(pair),
        after: event.after.map(pair),
    }
}

#[derive(Default)]
pub struct Revisions {
    /// 0 until v3 has started.
    pub last: i64,
    /// The revision at which v3 has started.
    pub first: i64,
    changes: Vec<Change>,
    versions: BTreeMap<Bytes, BTreeMap<i64, Option<Pair>>>,
}

impl Revisions {
    /// Call after each step of a member, with the revisions that it has applied in this step.
    pub fn applied(&mut self, store: &Store, revisions: &[Arc<Revision>]) {
        if self.last == 0 && store.revision() > 0 {
            self.start(store, revisions);
        }
        for revision in revisions {
            let (number, changes) = (revision.number, revision.all_events().map(change));
            if number <= self.last {
                assert_eq!(changes.collect::<Vec<_>>(), self.changes(&KeyRange::all(), number, number));
            } else {
                assert_eq!(number, self.last + 1, "a revision was skipped");
                self.last = number;
                changes.for_each(|change| self.add(change));
            }
        }
    }

    /// Takes over the keys that existed when v3 started.
    fn start(&mut self, store: &Store, revisions: &[Arc<Revision>]) {
        self.last = revisions.first().map_or(store.revision(), |first| first.number - 1);
        self.first = self.last;
        let all = KeyRange::all();
        let replaced =
            revisions.iter().flat_map(|revision| revision.all_events()).filter_map(|event| event.before);
        for old in store.pairs(&all).chain(replaced).map(pair).filter(|pair| pair.modified <= self.last) {
            self.versions.insert(old.key.clone(), [(0, Some(old))].into());
        }
    }

    fn add(&mut self, change: Change) {
        assert_eq!(change.before, self.at(&change.key, change.revision), "a change was lost");
        if let Some(after) = &change.after {
            let (created, version) =
                change.before.as_ref().map_or((change.revision, 0), |old| (old.created, old.version));
            assert_eq!(
                (after.created, after.modified, after.version),
                (created, change.revision, version + 1)
            );
        }
        self.versions.entry(change.key.clone()).or_default().insert(change.revision, change.after.clone());
        self.changes.push(change);
    }

    pub fn at(&self, key: &Bytes, revision: i64) -> Option<Pair> {
        self.versions.get(key)?.range(..=revision).next_back()?.1.clone()
    }

    /// Checks the keys that a client has got for a range at a revision.
    pub fn read(&self, keys: &KeyRange, revision: i64, found: &[Node]) {
        assert_eq!(
            found.iter().map(pair).collect::<Vec<_>>(),
            self.pairs(keys, revision),
            "{keys:?} at {revision}"
        );
    }

    /// The same for a range with a limit, in the order of the keys or of their creation.
    pub fn check_range(&self, range: &Range, found: &RangeResult) {
        let mut expected = self.pairs(&range.keys, range.revision);
        assert_eq!(usize::try_from(found.count), Ok(expected.len()), "{range:?}");
        match (range.sort_by, range.descending) {
            (SortBy::Create, descending) => {
                expected.sort_by_key(|pair| if descending { -pair.created } else { pair.created });
            }
            (_, true) => expected.reverse(),
            (_, false) => {}
        }
        let has_more = (1..found.count).contains(&range.limit);
        if has_more {
            expected.truncate(range.limit.unsigned_abs() as usize);
        }
        assert_eq!((found.pairs.iter().map(pair).collect(), found.more), (expected, has_more), "{range:?}");
    }

    fn pairs(&self, keys: &KeyRange, revision: i64) -> Vec<Pair> {
        let names = self
            .versions
            .range(keys.start().clone()..)
            .map(|(key, _)| key)
            .take_while(|key| keys.contains(key));
        names.filter_map(|key| self.at(key, revision)).collect()
    }

    /// Checks the final state of a member against all revisions.
    pub fn check_final(&self, store: &Store) {
        assert_eq!(store.revision(), self.last, "revisions were lost");
        if self.last > 0 {
            let all = KeyRange::all();
            self.read(&all, self.last, &store.pairs(&all).cloned().collect::<Vec<_>>());
        }
    }

    /// The number of all changes from a revision on.
    pub fn count_from(&self, first: i64) -> usize {
        self.changes.len() - self.changes.partition_point(|change| change.revision < first)
    }

    /// The changes of a range in the revisions `first..=last`.
    pub fn changes(&self, keys: &KeyRange, first: i64, last: i64) -> Vec<Change> {
        let later = self.changes[self.changes.partition_point(|change| change.revision < first)..].iter();
        later
            .take_while(|change| change.revision <= last)
            .filter(|change| keys.contains(&change.key))
            .cloned()
            .collect()
    }
}
