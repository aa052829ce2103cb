//! The pages of the tree: leaves contain nodes, and branches contain other pages.

use super::abbreviated_keys::{AbbreviatedKeys, SLOTS};
use super::created::Created;
use super::order::Order;
use super::totals::{LeafTotals, Totals};
use crate::store::node::Node;
use arrayvec::ArrayVec;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

/// A page that uses fewer slots than this is merged with a neighbour, if both fit into
/// [`MERGED_MAX`] slots.
const MERGE_BELOW: usize = SLOTS / 4;

/// Maximum number of used slots in a merged page. The free slots delay the next split.
const MERGED_MAX: usize = SLOTS * 3 / 4;

/// Result of a split: the separator and the new right sibling.
type Split<O> = Option<(<O as Order>::Separator, Page<O>)>;

#[derive(Clone, Debug)]
pub(super) enum Page<O: Order> {
    Leaf(Arc<Leaf<O>>),
    Branch(Arc<Branch<O>>),
}

#[derive(Clone, Debug)]
pub(super) struct Leaf<O> {
    /// The abbreviated keys of `nodes`.
    pub(super) keys: AbbreviatedKeys,
    pub(super) nodes: ArrayVec<Node, SLOTS>,
    counted: usize,
    totals: LeafTotals,
    pub(super) created: OnceLock<Created>,
    order: PhantomData<fn() -> O>,
}

#[derive(Clone, Debug)]
pub(super) struct Branch<O: Order> {
    /// The abbreviated keys of `separators`.
    pub(super) keys: AbbreviatedKeys,
    /// One separator between each pair of neighbouring children.
    pub(super) separators: ArrayVec<O::Separator, SLOTS>,
    pub(super) children: ArrayVec<Page<O>, SLOTS>,
    pub(super) counted: usize,
    pub(super) totals: Totals,
    pub(super) created: OnceLock<Created>,
}

impl<O: Order> Default for Leaf<O> {
    fn default() -> Self {
        Self::new(ArrayVec::new())
    }
}

impl<O: Order> Leaf<O> {
    pub(super) fn new(nodes: ArrayVec<Node, SLOTS>) -> Self {
        let keys = AbbreviatedKeys::new::<O>(nodes.len(), |slot| O::key(&nodes[slot]));
        let counted = nodes.iter().filter(|node| O::counts(node)).count();
        let totals = LeafTotals::new(Totals::of_all(&nodes));
        Self { keys, nodes, counted, totals, created: OnceLock::new(), order: PhantomData }
    }

    /// Prepares a page for a change. Copies it if it is shared.
    pub(super) fn edit(page: &mut Arc<Self>) -> &mut Self {
        let page = Arc::make_mut(page);
        page.created.take();
        page
    }

    /// Returns the slot of a key. The error is the slot where the key would be inserted.
    pub(super) fn find(&self, key: O::Key<'_>) -> Result<usize, usize> {
        self.keys.find::<O>(key, |slot| O::key(&self.nodes[slot]))
    }

    fn replace(&mut self, slot: usize, node: Node) -> Node {
        let old = &mut self.nodes[slot];
        if O::may_count_differently(old, &node) {
            self.counted = self.counted + usize::from(O::counts(&node)) - usize::from(O::counts(old));
        }
        self.totals.subtract(old);
        self.totals.add(&node);
        std::mem::replace(old, node)
    }

    fn insert(&mut self, slot: usize, node: Node) {
        self.counted += usize::from(O::counts(&node));
        self.totals.add(&node);
        self.nodes.insert(slot, node);
        self.keys.insert::<O>(slot, |slot| O::key(&self.nodes[slot]));
    }

    /// Inserts a node. Splits the page first if it is full.
    fn insert_or_split(&mut self, slot: usize, node: Node) -> Split<O> {
        if !self.nodes.is_full() {
            self.insert(slot, node);
            return None;
        }
        let kept = if slot == SLOTS { SLOTS } else { SLOTS / 2 };
        let mut right = Self::new(self.nodes.drain(kept..).collect());
        if slot == SLOTS || slot > kept {
            right.insert(slot - kept, node);
        } else {
            self.nodes.insert(slot, node);
        }
        if kept < SLOTS {
            *self = Self::new(std::mem::take(&mut self.nodes));
        }
        let (before, after) = (&self.nodes[self.nodes.len() - 1], &right.nodes[0]);
        Some((O::separator(O::key(before), O::key(after)), Page::Leaf(Arc::new(right))))
    }
}

