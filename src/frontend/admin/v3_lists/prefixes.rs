//! The largest prefixes one level below a prefix, and the quotas at any depth below it.

use super::keys::encode;
use super::query::{KEY_BYTES, PAGE_LEN, Query};
use crate::auth::{Access, KeyRange};
use crate::frontend::shared::access::Permit;
use crate::member::View;
use crate::store::v3;
use bytes::Bytes;
use serde_json::{Value, json};
use std::cmp::Reverse;

/// Maximum number of prefixes and other keys that a page looks at. Each takes a few searches.
const VISITS_MAX: usize = 50_000;

pub(super) fn page(view: &View, permit: &Permit, query: &Query) -> Value {
    let (prefix, quotas) = (Bytes::copy_from_slice(&query.prefix), &view.summary.limits.quotas);
    let may_read = |prefix: &Bytes| {
        let keys = KeyRange::prefix(prefix);
        permit.is_root() || permit.allows_range(Access::Read, &keys.start, keys.range_end())
    };
    let describe = |prefix: &Bytes| {
        let used = view.store.usage(prefix);
        let keys = v3::Range {
            keys: v3::KeyRange::prefix(prefix.clone()),
            count_only: true,
            ..v3::Range::default()
        };
        json!({
            "prefix": encode(prefix, KEY_BYTES),
            "prefixSize": prefix.len(),
            "bytes": used.bytes,
            "keys": view.store.range(&keys).map_or(0, |found| found.count),
            "quotaKeys": used.keys,
            "quota": quotas.get(prefix).map(|quota| json!({"bytes": quota.bytes, "keys": quota.keys})),
        })
    };
    let mut below = view.store.prefixes_below(&prefix);
    let mut largest: Vec<Bytes> = below.by_ref().take(VISITS_MAX).flatten().filter(may_read).collect();
    largest.sort_by_cached_key(|prefix| Reverse(view.store.usage(prefix).bytes));
    let limited = quotas.keys().filter(|limited| limited.starts_with(&prefix) && may_read(limited));
    json!({
        "items": largest.iter().take(PAGE_LEN).map(describe).collect::<Vec<_>>(),
        "count": largest.len(),
        "complete": below.next().is_none(),
        "quotas": limited.map(describe).collect::<Vec<_>>(),
    })
}
