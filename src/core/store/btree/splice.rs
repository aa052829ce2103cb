//! Inserts many neighbouring nodes with one descent, such as the directories above a new key.

use super::abbreviated_keys::SLOTS;
use super::order::Order;
use super::page::{Branch, Leaf, Page};
use crate::store::node::Node;
use std::sync::Arc;
use std::vec::IntoIter;

/// New pages to the right of a page, each with the separator on its left.
pub(super) type Siblings<O> = Vec<(<O as Order>::Separator, Page<O>)>;

impl<O: Order> Page<O> {
    /// Inserts the first of `nodes`, and those after it that belong into the same place of a leaf.
    /// They must be new and in ascending order. `end` is the separator after this page.
    pub(super) fn splice(&mut self, nodes: &mut IntoIter<Node>, end: Option<O::Key<'_>>) -> Siblings<O> {
        match self {
            Self::Leaf(leaf) => Leaf::edit(leaf).splice(nodes, end),
            Self::Branch(branch) => {
                let branch = Branch::edit(branch);
                let child = branch.child_of(O::key(&nodes.as_slice()[0]));
                let page = &mut branch.children[child];
                branch.counted -= page.counted();
                branch.totals -= page.totals();
                let siblings = match branch.separators.get(child) {
                    Some(separator) => page.splice(nodes, Some(O::separator_key(separator))),
                    None => page.splice(nodes, end),
                };
                branch.counted += page.counted();
                branch.totals += page.totals();
                branch.adopt(child, siblings)
            }
        }
    }
}

impl<O: Order> Leaf<O> {
    fn splice(&mut self, nodes: &mut IntoIter<Node>, end: Option<O::Key<'_>>) -> Siblings<O> {
        let slot = self.find(O::key(&nodes.as_slice()[0])).expect_err("the node is new");
        let is_before = |node: &Node| match self.nodes.get(slot) {
            Some(next) => O::compare(O::key(node), O::key(next)).0.is_lt(),
            None => end.is_none_or(|end| O::compare(O::key(node), end).0.is_lt()),
        };
        let count = nodes.as_slice().partition_point(is_before);
        let mut all = Vec::with_capacity(self.nodes.len() + count);
        all.extend(self.nodes.drain(..slot));
        all.extend(nodes.take(count));
        all.extend(self.nodes.drain(..));
        let (mut all, mut siblings) = (all.into_iter(), Vec::new());
        *self = Self::new(next_page(&mut all).collect());
        let mut last = self.nodes[self.nodes.len() - 1].clone();
        while all.len() > 0 {
            let leaf = Self::new(next_page(&mut all).collect());
            let separator = O::separator(O::key(&last), O::key(&leaf.nodes[0]));
            last = leaf.nodes[leaf.nodes.len() - 1].clone();
            siblings.push((separator, Page::Leaf(Arc::new(leaf))));
        }
        siblings
    }
}

impl<O: Order> Branch<O> {
    /// Inserts pages to the right of a child. Splits this page if they do not fit.
    pub(super) fn adopt(&mut self, child: usize, pages: Siblings<O>) -> Siblings<O> {
        if self.children.len() + pages.len() <= SLOTS {
            for (left, (separator, page)) in (child..).zip(pages) {
                self.insert(left, separator, page);
            }
            return Vec::new();
        }
        let separators = std::iter::once(None).chain(self.separators.drain(..).map(Some));
        let mut all: Vec<_> = separators.zip(self.children.drain(..)).collect();
        let after = child + 1;
        all.splice(after..after, pages.into_iter().map(|(separator, page)| (Some(separator), page)));
        let (mut all, mut siblings) = (all.into_iter(), Vec::new());
        while let Some((left, _)) = all.as_mut_slice().first_mut() {
            let left = left.take();
            let mut separators = arrayvec::ArrayVec::new();
            let children = next_page(&mut all).map(|(separator, page)| {
                separators.extend(separator);
                page
            });
            let children = children.collect();
            let branch = Self::new(separators, children);
            match left {
                Some(separator) => siblings.push((separator, Page::Branch(Arc::new(branch)))),
                None => *self = branch,
            }
        }
        siblings
    }
}

/// The content of the next page, if the items are divided evenly among as few pages as possible.
fn next_page<T>(items: &mut IntoIter<T>) -> impl Iterator<Item = T> {
    let count = items.len().div_ceil(items.len().div_ceil(SLOTS));
    items.take(count)
}
