//! The newest state in the buckets of an etcd.

use super::history::History;
use super::location::{Location, decode};
use super::users::Users;
use crate::proto::etcd::{Alarm, KeyValue, Lease, Role, User};
use crate::store::NODE_BYTES;
use crate::store::v3::tree_key;
use crate::transfer::bolt::{Reader, Writer, invalid};
use crate::transfer::progress::Progress;
use crate::transfer::report;
use bytes::{Buf as _, Bytes};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write as _};

/// Length of a key in the bucket `key`: the revision, `_`, and the position within the revision.
/// A `t` follows if the key was deleted.
const REVISION_BYTES: usize = 17;

/// Revisions must remain an `int64`, also after the margin of a restore.
const REVISION_MAX: u64 = 1 << 62;

/// Keys, leases, users and roles of the v3 API.
#[derive(Debug)]
pub(in crate::transfer::import) struct Database {
    pub(super) file: Reader,
    /// The last log entry that the file contains.
    pub applied: u64,
    /// Whether etcd 3.6 or later has written it. These versions have no v2 keys.
    pub is_v3_only: bool,
    pub revision: u64,
    pub compacted: u64,
    pub(super) history: History,
    /// The log has a request that some versions of etcd deny, and others apply.
    pub is_doubtful: bool,
    /// The lease and the location of each key.
    pub(super) keys: BTreeMap<Box<[u8]>, (i64, Location)>,
    pub(super) leases: BTreeMap<i64, Lease>,
    pub(super) users: Users,
    /// Kinds of alarms, and the members that have raised them.
    pub(super) alarms: BTreeSet<(u32, u64)>,
}

impl Database {
    /// Reads the whole file once. Remembers the newest changes that fit into `history_bytes`.
    pub(in crate::transfer::import) fn read(file: File, history_bytes: usize) -> io::Result<Self> {
        let file = Reader::new(file)?;
        let compacted =
            number(&file, "meta", "finishedCompactRev")?.max(number(&file, "meta", "scheduledCompactRev")?);
        let alarm = |key| decode(key).map(|Alarm { member, kind }| (kind, member));
        let mut database = Self {
            applied: number(&file, "meta", "consistent_index")?,
            is_v3_only: file.get("meta", "storageVersion")?.is_some(),
            revision: compacted.max(1),
            compacted,
            history: History::new(history_bytes),
            is_doubtful: false,
            keys: BTreeMap::new(),
            leases: values(&file, "lease", |lease: &Lease| lease.id)?,
            users: Users {
                enabled: file.get("auth", "authEnabled")?.is_some_and(|value| *value == [1]),
                revision: number(&file, "auth", "authRevision")?.max(1),
                by_name: values(&file, "authUsers", |user: &User| user.name.clone())?,
                roles: values(&file, "authRoles", |role: &Role| role.name.clone())?,
            },
            alarms: file.bucket("alarm")?.map(|pair| alarm(pair?.key)).collect::<io::Result<_>>()?,
            file,
        };
        database.find_keys()?;
        Ok(database)
    }

    /// The database of a member that has not applied anything.
    pub(in crate::transfer::import) fn empty() -> io::Result<Self> {
        let mut pages = Vec::new();
        let mut out = |page: Vec<u8>| {
            pages.extend(page);
            Ok(())
        };
        let (meta, _) = Writer::new(&mut out).finish()?;
        let mut file = tempfile::tempfile()?;
        file.write_all(&[meta, pages].concat())?;
        Self::read(file, 0)
    }

