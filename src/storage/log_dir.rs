//! Finds the directory of the log.
//!
//! By default, it is `member/log`. With `-wal-dir`, it is `WAL-DIR/quorate-log-RANDOM`, and
//! `member/log` is a file with this path. So a member finds its log without the flag, never takes
//! the log of another data directory, and an older program fails instead of creating an empty log.

use std::path::{Path, PathBuf};

use super::error::{ADVICE_REJOIN, IoContext, StorageError};
use super::files;
use super::log_damage::log_files;

const PREFIX: &str = "quorate-log-";

/// The directory of a member's log. It may not exist yet.
pub(super) struct LogDir {
    pub path: PathBuf,
    /// Says that `-wal-dir` has no effect.
    pub warning: Option<String>,
    /// Whether `member/log` must be changed to refer to `path`.
    is_new: bool,
}

impl LogDir {
    /// Finds the log of the directory `member`, or chooses a place for it. Changes nothing.
    pub(super) fn find(member: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let default = member.join("log");
        let recorded = if default.is_file() { files::read_verified(&default, ADVICE_REJOIN)? } else { None };
        let recorded = recorded.map(|path| PathBuf::from(String::from_utf8_lossy(&path).into_owned()));
        let path = recorded.clone().unwrap_or(default);
        let Some(wal_dir) = wal_dir else { return Self::new(path, false) };
        let wal_dir = std::path::absolute(wal_dir).context("resolving", wal_dir)?;
        // The operator may have moved the log, or mounted its disk elsewhere.
        let named = recorded.and_then(|path| Some(wal_dir.join(path.file_name()?)));
        if let Some(named) = named.filter(|named| named.exists()) {
            let is_new = named != path;
            return Self::new(named, is_new);
        }
        if path.exists() || member.join("identity").exists() {
            let warning = format!(
                "-wal-dir has no effect, because this member already keeps its log in {}: remove the flag, or \
                 replace the member with a new one",
                path.display()
            );
            return Ok(Self { warning: Some(warning), ..Self::new(path, false)? });
        }
        check_unused(&wal_dir)?;
        Self::new(wal_dir.join(format!("{PREFIX}{:016x}", rand::random::<u64>())), true)
    }

    fn new(path: PathBuf, is_new: bool) -> Result<Self, StorageError> {
        // raft-engine takes the path as a string.
        if path.to_str().is_none() {
            return Err(StorageError::unusable(&path, "its path must be valid UTF-8; use another directory"));
        }
        Ok(Self { path, warning: None, is_new })
    }

    /// Saves the path durably in the directory `member`, and returns it.
    pub(super) fn record(self, member: &Path) -> Result<PathBuf, StorageError> {
        if self.is_new {
            files::write_atomically(&member.join("log"), self.path.to_string_lossy().as_bytes())?;
        }
        Ok(self.path)
    }
}

/// Fails if a new member finds a log in `wal_dir`. Its data directory is probably not mounted.
fn check_unused(wal_dir: &Path) -> Result<(), StorageError> {
    let names = files::names(wal_dir).unwrap_or_default();
    let Some(name) = names.iter().find(|name| name.starts_with(PREFIX)) else { return Ok(()) };
    let reason = "it is the log of another data directory; check -data-dir and -wal-dir, or delete this log if \
                  you have deleted its data directory";
    Err(StorageError::unusable(&wal_dir.join(name), reason))
}

/// Fails if a member has a checkpoint, but no log. It would forget its vote and its latest writes.
pub(super) fn check_exists(member: &Path, log: &Path) -> Result<(), StorageError> {
    let has_checkpoint = files::names(&member.join("state")).is_ok_and(|names| !names.is_empty());
    if !has_checkpoint || !member.join("identity").exists() || !log_files(log).is_empty() {
        return Ok(());
    }
    if let Err(error @ StorageError::Permission { .. }) = files::names(log) {
        return Err(error);
    }
    let reason = format!(
        "the log of this member is missing; mount its disk, or correct -wal-dir. If it is lost: {ADVICE_REJOIN}"
    );
    Err(StorageError::unusable(log, reason))
}
