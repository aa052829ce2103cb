//! Chooses pairs for a removal, together with the directories that only existed for them.

use super::btree::{Select, Totals};
use super::key::common_prefix_len;
use super::node::Node;

/// The state of a walk. It goes backwards, so it reaches a directory right after its descendants.
pub(super) struct Emptied<'a, F> {
    select_pair: F,
    /// The last node that stays, and the last one that was chosen.
    kept: Option<&'a Node>,
    pub(super) removed: Option<&'a Node>,
}

impl<F> Emptied<'_, F> {
    pub(super) fn new(select_pair: F) -> Self {
        Self { select_pair, kept: None, removed: None }
    }
}

/// Counts the directories above some sorted files, except those whose path is shorter than `prefix_len`.
pub(super) fn directories_within(files: &[Node], prefix_len: usize) -> usize {
    let mut before: &[u8] = b"/";
    let new_directories = files.iter().map(|file| {
        let path = file.key();
        let known = common_prefix_len(std::mem::replace(&mut before, path), path).max(prefix_len);
        memchr::memchr_iter(b'/', &path[known.min(path.len())..]).count()
    });
    new_directories.sum()
}

fn holds(dir: &Node, node: Option<&Node>) -> bool {
    node.is_some_and(|node| dir.path().contains(&node.path()))
}

/// Whether each node is the parent of the next one. They must be neighbours in the tree.
fn is_chain(nodes: &[Node]) -> bool {
    let [first, .., last] = nodes else { return false };
    let (top, bottom) = (first.key(), last.key());
    // All ancestors of the last node exist, so no other node is between the two if the numbers match.
    common_prefix_len(top, bottom) == top.len()
        && bottom[top.len()] == b'/'
        && bottom[top.len()..].split(|byte| *byte == b'/').count() == nodes.len()
}

impl<'a, F: Fn(&Node) -> bool> Select<'a> for &mut Emptied<'a, F> {
    fn node(&mut self, node: &'a Node) -> bool {
        let selected = if node.is_dir() {
            node.is_by_v3() && holds(node, self.removed) && !holds(node, self.kept)
        } else {
            (self.select_pair)(node)
        };
        *(if selected { &mut self.removed } else { &mut self.kept }) = Some(node);
        selected
    }

    /// Reads only two nodes of a leaf that contains nothing but directories above one key.
    fn leaf(&mut self, nodes: &'a [Node], totals: Totals) -> bool {
        let selected = totals.v3_dirs == nodes.len()
            && is_chain(nodes)
            && holds(&nodes[nodes.len() - 1], self.removed)
            && !holds(&nodes[0], self.kept);
        if selected {
            self.removed = Some(&nodes[0]);
        }
        selected
    }
}
