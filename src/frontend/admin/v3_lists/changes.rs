//! A page of the revisions that have changed keys of a prefix.

use super::query::{PAGE_LEN, Query};
use crate::auth::Access;
use crate::frontend::shared::access::Permit;
use crate::store::Store;
use crate::store::v3::{KeyRange, Revision};
use crate::transfer::changes::Change;
use serde_json::{Value, json};
use std::sync::Arc;

/// Number of changes on a page for `quorate changes`, which reads all pages.
const FORWARD_PAGE_LEN: usize = 5_000;

/// With `after`, the oldest change comes first, and otherwise the newest. `now_ms` is the time on the leader's
/// clock, which has dated the changes.
pub(super) fn page(store: &Store, permit: &Permit, query: &Query, now_ms: u64) -> Value {
    let history = store.revisions();
    let keys = KeyRange::prefix(query.prefix.clone().into());
    let describe = |revision: &Arc<Revision>| {
        Change::of(revision, &keys, |key| permit.allows_range(Access::Read, key, b""))
    };
    let earliest = history.earliest_undoable();
    let before = query.before.unwrap_or(i64::MAX).min(store.revision() + 1);
    let (items, next) = if let Some(after) = query.after {
        // Changes without a time may be later, so they are listed.
        let by_time = query
            .after_ms
            .map(|ms| history.last_not_after(ms))
            .filter(|last| history.wall_ms(*last).is_some());
        let after = after.max(earliest).max(by_time.unwrap_or(0));
        let revisions =
            history.iter_from(after.saturating_add(1)).take_while(|revision| revision.number < before);
        let (items, last) = take(revisions.filter_map(describe), FORWARD_PAGE_LEN);
        (items, last.map(|last| json!({"after": last, "before": before})))
    } else {
        let revisions = (earliest + 1..before).rev().map_while(|number| history.get(number));
        let (items, last) = take(revisions.filter_map(describe), PAGE_LEN);
        (items, last.map(|last| json!({"before": last})))
    };
    json!({"items": items, "next": next, "earliestRevision": earliest, "nowMs": now_ms})
}

/// Also returns the revision of the last item, if more follow.
fn take(mut changes: impl Iterator<Item = Change>, count: usize) -> (Vec<Change>, Option<i64>) {
    let items: Vec<Change> = changes.by_ref().take(count).collect();
    let last = items.get(count - 1).filter(|_| changes.next().is_some()).map(|last| last.revision);
    (items, last)
}
