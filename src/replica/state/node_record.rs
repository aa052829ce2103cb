//! Converts a node to its record and back.

use crate::proto::state;
use crate::store::v3::Fields;
use crate::store::{ClusterTime, Key, Node};
use bytes::Bytes;

/// Size at which a record is complete, in bytes. A single value may be larger.
pub(super) const PAGE_BYTES: usize = 4096;

pub(super) fn node_record(node: &Node, with_value: bool) -> state::Node {
    state::Node {
        key: node.key.to_bytes(),
        value: node.value.as_ref().filter(|_| with_value).cloned().unwrap_or_default(),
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
