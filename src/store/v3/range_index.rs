//! Finds the ranges that may contain a key, by the prefix that all keys of a range have in common.

use crate::store::key::common_prefix_len;
use crate::store::key_range::KeyRange;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

#[derive(Debug, Default)]
pub(super) struct RangeIndex<T> {
    /// No value is empty.
    by_prefix: BTreeMap<Vec<u8>, BTreeSet<T>>,
    len: usize,
}

impl<T: Copy + Ord> RangeIndex<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, keys: &KeyRange, id: T) {
        self.len += usize::from(self.by_prefix.entry(keys.common_prefix().to_vec()).or_default().insert(id));
    }

    pub(super) fn remove(&mut self, keys: &KeyRange, id: T) {
        if let Some(ids) = self.by_prefix.get_mut(keys.common_prefix()) {
            self.len -= usize::from(ids.remove(&id));
            if ids.is_empty() {
                self.by_prefix.remove(keys.common_prefix());
            }
        }
    }

    pub(super) fn all(&self) -> Vec<T> {
        self.by_prefix.values().flatten().copied().collect()
    }

    /// The ranges whose prefix is a prefix of one of the keys, each once.
    pub(super) fn candidates<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Vec<T> {
        let mut found = BTreeMap::new();
        for key in keys {
            let mut end = Bound::Included(key);
            while let Some((prefix, ids)) =
                self.by_prefix.range::<[u8], _>((Bound::Unbounded, end)).next_back()
            {
                let common = &key[..common_prefix_len(prefix, key)];
                end = if common.len() == prefix.len() {
                    found.insert(prefix, ids);
                    Bound::Excluded(common)
                } else {
                    Bound::Included(common)
                };
            }
        }
        found.into_values().flatten().copied().collect()
    }
}
