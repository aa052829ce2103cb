//! A persistent (copy-on-write) B+ tree of nodes.
//!
//! A clone costs O(1) and shares all pages with the original. A write copies the shared pages on
//! the path from the root to one leaf, and changes unshared pages in place; see
//! [`Arc::make_mut`](std::sync::Arc::make_mut).
//!
//! The main cost of copying a page is to increment the reference counts of its nodes, which are
//! scattered in memory. Pages are therefore small. Each page also stores eight bytes of every key
//! ([`AbbreviatedKeys`](abbreviated_keys::AbbreviatedKeys)), so a search usually reads no node
//! except the one that it returns.
//!
//! Invariants, checked by `Tree::check` in tests:
//! - nodes are in strictly ascending order of their keys;
//! - each page knows how many nodes below it [count](Order::counts);
//! - the [revisions of creation](by_creation) that a page remembers are those of its nodes;
//! - only the root may be empty, and all leaves have the same depth;
//! - a separator is greater than every key on its left, and less than or equal to every key on its
//!   right;
//! - the abbreviated keys of a page omit only bytes of the prefix that all its keys have in common.
//!
//! Pages may be less than half full. A page that uses less than a quarter of its slots is merged
//! with a neighbour only if both fit into three quarters of a page. An insertion after the last key
//! of a full page does not split this page but starts a new one, so keys that are inserted in
//! ascending order fill their pages.
//!
//! [`keyspace`](super::keyspace) builds directories and deadlines on top of this tree.

mod abbreviated_keys;
mod by_creation;
mod created;
mod iter;
mod order;
mod page;
mod prefetch;
mod prune;
mod splice;
#[cfg(test)]
mod tests;
mod totals;
mod tree;

pub(super) use by_creation::CreationSearch;
pub(super) use created::Created;
pub(super) use iter::Iter;
pub(super) use order::Order;
pub(super) use prune::{Run, Select, Span};
pub(super) use totals::Totals;
pub(super) use tree::Tree;
