//! Merges the v3 keys of an etcd with its v2 keys, and converts them to the records of a backup.
//!
//! v3 keys keep their revisions, and get new indexes after those of the v2 keys. v2 keys keep their
//! indexes, and get the revision after that of the etcd. Values are read when their record is due, and
//! the layout shrinks meanwhile, so a restore needs little more memory than the store that it builds.

use super::database::Database;
use super::history::PastChange;
use super::location::Location;
use super::rights::Api;
use crate::auth::Auth;
use crate::proto::etcd::Lease;
use crate::proto::state::record::Body;
use crate::proto::state::{self, Changes, Head, KeyChange, Leases, Page, Record, V3};
use crate::replica::{COMMAND_VERSION, auth_record};
use crate::store::v3::{is_reserved, tree_key};
use crate::store::{Key, Node, Store};
use crate::transfer::bolt::Reader;
use crate::transfer::report::list;
use crate::transfer::snapshot::{LEASE_TTL_MAX, OWN_BUCKET};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{io, iter};

/// Size at which a record is complete, in bytes.
const RECORD_BYTES: usize = 32 << 10;

/// The records of a backup, without the `Tail`.
pub(in crate::transfer::import) type Converted = Box<dyn Iterator<Item = io::Result<Record>> + Send>;

/// Where a node comes from.
enum Origin {
    V2(Node),
    /// A directory above v3 keys.
    Parent,
    V3 {
        lease: i64,
        location: Location,
    },
}

/// The nodes of the v2 tree, and the keys that only v3 will see.
struct Layout {
    tree: BTreeMap<Key, Origin>,
    flat: BTreeMap<Bytes, Origin>,
    /// The keys that both APIs have.
    conflicts: Vec<Bytes>,
}

impl Layout {
    /// Adds a v3 key. `/a/b` must come before `/a`, which then becomes flat.
    fn add(&mut self, name: Bytes, origin: Origin, prefer: Option<Api>) {
        if is_reserved(&name) {
            self.flat.insert(name, origin);
            return;
        }
        let is_v2_file = |key: &Key| matches!(self.tree.get(key), Some(Origin::V2(node)) if !node.is_dir());
        if let Some(key) = Key::from_clean(name.clone()).filter(is_v2_file) {
            self.conflicts.push(name.clone());
            if prefer != Some(Api::V3) {
                return;
            }
            self.tree.remove(&key);
        }
        let Some(key) = tree_key(name.clone()).filter(|key| self.has_room_for(key)) else {
            self.flat.insert(name, origin);
            return;
        };
        for parent in parents(&key) {
            self.tree.entry(parent).or_insert(Origin::Parent);
        }
        self.tree.insert(key, origin);
    }

    /// A directory with a TTL has no room, because the key would expire with it.
    fn has_room_for(&self, key: &Key) -> bool {
        !self.tree.contains_key(key)
            && parents(key).all(|parent| match self.tree.get(&parent) {
                None | Some(Origin::Parent) => true,
                Some(Origin::V2(node)) => node.is_dir() && node.deadline().is_none(),
                Some(Origin::V3 { .. }) => false,
            })
    }
}

fn parents(key: &Key) -> impl Iterator<Item = Key> {
    iter::successors(key.parent(), Key::parent).filter(|parent| !parent.is_root())
}

/// Fails if a key is in both stores, unless `prefer` decides. The deadlines of `v2` are remaining times.
pub(in crate::transfer::import) fn convert(
    mut database: Database,
    v2: &Store,
    auth: &Auth,
    prefer: Option<Api>,
    warnings: &mut Vec<String>,
) -> Result<Converted, String> {
    database.leases.remove(&0);
    let Layout { tree, flat, conflicts } = lay_out(&mut database, v2, prefer, warnings);
    match (list("keys that exist in both APIs", conflicts.iter().rev()), prefer) {
        (Some(both), None) => {
            return Err(format!("{both}. Choose their values with --prefer v2 or --prefer v3"));
        }
        (Some(both), Some(api)) => warnings.push(format!("{both}. Only their values of {api} are imported")),
        (None, _) => {}
    }
    if database.file.has_bucket(OWN_BUCKET).unwrap_or(false) {
        let text = "this etcd was restored from a snapshot of Quorate. What only the v2 API had then is not imported";
        warnings.push(text.to_owned());
    }
    let has_v2_keys = tree.values().any(|origin| matches!(origin, Origin::V2(node) if node.is_pair()));
    let revision = database.revision.cast_signed() + i64::from(has_v2_keys);
    let mut history = std::mem::take(&mut database.history);
    let mut v3 = V3 { revision, compacted: revision, oldest: revision, used: true };
    if history.bytes_max > 0 {
        for (key, _) in tree.iter().filter(|(_, origin)| matches!(origin, Origin::V2(node) if node.is_pair()))
        {
            history.add(revision.unsigned_abs(), key.as_bytes(), None, false);
        }
        v3.oldest = history.finish(database.compacted, revision.unsigned_abs()).cast_signed();
        v3.compacted = if database.compacted == 0 { -1 } else { database.compacted.cast_signed() };
    }
    let head = Head {
        store_index: v2.index()
            + tree.values().filter(|origin| !matches!(origin, Origin::V2(_))).count() as u64,
        auth: (auth.revision > 0).then(|| auth_record(auth)),
        command_version: COMMAND_VERSION,
        v3: Some(v3),
        ..Head::default()
    };
    let leases = database.leases.into_values().map(|lease| Ok(lease_record(lease)));
    let (file, mut index) = (Arc::new(database.file), v2.index());
    let file_of_changes = Arc::clone(&file);
    let changes =
        history.changes.into_iter().rev().map(move |change| change_record(change, &file_of_changes));
    let same_file = Arc::clone(&file);
    let tree = tree.into_iter().map(move |(key, origin)| {
        index += u64::from(!matches!(origin, Origin::V2(_)));
        origin.into_node(key.to_bytes(), index, revision, &file)
    });
    let flat = flat.into_iter().map(move |(key, origin)| origin.into_node(key, 0, revision, &same_file));
    Ok(Box::new(
        iter::once(Ok(Record { body: Some(Body::Head(head)) }))
            .chain(records(leases, |leases| Body::Leases(Leases { leases })))
            .chain(records(tree, |nodes| Body::Page(Page { nodes })))
            .chain(records(flat, |nodes| Body::Flat(Page { nodes })))
            .chain(records(changes, |changes| Body::Changes(Changes { changes }))),
    ))
}

