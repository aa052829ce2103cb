//! A page of keys.

use super::changes::is_in_directory;
use super::query::{KEY_BYTES, PAGE_LEN, Query, lease_id};
use crate::auth::{self, Access};
use crate::frontend::shared::access::Permit;
use crate::store::v3::KeyRange;
use crate::store::{Node, Store};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use serde_json::{Value, json};

/// A list cuts longer values, in bytes.
const VALUE_BYTES: usize = 120;

/// The details of a key contain this much of the key and of the value, in bytes.
const DETAIL_BYTES: usize = 64 * 1024;

/// A list of the keys in directories with one name has all reasons of the services at once: this many, with this many bytes of each.
const DIRECTORY_PAGE_LEN: usize = 2000;
const DIRECTORY_VALUE_BYTES: usize = 1024;

pub(super) fn page(store: &Store, permit: &Permit, query: &Query) -> Value {
    let ranges = readable_ranges(permit, query);
    let nodes = ranges.iter().flat_map(|range| nodes(store, query, range));
    let mut rest =
        numbered(nodes).skip_while(|(node, skip)| *skip < query.skip && cut_key(node) == query.from_key);
    let (len, key_bytes, value_bytes) = match query {
        Query { detail: true, .. } => (1, DETAIL_BYTES, DETAIL_BYTES),
        Query { directory: Some(_), .. } => (DIRECTORY_PAGE_LEN, KEY_BYTES, DIRECTORY_VALUE_BYTES),
        _ => (PAGE_LEN, KEY_BYTES, VALUE_BYTES),
    };
    let describe = |(node, skip): (&Node, usize)| {
        let (key, value) = (node.key(), node.value().unwrap_or_default());
        let mut item = json!({
            "key": encode(key, key_bytes),
            "keySize": key.len(),
            "skip": skip,
            "value": encode(value, value_bytes),
            "valueSize": value.len(),
            "flat": node.is_flat(),
            "createRevision": node.create_revision(),
            "modRevision": node.mod_revision(),
            "version": node.version(),
            "lease": (node.is_leased()).then(|| lease_id(node.lease())),
        });
        if query.detail {
            item["modifiedIndex"] = node.modified().into();
            item["grantedTtl"] = granted_ttl(store, node).into();
        }
        item
    };
    let items: Vec<Value> = rest.by_ref().take(len).map(describe).collect();
    let next = rest.next().map(|(node, skip)| json!({"key": BASE64.encode(cut_key(node)), "skip": skip}));
    json!({"items": items, "next": next})
}

/// The TTL in seconds that a v2 client has last set. A heartbeat repeats it, and any other write of
/// the TTL changes it. `None` without a TTL, or if the history no longer has that write.
fn granted_ttl(store: &Store, node: &Node) -> Option<u64> {
    node.deadline().filter(|_| !node.is_leased())?;
    if let seconds @ 1.. = node.parts().ttl.seconds() {
        return Some(seconds.into());
    }
    let mut event = store.history().get(node.modified())?;
    // A put with `ignore_lease` keeps the deadline of an earlier write.
    while let Some(before) = event.prev_node.as_ref().filter(|old| old.deadline() == event.node.deadline()) {
        event = store.history().get(before.modified())?;
    }
    Some(event.node.deadline()?.0.saturating_sub(event.time.0) / 1000)
}

/// The parts of the requested range that the user may read, in order.
fn readable_ranges(permit: &Permit, query: &Query) -> Vec<KeyRange> {
    let wanted = auth::KeyRange::prefix(&query.prefix);
    let rights = if permit.is_root() { None } else { permit.auth.ranges(permit.user(), Access::Read) };
    let intersect = |readable: auth::KeyRange| {
        let start = (&readable.start).max(&wanted.start).max(&query.from_key).clone();
        let end = readable.end.into_iter().chain(wanted.end.clone()).min();
        let has_keys = end.as_ref().is_none_or(|end| start < *end);
        has_keys.then(|| KeyRange::new(start.into(), end.unwrap_or_else(|| vec![0]).into()))
    };
    rights.unwrap_or_else(|| vec![wanted.clone()]).into_iter().filter_map(intersect).collect()
}

/// The requested keys in a range. Each kind has its own index, so the others cost no time.
fn nodes<'a>(store: &'a Store, query: &'a Query, range: &'a KeyRange) -> impl Iterator<Item = &'a Node> {
    let start = &range.start()[..];
    let nodes: Box<dyn Iterator<Item = &'a Node> + 'a> = match query.lease {
        Some(id) => Box::new(store.lease_keys_from(id, start)),
        None if query.flat => Box::new(store.pair(start).into_iter().chain(store.flat_after(start))),
        None if query.directory.is_some() => Box::new(store.all_pairs(range)),
        None => Box::new(store.pairs(range)),
    };
    let is_shown = move |node: &Node| match &query.directory {
        Some(name) => node.is_pair() && is_in_directory(node.key(), &query.prefix, name),
        None => range.shows(node),
    };
    nodes
        .take_while(move |node| range.contains(node.key()))
        .filter(move |node| is_shown(node) && (node.is_flat() || !query.flat))
}

/// Adds to each key the number of keys before it that are equal to it when they are cut.
fn numbered<'a>(nodes: impl Iterator<Item = &'a Node>) -> impl Iterator<Item = (&'a Node, usize)> {
    let mut last: Option<(&'a Node, usize)> = None;
    nodes.map(move |node| {
        let equal = last.filter(|(last, _)| cut_key(last) == cut_key(node));
        *last.insert((node, equal.map_or(0, |(_, skip)| skip + 1)))
    })
}

fn cut_key(node: &Node) -> &[u8] {
    let key = node.key();
    &key[..key.len().min(KEY_BYTES)]
}

/// The first `len` bytes as base64.
pub(super) fn encode(bytes: &[u8], len: usize) -> String {
    BASE64.encode(&bytes[..bytes.len().min(len)])
}