impl<O: Order> Branch<O> {
    pub(super) fn new(separators: ArrayVec<O::Separator, SLOTS>, children: ArrayVec<Page<O>, SLOTS>) -> Self {
        let keys = AbbreviatedKeys::new::<O>(separators.len(), |slot| O::separator_key(&separators[slot]));
        let counted = children.iter().map(Page::counted).sum();
        let totals = children.iter().map(Page::totals).sum();
        Self { keys, separators, children, counted, totals, created: OnceLock::new() }
    }

    /// See [`Leaf::edit`].
    pub(super) fn edit(page: &mut Arc<Self>) -> &mut Self {
        let page = Arc::make_mut(page);
        page.created.take();
        page
    }

    /// The index of the child whose range includes a key.
    pub(super) fn child_of(&self, key: O::Key<'_>) -> usize {
        match self.keys.find::<O>(key, |slot| O::separator_key(&self.separators[slot])) {
            Ok(separator) => separator + 1,
            Err(separator) => separator,
        }
    }

    /// Inserts a page to the right of a child.
    pub(super) fn insert(&mut self, child: usize, separator: O::Separator, right: Page<O>) {
        self.separators.insert(child, separator);
        self.keys.insert::<O>(child, |slot| O::separator_key(&self.separators[slot]));
        self.counted += right.counted();
        self.totals += right.totals();
        self.children.insert(child + 1, right);
    }

    /// Inserts a page to the right of a child. Splits this page first if it is full.
    fn insert_or_split(&mut self, child: usize, separator: O::Separator, right: Page<O>) -> Split<O> {
        if !self.children.is_full() {
            self.insert(child, separator, right);
            return None;
        }
        if child + 1 == SLOTS {
            let sibling = Self::new(ArrayVec::new(), std::iter::once(right).collect());
            return Some((separator, Page::Branch(Arc::new(sibling))));
        }
        let kept = SLOTS / 2;
        let mut sibling =
            Self::new(self.separators.drain(kept..).collect(), self.children.drain(kept..).collect());
        let middle = self.separators.pop().expect("there is a separator between two children");
        *self = Self::new(std::mem::take(&mut self.separators), std::mem::take(&mut self.children));
        if child < kept {
            self.insert(child, separator, right);
        } else {
            sibling.insert(child - kept, separator, right);
        }
        Some((middle, Page::Branch(Arc::new(sibling))))
    }

    /// Merges a child with a neighbour, if both fit into [`MERGED_MAX`] slots. Removes an empty
    /// child.
    fn merge_child(&mut self, child: usize) {
        if self.children.len() == 1 {
            if self.children[0].len() == 0 {
                self.children.clear();
            }
            return;
        }
        let left = child.min(self.children.len() - 2);
        let (left_len, right_len) = (self.children[left].len(), self.children[left + 1].len());
        if left_len > 0 && right_len > 0 && left_len + right_len > MERGED_MAX {
            return;
        }
        let right = self.children.remove(left + 1);
        let separator = self.separators.remove(left);
        self.keys.remove(left);
        if left_len == 0 {
            self.children[left] = right;
        } else if right_len > 0 {
            self.children[left].append(separator, &right);
        }
    }
}

