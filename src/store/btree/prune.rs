//! Removes many nodes in one walk.
//!
//! A leaf that loses all its nodes is detached as a whole. Its nodes are only read: changing a
//! million reference counts, or freeing the nodes, takes many times longer.

use super::abbreviated_keys::SLOTS;
use super::order::Order;
use super::page::{Branch, Leaf, Page};
use crate::store::event::Node;
use arrayvec::ArrayVec;
use std::fmt::Debug;
use std::sync::Arc;

/// The first key and the exclusive end of a part of a tree. `None` means no limit.
pub(in crate::store) type Span<K> = (Option<K>, Option<K>);

/// Some nodes that were removed together.
pub(in crate::store) type Run = Arc<dyn Nodes>;

pub(in crate::store) trait Nodes: Debug + Send + Sync {
    fn nodes(&self) -> &[Arc<Node>];
}

impl<O: Order> Nodes for Leaf<O> {
    fn nodes(&self) -> &[Arc<Node>] {
        &self.nodes
    }
}

impl Nodes for Vec<Arc<Node>> {
    fn nodes(&self) -> &[Arc<Node>] {
        self
    }
}

impl<O: Order> Page<O> {
    /// Returns this page without the selected nodes, or `None` if none was selected. The new page may
    /// be empty. Visits nodes and appends runs in descending order.
    pub(super) fn without<'a>(
        &'a self,
        span: Span<O::Key<'_>>,
        select: &mut impl FnMut(&'a Node) -> bool,
        runs: &mut Vec<Run>,
    ) -> Option<Self> {
        match self {
            Self::Leaf(leaf) => Some(Self::Leaf(Arc::new(leaf.without(span, select, runs)?))),
            Self::Branch(branch) => Some(Self::Branch(Arc::new(branch.without(span, select, runs)?))),
        }
    }
}

impl<O: Order> Leaf<O> {
    fn without<'a>(
        self: &'a Arc<Self>,
        (start, end): Span<O::Key<'_>>,
        select: &mut impl FnMut(&'a Node) -> bool,
        runs: &mut Vec<Run>,
    ) -> Option<Self> {
        let slot = |key| self.find(key).unwrap_or_else(|slot| slot);
        let mut selected = [false; SLOTS];
        for slot in (start.map_or(0, slot)..end.map_or(self.nodes.len(), slot)).rev() {
            selected[slot] = select(&self.nodes[slot]);
        }
        let selected = &selected[..self.nodes.len()];
        if !selected.contains(&true) {
            return None;
        }
        let part = |wanted: bool| {
            self.nodes
                .iter()
                .zip(selected)
                .filter(move |(_, is)| **is == wanted)
                .map(|(node, _)| Arc::clone(node))
        };
        if selected.contains(&false) {
            runs.push(Arc::new(part(true).collect::<Vec<_>>()));
        } else {
            runs.push(self.clone());
        }
        Some(Self::new(part(false).collect()))
    }
}

impl<O: Order> Branch<O> {
    fn without<'a>(
        &'a self,
        (start, end): Span<O::Key<'_>>,
        select: &mut impl FnMut(&'a Node) -> bool,
        runs: &mut Vec<Run>,
    ) -> Option<Self> {
        let first = start.map_or(0, |key| self.child_of(key));
        let last = end.map_or(self.children.len() - 1, |key| self.child_of(key));
        let mut changed: [Option<Page<O>>; SLOTS] = Default::default();
        for child in (first..=last).rev() {
            let span = (start.filter(|_| child == first), end.filter(|_| child == last));
            changed[child] = self.children[child].without(span, select, runs);
        }
        if changed.iter().all(Option::is_none) {
            return None;
        }
        let (mut separators, mut children) = (ArrayVec::new(), ArrayVec::new());
        for (child, (old, new)) in self.children.iter().zip(changed).enumerate() {
            let page = new.unwrap_or_else(|| old.clone());
            if page.len() > 0 {
                if !children.is_empty() {
                    separators.push(self.separators[child - 1].clone());
                }
                children.push(page);
            }
        }
        Some(Self::new(separators, children))
    }
}
