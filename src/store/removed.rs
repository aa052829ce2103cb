//! The nodes that one command has removed.
//!
//! There may be millions. The thread that applies the log neither sorts nor frees them.

use super::btree::{Run, Totals};
use super::key_range::KeyRange;
use super::node::Node;
use std::sync::OnceLock;

/// More nodes are freed by another thread. This many take a few milliseconds.
pub(super) const FREE_INLINE_MAX: usize = 10_000;

/// The nodes that one command has removed.
#[derive(Debug)]
pub struct Removed {
    runs: Vec<Run>,
    /// Detached pages of the indexes, which refer to the same nodes.
    index_pages: Vec<Run>,
    sorted: OnceLock<Vec<Node>>,
    has_hidden: OnceLock<bool>,
    pub(super) totals: Totals,
}

impl Removed {
    pub(super) fn new(runs: Vec<Run>, index_pages: Vec<Run>, totals: Totals) -> Self {
        Self { runs, index_pages, sorted: OnceLock::new(), has_hidden: OnceLock::new(), totals }
    }

    /// `pairs` must be in byte order.
    pub(super) fn from_sorted(pairs: Vec<Node>) -> Self {
        let totals = Totals::of_all(&pairs);
        Self {
            runs: Vec::new(),
            index_pages: Vec::new(),
            sorted: pairs.into(),
            has_hidden: OnceLock::new(),
            totals,
        }
    }

    /// The number of keys, without directories.
    #[must_use]
    pub fn len(&self) -> usize {
        self.totals.files + self.totals.flat
    }

    /// Whether no key was removed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The keys in byte order. The first call may have to sort them.
    pub fn pairs(&self) -> &[Node] {
        self.sorted.get_or_init(|| {
            let mut pairs = Vec::with_capacity(self.len());
            self.runs.iter().for_each(|run| run.add_pairs_to(&mut pairs));
            pairs.sort_by(|left, right| left.key().cmp(right.key()));
            pairs
        })
    }

    /// Whether one of the keys is hidden. The first call visits them.
    pub(super) fn has_hidden(&self) -> bool {
        *self.has_hidden.get_or_init(|| self.pairs().iter().any(Node::is_hidden))
    }

    /// Whether [`Self::expiring_directories`] is complete.
    pub(super) fn has_directories(&self) -> bool {
        !self.runs.is_empty()
    }

    /// The directories with a TTL. A checkpoint does not keep them.
    pub(super) fn expiring_directories(&self) -> impl Iterator<Item = &Node> {
        let runs = self.runs.iter().filter(|run| run.totals().expiring > 0);
        runs.flat_map(|run| run.nodes()).filter(|node| node.is_dir() && node.expires())
    }

    /// The part of [`Self::pairs`] that is within a range.
    pub(super) fn within(&self, keys: &KeyRange) -> &[Node] {
        let pairs = self.pairs();
        let rest = &pairs[pairs.partition_point(|node| *node.key() < keys.start()[..])..];
        &rest[..rest.partition_point(|node| keys.ends_after(node.key()))]
    }
}

impl Drop for Removed {
    fn drop(&mut self) {
        if self.totals.nodes > FREE_INLINE_MAX {
            let nodes =
                (std::mem::take(&mut self.runs), std::mem::take(&mut self.index_pages), self.sorted.take());
            free_elsewhere(nodes);
        }
    }
}

/// Drops a value on another thread, or on this one if none can be started.
pub(super) fn free_elsewhere(value: impl Send + 'static) {
    // Freeing takes longer than the removal, and must not take the cores from the writes after it.
    let free = move || {
        crate::system::lower_thread_priority();
        drop(value);
    };
    let _ = std::thread::Builder::new().name("free".into()).spawn(free);
}
