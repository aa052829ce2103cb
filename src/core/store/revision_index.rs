//! Finds the changes of some keys in a block of revisions, without visiting those of other keys.
//!
//! The first reader of a block sorts its changes by key. So writes pay nothing for the index.

use super::key::common_prefix_len;
use super::key_range::KeyRange;
use std::ops::Range;

/// A block ends with the revision that gives it this many events. A reader scans about as many at both
/// ends of the history.
pub(super) const BLOCK_EVENTS: usize = 1024;

/// Maximum length of the common prefix that an index keeps, in bytes.
const PREFIX_BYTES_MAX: usize = 128;

/// Where an event is: the revision in its block, the change in the revision, and the key in the change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location(pub u16, pub u8, pub u8);

/// What an event means for the number of keys in a range.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Effect {
    /// 1 if the key was created, -1 if it was deleted, and otherwise 0.
    pub growth: i8,
    pub is_hidden: bool,
}

/// The index of one block. It refers to events by position, so it keeps no revision in memory.
#[derive(Debug)]
pub(super) struct BlockIndex {
    by_key: Box<[Location]>,
    /// All keys begin with these bytes.
    prefix: Box<[u8]>,
    /// For each position of `by_key`: the next four bytes of its key. Most steps of a search need only these.
    abbreviations: Box<[u32]>,
    /// For each position of `by_key` and for its end: the growth by the events before it, without hidden keys.
    growth_before: Box<[i16]>,
    has_hidden: bool,
    /// Revisions with too many events for a [`Location`]. Sorting them again would take long. A v2 history
    /// lists the removals of directories here.
    pub(super) large: Box<[u16]>,
}

impl BlockIndex {
    /// `locations` are those of all events, except the events of the `large` revisions.
    pub(super) fn new(mut locations: Vec<(&[u8], Location, Effect)>, large: Vec<u16>) -> Self {
        locations.sort_by_key(|(key, ..)| *key);
        let sums = locations.iter().scan(0, |sum, (.., effect)| {
            *sum += if effect.is_hidden { 0 } else { i16::from(effect.growth) };
            Some(*sum)
        });
        let [first, last] =
            [locations.first(), locations.last()].map(|location| location.map_or(&[][..], |(key, ..)| key));
        let prefix = &first[..common_prefix_len(first, last).min(PREFIX_BYTES_MAX)];
        Self {
            prefix: prefix.into(),
            abbreviations: locations.iter().map(|(key, ..)| abbreviate(&key[prefix.len()..])).collect(),
            by_key: locations.iter().map(|(_, location, _)| *location).collect(),
            growth_before: std::iter::once(0).chain(sums).collect(),
            has_hidden: locations.iter().any(|(.., effect)| effect.is_hidden),
            large: large.into(),
        }
    }

    /// The positions whose abbreviations do not show whether their keys come before `key`.
    fn near(&self, key: &[u8]) -> Range<usize> {
        let Some(wanted) = key.strip_prefix(&*self.prefix).map(abbreviate) else {
            let at = if *key < *self.prefix { 0 } else { self.by_key.len() };
            return at..at;
        };
        let start = self.abbreviations.partition_point(|other| *other < wanted);
        start..start + self.abbreviations[start..].partition_point(|other| *other == wanted)
    }

    fn positions<'a>(&self, keys: &KeyRange, key: impl Fn(Location) -> &'a [u8]) -> Range<usize> {
        let near = self.near(keys.start());
        let start =
            near.start + self.by_key[near].partition_point(|location| *key(*location) < keys.start()[..]);
        let rest = &self.by_key[start..];
        // Each step reads a key from memory, and most ranges have few events. So the search begins at their start.
        let is_inside = |location: &Location| keys.ends_after(key(*location));
        let mut count = 0;
        while rest.get(2 * count).is_some_and(is_inside) {
            count = 2 * count + 1;
        }
        start..start + count + rest[count..rest.len().min(2 * count)].partition_point(is_inside)
    }

    /// The locations of the events within a range in byte order, and the growth by those that the range
    /// shows. The growth is `None` if it may depend on hidden keys.
    pub(super) fn within<'a>(
        &self,
        keys: &KeyRange,
        key: impl Fn(Location) -> &'a [u8],
    ) -> (&[Location], Option<isize>) {
        let positions = self.positions(keys, key);
        let growth = self.growth_before[positions.end] - self.growth_before[positions.start];
        let is_exact = !(self.has_hidden && keys.may_show_hidden());
        (&self.by_key[positions], is_exact.then_some(isize::from(growth)))
    }

    /// The offsets of the revisions that may have changed one of the keys, in ascending order.
    pub(super) fn find<'a>(&self, keys: &KeyRange, key: impl Fn(Location) -> &'a [u8]) -> Vec<u16> {
        let locations = &self.by_key[self.positions(keys, key)];
        // A block has at most as many revisions as events.
        let mut found = [0_u64; BLOCK_EVENTS / 64];
        for offset in locations.iter().map(|location| location.0).chain(self.large.iter().copied()) {
            found[usize::from(offset / 64)] |= 1 << (offset % 64);
        }
        let mut offsets = Vec::new();
        for (mut bits, first) in found.into_iter().zip((0..).step_by(64)) {
            while bits != 0 {
                offsets.push(first + bits.trailing_zeros() as u16);
                bits &= bits - 1;
            }
        }
        offsets
    }
}

/// The first four bytes as a number. A smaller number means a smaller key.
fn abbreviate(bytes: &[u8]) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(prop_oneof![Just(0), Just(b'a'), Just(255)], 1..9)
    }

    proptest! {
        #[test]
        fn a_search_finds_the_same_keys_as_a_scan(
            prefix in key(),
            rests in proptest::collection::vec(key(), 0..150),
            (kept, start, end) in (0..9_usize, key(), key()),
        ) {
            let keys: Vec<_> = rests.iter().map(|rest| [&prefix[..], rest].concat()).collect();
            let effect = Effect { growth: 1, is_hidden: false };
            let locations = keys.iter().zip(0..).map(|(key, at)| (&key[..], Location(at, 0, 0), effect));
            let index = BlockIndex::new(locations.collect(), Vec::new());

            let [start, end] = [start, end].map(|rest| [&prefix[..kept.min(prefix.len())], &rest].concat());
            let range = KeyRange::new(start.into(), end.into());
            let scanned = (0..).zip(&keys).filter_map(|(at, key)| range.contains(key).then_some(at));
            prop_assert_eq!(index.find(&range, |location| &keys[usize::from(location.0)]), scanned.collect::<Vec<u16>>());
        }
    }
}
