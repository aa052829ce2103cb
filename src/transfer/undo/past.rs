//! Finds in the history of a store which keys have changed, and what they were before.

use crate::proto::undo::{Directory, Page, Step, Version};
use crate::store::v3::{KeyRange, Revision};
use crate::store::{ClusterTime, Node, Store};
use crate::transfer::moment::{Moment, Reading};
use crate::transfer::point::now_ms;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Maximum number of keys on a page. Each page searches the history again.
const PAGE_KEYS: usize = 20_000;

/// A page ends when its keys and values have this size, in bytes.
const PAGE_BYTES: usize = 4 << 20;

/// The [`write_order`] of a flat key without a lease.
pub(crate) const FLAT_ORDER: i64 = i64::MAX;

/// Keys are written in the order of this number.
///
/// The oldest key of a lock or an election owns it, so leased keys keep their order. Flat keys come last, because
/// of `/a` and `/a/b`, v2 sees the one that is written first.
pub(crate) fn write_order(lease: i64, create_revision: i64, is_flat: bool) -> i64 {
    match (lease, is_flat) {
        (0, false) => 0,
        (0, true) => FLAT_ORDER,
        _ => create_revision,
    }
}

/// The state that the keys shall get.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Past {
    Revision(i64),
    /// The one before this revision, but only for the keys that it has changed.
    Without(i64),
    Time {
        /// In milliseconds since 1970.
        wall_ms: u64,
        /// For revisions without a wall clock. `None` if the cluster time may have stood still since.
        cluster: Option<ClusterTime>,
        /// The revisions up to this cluster time are earlier, whatever the wall clocks say.
        at_least: Option<ClusterTime>,
    },
    /// No keys. So the page lists all present ones.
    Empty,
}

/// The old version of each of the first keys that have changed.
#[derive(Default)]
struct Found<'a> {
    versions: BTreeMap<&'a [u8], Option<&'a Node>>,
}

impl<'a> Found<'a> {
    /// Keeps the first version that it gets for a key, and one key more than a page has.
    fn add(&mut self, key: &'a [u8], old: Option<&'a Node>) {
        let is_full = self.versions.len() > PAGE_KEYS;
        if is_full && self.versions.last_key_value().is_some_and(|(last, _)| key > *last) {
            return;
        }
        self.versions.entry(key).or_insert(old);
        if self.versions.len() > PAGE_KEYS + 1 {
            self.versions.pop_last();
        }
    }
}

/// Returns the keys of `prefix` that have changed, also hidden ones, beginning with `from`. The cluster ID is
/// not set.
///
/// # Errors
/// The history does not contain `past`. The text says how far it reaches.
pub(crate) fn page(
    store: &Store,
    now: ClusterTime,
    (prefix, from): (&Bytes, &Bytes),
    past: Past,
) -> Result<Page, String> {
    let rest = KeyRange::new(prefix.max(from).clone(), KeyRange::prefix(prefix.clone()).range_end());
    let (mut found, revision) = (Found::default(), revision_of(store, now, past)?);
    if revision == 0 {
        for node in store.all_pairs(&rest).take(PAGE_KEYS + 1) {
            found.add(node.key(), None);
        }
    } else {
        let count = if matches!(past, Past::Without(_)) { 1 } else { usize::MAX };
        let events = store
            .revisions()
            .iter_from(revision + 1)
            .take(count)
            .flat_map(|later| later.all_events_in(&rest));
        for event in events {
            found.add(event.before.unwrap_or(event.node()).key(), event.before);
        }
    }
    let (directories, is_complete) = directories_with_ttl(store, revision);
    let (mut page, mut bytes) = (Page { revision, ..Page::default() }, 0);
    for (count, (key, old)) in found.versions.into_iter().enumerate() {
        if count == PAGE_KEYS || bytes >= PAGE_BYTES {
            page.next = Bytes::copy_from_slice(key);
            break;
        }
        bytes += key.len() + old.map_or(0, Node::value_len);
        let wanted = old.map(|node| version(node, &directories));
        page.may_lack_expiries |= !is_complete && wanted.as_ref().is_some_and(|version| version.by_v2);
        let create_revision =
            old.map_or(0, |node| write_order(node.lease(), node.create_revision(), node.is_flat()));
        page.steps.push(Step {
            key: Bytes::copy_from_slice(key),
            wanted,
            create_revision,
            ..Step::default()
        });
    }
    page.wall_ms = store.revisions().wall_ms(revision).unwrap_or(0);
    if let Past::Without(number) = past {
        for revision in store.revisions().iter_from(number) {
            note_what_is_left(revision, &rest, number, &mut page.steps);
        }
    }
    Ok(page)
}

/// Notes in the sorted steps what their keys must be like if nothing has changed them after the revision
/// `number`. Call this for that one and for all later ones.
pub(crate) fn note_what_is_left(revision: &Revision, keys: &KeyRange, number: i64, steps: &mut [Step]) {
    for event in revision.all_events_in(keys) {
        if let Ok(at) = steps.binary_search_by(|step| step.key[..].cmp(event.node().key())) {
            steps[at].seen_revision = number;
            steps[at].seen_mod_revision =
                if event.revision == number { event.after.map_or(0, Node::mod_revision) } else { -1 };
        }
    }
}

/// Returns 0 for [`Past::Empty`].
fn revision_of(store: &Store, now: ClusterTime, past: Past) -> Result<i64, String> {
    let (revisions, earliest) = (store.revisions(), store.revisions().earliest_undoable());
    let revision = match past {
        Past::Empty => return Ok(0),
        Past::Revision(revision) | Past::Without(revision) if revision > store.revision() => {
            return Err(format!(
                "revision {revision} is in the future; the present one is {}",
                store.revision()
            ));
        }
        Past::Revision(revision) => Some(revision).filter(|revision| *revision >= earliest),
        Past::Without(revision) => (revision > earliest).then(|| revision - 1),
        Past::Time { wall_ms, cluster, at_least } => {
            let reading = |revision: &Revision| Reading {
                wall_ms: revision.origin.wall_ms,
                cluster_ms: revision.time.0,
            };
            let present = Reading { wall_ms: now_ms(), cluster_ms: now.0 };
            let moment =
                Moment::find(wall_ms, revisions.iter_from(earliest).map(|it| reading(it)).chain([present]));
            let is_earlier =
                |revision: &Revision| moment.includes(reading(revision)) || Some(revision.time) <= at_least;
            let last =
                revisions.iter_from(earliest).take_while(|it| is_earlier(it)).last().map(|it| it.number);
            let (is_known_earlier, last) = (last.is_some(), last.unwrap_or(earliest));
            match (revisions.wall_ms(last), cluster) {
                (Some(written), _) => (is_known_earlier || written <= wall_ms).then_some(last),
                (None, Some(time)) => revisions.at_time(time),
                (None, None) if revisions.get(last).is_none() => None,
                (None, None) => {
                    return Err(format!(
                        "the history has no times up to revision {last}. Name a revision; `quorate changes` lists them"
                    ));
                }
            }
        }
    };
    revision.ok_or_else(|| {
        let seconds = revisions.get(earliest + 1).map(|next| match next.origin.wall_ms {
            0 => now.0.saturating_sub(next.time.0) / 1000,
            written => now_ms().saturating_sub(written) / 1000,
        });
        let age = seconds.map_or("the present one".to_owned(), |seconds| format!("{seconds} s ago"));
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
        in_tree: !node.is_flat(),
        expiring_above: above
            .filter_map(|end| directories.get(&key[..end]).copied())
            .filter(|dir| dir.created_index <= node.created())
            .collect(),
    }
}
