//! Sort orders of nodes.

use crate::store::node::Node;
use std::cmp::Ordering;
use std::fmt::Debug;

/// A sort order of nodes, with the operations that the tree needs to search by it.
pub(in crate::store) trait Order: Copy + Debug + 'static {
    /// The sort key, borrowed from a node. Unique within a tree.
    type Key<'a>: Copy;
    /// An owned key that separates two neighbouring pages.
    type Separator: Clone + Debug + Send + Sync;

    /// Whether [`Tree::rank`](super::Tree::rank) counts this node.
    fn counts(_: &Node) -> bool {
        true
    }

    /// Whether [`Self::counts`] may differ for two nodes with the same key.
    fn may_count_differently(_: &Node, _: &Node) -> bool {
        false
    }

    /// The sort key of a node.
    fn key(node: &Node) -> Self::Key<'_>;

    /// A separator as a sort key, to compare it with others.
    fn separator_key(separator: &Self::Separator) -> Self::Key<'_>;

    /// Returns a key that is greater than `left` and at most `right`.
    fn separator(left: Self::Key<'_>, right: Self::Key<'_>) -> Self::Separator;

    /// Compares two keys. Also returns the length of their common prefix in bytes; an order may
    /// always return 0 instead.
    fn compare(left: Self::Key<'_>, right: Self::Key<'_>) -> (Ordering, usize);

    /// The bytes whose common prefix [`Self::compare`] measures; empty if it always returns 0.
    fn bytes(key: Self::Key<'_>) -> &[u8];

    /// Abbreviates a key, without its first `skip` bytes, to a number.
    ///
    /// Preserves the order of all keys that have the same first `skip` bytes.
    fn abbreviate(key: Self::Key<'_>, skip: usize) -> u64;
}
