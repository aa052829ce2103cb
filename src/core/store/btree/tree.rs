//! The tree and its public operations.

use super::by_creation::CreationSearch;
use super::iter::Iter;
use super::order::Order;
use super::page::{Branch, Leaf, Page};
use super::prune::{Run, Select, Span};
use super::totals::Totals;
use crate::store::node::Node;
use arrayvec::ArrayVec;
use std::ops::Bound;
use std::sync::Arc;

/// An ordered set of nodes. A clone costs O(1).
#[derive(Clone, Debug)]
pub(in crate::store) struct Tree<O: Order> {
    root: Page<O>,
}

impl<O: Order> Default for Tree<O> {
    fn default() -> Self {
        Self { root: Page::Leaf(Arc::new(Leaf::default())) }
    }
}

impl<O: Order> Tree<O> {
    pub(in crate::store) fn len(&self) -> usize {
        self.root.totals().nodes
    }

    pub(in crate::store) fn get(&self, key: O::Key<'_>) -> Option<&Node> {
        let mut page = &self.root;
        loop {
            match page {
                Page::Leaf(leaf) => return leaf.find(key).ok().map(|slot| &leaf.nodes[slot]),
                Page::Branch(branch) => page = &branch.children[branch.child_of(key)],
            }
        }
    }

