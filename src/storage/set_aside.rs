//! Moves the files of an etcd that was taken over, and moves them back. Their bytes never change.
//!
//! A job that copies `member/snap/db` would otherwise save the day of the swap for ever. A file takes the
//! place of `member/snap`, so that etcd cannot start empty even without the fence. Each step can be
//! repeated after a crash.

use super::data_dir::DataDir;
use super::error::{IoContext as _, StorageError};
use super::identity::Identity;
use super::layout::{ASIDE_SUFFIX, RETIRED_PREFIX, etcd_path, has_etcd_log};
use super::{fence, files};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Name of the note with the last answer of a member in the election of a takeover.
pub(crate) const TAKEOVER_NOTE: &str = "etcd-takeover";

const PLACEHOLDER: &str = "\
This is a data directory of Quorate. This file keeps etcd from starting empty in it.
There is no database of etcd to copy.
Use `etcdctl snapshot save` for backups.
";

fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    std::fs::rename(from, to).context("renaming", from)?;
    files::sync_parent(to)
}

/// Writes the file `member/snap`. Members that never ran etcd need it too, because a rollback
/// starts etcd on all machines.
pub(crate) fn keep_etcd_out(data_dir: &Path) -> Result<(), StorageError> {
    let snap = data_dir.join("member/snap");
    if snap.exists() { Ok(()) } else { files::write_atomically(&snap, PLACEHOLDER.as_bytes()) }
}

/// Moves nothing unless a fence shows that the files are outdated. The member must have its identity.
pub(crate) fn set_etcd_aside(data_dir: &Path, dir: &DataDir) -> Result<(), StorageError> {
    if !fence::is_fenced(data_dir) {
        return keep_etcd_out(data_dir);
    }
    let set_aside = |path: &Path| rename(path, &files::with_suffix(path, ASIDE_SUFFIX));
    let [wal, snap, database] =
        ["member/wal", "member/snap", fence::ETCD_DATABASE].map(|name| data_dir.join(name));
    let has_own_log = dir.log_path().file_name().is_some_and(|name| wal.join(name).exists());
    // A mount point cannot move. The placeholder is written only if the log is gone, or is ours.
    let is_wal_done = has_own_log || !wal.is_dir() || set_aside(&wal).is_ok();
    let is_snap_done = is_wal_done && (!snap.is_dir() || set_aside(&snap).is_ok());
    if !is_snap_done && database.exists() {
        set_aside(&database)?;
    }
    if is_snap_done {
        keep_etcd_out(data_dir)?;
    }
    Ok(())
}

/// The incarnations that this member had in swaps that [`bring_etcd_back`] has undone, as far as the operator
/// has kept their files.
pub(crate) fn retired_incarnations(data_dir: &Path) -> BTreeSet<u64> {
    let entries = data_dir.read_dir().into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(RETIRED_PREFIX))
        .filter_map(|entry| Identity::read(&entry.path().join("member/identity")).ok().flatten())
        .map(|identity| identity.incarnation)
        .collect()
}

/// Lets etcd start again with the data that it had at the swap. Returns where the files of the member are now.
pub(crate) fn bring_etcd_back(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    dir: &DataDir,
) -> Result<PathBuf, StorageError> {
    let member = data_dir.join("member");
    let snap = member.join("snap");
    let has_log = wal_dir.is_some_and(has_etcd_log) || has_etcd_log(&etcd_path(&member, "wal"));
    if !has_log || !etcd_path(&etcd_path(&member, "snap"), "db").is_file() {
        return Err(StorageError::unusable(
            &member,
            "the files of etcd are missing; check --wal-dir, or restore a snapshot with etcdutl",
        ));
    }
    let mut places = (1..u32::MAX).map(|number| data_dir.join(format!("{RETIRED_PREFIX}{number}")));
    let aside = places.find(|place| !place.exists()).expect("there are fewer files");
    files::create_dir(&aside.join("member"))?;
    if snap.is_file() {
        files::remove(&snap)?;
    }
    for (parent, name) in [(&member, "snap"), (&member, "wal"), (&snap, "db")] {
        let moved = etcd_path(parent, name);
        if moved != parent.join(name) {
            rename(&moved, &parent.join(name))?;
        }
    }
    for name in ["identity", "state", "clock", "notes", "log", "lock"] {
        if member.join(name).exists() {
            rename(&member.join(name), &aside.join("member").join(name))?;
        }
    }
    super::log_dir::retire(&dir.log_path(), &aside.join("member"))?;
    files::remove(&data_dir.join(fence::NAME))?;
    files::sync_dir(data_dir)?;
    Ok(aside)
}
