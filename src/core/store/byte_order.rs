//! Reads and counts the tree of paths in byte order.
//!
//! The tree sorts `/` before all other bytes. So the two orders differ only around a directory:
//!
//! ```text
//!  tree:   /a   /a/x   /a-x   /a.x   /a0
//!  bytes:  /a   /a-x   /a.x   /a/x   /a0
//! ```
//!
//! The keys that continue the name of a directory with a byte below `/` are its *neighbours*. The
//! cursor postpones the content of a directory until it has returned them.

use super::btree::{Iter, Totals, Tree};
use super::key;
use super::node::Node;
use super::orders::ByKey;
use std::ops::Bound;

/// A part of the tree: its first key and its exclusive end, in the order of the tree.
type Part = (Vec<u8>, Vec<u8>);

/// Greater than all paths, in both orders.
const END: &[u8] = b"0";

fn content(dir: &[u8]) -> Part {
    ([dir, b"/"].concat(), [dir, b"\0"].concat())
}

fn neighbours(dir: &[u8]) -> Part {
    ([dir, b"\0"].concat(), [dir, b"0"].concat())
}

fn is_before(node: &Node, end: &[u8]) -> bool {
    key::compare(node.key(), end).0.is_lt()
}

/// The parts that contain the nodes from `start` on in byte order. The last part comes first in
/// byte order.
fn parts_from(tree: &Tree<ByKey>, start: &[u8]) -> Vec<Part> {
    let start = match start.first() {
        Some(b'/') => skip_missing_directory(tree, start),
        Some(b'0'..) => return Vec::new(),
        _ => b"/".to_vec(),
    };

    let (mut parts, mut end) = (Vec::new(), END.to_vec());
    let mut len = 2;
    // Finds the directories that have `start` in their content or among their neighbours.
    while let Some(at) = (len..start.len()).find(|at| start[*at] <= b'/') {
        let dir = &start[..at];
        let Some(next) = tree.range(Bound::Included(dir)).next() else { break };
        let common = key::common_prefix_len(next.key(), &start);
        if common < at {
            break;
        }

        // In byte order, the content of this directory follows its neighbours, and the rest follows both.
        if next.is_dir() && next.key() == dir {
            let (after_content, after_neighbours) = neighbours(dir);
            parts.push((after_neighbours.clone(), end));
            end = if start[at] == b'/' {
                after_content
            } else {
                parts.push(content(dir));
                after_neighbours
            };
        }
        // A shorter prefix of `start` would sort before `next`.
        len = common.max(at + 1);
    }
    parts.push((start, end));
    parts
}

/// If `start` is below a directory that does not exist, returns the first name after it.
fn skip_missing_directory(tree: &Tree<ByKey>, start: &[u8]) -> Vec<u8> {
    let mut dirs = (1..start.len()).filter(|at| start[*at] == b'/').map(|at| &start[..at]);
    let missing = dirs.find(|dir| !tree.get(dir).is_some_and(Node::is_dir));
    missing.map_or_else(|| start.to_vec(), |dir| neighbours(dir).1)
}

/// The number of files that are not hidden, from `start` on in byte order.
pub(super) fn count_from(tree: &Tree<ByKey>, start: &[u8]) -> usize {
    parts_from(tree, start).iter().map(|(start, end)| tree.rank(Some(end)) - tree.rank(Some(start))).sum()
}

/// The sums over all nodes from `start` on in byte order.
pub(super) fn totals_from(tree: &Tree<ByKey>, start: &[u8]) -> Totals {
    parts_from(tree, start).iter().map(|(start, end)| tree.totals((Some(start), Some(end)))).sum()
}

/// Iterates over files and directories in byte order. Needs one search for each large directory.
pub(super) struct Cursor<'a> {
    tree: &'a Tree<ByKey>,
    /// The position in the current part, and its end.
    current: Option<(Iter<'a, ByKey>, Vec<u8>)>,
    postponed: Vec<Part>,
    /// The last node within the directory of the last search, and the node after it.
    boundary: Option<(&'a Node, Option<&'a Node>)>,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(tree: &'a Tree<ByKey>, start: &[u8]) -> Self {
        Self { tree, current: None, postponed: parts_from(tree, start), boundary: None }
    }

    /// Whether the directory that was returned last has neighbours.
    fn has_neighbours(&mut self, dir: &[u8]) -> bool {
        let next_byte = |node: &Node| {
            let path = node.key();
            let byte = *path.get(dir.len())?;
            (key::common_prefix_len(dir, path) == dir.len()).then_some(byte)
        };
        let is_outside = |node: &&Node| next_byte(node) != Some(b'/');
        let near = self.current.as_ref().map_or(&[][..], |(nodes, _)| nodes.rest_of_leaf());
        let after_content = match self.boundary {
            // Nested directories often end together.
            Some((last, after)) if !is_outside(&last) && after.is_none_or(|node| is_outside(&node)) => after,
            _ if near.last().as_ref().is_some_and(is_outside) => near.iter().find(is_outside),
            _ => {
                let end = [dir, b"\0"].concat();
                let after = self.tree.range(Bound::Included(&end)).next();
                self.boundary = self.tree.before(&end).map(|last| (last, after));
                after
            }
        };
        after_content.and_then(next_byte).is_some_and(|byte| byte < b'/')
    }

    fn visit_neighbours_first(&mut self, dir: &[u8]) {
        if self.has_neighbours(dir)
            && let Some((_, end)) = self.current.take()
        {
            let (first, after) = neighbours(dir);
            self.postponed.extend([(after.clone(), end), content(dir), (first, after)]);
        }
    }
}

impl<'a> Iterator for Cursor<'a> {
    type Item = &'a Node;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((nodes, end)) = &mut self.current
                && let Some(node) = nodes.next().filter(|node| is_before(node, end))
            {
                if node.is_dir() {
                    self.visit_neighbours_first(node.key());
                }
                return Some(node);
            }
            let (start, end) = self.postponed.pop()?;
            self.current = Some((self.tree.range(Bound::Included(&start)), end));
        }
    }
}

/// Merges two sequences that are in byte order.
pub(super) fn merge<'a>(
    left: impl Iterator<Item = &'a Node>,
    right: impl Iterator<Item = &'a Node>,
) -> impl Iterator<Item = &'a Node> {
    let (mut left, mut right) = (left.peekable(), right.peekable());
    std::iter::from_fn(move || {
        let other = right.peek();
        left.next_if(|node| other.is_none_or(|other| node.key() <= other.key())).or_else(|| right.next())
    })
}
