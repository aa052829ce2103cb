//! Describes and defragments a bbolt file of etcd: a snapshot, or `member/snap/db`.

use super::bolt::{Reader, Writer, invalid};
use super::progress::Progress;
use crate::proto::etcd::KeyValue;
use crate::storage::sync_parent;
use crate::system::file_lock::open_for_lock;
use crate::system::named_file::{self, Access};
use bytes::Buf as _;
use prost::Message as _;
use std::collections::{HashMap, HashSet};
use std::fs::{File, TryLockError};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, fchown};
use std::path::Path;
use std::time::{Duration, Instant};

const LOCK_INTERVAL: Duration = Duration::from_millis(50);

/// What `etcdutl snapshot status` prints.
#[derive(Debug, Default)]
pub(crate) struct Status {
    /// CRC-32C of all bucket names, keys and values.
    pub hash: u32,
    pub revision: u64,
    pub keys: usize,
    pub bytes: u64,
    /// The storage version; empty before etcd 3.6.
    pub version: String,
}

/// Reads the whole file. Waits at most `timeout` for an etcd that uses it.
pub(crate) fn status(path: &Path, timeout: Duration) -> io::Result<Status> {
    let file = Reader::new(open_shared(path, timeout)?)?;
    let version =
        String::from_utf8_lossy(&file.get("meta", "storageVersion")?.unwrap_or_default()).into_owned();
    let (mut status, mut keys) =
        (Status { bytes: file.size(), version, ..Status::default() }, HashSet::new());
    let mut progress = Progress::new("reading the file");
    for name in file.bucket_names()? {
        status.hash = crc32c::crc32c_append(status.hash, name.as_bytes());
        for pair in file.bucket(&name)? {
            let mut pair = pair?;
            progress.add(pair.key.len() + pair.value.len());
            status.hash = crc32c::crc32c_append(crc32c::crc32c_append(status.hash, &pair.key), &pair.value);
            if name != "key" {
                continue;
            }
            let damaged = || invalid(format!("the key at byte {} is invalid", pair.offset));
            status.revision = pair.key.try_get_u64().map_err(|_| damaged())?;
            let key = KeyValue::decode(pair.value).map_err(|_| damaged())?.key.to_vec();
            // `_` and the position within the revision follow, and a `t` for a deletion.
            if pair.key.get(9..) == Some(b"t") {
                keys.remove(&key);
            } else {
                keys.insert(key);
            }
        }
    }
    Ok(Status { keys: keys.len(), ..status })
}

/// What `etcdutl hashkv` prints.
#[derive(Debug)]
pub(crate) struct KeysHash {
    pub hash: u32,
    pub revision: i64,
    /// -1 if there was no compaction.
    pub compacted: i64,
}

/// Hashes the history of the keys up to a revision, or with 0 up to the last one, as etcd does.
pub(crate) fn hash_keys(path: &Path, until: i64, timeout: Duration) -> io::Result<KeysHash> {
    let file = Reader::new(open_shared(path, timeout)?)?;
    let revision_of = |mut bytes: &[u8]| bytes.try_get_i64().map_err(|_| invalid("a revision is invalid"));
    let noted = |name| file.get("meta", name)?.map_or(Ok(-1), |value| revision_of(&value));
    let compacted = noted("finishedCompactRev")?.max(noted("scheduledCompactRev")?);
    let is_deletion = |key: &[u8]| key.get(17..) == Some(b"t");
    let mut last = compacted.max(1);
    let mut places = HashMap::new();
    for pair in file.bucket("key")? {
        let pair = pair?;
        let revision = revision_of(&pair.key)?;
        last = last.max(revision);
        if until == 0 || revision <= until {
            let key = KeyValue::decode(pair.value).map_err(|_| invalid("a key is invalid"))?.key.to_vec();
            places.insert(key, (!is_deletion(&pair.key)).then_some(pair.offset));
        }
    }
    let revision = if until == 0 { last } else { until };
    if revision > last || (1..compacted).contains(&revision) {
        let why = if revision > last { "is a future revision" } else { "has been compacted" };
        return Err(io::Error::other(format!("mvcc: required revision {why}")));
    }
    // Of the compacted revisions, only the versions count that still exist.
    let living: HashSet<u64> = places.into_values().flatten().collect();
    let mut hash = crc32c::crc32c(b"key");
    for pair in file.bucket("key")? {
        let pair = pair?;
        let own = revision_of(&pair.key)?;
        let is_kept = own > compacted
            || living.contains(&pair.offset)
            || (living.is_empty() && !is_deletion(&pair.key));
        if own <= revision && is_kept {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, &pair.key), &pair.value);
        }
    }
    Ok(KeysHash { hash, revision, compacted })
}

/// Replaces the file atomically by one without free pages. Returns the old and the new size, in bytes.
pub(crate) fn defragment(path: &Path, timeout: Duration) -> io::Result<(u64, u64)> {
    let path = &path.canonicalize()?;
    let old = open_locked(|| open_for_lock(&File::options(), path), File::try_lock, timeout)?;
    let (before, old) = (old.metadata()?, Reader::new(old)?);
    // etcd removes a file with this prefix if a crash has left it.
    let new = tempfile::Builder::new().prefix("db.tmp.").tempfile_in(path.parent().unwrap_or(path))?;
    let mut file = new.as_file();
    file.seek(SeekFrom::Start(Writer::FIRST_OFFSET))?;
    let mut out = |page: Vec<u8>| file.write_all(&page);
    let mut writer = Writer::new(&mut out);
    for name in old.bucket_names()? {
        let mut failure = None;
        let pairs = old.bucket(&name)?.map_while(|pair| pair.map_err(|error| failure = Some(error)).ok());
        writer.bucket(&name, pairs.map(|pair| (pair.key.to_vec(), pair.value.to_vec())))?;
        failure.map_or(Ok(()), Err)?;
    }
    let (meta, size) = writer.finish()?;
    file.write_all_at(&meta, 0)?;
    fchown(file, Some(before.uid()), Some(before.gid()))?;
    file.set_permissions(before.permissions())?;
    file.sync_all()?;
    new.persist(path)?;
    sync_parent(path).map_err(io::Error::other)?;
    Ok((before.len(), size))
}

fn open_shared(path: &Path, timeout: Duration) -> io::Result<File> {
    open_locked(|| named_file::open(path, Access::Seek), File::try_lock_shared, timeout)
}

fn open_locked(
    open: impl Fn() -> io::Result<File>,
    lock: fn(&File) -> Result<(), TryLockError>,
    timeout: Duration,
) -> io::Result<File> {
    let started = Instant::now();
    loop {
        // A running etcd may replace the file, so each attempt opens it again.
        let file = open()?;
        match lock(&file) {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if started.elapsed() < timeout => std::thread::sleep(LOCK_INTERVAL),
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other("it is in use; stop the member first"));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}
