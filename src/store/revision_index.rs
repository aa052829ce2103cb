//! Finds the changes of some keys in a block of revisions, without visiting those of other keys.
//!
//! The first reader of a block sorts its changes by key. So writes pay nothing for the index.

use super::key_range::KeyRange;

/// A block ends with the revision that gives it this many events. A reader scans about as many at both
/// ends of the history.
pub(super) const BLOCK_EVENTS: usize = 1024;

/// Where an event is: the revision in its block, the change in the revision, and the key in the change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place(pub u16, pub u8, pub u8);

/// The index of one block. It has only positions, so it keeps no revision in memory.
#[derive(Debug)]
pub(super) struct BlockIndex {
    by_key: Box<[Place]>,
    /// Revisions with too many events for a [`Place`]. Sorting them again would take long.
    large: Box<[u16]>,
}

impl BlockIndex {
    /// `places` are those of all events with their keys, except the events of the `large` revisions.
    pub(super) fn new(mut places: Vec<(&[u8], Place)>, large: Vec<u16>) -> Self {
        places.sort_by_key(|(key, _)| *key);
        Self { by_key: places.iter().map(|(_, place)| *place).collect(), large: large.into() }
    }

    /// The offsets of the revisions that may have changed one of the keys, in ascending order.
    pub(super) fn find<'a>(&self, keys: &KeyRange, key: impl Fn(Place) -> &'a [u8]) -> Vec<u16> {
        let rest = &self.by_key[self.by_key.partition_point(|place| *key(*place) < keys.start()[..])..];
        let count = match rest.first() {
            Some(first) if keys.ends_after(key(*first)) => {
                rest.partition_point(|place| keys.ends_after(key(*place)))
            }
            _ => 0,
        };
        // A block has at most as many revisions as events.
        let mut is_found = vec![false; if count == 0 { 0 } else { BLOCK_EVENTS }];
        rest[..count].iter().for_each(|place| is_found[usize::from(place.0)] = true);
        let found = (0..).zip(is_found).filter_map(|(offset, is_found)| is_found.then_some(offset));
        let mut offsets: Vec<u16> = found.chain(self.large.iter().copied()).collect();
        offsets.sort_unstable();
        offsets
    }
}
