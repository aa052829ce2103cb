//! Converts a node to its record and back.

use crate::proto::state;
use crate::store::v3::Fields;
use crate::store::{ClusterTime, Key, Node, Parts, ShortTtl};
use bytes::Bytes;

/// Size at which a record is complete, in bytes. A single value may be larger.
pub(super) const PAGE_BYTES: usize = 4096;

pub(super) fn node_record(node: &Node, with_value: bool) -> state::Node {
    let Parts { dir, deadline, ttl, created, modified, v3, .. } = node.parts();
    let (key, value) = node.to_key_and_value();
    state::Node {
        key,
        value: if with_value { value } else { Bytes::new() },
        directory: dir,
        deadline_plus_one: deadline.map_or(0, |d| d.0.saturating_add(1)),
        created_index: created,
        modified_index: modified,
        create_revision: v3.create_revision,
        mod_revision: v3.mod_revision,
        version: v3.version,
        lease: v3.lease,
        by_v3: v3.by_v3,
        ttl: ttl.seconds().into(),
        restarts: ttl.restarts().into(),
    }
}

pub(super) fn node_from(record: &state::Node) -> Node {
    let state::Node { create_revision, mod_revision, version, lease, by_v3, .. } = *record;
    let is_flat = by_v3 && record.created_index == 0;
    let cleaned = (!is_flat && !crate::store::is_clean_path(&record.key)).then(|| Key::parse(&record.key));
    Node::new(Parts {
        key: cleaned.as_ref().map_or(&record.key, Key::as_bytes),
        value: (!record.directory).then_some(&record.value),
        dir: record.directory,
        deadline: record.deadline_plus_one.checked_sub(1).map(ClusterTime),
        ttl: ShortTtl::new(record.ttl.into(), record.restarts.try_into().unwrap_or(u8::MAX)),
        created: record.created_index,
        modified: record.modified_index,
        v3: Fields { create_revision, mod_revision, version, lease, by_v3 },
    })
}

/// A node with the value of another one. They share its memory if it is long.
pub(super) fn with_value_of(node: &Node, other: &Node) -> Node {
    let node = other.derive(Parts { value: other.value(), ..node.parts() });
    if node == *other { other.clone() } else { node }
}
