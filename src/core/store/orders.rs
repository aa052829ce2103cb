//! The sort orders of the trees of the keyspace.

use super::btree::Order;
use super::key;
use super::node::Node;
use std::cmp::Ordering;
use std::sync::Arc;

/// Sorts nodes by key.
#[derive(Clone, Copy, Debug)]
pub(super) enum ByKey {}

impl Order for ByKey {
    type Key<'a> = &'a [u8];
    type Separator = Arc<[u8]>;

    /// The files that every v3 range shows. The reserved ones are hidden too.
    fn counts(node: &Node) -> bool {
        !node.is_dir() && !node.is_hidden()
    }

    fn may_count_differently(old: &Node, new: &Node) -> bool {
        (old.is_dir(), old.is_by_v3()) != (new.is_dir(), new.is_by_v3())
    }

    fn key(node: &Node) -> &[u8] {
        node.key()
    }

    fn separator_key(separator: &Arc<[u8]>) -> &[u8] {
        separator
    }

    /// The shortest prefix of `right` that is greater than `left`.
    fn separator(left: &[u8], right: &[u8]) -> Arc<[u8]> {
        let (_, common) = key::compare(left, right);
        right[..=common].into()
    }

    fn compare(left: &[u8], right: &[u8]) -> (Ordering, usize) {
        key::compare(left, right)
    }

    fn bytes(key: Self::Key<'_>) -> &[u8] {
        key
    }

    fn abbreviate(key: &[u8], skip: usize) -> u64 {
        key::abbreviate(key.get(skip..).unwrap_or_default())
    }
}

/// Sorts nodes that have a deadline: by deadline, then by the index of their last change, then by
/// key. Nodes with the same deadline therefore expire in the order in which they were written.
#[derive(Clone, Copy, Debug)]
pub(super) enum ByDeadline {}

impl Order for ByDeadline {
    type Key<'a> = (u64, u64, &'a [u8]);
    type Separator = (u64, u64, Arc<[u8]>);

    fn key(node: &Node) -> Self::Key<'_> {
        let deadline = node.deadline().expect("only nodes with a deadline are in this tree");
        (deadline.0, node.modified(), node.key())
    }

    fn separator_key((deadline, modified, key): &Self::Separator) -> Self::Key<'_> {
        (*deadline, *modified, key)
    }

    fn separator(_: Self::Key<'_>, (deadline, modified, key): Self::Key<'_>) -> Self::Separator {
        (deadline, modified, key.into())
    }

    fn compare(left: Self::Key<'_>, right: Self::Key<'_>) -> (Ordering, usize) {
        let order = (left.0, left.1).cmp(&(right.0, right.1));
        (order.then_with(|| key::compare(left.2, right.2).0), 0)
    }

    fn bytes(_: Self::Key<'_>) -> &[u8] {
        &[]
    }

    fn abbreviate(key: Self::Key<'_>, _: usize) -> u64 {
        key.0
    }
}

/// Sorts flat keys by their bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum ByBytes {}

impl Order for ByBytes {
    type Key<'a> = &'a [u8];
    type Separator = Arc<[u8]>;

    fn key(node: &Node) -> &[u8] {
        node.key()
    }

    fn separator_key(separator: &Arc<[u8]>) -> &[u8] {
        separator
    }

    fn separator(left: &[u8], right: &[u8]) -> Arc<[u8]> {
        ByKey::separator(left, right)
    }

    fn compare(left: &[u8], right: &[u8]) -> (Ordering, usize) {
        let common = key::common_prefix_len(left, right);
        (left.get(common).cmp(&right.get(common)), common)
    }

    fn bytes(key: Self::Key<'_>) -> &[u8] {
        key
    }

    fn abbreviate(key: &[u8], skip: usize) -> u64 {
        u64::from_be_bytes(std::array::from_fn(|at| key.get(skip + at).copied().unwrap_or(0)))
    }
}

/// Sorts keys that have a lease: by its id, then by their bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum ByLease {}

impl Order for ByLease {
    type Key<'a> = (i64, &'a [u8]);
    type Separator = (i64, Arc<[u8]>);

    fn key(node: &Node) -> Self::Key<'_> {
        (node.lease(), node.key())
    }

    fn separator_key((lease, key): &Self::Separator) -> Self::Key<'_> {
        (*lease, key)
    }

    fn separator(_: Self::Key<'_>, (lease, key): Self::Key<'_>) -> Self::Separator {
        (lease, key.into())
    }

    fn compare(left: Self::Key<'_>, right: Self::Key<'_>) -> (Ordering, usize) {
        (left.cmp(&right), 0)
    }

    fn bytes(_: Self::Key<'_>) -> &[u8] {
        &[]
    }

    fn abbreviate(key: Self::Key<'_>, _: usize) -> u64 {
        key.0.abs_diff(i64::MIN)
    }
}
