//! A page of the revisions that have changed keys of a prefix.

use super::query::{PAGE_LEN, Query};
use crate::auth::{self, Access};
use crate::frontend::shared::access::Permit;
use crate::store::Store;
use crate::store::v3::{KeyRange, Revision};
use crate::transfer::changes::Change;
use serde_json::{Value, json};
use std::iter::once;
use std::sync::Arc;

/// Number of changes on a page for `quorate changes`, which reads all pages.
const FORWARD_PAGE_LEN: usize = 5_000;

/// With `after`, the oldest change comes first, and otherwise the newest. `now_ms` is the time on the leader's
/// clock, which has dated the changes.
pub(super) fn page(store: &Store, permit: &Permit, query: &Query, now_ms: u64) -> Value {
    let history = store.revisions();
    let keys = KeyRange::prefix(query.prefix.clone().into());
    let may_read = |key: &[u8]| permit.allows_range(Access::Read, key, b"");
    let describe = |revision: &Arc<Revision>| -> Vec<Change> {
        let Some(name) = &query.directory else {
            return Vec::from_iter(Change::of(revision, &keys, may_read));
        };
        let events = revision.all_events_in(&keys).filter(|event| {
            let node = event.node();
            node.is_pair() && is_in_directory(node.key(), &query.prefix, name) && may_read(node.key())
        });
        events.take(FORWARD_PAGE_LEN).filter_map(|event| Change::of_events(revision, once(event))).collect()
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
        let (items, last) = take(revisions.flat_map(describe), FORWARD_PAGE_LEN);
        (items, last.map(|last| json!({"after": last, "before": before})))
    } else {
        let revisions = (earliest + 1..before).rev().map_while(|number| history.get(number));
        let (items, last) = take(revisions.flat_map(describe), PAGE_LEN);
        (items, last.map(|last| json!({"before": last})))
    };
    let whole = auth::KeyRange::prefix(&query.prefix);
    let is_partial = !permit.allows_range(Access::Read, &whole.start, whole.range_end());
    json!({"items": items, "next": next, "earliestRevision": earliest, "nowMs": now_ms, "isPartial": is_partial})
}

/// Whether a key below `prefix` is directly in a directory called `name`. The rest of its path must not be hidden,
/// because a request sees only the hidden names that it contains.
pub(super) fn is_in_directory(key: &[u8], prefix: &[u8], name: &[u8]) -> bool {
    let Some(rest) = key.strip_prefix(prefix) else { return false };
    let mut segments = rest.rsplit(|byte| *byte == b'/');
    let is_visible = |segment: &[u8]| !segment.starts_with(b"_");
    prefix.ends_with(b"/")
        && segments.next().is_some_and(is_visible)
        && segments.next() == Some(name)
        && segments.all(is_visible)
}

/// Takes `count` items, and the others of the last revision. Also returns that revision, if more items follow.
fn take(changes: impl Iterator<Item = Change>, count: usize) -> (Vec<Change>, Option<i64>) {
    let mut changes = changes.peekable();
    let mut items: Vec<Change> = changes.by_ref().take(count).collect();
    let last = items.last().map(|last| last.revision);
    items.extend(std::iter::from_fn(|| changes.next_if(|change| Some(change.revision) == last)));
    (items, changes.peek().and(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_name_reveals_no_other_hidden_name() {
        let table = [
            ("/s/", "/s/web/_down/1", true),
            ("/s/", "/s/_down/1", true),
            ("/_s/", "/_s/a/b/_down/1", true),
            ("/s/", "/s/web/1", false),
            ("/s/", "/s/web/_down", false),
            ("/s/", "/s/web/_down/a/1", false),
            ("/s/", "/s/web/_down/_1", false),
            ("/s/", "/s/_web/_down/1", false),
            ("/s/_", "/s/_web/_down/1", false),
        ];
        for (prefix, key, is_listed) in table {
            assert_eq!(is_in_directory(key.as_bytes(), prefix.as_bytes(), b"_down"), is_listed, "{key}");
        }
    }

    #[test]
    fn a_page_ends_with_a_whole_revision() {
        let page = |revisions: &[i64]| {
            let (kind, first_key) = (String::new(), String::new());
            let change = |&revision| Change {
                revision,
                time_ms: None,
                user: None,
                kind: kind.clone(),
                keys: 1,
                first_key: first_key.clone(),
            };
            let (items, last) = take(revisions.iter().map(change), 2);
            (items.len(), last)
        };
        assert_eq!([page(&[]), page(&[1, 2]), page(&[1, 2, 2])], [(0, None), (2, None), (3, None)]);
        assert_eq!([page(&[1, 2, 3]), page(&[1, 2, 2, 3])], [(2, Some(2)), (3, Some(2))]);
    }
}