impl<O: Order> Page<O> {
    /// The number of nodes below this page that [count](Order::counts).
    pub(super) fn counted(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.counted,
            Self::Branch(branch) => branch.counted,
        }
    }

    /// The sums over all nodes below this page.
    pub(super) fn totals(&self) -> Totals {
        match self {
            Self::Leaf(leaf) => leaf.totals.get(),
            Self::Branch(branch) => branch.totals,
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.nodes.len(),
            Self::Branch(branch) => branch.children.len(),
        }
    }

    /// Inserts a node. Returns the replaced node, and the new sibling if this page was split.
    pub(super) fn insert(&mut self, node: Node) -> (Option<Node>, Split<O>) {
        match self {
            Self::Leaf(leaf) => {
                let leaf = Leaf::edit(leaf);
                match leaf.find(O::key(&node)) {
                    Ok(slot) => (Some(leaf.replace(slot, node)), None),
                    Err(slot) => (None, leaf.insert_or_split(slot, node)),
                }
            }
            Self::Branch(branch) => {
                let branch = Branch::edit(branch);
                let child = branch.child_of(O::key(&node));
                let page = &mut branch.children[child];
                branch.counted -= page.counted();
                branch.totals -= page.totals();
                let (old, split) = page.insert(node);
                branch.counted += page.counted();
                branch.totals += page.totals();
                (old, split.and_then(|(separator, right)| branch.insert_or_split(child, separator, right)))
            }
        }
    }

    /// Removes a node and returns it. Panics if there is no node with this key.
    pub(super) fn remove(&mut self, key: O::Key<'_>) -> Node {
        match self {
            Self::Leaf(leaf) => {
                let leaf = Leaf::edit(leaf);
                let slot = leaf.find(key).expect("the node exists");
                leaf.keys.remove(slot);
                leaf.counted -= usize::from(O::counts(&leaf.nodes[slot]));
                leaf.totals.subtract(&leaf.nodes[slot]);
                leaf.nodes.remove(slot)
            }
            Self::Branch(branch) => {
                let branch = Branch::edit(branch);
                let child = branch.child_of(key);
                branch.counted -= branch.children[child].counted();
                let old = branch.children[child].remove(key);
                branch.counted += branch.children[child].counted();
                branch.totals -= Totals::of(&old);
                if branch.children[child].len() < MERGE_BELOW {
                    branch.merge_child(child);
                }
                old
            }
        }
    }

    /// Appends the content of the right sibling.
    fn append(&mut self, separator: O::Separator, right: &Self) {
        match (self, right) {
            (Self::Leaf(left), Self::Leaf(right)) => {
                let left = Leaf::edit(left);
                let mut nodes = std::mem::take(&mut left.nodes);
                nodes.extend(right.nodes.iter().cloned());
                *left = Leaf::new(nodes);
            }
            (Self::Branch(left), Self::Branch(right)) => {
                let left = Branch::edit(left);
                let (mut separators, mut children) =
                    (std::mem::take(&mut left.separators), std::mem::take(&mut left.children));
                separators.push(separator);
                separators.extend(right.separators.iter().cloned());
                children.extend(right.children.iter().cloned());
                *left = Branch::new(separators, children);
            }
            _ => unreachable!("siblings are at the same depth"),
        }
    }

    /// Creates a new root above this page, which was the root and was split.
    pub(super) fn grow_root(&mut self, separator: O::Separator, right: Self) {
        let left = std::mem::replace(self, Self::Leaf(Arc::default()));
        let root = Branch::new(std::iter::once(separator).collect(), [left, right].into_iter().collect());
        *self = Self::Branch(Arc::new(root));
    }

    /// Replaces a root with a single child by this child, and a root without children by an empty
    /// leaf.
    pub(super) fn shrink_root(&mut self) {
        while let Self::Branch(branch) = self
            && branch.children.len() <= 1
        {
            *self = branch.children.first().cloned().unwrap_or_else(|| Self::Leaf(Arc::default()));
        }
    }

    /// Asserts the invariants of this page and all pages below it. Returns the number of nodes.
    ///
    /// All keys must be at least `least` and less than `below`.
    #[cfg(test)]
    pub(super) fn check<'a>(
        &'a self,
        least: Option<O::Key<'a>>,
        below: Option<O::Key<'a>>,
        depth: usize,
        leaf_depths: &mut std::collections::BTreeSet<usize>,
    ) -> usize {
        assert!(depth == 0 || self.len() > 0, "an empty page");
        self.check_created();
        match self {
            Self::Leaf(leaf) => {
                leaf_depths.insert(depth);
                assert_eq!(leaf.counted, leaf.nodes.iter().filter(|node| O::counts(node)).count());
                assert_eq!(leaf.totals.get(), Totals::of_all(&leaf.nodes));
                leaf.keys.check::<O>(leaf.nodes.len(), |slot| O::key(&leaf.nodes[slot]));
                let keys: Vec<_> = leaf.nodes.iter().map(|node| O::key(node)).collect();
                let less = |a, b| O::compare(a, b).0.is_lt();
                assert!(keys.windows(2).all(|pair| less(pair[0], pair[1])));
                assert!(least.is_none_or(|least| keys.iter().all(|key| !less(*key, least))));
                assert!(below.is_none_or(|below| keys.iter().all(|key| less(*key, below))));
                keys.len()
            }
            Self::Branch(branch) => {
                let (separators, children) = (&branch.separators, &branch.children);
                assert_eq!(branch.counted, children.iter().map(Self::counted).sum::<usize>());
                assert_eq!(branch.totals, children.iter().map(Self::totals).sum());
                assert_eq!(separators.len() + 1, children.len());
                branch.keys.check::<O>(separators.len(), |slot| O::separator_key(&separators[slot]));
                let separator = |slot: usize| separators.get(slot).map(O::separator_key);
                let counted = children.iter().enumerate().map(|(slot, child)| {
                    let least = slot.checked_sub(1).and_then(separator).or(least);
                    child.check(least, separator(slot).or(below), depth + 1, leaf_depths)
                });
                counted.sum()
            }
        }
    }
}
