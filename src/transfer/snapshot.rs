//! Writes the state of a cluster in the format of `etcdctl snapshot save`: a bbolt file and its SHA-256.
//!
//! etcd's buckets contain what the v3 API can name, compacted at the present revision. A key with a TTL
//! of the v2 API gets a lease there, so that it also expires in an etcd.
//!
//! [`OWN_BUCKET`] contains the records of a backup, without the values that are in etcd's buckets. etcd
//! ignores it, and `quorate restore` recovers directories, indexes, TTLs and discovery tokens from it.

use super::backup::head_of;
use super::bolt::{Item, Writer};
use super::tokens::{self, Tokens};
use crate::auth::{Auth, Grant, ROOT};
use crate::member::{Handle, View};
use crate::proto::etcd::{KeyValue, Lease, Permission, Role, User, UserOptions};
use crate::proto::state::record::Body;
use crate::proto::state::{self, Head, Record};
use crate::replica::v3_head;
use crate::store::v3::is_reserved;
use crate::store::{ClusterTime, Key, Node, Store};
use bytes::Bytes;
use prost::Message as _;
use ring::digest::{Context, SHA256};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The keys of this bucket are the numbers of the records. Another format gets another name.
pub(super) const OWN_BUCKET: &str = "quorate";

/// Maximum size of a part, in bytes. gRPC clients limit the size of messages.
const PART_BYTES: usize = 64 << 10;

/// The longest TTL that etcd grants, in seconds.
pub(super) const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// Whether the value of a node is in etcd's bucket `key` instead of [`OWN_BUCKET`].
pub(super) fn is_shared(node: &state::Node) -> bool {
    !node.directory && !is_reserved(&node.key)
}

/// A part of the file. It is empty if the work has not produced any bytes.
#[derive(Debug, Default)]
pub(crate) struct SnapshotPart {
    pub bytes: Bytes,
    /// Number of bytes that follow, without the hash.
    pub remaining: u64,
}

/// One state in which v3 is on.
pub(crate) struct Snapshot {
    head: Head,
    store: Store,
    auth: Arc<Auth>,
}

/// The keys with their leases in the order of their revisions, and the leases in the order of their IDs.
struct Plan<'a> {
    keys: Vec<(&'a Node, i64)>,
    leases: BTreeMap<u64, Lease>,
}

impl Snapshot {
    pub(crate) fn new(view: &View, member: &Handle) -> Self {
        let head = Head { v3: v3_head(&view.store), ..head_of(view, member) };
        let auth = if head.auth.is_some() { Arc::clone(&view.summary.auth) } else { Arc::default() };
        Self { head, store: view.store.clone(), auth }
    }

    /// Passes the file to `send`. The last part is the hash.
    pub(crate) fn write(&self, send: &mut dyn FnMut(SnapshotPart) -> io::Result<()>) -> io::Result<()> {
        let root = Key::root();
        let plan = self.plan(&root);
        // The file begins with its size and its root. A first pass finds them, so no disk is needed.
        let (meta, mut remaining) = self.write_pages(&plan, &mut |_| send(SnapshotPart::default()))?;
        let mut hash = Context::new(&SHA256);
        let mut out = |pages: Vec<u8>| {
            let pages = Bytes::from(pages);
            pages.chunks(PART_BYTES).try_for_each(|part| {
                hash.update(part);
                remaining -= part.len() as u64;
                send(SnapshotPart { bytes: pages.slice_ref(part), remaining })
            })
        };
        out(meta)?;
        self.write_pages(&plan, &mut out)?;
        send(SnapshotPart { bytes: Bytes::copy_from_slice(hash.finish().as_ref()), remaining: 0 })
    }

    fn plan<'a>(&'a self, root: &'a Key) -> Plan<'a> {
        let store = &self.store;
        let seconds = |deadline: ClusterTime| {
            deadline.0.saturating_sub(self.head.time_ms).div_ceil(1000).cast_signed().clamp(1, LEASE_TTL_MAX)
        };
        let mut free_ids = (1..i64::MAX).filter(|id| store.lease(*id).is_none());
        let (mut by_ttl, mut keys) = (BTreeMap::new(), Vec::new());
        // The ancestors of the present node that expire, and this node if it does.
        let mut expiring: Vec<&Node> = Vec::new();
        for node in store.nodes_after(root) {
            expiring.retain(|dir| dir.path().contains(&node.path()));
            expiring.extend(node.deadline().map(|_| node));
            let lease = match expiring.iter().filter_map(|node| node.deadline()).min() {
                _ if !node.is_pair() => continue,
                Some(deadline) if node.lease() == 0 => {
                    *by_ttl.entry(seconds(deadline)).or_insert_with(|| free_ids.next().unwrap_or_default())
                }
                _ => node.lease(),
            };
            keys.push((node, lease));
        }
        keys.extend(store.flat_after(b"").map(|node| (node, node.lease())));
        keys.sort_by_cached_key(|(node, _)| node.mod_revision());
        // As in a snapshot of etcd, a lease begins again with its whole TTL.
        let leases = store.leases().map(|lease| (lease.ttl, lease.id)).chain(by_ttl);
        let leases = leases.map(|(ttl, id)| (id.cast_unsigned(), Lease { id, ttl })).collect();
        Plan { keys, leases }
    }

