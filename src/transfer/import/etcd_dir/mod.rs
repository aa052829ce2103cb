//! Reads the data directory of an etcd, without running it.
//!
//! A snapshot contains the v2 store as JSON ([`snapshot`]). The log contains all later requests
//! ([`wal`]). They are applied to a [`Store`] of ours ([`replay`]), which assigns the same indexes.
//!
//! etcd keeps its members and its version in the same tree as the keys of clients, and changes of them
//! increase the same index. So the store contains the whole tree, and the keys of clients are below
//! `/1`.
//!
//! Deadlines are wall-clock times in etcd. Here, a [`ClusterTime`] contains nanoseconds since 1970, so
//! that keys expire in exactly the same order. [`read`] converts them to remaining times.
//!
//! The data of the v3 API is in a separate [`Database`], but its requests are in the same log.

mod files;
mod members;
mod recovery;
mod replay;
mod snapshot;
mod users;
mod wal;

use super::error::ImportError;
use super::v3::Database;
use crate::auth::Auth;
use crate::storage::etcd_path;
use crate::store::{ClusterTime, Key, Parts, Store, StoreBuilder};
use crate::transfer::report;
use replay::{InOrderNames, Replay};
use snapshot::HISTORY;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use wal::{Ids, Log};

pub(super) use members::Membership;

/// The directory of the client's keys in etcd's store.
const KEYS: &[u8] = b"/1";

const NANOS_PER_MS: u64 = 1_000_000;

/// The content of a data directory.
pub(super) struct Directory {
    /// The keys of the v2 API.
    pub store: Store,
    /// The users and roles of the v2 API.
    pub auth: Auth,
    /// `None` for etcd 2. An error does not concern the v2 API.
    pub v3: Result<Option<Database>, ImportError>,
    /// Whether the cluster ran etcd 3.6 or later. The log counts too, because each member marks its
    /// database at a time of its own.
    pub is_v3_only: bool,
    /// Describes the end of the log, by which the directories of members are compared.
    pub log_end: String,
    /// The term and the index of the last entry.
    pub last: (u64, u64),
    /// The indexes of the entries of each term, since the last snapshot.
    pub terms: BTreeMap<u64, RangeInclusive<u64>>,
    /// The highest index that is known to be committed.
    pub committed: u64,
    pub ids: Ids,
    /// An error does not concern the keys.
    pub membership: Result<Membership, String>,
}

/// How to read a data directory.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReadOptions<'a> {
    pub wal_dir: Option<&'a Path>,
    pub allow_damaged_end: bool,
    /// How much memory the history of the v3 keys may need.
    pub history_bytes: usize,
    /// The memory of the member, if this process is going to load the keys.
    pub memory_bytes: Option<u64>,
    /// A snapshot that stands for the v3 data of an etcd that runs.
    pub snapshot: Option<&'a Path>,
}

/// Reads `dir`, which is a data directory or a backup by `etcdctl backup`.
///
/// The deadlines in the result are the remaining times in milliseconds when the etcd stopped. Leaders
/// write the time to the log twice per second while there are keys with a TTL. If it is missing, the
/// time of the last change of the log counts.
pub(super) fn read(
    dir: &Path,
    ReadOptions { wal_dir, allow_damaged_end, history_bytes, memory_bytes, snapshot }: ReadOptions,
    warnings: &mut Vec<String>,
) -> Result<Directory, ImportError> {
    // etcd 2.0.0 has no directory `member`.
    let member = Some(dir.join("member")).filter(|member| member.exists()).unwrap_or_else(|| dir.to_owned());
    let (snap, wal) =
        (etcd_path(&member, "snap"), wal_dir.map_or_else(|| etcd_path(&member, "wal"), Path::to_owned));
    let log_files = files::list(&wal, ".wal")?;
    let newest = log_files.last().ok_or_else(|| ImportError::NotEtcd(dir.to_owned()))?;
    let v3 = open_database(snapshot.unwrap_or(&etcd_path(&snap, "db")), history_bytes);
    // The log needs memory too, so check before it is read, and again with its keys.
    let database = v3.as_ref().ok().and_then(Option::as_ref);
    check_memory(database, memory_bytes)?;
    let applied = database.map_or(0, |database| database.applied);
    // If only v3 is used, the database is a snapshot, and the log is needed only after it.
    let base = if database.is_some_and(|database| database.is_v3_only) { applied } else { 0 };
    let (saved, log) = recovery::recover(&files::list(&snap, ".snap")?, &log_files, base, applied, warnings)?;
    // The log of a running etcd ends anywhere.
    if snapshot.is_none() {
        warnings.extend(recovery::check_end(&log, allow_damaged_end)?);
    }

    let damaged = |reason| ImportError::damaged(dir, reason);
    let mut replay = Replay::run(saved.store.clone(), &log.entries, InOrderNames::Padded).map_err(damaged)?;
    if matches!(v3, Ok(None))
        && (replay.has_version("2.0.") || replay.has_version("2.1."))
        && replay.in_order > 0
    {
        replay = Replay::run(saved.store, &log.entries, InOrderNames::Plain).map_err(damaged)?;
        warnings.push(
            "the cluster ran etcd 2.0 or 2.1, whose in-order keys (POST) have no leading zeros. New ones will sort \
             before them"
                .to_owned(),
        );
    }
    let stopped = replay.time.map_or_else(|| newest.modified(), Ok)?;
    let store = client_keys(&replay.store, stopped).map_err(damaged)?;
    if saved.position.index > 0 {
        warnings.extend(report::replaced_bytes(&store));
        let lost = saved.lost.iter().filter_map(|path| path.as_bytes().strip_prefix(KEYS));
        warnings.extend(report::list(
            "keys that are lost, because etcd's snapshot gives another key the same name",
            lost,
        ));
    }
    let v3 = match v3 {
        found if snapshot.is_some() => found,
        Ok(found) if found.is_some() || !replay.has_version("2.") => {
            catch_up(found, &snap, &log, history_bytes).map(Some)
        }
        other => other,
    };
    let database = v3.as_ref().ok().and_then(Option::as_ref);
    check_memory(database, memory_bytes)?;
    let committed = log.committed.max(database.map_or(0, |database| database.applied)).min(log.last().index);
    Ok(Directory {
        committed,
        is_v3_only: replay.is_v3_only || database.is_some_and(|database| database.is_v3_only),
        membership: members::at_end(&replay.store, database, &log.entries, committed),
        last: (log.last().term, log.last().index),
        terms: log.terms(),
        ids: log.ids,
        store,
        auth: users::read(&replay.store).map_err(damaged)?,
        v3,
        log_end: describe_end(&log),
    })
}

