//! Converts a node to its record and back.

use crate::proto::state;
use crate::store::v3::Fields;
use crate::store::{ClusterTime, Key, Node};
use bytes::Bytes;

/// Size at which a record is complete, in bytes. A single value may be larger.
pub(super) const PAGE_BYTES: usize = 4096;

/// A value of at most this size is copied into a record, in bytes.
const COPIED_BYTES_MAX: usize = 1024;

/// The first clone of a `Bytes` allocates a counter of 32 bytes, which stays as long as the node. So
/// records have copies of keys and of small values.
fn for_record(bytes: &Bytes) -> Bytes {
    if bytes.len() <= COPIED_BYTES_MAX { Bytes::copy_from_slice(bytes) } else { bytes.clone() }
}

pub(super) fn node_record(node: &Node, with_value: bool) -> state::Node {
    state::Node {
        key: Bytes::copy_from_slice(node.key.as_bytes()),
        value: node.value.as_ref().filter(|_| with_value).map(for_record).unwrap_or_default(),
        directory: node.dir,
        deadline_plus_one: node.deadline.map_or(0, |d| d.0.saturating_add(1)),
        created_index: node.created,
        modified_index: node.modified,
        create_revision: node.v3.create_revision,
        mod_revision: node.v3.mod_revision,
        version: node.v3.version,
        lease: node.v3.lease,
        by_v3: node.v3.by_v3,
    }
}

pub(super) fn node_from(record: &state::Node) -> Node {
    let state::Node { create_revision, mod_revision, version, lease, by_v3, .. } = *record;
    let is_flat = by_v3 && record.created_index == 0;
    Node {
        key: if is_flat { Key::flat(&record.key) } else { Key::parse(&record.key) },
        value: (!record.directory).then(|| Bytes::copy_from_slice(&record.value)),
        dir: record.directory,
        deadline: record.deadline_plus_one.checked_sub(1).map(ClusterTime),
        created: record.created_index,
        modified: record.modified_index,
        v3: Fields { create_revision, mod_revision, version, lease, by_v3 },
    }
}
