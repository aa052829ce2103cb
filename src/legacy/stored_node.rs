//! A node with public fields.

use crate::store::v3::Fields;
use crate::store::{self, ClusterTime, Key, Parts};
use bytes::Bytes;

/// The state of a file or directory at one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The path.
    pub key: Key,
    /// `None` for a directory, and in an event that removed the node.
    pub value: Option<Bytes>,
    /// Whether the node is a directory.
    pub dir: bool,
    /// When the node expires; `None` if it is permanent.
    pub deadline: Option<ClusterTime>,
    /// The index at which the node was created.
    pub created: u64,
    /// The index of the last change; in an event that removed the node, the index of the removal.
    pub modified: u64,
    /// What only the v3 API needs.
    pub v3: Fields,
}

impl Node {
    pub(super) fn of(node: &store::Node) -> Self {
        let Parts { value, dir, deadline, created, modified, v3, .. } = node.parts();
        Self {
            key: node.to_key(),
            value: value.map(|_| node.to_value()),
            dir,
            deadline,
            created,
            modified,
            v3,
        }
    }

    pub(super) fn packed(&self) -> store::Node {
        let Self { ref key, ref value, dir, deadline, created, modified, v3 } = *self;
        store::Node::new(Parts {
            key: key.as_bytes(),
            value: value.as_deref(),
            dir,
            deadline,
            created,
            modified,
            v3,
            ..Parts::default()
        })
    }

    /// The revision at which the key was created.
    pub fn create_revision(&self) -> i64 {
        self.packed().create_revision()
    }

    /// The revision of the last write.
    pub fn mod_revision(&self) -> i64 {
        self.packed().mod_revision()
    }

    /// The number of writes, including the one that created the key.
    pub fn version(&self) -> i64 {
        self.packed().version()
    }

    /// The id of the lease; 0 for none.
    pub fn lease(&self) -> i64 {
        self.packed().lease()
    }

    /// Whether only the v3 API sees this key.
    pub fn is_flat(&self) -> bool {
        self.packed().is_flat()
    }

    /// Whether this node is a key-value pair for the v3 API.
    pub fn is_pair(&self) -> bool {
        self.packed().is_pair()
    }

    /// Whether a v3 client sees this key only if it knows the hidden part of its path.
    pub fn is_hidden(&self) -> bool {
        self.packed().is_hidden()
    }
}
