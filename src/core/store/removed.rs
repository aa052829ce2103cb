//! The nodes that one command has removed.
//!
//! There may be millions. The thread that applies the log neither sorts nor frees them.

use super::btree::{Run, Totals};
use super::free::free_elsewhere;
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
    sorted: OnceLock<Sorted>,
    pub(super) totals: Totals,
}

/// The removed keys in byte order.
#[derive(Debug)]
struct Sorted {
    pairs: Vec<Node>,
    has_hidden: bool,
}

impl Removed {
    pub(super) fn new(runs: Vec<Run>, index_pages: Vec<Run>, totals: Totals) -> Self {
        Self { runs, index_pages, sorted: OnceLock::new(), totals }
    }

    /// `pairs` must be in byte order.
    pub(super) fn from_sorted(pairs: Vec<Node>) -> Self {
        let totals = Totals::of_all(&pairs);
        let sorted = Sorted { has_hidden: pairs.iter().any(Node::is_hidden), pairs };
        Self { runs: Vec::new(), index_pages: Vec::new(), sorted: sorted.into(), totals }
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

    /// The keys in byte order. The first call visits them all.
    pub fn pairs(&self) -> &[Node] {
        &self.sorted().pairs
    }

    /// Whether one of the keys is hidden.
    pub(super) fn has_hidden(&self) -> bool {
        self.sorted().has_hidden
    }

    /// Usually needs one pass: most of its time is spent waiting for memory, and the tree of paths is
    /// in byte order except around some directories.
    fn sorted(&self) -> &Sorted {
        self.sorted.get_or_init(|| {
            let mut pairs: Vec<Node> = Vec::with_capacity(self.len());
            let (mut is_sorted, mut has_hidden) = (true, false);
            for run in &self.runs {
                run.visit_pairs(&mut |node| {
                    is_sorted = is_sorted && pairs.last().is_none_or(|last| last.key() < node.key());
                    has_hidden = has_hidden || node.is_hidden();
                    pairs.push(node.clone());
                });
            }
            if !is_sorted {
                pairs.sort_by(|left, right| left.key().cmp(right.key()));
            }
            Sorted { pairs, has_hidden }
        })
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
