//! Finds the oldest or newest pairs of a span without visiting all of them. Locks and elections need that.
//!
//! A page can remember the lowest and the highest revision at which one of its pairs was created. A search
//! computes them when it needs them, and a change of the page forgets them. So writes pay almost nothing, and
//! the first search of a span visits all its nodes.

use super::abbreviated_keys::SLOTS;
use super::created::Created;
use super::order::Order;
use super::page::Page;
use super::prune::Span;
use crate::store::node::Node;
use arrayvec::ArrayVec;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The best pairs that a search has found so far. Of two with the same revision, the lower key is better.
pub(in crate::store) struct CreationSearch<'a> {
    within: Created,
    wants_newest: bool,
    wanted: usize,
    /// By [rank](Self::rank) and key, the best first.
    found: BTreeMap<(i64, &'a [u8]), &'a Node>,
}

impl<'a> CreationSearch<'a> {
    /// Looks for the `wanted` oldest or newest pairs that were created `within` these revisions.
    pub(in crate::store) fn new(within: Created, wants_newest: bool, wanted: usize) -> Self {
        Self { within, wants_newest, wanted, found: BTreeMap::new() }
    }

    pub(in crate::store) fn into_pairs(self) -> impl Iterator<Item = &'a Node> {
        self.found.into_values()
    }

    /// The best rank that a pair with one of these revisions can have. Lower is better.
    fn rank(&self, created: Created) -> Option<i64> {
        let (first, last) = (created.first.max(self.within.first), created.last.min(self.within.last));
        (first <= last).then_some(if self.wants_newest { !last } else { first })
    }

    fn may_keep(&self, rank: i64) -> bool {
        self.found.len() < self.wanted
            || self.found.last_key_value().is_some_and(|((worst, _), _)| rank <= *worst)
    }

    fn offer(&mut self, node: &'a Node, shows: &impl Fn(&Node) -> bool) {
        if let Some(rank) = self.rank(Created::of(node))
            && self.may_keep(rank)
            && shows(node)
        {
            self.found.insert((rank, node.key()), node);
            if self.found.len() > self.wanted {
                self.found.pop_last();
            }
        }
    }
}

impl<O: Order> Page<O> {
    /// Offers a search all pairs of a span that it may keep. `shows` must reject those outside of the span.
    pub(super) fn search<'a>(
        &'a self,
        (start, end): Span<O::Key<'_>>,
        shows: &impl Fn(&Node) -> bool,
        search: &mut CreationSearch<'a>,
    ) {
        let branch = match self {
            Self::Leaf(leaf) => return leaf.nodes.iter().for_each(|node| search.offer(node, shows)),
            Self::Branch(branch) => branch,
        };
        let first = start.map_or(0, |key| branch.child_of(key));
        let last = end.map_or(branch.children.len() - 1, |key| branch.child_of(key));
        let mut inner = ArrayVec::<(i64, &Self), SLOTS>::new();
        for child in first..=last {
            let page = &branch.children[child];
            match (start.filter(|_| child == first), end.filter(|_| child == last)) {
                (None, None) => inner.extend(search.rank(page.created()).map(|rank| (rank, page))),
                // The revisions of this page would need a visit of its nodes outside of the span.
                part => page.search(part, shows, search),
            }
        }

        inner.sort_by_key(|(rank, _)| *rank);
        for (rank, page) in inner {
            if search.may_keep(rank) {
                page.search((None, None), shows, search);
            }
        }
    }

    fn created(&self) -> Created {
        // `get_or_init` could make the thread that applies the log wait for a slow reader.
        self.remembered().get().copied().unwrap_or_else(|| {
            let created = self.compute_created();
            _ = self.remembered().set(created);
            created
        })
    }

    fn compute_created(&self) -> Created {
        match self {
            Self::Leaf(leaf) => leaf.nodes.iter().map(Created::of).fold(Created::NONE, Created::join),
            Self::Branch(branch) => {
                branch.children.iter().map(Self::created).fold(Created::NONE, Created::join)
            }
        }
    }

    fn remembered(&self) -> &OnceLock<Created> {
        match self {
            Self::Leaf(leaf) => &leaf.created,
            Self::Branch(branch) => &branch.created,
        }
    }

    /// Asserts that this page remembers nothing wrong. From then on, it remembers its revisions.
    #[cfg(test)]
    pub(super) fn check_created(&self) {
        assert_eq!(self.created(), self.compute_created());
    }
}
