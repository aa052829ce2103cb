//! Finds in the history of a store which keys have changed, and what they were before.

use crate::proto::undo::{Directory, Page, Step, Version};
use crate::store::v3::KeyRange;
use crate::store::{ClusterTime, Node, Store};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Maximum number of keys on a page. Each page searches the history again.
const PAGE_KEYS: usize = 20_000;

/// A page ends when its keys and values have this size, in bytes.
const PAGE_BYTES: usize = 4 << 20;

/// The state that the keys shall get.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Past {
    Revision(i64),
    /// In milliseconds of cluster time.
    Ago(u64),
    /// No keys. So the page lists all present ones.
    Empty,
}

/// What a page says about keys that are hidden below the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hidden {
    Secret,
    Counted,
    Included,
}

/// The old version of each of the first keys that have changed.
#[derive(Default)]
struct Found<'a> {
    versions: BTreeMap<&'a [u8], (Option<&'a Node>, bool)>,
}

impl<'a> Found<'a> {
    /// Keeps the first version that it gets for a key, and one key more than a page has.
    fn add(&mut self, key: &'a [u8], old: Option<&'a Node>, is_shown: bool) {
        let is_full = self.versions.len() > PAGE_KEYS;
        if is_full && self.versions.last_key_value().is_some_and(|(last, _)| key > *last) {
            return;
        }
        self.versions.entry(key).or_insert((old, is_shown));
        if self.versions.len() > PAGE_KEYS + 1 {
            self.versions.pop_last();
        }
    }
}

/// Returns the keys of `prefix` that have changed, beginning with `from`. The cluster ID is not set.
///
/// # Errors
/// The history does not contain `past`. The text says how far it reaches.
pub(crate) fn page(
    store: &Store,
    now: ClusterTime,
    (prefix, from): (&Bytes, &Bytes),
    past: Past,
    hidden: Hidden,
) -> Result<Page, String> {
    let all = KeyRange::prefix(prefix.clone());
    let rest = KeyRange::new(prefix.max(from).clone(), all.range_end());
    let may_know = |node: &Node| hidden != Hidden::Secret || all.shows(node);
    let (mut found, revision) = (Found::default(), revision_of(store, now, past)?);
    if revision == 0 {
        for node in store.all_pairs(&rest).filter(|node| may_know(node)).take(PAGE_KEYS + 1) {
            found.add(node.key(), None, all.shows(node));
        }
    } else {
        let events = store.revisions().iter_from(revision + 1).flat_map(|later| later.all_events_in(&rest));
        // A key can stop being hidden. Its hidden version must not look like a missing one.
        let mut secret = std::collections::BTreeSet::new();
        for event in events {
            let first = event.before.unwrap_or(event.node());
            if !may_know(first) {
                secret.insert(first.key());
            } else if !secret.contains(first.key()) || found.versions.contains_key(first.key()) {
                found.add(first.key(), event.before, all.shows(first));
            }
        }
    }
    let (directories, is_complete) = directories_with_ttl(store, revision);
    let (mut page, mut bytes) = (Page { revision, ..Page::default() }, 0);
    for (count, (key, (old, is_shown))) in found.versions.into_iter().enumerate() {
        let is_listed = is_shown || hidden == Hidden::Included;
        if count == PAGE_KEYS || bytes >= PAGE_BYTES {
            page.next = Bytes::copy_from_slice(key);
            break;
        } else if is_listed {
            bytes += key.len() + old.map_or(0, Node::value_len);
            let wanted = old.map(|node| version(node, &directories));
            page.may_lack_expiries |= !is_complete && wanted.as_ref().is_some_and(|version| version.by_v2);
            page.steps.push(Step { key: Bytes::copy_from_slice(key), wanted, ..Step::default() });
        } else {
            page.hidden += 1;
        }
    }
    Ok(page)
}

/// Returns 0 for [`Past::Empty`].
fn revision_of(store: &Store, now: ClusterTime, past: Past) -> Result<i64, String> {
    let (revisions, earliest) = (store.revisions(), store.revisions().earliest_undoable());
    let revision = match past {
        Past::Empty => return Ok(0),
        Past::Revision(revision) if revision > store.revision() => {
            return Err(format!(
                "revision {revision} is in the future; the present one is {}",
                store.revision()
            ));
        }
        Past::Revision(revision) => Some(revision).filter(|revision| *revision >= earliest),
        Past::Ago(ms) => now.0.checked_sub(ms).and_then(|time| revisions.at_time(ClusterTime(time))),
    };
    revision.ok_or_else(|| {
        let until = revisions.get(earliest + 1).map(|next| now.0.saturating_sub(next.time.0) / 1000);
        let age = until.map_or("the present one".to_owned(), |seconds| format!("{seconds} s ago"));
        format!(
            "the history reaches back only to revision {earliest} ({age}). Choose a later point, or take the keys \
             from a backup with --from"
        )
    })
}

/// The directories with a TTL that have expired or were removed after a revision, and whether
/// these are all.
fn directories_with_ttl(store: &Store, revision: i64) -> (BTreeMap<&[u8], Directory>, bool) {
    let Some(since) = store.revisions().get(revision + 1).map(|next| next.time) else {
        return (BTreeMap::new(), true);
    };
    let history = store.history();
    let removals = history.iter_from(0).filter(|event| event.time >= since && event.action.removes());
    let named = removals
        .filter_map(|event| Some((event.time, event.prev_node.as_ref().filter(|node| node.is_dir())?)));
    let named: Vec<(ClusterTime, &Node)> = named.collect();
    let (mut below, mut has_lost_some) = (Vec::new(), false);
    for later in store.revisions().iter_from(revision + 1) {
        if let Some(directories) = later.removed_directories() {
            below.extend(directories);
        } else if let Some(first) = later.all_events().next().filter(|event| event.after.is_none()) {
            let same_time = &named[named.partition_point(|(time, _)| *time < later.time)..];
            let mut same_time = same_time.iter().take_while(|(time, _)| *time == later.time);
            has_lost_some |= same_time.any(|(_, dir)| dir.path().contains(&first.node().path()));
        }
    }
    let mut directories = BTreeMap::new();
    for dir in named.into_iter().map(|(_, dir)| dir).chain(below) {
        let Some(deadline) = dir.deadline() else { continue };
        let found = Directory {
            path_len: dir.key().len() as u32,
            created_index: dir.created(),
            deadline_plus_one: deadline.0.saturating_add(1),
        };
        // Of several with one name, the first one had the old keys.
        let known = directories.entry(dir.key()).or_insert(found);
        if found.created_index < known.created_index {
            *known = found;
        }
    }
    let is_complete =
        history.first_index() <= 1 || history.iter_from(0).next().is_some_and(|first| first.time < since);
    (directories, is_complete && !has_lost_some)
}

fn version(node: &Node, directories: &BTreeMap<&[u8], Directory>) -> Version {
    let key = node.key();
    let above = (1..key.len()).filter(|end| key[*end] == b'/' && !node.is_flat());
    Version {
        value: node.to_value(),
        lease: node.lease(),
        deadline_plus_one: node.deadline().map_or(0, |deadline| deadline.0.saturating_add(1)),
        by_v2: !node.is_by_v3(),
        expiring_above: above
            .filter_map(|end| directories.get(&key[..end]).copied())
            .filter(|dir| dir.created_index <= node.created())
            .collect(),
    }
}
