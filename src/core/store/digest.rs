//! The rolling digest: members that applied the same events have the same digest.

use super::event::Event;
use super::node::{Fields, Node};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Returns the digest after a change outside the keyspace, given the digest before it.
pub(super) fn after_other(digest: u64, change: &[u8]) -> u64 {
    xxh3_64_with_seed(change, digest)
}

/// Returns the digest after a change that only the v3 API sees. Like [`after`], its callers must
/// never change what they pass.
pub(super) fn after_numbers<const N: usize>(digest: u64, numbers: [i64; N]) -> u64 {
    after_other(digest, numbers.map(i64::to_le_bytes).as_flattened())
}

/// Returns the digest after a key got these v3 fields.
pub(super) fn after_fields(digest: u64, fields: &Fields) -> u64 {
    let Fields { create_revision, mod_revision, version, lease, by_v3 } = *fields;
    after_numbers(digest, [create_revision, mod_revision, version, lease, by_v3.into()])
}

/// Returns the digest after `event`, given the digest before it.
///
/// Members of different versions compare digests, so this formula must never change. Keys and
/// values are hashed separately, so every field has a fixed length and offset.
pub(super) fn after(digest: u64, event: &Event) -> u64 {
    let node = &event.node;
    // The first number distinguishes `None` from an empty value or a deadline of 0.
    let value = node.value().map_or((0, 0), |value| (1, xxh3_64(value)));
    let deadline = node.deadline().map_or((0, 0), |deadline| (1, deadline.0));
    let prev_modified = event.prev_node.as_ref().map_or(0, Node::modified);
    let fields = [
        digest,
        event.index,
        event.time.0,
        event.action as u64,
        u64::from(event.refresh),
        xxh3_64(node.key()),
        value.0,
        value.1,
        u64::from(node.is_dir()),
        deadline.0,
        deadline.1,
        node.created(),
        node.modified(),
        prev_modified,
    ];
    let mut bytes = [0; 14 * size_of::<u64>()];
    for (word, field) in bytes.as_chunks_mut::<{ size_of::<u64>() }>().0.iter_mut().zip(fields) {
        word.copy_from_slice(&field.to_le_bytes());
    }
    xxh3_64(&bytes)
}
