//! Loads the pages for many searches into the processor's cache.
//!
//! A search of a large tree mostly waits for memory, once on each level. Here, the searches descend
//! together, so the processor waits for the pages of all of them at the same time.

use super::order::Order;
use super::page::Page;
use arrayvec::ArrayVec;
use std::hint::black_box;

/// A tree with fewer nodes is in the cache anyway.
const NODES_MIN: usize = 1 << 15;

/// Number of searches that descend together.
const SEARCHES: usize = 32;

impl<O: Order> Page<O> {
    pub(super) fn prefetch<'k>(&self, mut keys: impl Iterator<Item = O::Key<'k>>) {
        while self.totals().nodes >= NODES_MIN {
            let mut searches: ArrayVec<_, SEARCHES> =
                keys.by_ref().take(SEARCHES).map(|key| (key, self)).collect();
            let Some(&(_, mut level)) = searches.first() else { return };
            while matches!(level, Self::Branch(_)) {
                for (key, page) in &mut searches {
                    if let Self::Branch(branch) = page {
                        *page = &branch.children[branch.keys.guess::<O>(*key)];
                    }
                }
                searches.iter().for_each(|(_, page)| page.touch());
                level = searches[0].1;
            }
            // A put reads the node with its key, or else the one before.
            let nodes = searches.iter().filter_map(|(key, page)| match page {
                Self::Leaf(leaf) => leaf.nodes.get(leaf.keys.guess::<O>(*key).saturating_sub(1)),
                Self::Branch(_) => None,
            });
            for node in nodes.collect::<ArrayVec<_, SEARCHES>>() {
                black_box(node.key().last().copied());
            }
        }
    }

    fn touch(&self) {
        black_box((self.counted(), self.len()));
        match self {
            Self::Leaf(leaf) => leaf.keys.touch(),
            Self::Branch(branch) => branch.keys.touch(),
        }
    }
}