    fn find_keys(&mut self) -> io::Result<()> {
        let mut progress = Progress::new("reading the v3 keys");
        for pair in self.file.bucket("key")? {
            let pair = pair?;
            progress.add(pair.value.len());
            let damaged = || invalid(format!("the key at byte {} has an invalid revision", pair.offset));
            let (mut revision, mark) = pair.key.split_at_checked(REVISION_BYTES).ok_or_else(damaged)?;
            let revision = revision.get_u64();
            let location = Location::File { offset: pair.offset, length: pair.value.len() as u32 };
            let found: KeyValue = decode(pair.value.clone())?;
            let is_valid = found.mod_revision == revision
                && (1..=revision).contains(&found.create_revision)
                && (1..REVISION_MAX).contains(&found.version)
                && !found.key.is_empty();
            let before = match mark {
                _ if revision > REVISION_MAX => return Err(damaged()),
                // `etcdutl snapshot restore --bump-revision` writes a revision without a key.
                _ if pair.value.is_empty() => None,
                b"t" => self.keys.remove(&*found.key),
                b"" if is_valid => self.keys.insert(found.key[..].into(), (found.lease, location)),
                _ => return Err(damaged()),
            };
            if revision >= self.compacted && !pair.value.is_empty() {
                self.history.add(revision, &found.key, before, !mark.is_empty());
            }
            self.revision = self.revision.max(revision);
        }
        Ok(())
    }

    /// An estimate of the memory that a member needs for the present keys, in bytes.
    pub(in crate::transfer::import) fn memory_bytes(&self) -> u64 {
        let mut bytes = 0;
        let mut previous: &[u8] = b"/";
        for (key, (_, location)) in &self.keys {
            bytes += location.len() as u64 + NODE_BYTES;
            if tree_key(Bytes::copy_from_slice(key)).is_some() {
                bytes += new_directory_bytes(previous, key);
                previous = key;
            }
        }
        bytes
    }

    /// The keys and values of a small bucket.
    pub(in crate::transfer::import) fn items(&self, bucket: &str) -> io::Result<Vec<(String, Bytes)>> {
        let pairs = self.file.bucket(bucket)?;
        pairs
            .map(|pair| pair.map(|pair| (String::from_utf8_lossy(&pair.key).into_owned(), pair.value)))
            .collect()
    }

    /// Counts and names the contents. Returns `None` if there are none.
    pub(in crate::transfer::import) fn describe(&self) -> Option<String> {
        let parts = [
            report::list("keys", self.keys.keys()),
            report::list("leases", self.leases.keys().map(|id| format!("{id:x}"))),
            report::list("users", self.users.by_name.keys()),
            report::list("roles", self.users.roles.keys()),
        ];
        parts.into_iter().flatten().reduce(|text, part| format!("{text}; {part}"))
    }
}

/// The memory for the directories above a path that are not above the previous one.
/// The store counts the whole path of each.
fn new_directory_bytes(previous: &[u8], path: &[u8]) -> u64 {
    let shared = previous.iter().zip(path).take_while(|(one, other)| one == other).count();
    (shared..path.len()).filter(|at| path[*at] == b'/').map(|length| length as u64 + NODE_BYTES).sum()
}

/// Reads the number with which a value begins; 0 if the key is missing.
fn number(file: &Reader, bucket: &str, key: &str) -> io::Result<u64> {
    let Some(mut value) = file.get(bucket, key)? else { return Ok(0) };
    let number = value.try_get_u64().ok().filter(|number| *number <= REVISION_MAX);
    number.ok_or_else(|| invalid(format!("its {key} is invalid")))
}

fn values<K: Ord, T: Message + Default>(
    file: &Reader,
    bucket: &str,
    key: fn(&T) -> K,
) -> io::Result<BTreeMap<K, T>> {
    file.bucket(bucket)?.map(|pair| decode(pair?.value).map(|value| (key(&value), value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_includes_each_directory_once() {
        for (keys, nodes, directories) in [
            ("/a /b", 2, ""),
            ("/a/b/c /a/b/d", 4, "/a /a/b"),
            ("/a/b /ab/c", 4, "/a /ab"),
            ("a/b/c", 1, ""),
            ("/a//b /a/c", 3, "/a"),
        ] {
            let mut database = Database::empty().unwrap();
            for key in keys.split(' ') {
                database.keys.insert(key.as_bytes().into(), (0, Location::File { offset: 0, length: 0 }));
            }
            let paths: usize = directories.split(' ').map(str::len).sum();
            assert_eq!(database.memory_bytes(), nodes * NODE_BYTES + paths as u64, "{keys}");
        }
    }
}
