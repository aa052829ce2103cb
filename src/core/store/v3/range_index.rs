//! Finds the ranges that may contain a key, by the prefix that all keys of a range have in common.
//!
//! Most ranges are one key or a whole prefix. Others, such as `/jobs/7` to `/queues/7`, have only a part
//! of their common prefix, here `/`. They are grouped by the next byte of their end, here `q`. A key
//! with a smaller byte in that place is before the end of every range in the group, and a key with the
//! same byte is after every start. So one sorted list finds exactly the ranges that contain the key.

use crate::store::key::common_prefix_len;
use crate::store::key_range::KeyRange;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The group of the ranges that reach to the end of their prefix. It is greater than any byte.
const OPEN_END: u16 = 256;

#[derive(Debug, Default)]
pub(super) struct RangeIndex<T> {
    /// No value is empty.
    by_prefix: BTreeMap<Vec<u8>, Ranges<T>>,
    len: usize,
}

/// The ranges with one common prefix.
#[derive(Debug, Default)]
struct Ranges<T> {
    /// Those that are the prefix as a single key, or all keys with the prefix.
    whole: BTreeSet<T>,
    /// The others, by [`group_of`]. No value is empty.
    groups: BTreeMap<u16, Group<T>>,
}

#[derive(Debug, Default)]
struct Group<T> {
    by_start: BTreeSet<(Bytes, T)>,
    by_end: BTreeSet<(Bytes, T)>,
}

/// The byte of the end that follows the common prefix. `None` for a single key or a whole prefix.
fn group_of(keys: &KeyRange) -> Option<u16> {
    let prefix = keys.common_prefix();
    match keys.end().and_then(|end| end.strip_prefix(prefix)?.first()) {
        _ if keys.is_single() => None,
        Some(byte) => Some(u16::from(*byte)),
        None if keys.start().len() == prefix.len() => None,
        None => Some(OPEN_END),
    }
}

impl<T: Copy + Default + Ord> RangeIndex<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, keys: &KeyRange, id: T) {
        let ranges = self.by_prefix.entry(keys.common_prefix().to_vec()).or_default();
        self.len += usize::from(ranges.insert(keys, id));
    }

    pub(super) fn remove(&mut self, keys: &KeyRange, id: T) {
        if let Some(ranges) = self.by_prefix.get_mut(keys.common_prefix()) {
            self.len -= usize::from(ranges.remove(keys, id));
            if ranges.whole.is_empty() && ranges.groups.is_empty() {
                self.by_prefix.remove(keys.common_prefix());
            }
        }
    }

    pub(super) fn all(&self) -> Vec<T> {
        let mut ids = Vec::with_capacity(self.len);
        for ranges in self.by_prefix.values() {
            let grouped = ranges.groups.values().flat_map(|group| &group.by_start);
            ranges.append_whole_and(grouped.map(|(_, id)| *id).collect(), &mut ids);
        }
        ids
    }

    /// The ranges that contain one of the keys, and the single keys that are a prefix of one, each once.
    pub(super) fn candidates<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Vec<T> {
        let mut found = BTreeMap::new();
        for key in keys {
            let mut end = Bound::Included(key);
            while let Some((prefix, ranges)) =
                self.by_prefix.range::<[u8], _>((Bound::Unbounded, end)).next_back()
            {
                let common = &key[..common_prefix_len(prefix, key)];
                if common.len() < prefix.len() {
                    end = Bound::Included(common);
                    continue;
                }
                let (_, keys) = found.entry(prefix).or_insert((ranges, Vec::new()));
                if !ranges.groups.is_empty() {
                    keys.push(key);
                }
                end = Bound::Excluded(common);
            }
        }

        // Each group is searched once for all keys, because a removal may have thousands.
        let mut ids = Vec::new();
        for (prefix, (ranges, mut keys)) in found {
            keys.sort_unstable();
            ranges.append_whole_and(ranges.search_groups(prefix.len(), &keys), &mut ids);
        }
        ids
    }
}