/// Takes the keys out of the database.
fn lay_out(database: &mut Database, v2: &Store, prefer: Option<Api>, warnings: &mut Vec<String>) -> Layout {
    let tree = v2.nodes_after(&Key::root()).map(|node| (node.to_key(), Origin::V2(node.clone()))).collect();
    let mut layout = Layout { tree, flat: BTreeMap::new(), conflicts: Vec::new() };
    let mut orphans = Vec::new();
    while let Some((name, (mut lease, location))) = database.keys.pop_last() {
        let name = Bytes::from(name);
        if lease != 0 && !database.leases.contains_key(&lease) {
            orphans.push(name.clone());
            lease = 0;
        }
        layout.add(name, Origin::V3 { lease, location }, prefer);
    }
    warnings.extend(list("keys whose lease is missing, so that they never expire", orphans));
    layout
}

impl Origin {
    /// A v3 key gets `index`, and a v2 key `revision`.
    fn into_node(self, key: Bytes, index: u64, revision: i64, file: &Reader) -> io::Result<state::Node> {
        let new = state::Node {
            key,
            created_index: index,
            modified_index: index,
            by_v3: true,
            ..state::Node::default()
        };
        Ok(match self {
            Self::Parent => state::Node { directory: true, ..new },
            Self::V3 { lease, location } => {
                let found = location.load(file)?;
                state::Node {
                    value: found.value,
                    create_revision: found.create_revision.cast_signed(),
                    mod_revision: found.mod_revision.cast_signed(),
                    version: found.version.cast_signed(),
                    lease,
                    ..new
                }
            }
            Self::V2(node) => {
                let (revision, version) = if node.is_pair() { (revision, 1) } else { (0, 0) };
                state::Node {
                    value: node.to_value(),
                    directory: node.is_dir(),
                    deadline_plus_one: node.deadline().map_or(0, |deadline| deadline.0.saturating_add(1)),
                    created_index: node.created(),
                    modified_index: node.modified(),
                    create_revision: revision,
                    mod_revision: revision,
                    version,
                    by_v3: false,
                    ..new
                }
            }
        })
    }
}

fn change_record(change: PastChange, file: &Reader) -> io::Result<KeyChange> {
    let old = change.before.as_ref().map(|location| location.load(file)).transpose()?.unwrap_or_default();
    let before = state::Node {
        key: change.key.into(),
        value: old.value,
        // No client sees the version before a deletion at the compacted revision, which is not known.
        create_revision: old.create_revision.cast_signed().max(1),
        mod_revision: old.mod_revision.cast_signed().max(1),
        version: old.version.cast_signed().max(1),
        lease: old.lease,
        by_v3: true,
        ..state::Node::default()
    };
    let created = change.before.is_none() && !change.is_deletion;
    Ok(KeyChange {
        revision: change.revision.cast_signed(),
        before: Some(before),
        created,
        ..KeyChange::default()
    })
}

/// A lease begins again with its whole TTL, because the file does not say when it was last renewed.
fn lease_record(lease: Lease) -> state::Lease {
    let ttl = lease.ttl.clamp(1, LEASE_TTL_MAX);
    state::Lease { id: lease.id, ttl, deadline_ms: ttl.unsigned_abs() * 1000, ..state::Lease::default() }
}

/// Groups items into records.
fn records<T: Message>(
    mut items: impl Iterator<Item = io::Result<T>>,
    body: fn(Vec<T>) -> Body,
) -> impl Iterator<Item = io::Result<Record>> {
    let mut next = move || {
        let (mut group, mut bytes) = (Vec::new(), 0);
        while bytes < RECORD_BYTES
            && let Some(item) = items.next().transpose()?
        {
            bytes += item.encoded_len();
            group.push(item);
        }
        Ok((!group.is_empty()).then(|| Record { body: Some(body(group)) }))
    };
    iter::from_fn(move || next().transpose())
}
