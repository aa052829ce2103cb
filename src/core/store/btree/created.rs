//! When the pairs of a page were created.

use crate::store::node::Node;

/// The revisions of creation from `first` to `last`. There are none if `first` is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Created {
    pub first: i64,
    pub last: i64,
}

impl Created {
    pub(super) const NONE: Self = Self { first: i64::MAX, last: i64::MIN };

    pub(super) fn of(node: &Node) -> Self {
        let revision = node.create_revision();
        if node.is_dir() { Self::NONE } else { Self { first: revision, last: revision } }
    }

    pub(super) fn join(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}
