//! A page of the changes of one key, beginning with the newest.

use super::keys::encode;
use super::query::Query;
use crate::auth::Access;
use crate::frontend::shared::access::Permit;
use crate::store::v3::KeyRange;
use crate::store::{ClusterTime, Node, Store};
use serde_json::{Value, json};
use std::collections::VecDeque;

/// Number of changes on a page.
const PAGE_LEN: usize = 10;

/// Longer values are cut, in bytes.
const VALUE_BYTES: usize = 16 * 1024;

pub(super) fn page(store: &Store, permit: &Permit, query: &Query, now: ClusterTime) -> Value {
    let key = KeyRange::single(query.key.clone().into());
    let (earliest, before) = (store.revisions().earliest_undoable(), query.before.unwrap_or(i64::MAX));
    let mut newest = VecDeque::new();
    let mut has_more = false;
    if permit.allows_range(Access::Read, &query.key, b"") {
        let revisions = store.revisions().changes_of(&key, earliest + 1);
        for revision in revisions.take_while(|revision| revision.number < before) {
            newest.push_front(revision);
            has_more |= newest.len() > PAGE_LEN;
            newest.truncate(PAGE_LEN);
        }
    }
    let version = |node: &Node| json!({"value": encode(node.value().unwrap_or_default(), VALUE_BYTES), "valueSize": node.value_len()});
    let items = newest.iter().filter_map(|revision| {
        Some(json!({
            "revision": revision.number,
            "age": now.0.saturating_sub(revision.time.0) / 1000,
            "isExpiry": revision.origin.is_expiry,
            "before": revision.events(&key).next()?.before.map(version),
            "after": revision.events(&key).last()?.after.map(version),
        }))
    });
    let next = newest.back().filter(|_| has_more).map(|oldest| json!({"before": oldest.number}));
    json!({"items": items.collect::<Vec<_>>(), "next": next, "earliestRevision": earliest})
}