impl<T: Copy + Default + Ord> Ranges<T> {
    /// Returns whether the range is new.
    fn insert(&mut self, keys: &KeyRange, id: T) -> bool {
        let Some(byte) = group_of(keys) else { return self.whole.insert(id) };
        let group = self.groups.entry(byte).or_default();
        group.by_end.extend(keys.end().map(|end| (end.clone(), id)));
        group.by_start.insert((keys.start().clone(), id))
    }

    /// Returns whether the range existed.
    fn remove(&mut self, keys: &KeyRange, id: T) -> bool {
        let Some(byte) = group_of(keys) else { return self.whole.remove(&id) };
        let Some(group) = self.groups.get_mut(&byte) else { return false };
        if let Some(end) = keys.end() {
            group.by_end.remove(&(end.clone(), id));
        }
        let existed = group.by_start.remove(&(keys.start().clone(), id));
        if group.by_start.is_empty() {
            self.groups.remove(&byte);
        }
        existed
    }

    /// The ranges of the groups that contain one of the sorted `keys`, which begin with the prefix.
    fn search_groups(&self, prefix_len: usize, keys: &[&[u8]]) -> BTreeSet<T> {
        let mut ids = BTreeSet::new();
        for (byte, group) in &self.groups {
            let is_smaller = |key: &&[u8]| key.get(prefix_len).is_none_or(|next| u16::from(*next) < *byte);
            let (smaller, others) = keys.split_at(keys.partition_point(is_smaller));
            if let Some(key) = smaller.last() {
                ids.extend(
                    group.by_start.iter().take_while(|(start, _)| start[..] <= **key).map(|(_, id)| *id),
                );
            }
            if let Some(key) = others.first() {
                ids.extend(
                    group.by_end.iter().rev().take_while(|(end, _)| **key < end[..]).map(|(_, id)| *id),
                );
            }
        }
        ids
    }

    /// Appends the ids in ascending order, so that the watches of one stream follow each other.
    fn append_whole_and(&self, grouped: BTreeSet<T>, ids: &mut Vec<T>) {
        if grouped.is_empty() {
            ids.extend(&self.whole);
        } else {
            let first = ids.len();
            ids.extend(self.whole.iter().copied().chain(grouped));
            ids[first..].sort();
        }
    }
}

#[cfg(test)]
#[test]
fn the_candidates_are_the_ranges_that_contain_a_key() {
    use rand::{RngExt as _, SeedableRng as _};
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    let mut name = || -> Bytes {
        let len = rng.random_range(1..4);
        (0..len).map(|_| [0, b'a', b'b', b'q', 255][rng.random_range(0..5)]).collect()
    };
    let ranges: Vec<_> = (0..600)
        .map(|id| match id % 6 {
            0 => KeyRange::single(name()),
            1 => KeyRange::prefix(name()),
            _ => KeyRange::new(name(), name()),
        })
        .collect();
    let mut index = RangeIndex::default();
    ranges.iter().enumerate().for_each(|(id, keys)| index.insert(keys, id));

    for removed in 0..ranges.len() {
        let keys: Vec<_> = (0..=removed % 3).map(|_| name()).collect();
        let matches = |range: &KeyRange, key: &Bytes| {
            if range.is_single() { key.starts_with(range.start()) } else { range.contains(key) }
        };
        let expected = (removed..ranges.len()).filter(|id| keys.iter().any(|key| matches(&ranges[*id], key)));
        let mut found = index.candidates(keys.iter().map(|key| &key[..]));
        found.retain(|id| !ranges[*id].is_empty());
        found.sort_unstable();
        assert_eq!(found, expected.collect::<Vec<_>>(), "{keys:?}");
        assert_eq!((index.len(), index.all().len()), (ranges.len() - removed, ranges.len() - removed));
        index.remove(&ranges[removed], removed);
    }
    assert!(index.by_prefix.is_empty());
}
