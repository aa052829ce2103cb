//! Keeps the files of a member whose cluster was recovered from another one.
//!
//! They move to `DATA-DIR/before-recovery-N/member`, so that this directory is a data directory itself. Only an
//! operator deletes it.

use super::data_dir::take_lock;
use super::error::{IoContext as _, StorageError};
use super::layout::{BEFORE_RECOVERY_PREFIX as PREFIX, recovery_number};
use super::{files, log_dir};
use std::path::{Path, PathBuf};

/// The data directories that were moved aside, newest first.
pub(crate) fn before_recoveries(data_dir: &Path) -> Vec<PathBuf> {
    numbers(data_dir).into_iter().rev().map(|number| data_dir.join(format!("{PREFIX}{number}"))).collect()
}

fn numbers(data_dir: &Path) -> Vec<u32> {
    let names = files::names(data_dir).unwrap_or_default();
    let mut numbers: Vec<u32> = names.iter().filter_map(|name| recovery_number(name)).collect();
    numbers.sort_unstable();
    numbers
}

/// Moves the files of the member aside, and returns their new data directory. After a crash, it can be repeated.
pub(crate) fn move_before_recovery(data_dir: &Path) -> Result<PathBuf, StorageError> {
    let member = data_dir.join("member");
    let _lock = take_lock(&member.join("lock"))?;
    log_dir::retire_in_place(&member)?;
    let number = numbers(data_dir).last().map_or(1, |last| last.saturating_add(1));
    let aside = data_dir.join(format!("{PREFIX}{number}"));
    files::create_dir(&aside)?;
    std::fs::rename(&member, aside.join("member")).context("renaming", &member)?;
    files::sync_dir(&aside)?;
    files::sync_dir(data_dir)?;
    Ok(aside)
}

/// Deletes the files of a member that has no data of users. The directory has all of them or none, also after a crash.
pub(crate) fn discard_member(data_dir: &Path) -> Result<(), StorageError> {
    let aside = move_before_recovery(data_dir)?;
    std::fs::remove_dir_all(&aside).context("removing", &aside)
}
