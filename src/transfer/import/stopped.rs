//! Reads a stopped member of an etcd with its IDs, so that a member of ours can continue in its place.

use super::error::ImportError;
use super::etcd_dir::{self, Directory, Membership};
use super::v3;
use crate::storage::ETCD_DATABASE;
use crate::transfer::backup::Records;
use std::fs::{File, TryLockError};
use std::path::Path;

/// A member of an etcd, after all entries of its log.
pub(crate) struct StoppedEtcd {
    pub cluster_id: u64,
    pub member_id: u64,
    /// The term and the index of the last entry.
    pub last: (u64, u64),
    pub membership: Membership,
    /// No etcd can start while this file is open.
    pub lock: File,
}

/// Also returns the keys, leases and users. Fails if they need a choice of the operator.
pub(crate) fn read_stopped_etcd(
    data_dir: &Path,
    wal_dir: &Path,
    warnings: &mut Vec<String>,
) -> Result<(StoppedEtcd, Records), ImportError> {
    let path = data_dir.join(ETCD_DATABASE);
    let lock = File::open(&path).map_err(|error| ImportError::io(&path, error))?;
    lock.try_lock_shared().map_err(|error| match error {
        TryLockError::WouldBlock => ImportError::Running(path.clone()),
        TryLockError::Error(error) => ImportError::io(&path, error),
    })?;
    let Directory { store, auth, v3, ids, last, membership, .. } =
        etcd_dir::read(data_dir, Some(wal_dir), false, warnings)?;
    let database = v3?.ok_or_else(|| ImportError::damaged(&path, "it is empty"))?;
    if database.is_corrupt() {
        let text = "etcd has raised the alarm CORRUPT, so choose a member whose data is right";
        return Err(ImportError::Conflict(text.to_owned()));
    }
    if ids.member == 0 {
        return Err(ImportError::damaged(wal_dir, "it does not name its member"));
    }
    let membership = membership.map_err(|reason| ImportError::damaged(data_dir, reason))?;
    let auth = v3::choose_users((auth, &store), &database, None, warnings);
    let records = auth.and_then(|auth| v3::convert(database, &store, &auth, None, warnings));
    let records = v3::with_path(records.map_err(ImportError::Conflict)?, &path);
    Ok((StoppedEtcd { cluster_id: ids.cluster, member_id: ids.member, last, membership, lock }, records))
}