    fn write_pages(
        &self,
        plan: &Plan<'_>,
        out: &mut dyn FnMut(Vec<u8>) -> io::Result<()>,
    ) -> io::Result<(Vec<u8>, u64)> {
        let mut file = Writer::new(out);
        let auth = &self.auth;
        file.bucket("key", self.keys(plan))?;
        file.bucket(
            "lease",
            plan.leases.iter().map(|(id, lease)| (id.to_be_bytes().into(), lease.encode_to_vec())),
        )?;
        let compacted = revision_key(self.store.revision(), 0);
        file.bucket(
            "meta",
            ["finishedCompactRev", "scheduledCompactRev"].map(|key| (key.into(), compacted.clone())),
        )?;
        let enabled = ("authEnabled".into(), vec![u8::from(auth.enabled)]);
        file.bucket("auth", [enabled, ("authRevision".into(), auth.etcd_revision().to_be_bytes().into())])?;
        file.bucket("authUsers", users(auth))?;
        file.bucket("authRoles", roles(auth))?;
        for empty in ["alarm", "cluster", "members", "members_removed"] {
            file.bucket(empty, [])?;
        }
        let head = Record { body: Some(Body::Head(self.head.clone())) };
        let pages = tokens::pages(self.store.clone(), Tokens::of_download(auth.enabled));
        let records = std::iter::once(head).chain(pages.map(without_shared_values));
        let numbered = records
            .zip(0_u64..)
            .map(|(record, number)| (number.to_be_bytes().into(), record.encode_to_vec()));
        file.bucket(OWN_BUCKET, numbered)?;
        file.finish()
    }

    /// The items of the bucket `key`. They end with the deletions of the last revision, because a watch
    /// can begin there, and `etcdutl` takes the revision from the last item.
    fn keys(&self, plan: &Plan<'_>) -> impl Iterator<Item = Item> {
        let revision = self.store.revision();
        let puts = plan.keys.iter().map(|(node, lease)| {
            let pair = KeyValue {
                key: node.to_key().to_bytes(),
                create_revision: node.create_revision().cast_unsigned(),
                mod_revision: node.mod_revision().cast_unsigned(),
                version: node.version().cast_unsigned(),
                value: node.to_value(),
                lease: *lease,
            };
            (node.mod_revision(), pair)
        });
        let changed = self.store.revisions().get(revision).into_iter().flat_map(|last| last.all_events());
        let deleted =
            changed.filter(|event| event.after.is_none()).map(|event| event.node().to_key().to_bytes());
        let mut deleted: Vec<_> = deleted.filter(|key| self.store.pair(key).is_none()).collect();
        if deleted.is_empty() && plan.keys.last().map_or(1, |(node, _)| node.mod_revision()) < revision {
            // After a restore, no change has this revision. Deleting a missing key changes nothing.
            let mut missing = b"/_etcd".to_vec();
            while self.store.pair(&missing).is_some() {
                missing.push(b'/');
            }
            deleted.push(missing.into());
        }
        let deletions =
            deleted.into_iter().map(move |key| (revision, KeyValue { key, ..KeyValue::default() }));
        puts.chain(deletions).scan((0, 0), |last, (revision, pair)| {
            *last = (revision, if last.0 == revision { last.1 + 1 } else { 0 });
            let mut key = revision_key(revision, last.1);
            key.extend((pair.version == 0).then_some(b't'));
            Some((key, pair.encode_to_vec()))
        })
    }
}

fn revision_key(revision: i64, position: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &position.to_be_bytes()].concat()
}

fn without_shared_values(mut record: Record) -> Record {
    if let Some(Body::Page(page) | Body::Flat(page)) = &mut record.body {
        page.nodes.iter_mut().filter(|node| is_shared(node)).for_each(|node| node.value.clear());
    }
    record
}

/// etcd accepts no password for an argon2id hash.
fn users(auth: &Auth) -> impl Iterator<Item = Item> {
    auth.users.iter().map(|(name, user)| {
        let roles = auth.role_names(Some(name)).filter(|role| *role == ROOT || auth.roles.contains_key(role));
        let mut roles: Vec<String> = roles.map(str::to_owned).collect();
        roles.sort();
        roles.dedup();
        let options = Some(UserOptions { no_password: user.password.is_empty() });
        let user = User { name: name.clone(), password: user.password.clone(), roles, options };
        (name.clone().into(), user.encode_to_vec())
    })
}

fn roles(auth: &Auth) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let permission = |Grant { keys, read, write }| {
        let kind = (u32::from(read) + 2 * u32::from(write)).checked_sub(1)?;
        Some(Permission { kind, range_end: keys.range_end().to_vec().into(), key: keys.start.into() })
    };
    let roles = auth.roles.iter().map(|(name, role)| (name.as_str(), role.grants()));
    let item = |(name, grants): (&str, Vec<Grant>)| {
        let permissions = grants.into_iter().filter_map(permission).collect();
        (name.into(), Role { name: name.to_owned(), permissions }.encode_to_vec())
    };
    roles.chain(auth.enabled.then(|| (ROOT, Vec::new()))).map(item).collect()
}
