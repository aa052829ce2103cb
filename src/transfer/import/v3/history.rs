//! The newest changes in the database of an etcd, so that its watches can resume.

use super::location::Location;
use std::collections::VecDeque;

/// A lower bound of the memory that the store needs for a change, besides the old key and value.
const CHANGE_BYTES: usize = 100;

#[derive(Debug)]
pub(super) struct PastChange {
    pub revision: u64,
    pub key: Box<[u8]>,
    /// `None` if the key was created, or if a compaction has removed its old version.
    pub before: Option<Location>,
    pub is_deletion: bool,
}

impl PastChange {
    fn bytes(&self) -> usize {
        CHANGE_BYTES + self.before.as_ref().map_or(0, Location::len)
    }
}

/// Whole revisions without a gap, oldest first.
#[derive(Debug, Default)]
pub(super) struct History {
    pub changes: VecDeque<PastChange>,
    /// With 0, nothing is kept. Otherwise, the newest revision always is.
    pub bytes_max: usize,
    bytes: usize,
    /// Whether etcd has earlier changes.
    pub is_cut: bool,
}

impl History {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn add(
        &mut self,
        revision: u64,
        key: &[u8],
        before: Option<(i64, Location)>,
        is_deletion: bool,
    ) {
        if self.bytes_max == 0 {
            return;
        }
        let has_gap = self.changes.back().is_some_and(|last| last.revision + 1 < revision);
        let change = PastChange {
            revision,
            key: key.into(),
            before: before.map(|(_, location)| location),
            is_deletion,
        };
        self.bytes += change.bytes();
        self.changes.push_back(change);
        while (has_gap || self.bytes > self.bytes_max) && self.changes[0].revision < revision {
            self.drop_before(self.changes[0].revision + 1);
            self.is_cut = true;
        }
    }

    fn drop_before(&mut self, revision: u64) {
        while let Some(first) = self.changes.front().filter(|first| first.revision < revision) {
            self.bytes -= first.bytes();
            self.changes.pop_front();
        }
    }

    /// Drops what no client can ask for, and returns the oldest revision that one can.
    pub(super) fn finish(&mut self, compacted: u64, revision: u64) -> u64 {
        let is_current = self.changes.back().is_some_and(|last| last.revision == revision);
        self.drop_before(if is_current { compacted } else { u64::MAX });
        match self.changes.front() {
            Some(first) if !self.is_cut && first.revision <= compacted.max(1) + 1 => compacted.max(1),
            Some(first) => first.revision,
            None => revision,
        }
    }
}

#[cfg(test)]
#[test]
fn the_history_has_the_newest_whole_revisions_without_a_gap() {
    for (revisions, room, compacted, present, oldest, kept) in [
        (&[2, 3, 3, 4][..], 9, 0, 4, 1, 4),
        (&[2, 3, 3, 4], 3, 0, 4, 3, 3),
        (&[2, 3, 3, 4], 2, 0, 4, 4, 1),
        (&[2, 3, 3], 1, 0, 3, 3, 2),
        (&[2, 3, 4], 9, 3, 4, 3, 2),
        (&[2, 5, 6], 9, 0, 6, 5, 2),
        (&[2, 3], 9, 0, 50, 50, 0),
        (&[2, 3], 0, 0, 3, 3, 0),
    ] {
        let mut history = History::new(room * CHANGE_BYTES);
        for revision in revisions {
            history.add(*revision, b"key", None, false);
        }
        assert_eq!(
            (history.finish(compacted, present), history.changes.len()),
            (oldest, kept),
            "{revisions:?} {room}"
        );
    }
}
