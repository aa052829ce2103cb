//! Finds the directory of the log.
//!
//! By default, it is `member/log`. With `-wal-dir`, it is `WAL-DIR/quorate-log-RANDOM`, and
//! `member/log` is a file with this path. So a member finds its log without the flag, never takes
//! the log of another data directory, and an older program fails instead of creating an empty log.
//! After a zero byte, the file has the path of `member` itself, by which a copy is recognized.

use crate::text::setting::{Audience, Setting};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::error::{ADVICE_REJOIN, IoContext, StorageError};
use super::files;
use super::log_damage::log_files;

const PREFIX: &str = "quorate-log-";

/// Marks a log whose other files were moved aside.
const FORMER_PREFIX: &str = "former-";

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
    pub(super) fn find(
        member: &Path,
        wal_dir: Option<&Path>,
        audience: Audience,
    ) -> Result<Self, StorageError> {
        let Some((log, owner)) = read_reference(member)? else {
            return Self::choose(member, None, wal_dir, audience);
        };
        let found = Self::choose(member, Some(log), wal_dir, audience)?;
        if is_same(&owner, member) {
            return Ok(found);
        }
        if read_reference(&owner).ok().flatten().is_some_and(|(log, _)| is_same(&log, &found.path)) {
            let reason = format!(
                "it is a copy of {}, and would change its log; copy {} too, and set {} to the parent \
                 of that copy, or move the original data directory away",
                owner.display(),
                found.path.display(),
                audience.name(Setting::WalDir)
            );
            return Err(StorageError::unusable(member, reason));
        }
        Ok(Self { is_new: true, ..found })
    }

    fn choose(
        member: &Path,
        recorded: Option<PathBuf>,
        wal_dir: Option<&Path>,
        audience: Audience,
    ) -> Result<Self, StorageError> {
        let path = recorded.clone().unwrap_or_else(|| member.join("log"));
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
                "{} has no effect, because this member already keeps its log in {}: remove the {}, or replace the \
                 member with a new one",
                audience.name(Setting::WalDir),
                path.display(),
                audience.choose("flag", "setting")
            );
            return Ok(Self { warning: Some(warning), ..Self::new(path, false)? });
        }
        check_unused(&wal_dir, audience)?;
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
            let owner = fs::canonicalize(member).context("resolving", member)?;
            let reference = format!("{}\0{}", self.path.display(), owner.display());
            files::write_atomically(&member.join("log"), reference.as_bytes())?;
        }
        Ok(self.path)
    }
}

/// Renames a log in a `-wal-dir`, so that a new member accepts that directory. `member` is where the other
/// files have gone.
#[cfg(feature = "server")]
pub(super) fn retire(log: &Path, member: &Path) -> Result<(), StorageError> {
    let Some(name) = log.file_name().filter(|_| log.is_dir()) else { return Ok(()) };
    let retired = log.with_file_name(format!("{FORMER_PREFIX}{}", name.display()));
    fs::rename(log, &retired).context("renaming", log)?;
    files::sync_parent(&retired)?;
    LogDir::new(retired, true)?.record(member).map(drop)
}

/// Like `retire`, before the directory `member` moves. The reference changes first, so that this can be repeated
/// after a crash.
pub(super) fn retire_in_place(member: &Path) -> Result<(), StorageError> {
    let Some((log, _)) = read_reference(member)? else { return Ok(()) };
    let name = log.file_name().unwrap_or_default().to_string_lossy();
    let name = name.trim_start_matches(FORMER_PREFIX);
    let (active, retired) = (log.with_file_name(name), log.with_file_name(format!("{FORMER_PREFIX}{name}")));
    LogDir::new(retired.clone(), true)?.record(member)?;
    if active.is_dir() {
        fs::rename(&active, &retired).context("renaming", &active)?;
    }
    files::sync_parent(&retired)
}

/// Returns the paths in the file `member/log`: the log, and the directory for which it was written.
fn read_reference(member: &Path) -> Result<Option<(PathBuf, PathBuf)>, StorageError> {
    let file = member.join("log");
    let content = if file.is_file() { files::read_verified(&file, ADVICE_REJOIN)? } else { None };
    Ok(content.and_then(|content| {
        let text = String::from_utf8_lossy(&content);
        let (log, owner) = text.split_once('\0')?;
        Some((PathBuf::from(log), PathBuf::from(owner)))
    }))
}

/// Returns whether two paths lead to one directory, also through links and mounts.
fn is_same(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    id(one).is_some_and(|one| Some(one) == id(other))
}

/// Fails if a new member finds a log in `wal_dir`. Its data directory is probably not mounted.
fn check_unused(wal_dir: &Path, audience: Audience) -> Result<(), StorageError> {
    let names = files::names(wal_dir).unwrap_or_default();
    let Some(name) = names.iter().find(|name| name.starts_with(PREFIX)) else { return Ok(()) };
    let reason = format!(
        "it is the log of another data directory; check {} and {}, or delete this log if you have deleted its data \
         directory",
        audience.name(Setting::DataDir),
        audience.name(Setting::WalDir)
    );
    Err(StorageError::unusable(&wal_dir.join(name), reason))
}

/// Fails if a member has a checkpoint, but no log. It would forget its vote and its latest writes.
pub(super) fn check_exists(member: &Path, log: &Path, audience: Audience) -> Result<(), StorageError> {
    let has_checkpoint = files::names(&member.join("state")).is_ok_and(|names| !names.is_empty());
    if !has_checkpoint || !member.join("identity").exists() || !log_files(log).is_empty() {
        return Ok(());
    }
    if let Err(error @ StorageError::Permission { .. }) = files::names(log) {
        return Err(error);
    }
    let reason = format!(
        "the log of this member is missing; mount its disk, or correct {}. If it is lost: {ADVICE_REJOIN}",
        audience.name(Setting::WalDir)
    );
    Err(StorageError::unusable(log, reason))
}
