//! Reads a stopped member of an etcd with its IDs, so that a member of ours can continue in its place.

use super::error::ImportError;
use super::etcd_dir::{self, Directory, Membership, ReadOptions};
use super::v3;
use crate::auth::Auth;
use crate::proto::state::Record;
use crate::storage::ETCD_DATABASE;
use crate::store::{HistoryLimits, Key, Node, Store};
use crate::transfer::backup::BackupError;
use crate::transfer::report;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::ops::RangeInclusive;
use std::path::Path;

/// A member of an etcd, after all entries of its log.
pub(crate) struct StoppedEtcd {
    pub cluster_id: u64,
    pub member_id: u64,
    /// The term and the index of the last entry.
    pub last: (u64, u64),
    /// The indexes of the entries of each term, since the last snapshot.
    pub terms: BTreeMap<u64, RangeInclusive<u64>>,
    /// The highest index that is known to be committed.
    pub committed: u64,
    /// The present revision, and the oldest one that etcd has.
    pub revision: i64,
    pub oldest_revision: i64,
    /// See [`ImportError::Doubtful`].
    pub is_doubtful: bool,
    pub membership: Membership,
    /// No etcd can start while this file is open.
    pub lock: File,
}

/// Also returns the keys, leases and users. Fails if they need a choice of the operator.
pub(crate) fn read_stopped_etcd(
    data_dir: &Path,
    options: ReadOptions,
    serves_v2: bool,
    warnings: &mut Vec<String>,
) -> Result<(StoppedEtcd, impl Iterator<Item = Result<Record, BackupError>> + Send + use<>), ImportError> {
    let path = options.snapshot.map_or_else(|| data_dir.join(ETCD_DATABASE), Path::to_owned);
    let lock = File::open(&path).map_err(|error| ImportError::io(&path, error))?;
    lock.try_lock_shared().map_err(|error| match error {
        TryLockError::WouldBlock => ImportError::Running(path.clone()),
        TryLockError::Error(error) => ImportError::io(&path, error),
    })?;
    let Directory { mut store, mut auth, v3, is_v3_only, ids, last, terms, committed, membership, .. } =
        etcd_dir::read(data_dir, options, warnings)?;
    let database = v3?.ok_or_else(|| ImportError::damaged(&path, "it is empty"))?;
    if database.is_corrupt() {
        let text = "etcd has raised the alarm CORRUPT, so choose a member whose data is right";
        return Err(ImportError::Conflict(text.to_owned()));
    }
    let root = Key::root();
    let what = if serves_v2 {
        "keys of the v2 API that clients of v3 will see too. If nothing uses them, set --enable-v2=false"
    } else {
        "keys of the v2 API that are left out, because of --enable-v2=false"
    };
    warnings
        .extend(report::list(what, store.nodes_after(&root).filter(|node| node.is_pair()).map(Node::key)));
    // Since etcd 3.6, the index of the v2 store means nothing, and differs between the members.
    if !serves_v2 || (is_v3_only && store.node_count() == 0) {
        store = Store::new(HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 });
    }
    if !serves_v2 {
        auth = Auth::default();
    }
    if ids.member == 0 {
        return Err(ImportError::damaged(data_dir, "its log does not name its member"));
    }
    let membership = membership.map_err(|reason| ImportError::damaged(data_dir, reason))?;
    let etcd = StoppedEtcd {
        cluster_id: ids.cluster,
        member_id: ids.member,
        last,
        terms,
        committed,
        revision: database.revision.cast_signed(),
        oldest_revision: database.compacted.cast_signed().max(1),
        is_doubtful: database.is_doubtful,
        membership,
        lock,
    };
    let auth = v3::choose_users((auth, &store), &database, None, warnings);
    let records = auth.and_then(|auth| v3::convert(database, &store, &auth, None, warnings));
    let records = records
        .map_err(ImportError::Conflict)?
        .map(move |record| record.map_err(|error| BackupError::reading(&path, error)));
    Ok((etcd, records))
}
