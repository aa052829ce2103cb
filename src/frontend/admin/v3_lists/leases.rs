//! A page of leases. They are sorted by id, because keep-alives change the order of expiry.

use super::keys::encode;
use super::query::{KEY_BYTES, PAGE_LEN, Query, lease_id};
use crate::frontend::shared::access::Permit;
use crate::store::v3::Lease;
use crate::store::{ClusterTime, Node, Store};
use serde_json::{Value, json};

/// Number of keys that the list contains of each lease.
const FIRST_KEYS: usize = 3;

pub(super) fn page(store: &Store, permit: &Permit, query: &Query, now: ClusterTime) -> Value {
    let mut rest = store
        .leases_from(query.lease.or(query.from_lease).unwrap_or(i64::MIN))
        .take_while(|lease| query.lease.is_none_or(|id| id == lease.id))
        .filter(|lease| permit.may_read_lease(store, lease.id));
    let items: Vec<Value> = rest.by_ref().take(PAGE_LEN).map(|lease| describe(store, lease, now)).collect();
    json!({"items": items, "next": rest.next().map(|lease| json!({"id": lease_id(lease.id)}))})
}

fn describe(store: &Store, lease: Lease, now: ClusterTime) -> Value {
    let first_keys: Vec<Value> = store
        .lease_keys(lease.id)
        .filter(|node| !node.is_hidden())
        .take(FIRST_KEYS)
        .map(Node::key)
        .map(|key| json!({"key": encode(key, KEY_BYTES), "keySize": key.len()}))
        .collect();
    json!({
        "id": lease_id(lease.id),
        "grantedTtl": lease.ttl,
        "ttl": (lease.deadline.0.saturating_sub(now.0) as f64 / 1000.0).min(lease.ttl as f64),
        "keyCount": store.lease_key_count(lease.id),
        "firstKeys": first_keys,
    })
}