    /// Makes the next searches for these keys faster. It only pays for many keys.
    pub(in crate::store) fn prefetch<'k>(&self, keys: impl Iterator<Item = O::Key<'k>>) {
        self.root.prefetch(keys);
    }

    /// The node with the smallest key.
    pub(in crate::store) fn first(&self) -> Option<&Node> {
        let mut page = &self.root;
        loop {
            match page {
                Page::Leaf(leaf) => return leaf.nodes.first(),
                Page::Branch(branch) => page = &branch.children[0],
            }
        }
    }

    /// The last node whose key is less than `key`.
    pub(in crate::store) fn before(&self, key: O::Key<'_>) -> Option<&Node> {
        let (mut page, mut left) = (&self.root, None);
        loop {
            match page {
                Page::Leaf(leaf) => match leaf.find(key).unwrap_or_else(|slot| slot).checked_sub(1) {
                    Some(slot) => return Some(&leaf.nodes[slot]),
                    None => page = left.take()?,
                },
                Page::Branch(branch) => {
                    let child = branch.child_of(key);
                    left = branch.children[..child].last().or(left);
                    page = &branch.children[child];
                }
            }
        }
    }

    /// Inserts a node. Returns the node with the same key that it replaced.
    pub(in crate::store) fn insert(&mut self, node: Node) -> Option<Node> {
        let (old, split) = self.root.insert(node);
        if let Some((separator, right)) = split {
            self.root.grow_root(separator, right);
        }
        old
    }

    /// Inserts new nodes, which must be in ascending order. Fast if no other node is between them.
    pub(in crate::store) fn splice(&mut self, nodes: Vec<Node>) {
        let mut nodes = nodes.into_iter();
        while nodes.len() > 0 {
            let mut siblings = self.root.splice(&mut nodes, None);
            while !siblings.is_empty() {
                let mut root = Branch::new(ArrayVec::new(), std::iter::once(self.root.clone()).collect());
                siblings = root.adopt(0, siblings);
                self.root = Page::Branch(Arc::new(root));
            }
        }
    }

    /// Removes a node and returns it.
    pub(in crate::store) fn remove(&mut self, key: O::Key<'_>) -> Option<Node> {
        // `Page::remove` copies shared pages and panics if the node does not exist.
        self.get(key)?;
        let old = self.root.remove(key);
        self.root.shrink_root();
        Some(old)
    }

    /// Removes the nodes within `span` that `select` chooses. It gets them in descending order.
    ///
    /// Returns the nodes in ascending order. For many nodes, this is much faster than [`Self::remove`].
    pub(in crate::store) fn prune(
        &mut self,
        span: Span<O::Key<'_>>,
        select: impl FnMut(&Node) -> bool,
    ) -> Vec<Run> {
        let (rest, runs) = self.without(span, select);
        *self = rest;
        runs
    }

    /// Like [`Self::prune`] with all nodes of the span. The time does not depend on their number.
    pub(in crate::store) fn cut(&mut self, span: Span<O::Key<'_>>) -> Vec<Run> {
        let (rest, runs) = self.split(span, None::<fn(&Node) -> bool>);
        *self = rest;
        runs
    }

    /// Like [`Self::prune`], but returns a new tree.
    pub(in crate::store) fn without<'a>(
        &'a self,
        span: Span<O::Key<'_>>,
        select: impl Select<'a>,
    ) -> (Self, Vec<Run>) {
        self.split(span, Some(select))
    }

    fn split<'a>(&'a self, span: Span<O::Key<'_>>, mut select: Option<impl Select<'a>>) -> (Self, Vec<Run>) {
        let mut runs = Vec::new();
        let mut root = self.root.without(span, &mut select, &mut runs).unwrap_or_else(|| self.root.clone());
        root.shrink_root();
        runs.reverse();
        (Self { root }, runs)
    }

    /// The number of nodes before `end` that [count](Order::counts). `None` is after all nodes.
    pub(in crate::store) fn rank(&self, end: Option<O::Key<'_>>) -> usize {
        let Some(end) = end else { return self.root.counted() };
        let (mut page, mut rank) = (&self.root, 0);
        loop {
            match page {
                Page::Leaf(leaf) => {
                    let slot = leaf.find(end).unwrap_or_else(|slot| slot);
                    return rank + leaf.nodes[..slot].iter().filter(|node| O::counts(node)).count();
                }
                Page::Branch(branch) => {
                    let child = branch.child_of(end);
                    rank += branch.children[..child].iter().map(Page::counted).sum::<usize>();
                    page = &branch.children[child];
                }
            }
        }
    }

    /// The sums over the nodes of a span, whose end must not precede its start.
    pub(in crate::store) fn totals(&self, (start, end): Span<O::Key<'_>>) -> Totals {
        let mut totals = end.map_or(self.root.totals(), |end| self.totals_before(end));
        totals -= start.map_or_default(|start| self.totals_before(start));
        totals
    }

    fn totals_before(&self, end: O::Key<'_>) -> Totals {
        let (mut page, mut totals) = (&self.root, Totals::default());
        loop {
            match page {
                Page::Leaf(leaf) => {
                    totals += Totals::of_all(&leaf.nodes[..leaf.find(end).unwrap_or_else(|slot| slot)]);
                    return totals;
                }
                Page::Branch(branch) => {
                    let child = branch.child_of(end);
                    totals += branch.children[..child].iter().map(Page::totals).sum();
                    page = &branch.children[child];
                }
            }
        }
    }

    /// Continues a search with the pairs of a span. `shows` must reject those outside of it.
    pub(in crate::store) fn search<'a>(
        &'a self,
        span: Span<O::Key<'_>>,
        shows: &impl Fn(&Node) -> bool,
        search: &mut CreationSearch<'a>,
    ) {
        self.root.search(span, shows, search);
    }

    /// All nodes, in order.
    pub(in crate::store) fn iter(&self) -> Iter<'_, O> {
        self.range(Bound::Unbounded)
    }

    /// The nodes from `start` to the end, in order.
    pub(in crate::store) fn range(&self, start: Bound<O::Key<'_>>) -> Iter<'_, O> {
        Iter::new(&self.root, start)
    }

    /// Asserts the invariants.
    #[cfg(test)]
    pub(in crate::store) fn check(&self) {
        let mut leaf_depths = std::collections::BTreeSet::new();
        let counted = self.root.check(None, None, 0, &mut leaf_depths);
        assert_eq!(counted, self.len());
        assert_eq!(leaf_depths.len(), 1, "leaves have the depths {leaf_depths:?}");
    }
}

#[cfg(test)]
impl<O: Order> FromIterator<Node> for Tree<O> {
    fn from_iter<I: IntoIterator<Item = Node>>(nodes: I) -> Self {
        let mut tree = Self::default();
        for node in nodes {
            tree.insert(node);
        }
        tree
    }
}