/// Refuses keys for which the kernel would end this process without a message.
fn check_memory(database: Option<&Database>, memory_bytes: Option<u64>) -> Result<(), ImportError> {
    match (database, memory_bytes) {
        (Some(database), Some(available)) => ImportError::check_memory(database.memory_bytes(), available),
        _ => Ok(()),
    }
}

/// Returns `None` if the file is missing or empty.
fn open_database(path: &Path, history_bytes: usize) -> Result<Option<Database>, ImportError> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(|error| ImportError::io(path, error))?,
    };
    if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return Err(ImportError::Running(path.to_owned()));
    }
    if file.metadata().is_ok_and(|metadata| metadata.len() == 0) {
        return Ok(None);
    }
    Database::read(file, history_bytes).map(Some).map_err(|error| ImportError::io(path, error))
}

/// Applies the entries that the database lacks. Like etcd, this needs no file while the log is complete.
fn catch_up(
    found: Option<Database>,
    snap: &Path,
    log: &Log,
    history_bytes: usize,
) -> Result<Database, ImportError> {
    let (path, since) = (snap.join("db"), log.since.index);
    let applied = found.as_ref().map_or(0, |database| database.applied);
    let mut database = if applied < since {
        let problem =
            if applied == 0 { "is missing or empty".into() } else { format!("ends with entry {applied}") };
        let reason = format!("it {problem}, but the log begins after entry {since}");
        // The member may have stopped before it renamed a database that the leader had sent.
        let received = open_database(&snap.join(format!("{since:016x}.snap.db")), history_bytes)?;
        received.ok_or_else(|| ImportError::damaged(&path, reason))?
    } else {
        found.map_or_else(Database::empty, Ok).map_err(|error| ImportError::io(&path, error))?
    };
    log.entries
        .iter()
        .try_for_each(|entry| database.apply(entry))
        .map_err(|error| ImportError::io(&path, error))?;
    Ok(database)
}

fn describe_end(log: &Log) -> String {
    let last = log.last();
    let uncertain = log.entries.iter().filter(|entry| entry.index > log.committed).count();
    format!(
        "The log ends in term {} with entry {}. Imported entries that are not known to be committed: {uncertain}.\n\
         Of several members, use the one with the highest term, and then with the highest entry.",
        last.term, last.index
    )
}

/// Copies the client's keys, with the deadlines relative to the time `now`.
fn client_keys(store: &Store, now: ClusterTime) -> Result<Store, String> {
    let mut keys = StoreBuilder::new(HISTORY, store.index(), 0, store.index().saturating_add(1));
    for node in store.descendants(&Key::parse(KEYS)) {
        let remaining = |deadline: ClusterTime| deadline.0.saturating_sub(now.0).div_ceil(NANOS_PER_MS);
        keys.add_node(node.derive(Parts {
            key: &node.key()[KEYS.len()..],
            deadline: node.deadline().map(remaining).map(ClusterTime),
            ..node.parts()
        }))?;
    }
    keys.build()
}

#[cfg(test)]
mod tests;
