//! Iteration over the tree, in order.

use super::order::Order;
use super::page::{Branch, Page};
use crate::store::node::Node;
use std::ops::Bound;

/// Iterates over nodes in ascending order.
#[derive(Debug)]
pub(in crate::store) struct Iter<'a, O: Order> {
    /// The branches above the current leaf, each with the index of the child that contains the
    /// leaf.
    path: Vec<(&'a Branch<O>, usize)>,
    /// The remaining nodes of the current leaf.
    leaf: std::slice::Iter<'a, Node>,
}

impl<'a, O: Order> Iter<'a, O> {
    pub(super) fn new(root: &'a Page<O>, start: Bound<O::Key<'_>>) -> Self {
        let mut iter = Self { path: Vec::new(), leaf: [].iter() };
        iter.descend(root, start);
        iter
    }

    /// Some of the next nodes, which need no search.
    pub(in crate::store) fn rest_of_leaf(&self) -> &'a [Node] {
        self.leaf.as_slice()
    }

    /// Descends from `page` to the first leaf that may contain a node at or after `start`.
    fn descend(&mut self, mut page: &'a Page<O>, start: Bound<O::Key<'_>>) {
        loop {
            match page {
                Page::Leaf(leaf) => {
                    let slot = match start {
                        Bound::Unbounded => 0,
                        Bound::Included(key) => leaf.find(key).unwrap_or_else(|slot| slot),
                        Bound::Excluded(key) => leaf.find(key).map_or_else(|slot| slot, |slot| slot + 1),
                    };
                    self.leaf = leaf.nodes[slot..].iter();
                    return;
                }
                Page::Branch(branch) => {
                    let child = match start {
                        Bound::Unbounded => 0,
                        Bound::Included(key) | Bound::Excluded(key) => branch.child_of(key),
                    };
                    self.path.push((branch, child));
                    page = &branch.children[child];
                }
            }
        }
    }
}

impl<'a, O: Order> Iterator for Iter<'a, O> {
    type Item = &'a Node;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(node) = self.leaf.next() {
                return Some(node);
            }
            let (branch, child) = self.path.last_mut()?;
            *child += 1;
            match branch.children.get(*child) {
                Some(page) => self.descend(page, Bound::Unbounded),
                None => drop(self.path.pop()),
            }
        }
    }
}
