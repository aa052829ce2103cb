//! Removes many nodes in one walk.
//!
//! A page that loses all its nodes is detached as a whole. Its nodes are only read: changing a
//! million reference counts, or freeing the nodes, takes many times longer. If a span loses all its
//! nodes, the pages within it are not even read.

use super::abbreviated_keys::SLOTS;
use super::iter::Iter;
use super::order::Order;
use super::page::{Branch, Leaf, Page};
use super::totals::Totals;
use crate::store::node::Node;
use arrayvec::ArrayVec;
use std::fmt::Debug;
use std::ops::Bound;
use std::sync::Arc;

/// The first key and the exclusive end of a part of a tree. `None` means no limit.
pub(in crate::store) type Span<K> = (Option<K>, Option<K>);

/// Some nodes that were removed together.
pub(in crate::store) type Run = Arc<dyn Nodes>;

pub(in crate::store) trait Nodes: Debug + Send + Sync {
    fn nodes(&self) -> Box<dyn Iterator<Item = &Node> + '_>;
    fn totals(&self) -> Totals;
    /// Visits the nodes that are no directories.
    fn visit_pairs(&self, visit: &mut dyn FnMut(&Node));
}

impl<O: Order> Nodes for Page<O> {
    fn nodes(&self) -> Box<dyn Iterator<Item = &Node> + '_> {
        Box::new(Iter::new(self, Bound::Unbounded))
    }

    fn totals(&self) -> Totals {
        Self::totals(self)
    }

    fn visit_pairs(&self, visit: &mut dyn FnMut(&Node)) {
        let count = self.totals().files + self.totals().flat;
        match self {
            _ if count == 0 => {}
            Self::Leaf(leaf) => {
                // The processor loads the nodes at the same time only if no visit lies between them.
                let pairs = leaf.nodes.iter().filter(|node| !node.is_dir()).take(count);
                pairs.collect::<ArrayVec<_, SLOTS>>().into_iter().for_each(visit);
            }
            Self::Branch(branch) => branch.children.iter().for_each(|child| child.visit_pairs(visit)),
        }
    }
}

impl Nodes for Vec<Node> {
    fn nodes(&self) -> Box<dyn Iterator<Item = &Node> + '_> {
        Box::new(self.iter())
    }

    fn totals(&self) -> Totals {
        Totals::of_all(self)
    }

    fn visit_pairs(&self, visit: &mut dyn FnMut(&Node)) {
        self.iter().filter(|node| !node.is_dir()).for_each(visit);
    }
}

/// Chooses the nodes to remove. It gets them in descending order.
pub(in crate::store) trait Select<'a> {
    fn node(&mut self, node: &'a Node) -> bool;

    /// A shortcut that chooses all nodes of a leaf. After `false`, [`Self::node`] gets each of them.
    fn leaf(&mut self, _: &'a [Node], _: Totals) -> bool {
        false
    }
}

impl<'a, F: FnMut(&'a Node) -> bool> Select<'a> for F {
    fn node(&mut self, node: &'a Node) -> bool {
        self(node)
    }
}

impl<O: Order> Page<O> {
    /// Returns this page without the selected nodes, or `None` if none was selected. The new page may
    /// be empty. Visits nodes and appends runs in descending order. Without `select`, all are selected.
    pub(super) fn without<'a>(
        &'a self,
        span: Span<O::Key<'_>>,
        select: &mut Option<impl Select<'a>>,
        runs: &mut Vec<Run>,
    ) -> Option<Self> {
        let is_chosen = matches!(span, (None, None))
            && select.as_mut().is_none_or(
                |select| matches!(self, Self::Leaf(leaf) if select.leaf(&leaf.nodes, self.totals())),
            );
        if is_chosen {
            runs.push(Arc::new(self.clone()));
            return Some(Self::Leaf(Arc::default()));
        }
        match self {
            Self::Leaf(leaf) => Some(Self::Leaf(Arc::new(leaf.without(span, select, runs)?))),
            Self::Branch(branch) => {
                let earlier = runs.len();
                let rest = branch.without(span, select, runs)?;
                if rest.children.is_empty() {
                    runs.truncate(earlier);
                    runs.push(Arc::new(self.clone()));
                }
                Some(Self::Branch(Arc::new(rest)))
            }
        }
    }
}

impl<O: Order> Leaf<O> {
    fn without<'a>(
        self: &'a Arc<Self>,
        (start, end): Span<O::Key<'_>>,
        select: &mut Option<impl Select<'a>>,
        runs: &mut Vec<Run>,
    ) -> Option<Self> {
        let slot = |key| self.find(key).unwrap_or_else(|slot| slot);
        // `select` must get the nodes in descending order.
        let mut selected = [false; SLOTS];
        for slot in (start.map_or(0, slot)..end.map_or(self.nodes.len(), slot)).rev() {
            selected[slot] = select.as_mut().is_none_or(|select| select.node(&self.nodes[slot]));
        }
        let selected = &selected[..self.nodes.len()];
        if !selected.contains(&true) {
            return None;
        }

        // A leaf that loses all its nodes becomes the run itself, which saves copying them.
        let part = |wanted: bool| {
            self.nodes
                .iter()
                .zip(selected)
                .filter(move |(_, is)| **is == wanted)
                .map(|(node, _)| node.clone())
        };
        if selected.contains(&false) {
            runs.push(Arc::new(part(true).collect::<Vec<_>>()));
        } else {
            runs.push(Arc::new(Page::Leaf(Arc::clone(self))));
        }
        Some(Self::new(part(false).collect()))
    }
}

impl<O: Order> Branch<O> {
    fn without<'a>(
        &'a self,
        (start, end): Span<O::Key<'_>>,
        select: &mut Option<impl Select<'a>>,
        runs: &mut Vec<Run>,
    ) -> Option<Self> {
        let first = start.map_or(0, |key| self.child_of(key));
        let last = end.map_or(self.children.len() - 1, |key| self.child_of(key));
        let mut changed: [Option<Page<O>>; SLOTS] = Default::default();
        for child in (first..=last).rev() {
            let span = (if child == first { start } else { None }, if child == last { end } else { None });
            changed[child] = self.children[child].without(span, select, runs);
        }
        if changed.iter().all(Option::is_none) {
            return None;
        }

        // No page may be empty, so such a child goes together with its separator.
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
