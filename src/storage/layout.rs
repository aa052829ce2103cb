//! Decides whether a member can use a directory, without changing it.
//!
//! Unrelated files only cause a warning. Data of an etcd or of a member in the wrong place is
//! refused, because the member would start empty, and its clients would not find their keys.

use crate::text::setting::{Audience, Setting};
use std::path::{Path, PathBuf};

use super::error::StorageError;
use super::identity::Identity;
use super::log_damage::files_with_suffix;
use super::log_dir::{self, LogDir};
use super::{access, fence, files};

/// The name of the backup in the directory that `etcdctl backup` writes. That can become a data directory.
pub(crate) const BACKUP_NAME: &str = "quorate-backup.gz";

/// The names in a data directory. `fixtures` contains the certificates of `-auto-tls`.
const DATA_DIR_NAMES: [&str; 4] = ["member", "fixtures", BACKUP_NAME, fence::NAME];

/// The names in `member/`, except temporary files. The last ones are those of an etcd that was taken over.
const MEMBER_NAMES: [&str; 10] =
    ["lock", "identity", "clock", "notes", "log", "state", "snap", "wal", "snap.etcd", "wal.etcd"];

/// What a takeover appends to the names of etcd's files.
pub(super) const ASIDE_SUFFIX: &str = ".etcd";

/// `quorate swap back` moves the files of a member to a directory with this name and a number.
pub(super) const RETIRED_PREFIX: &str = "quorate-";

/// The same for a member that has given way to a recovered one.
pub(super) const BEFORE_RECOVERY_PREFIX: &str = "before-recovery-";

/// Returns the number in the name of such a directory.
pub(super) fn recovery_number(name: &str) -> Option<u32> {
    name.strip_prefix(BEFORE_RECOVERY_PREFIX)?.parse().ok()
}

/// Finds a file or directory of an etcd, also if it was set aside.
pub(crate) fn etcd_path(parent: &Path, name: &str) -> PathBuf {
    let usual = parent.join(name);
    let is_in_place = if name == "db" { usual.is_file() } else { usual.is_dir() };
    Some(files::with_suffix(&usual, ASIDE_SUFFIX))
        .filter(|aside| !is_in_place && aside.exists())
        .unwrap_or(usual)
}

/// Returns whether a data directory belongs to a member that has created or joined a cluster.
pub fn has_member(data_dir: &Path) -> bool {
    data_dir.join("member/identity").exists()
}

/// Returns warnings about the directories of a member, each with a remedy. The member may be running.
///
/// # Errors
///
/// Fails if the member could not write there, or would ignore data, or has lost its log, or if there
/// are links among its files.
pub fn inspect(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    audience: Audience,
) -> Result<Vec<String>, StorageError> {
    check_no_hidden_data(data_dir, wal_dir, audience)?;
    inspect_beside_etcd(data_dir, wal_dir, audience)
}

/// Like [`inspect`], for a member that will take over the data of an etcd.
pub(crate) fn inspect_beside_etcd(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    audience: Audience,
) -> Result<Vec<String>, StorageError> {
    let member = data_dir.join("member");
    access::check_writable(&member)?;
    // The files of etcd are only read, and are often on another disk.
    access::check_no_links(&member, &MEMBER_NAMES[6..])?;
    Identity::read(&member.join("identity"))?;
    let log = LogDir::find(&member, wal_dir, audience)?;
    log_dir::check_exists(&member, &log.path, audience)?;
    access::check_writable(&log.path)?;
    access::check_no_links(&log.path, &[])?;
    let warnings = [
        access::warning(data_dir).or_else(|| access::warning(&member)),
        wal_dir.filter(|dir| *dir != data_dir).and_then(access::warning),
        unrelated_files(data_dir, &DATA_DIR_NAMES, &log.path, audience),
        unrelated_files(&member, &MEMBER_NAMES, &log.path, audience),
        log.warning,
    ];
    Ok(warnings.into_iter().flatten().collect())
}

/// Fails if a member that has taken over from an etcd has lost its own files.
pub(crate) fn check_not_lost_after_takeover(data_dir: &Path) -> Result<(), StorageError> {
    let database = etcd_path(&etcd_path(&data_dir.join("member"), "snap"), "db");
    if database == data_dir.join(fence::ETCD_DATABASE) {
        return Ok(());
    }
    let reason = "Quorate has taken over already, but its file member/identity is missing, and the data of etcd is \
                  outdated. Replace this member, or restore a backup. `quorate swap back` returns to that data";
    Err(StorageError::unusable(data_dir, reason))
}

/// Fails if the directories contain data that a member would not use.
pub(super) fn check_no_hidden_data(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    audience: Audience,
) -> Result<(), StorageError> {
    const IMPORT: &str =
        "use an empty or a new directory, and copy the keys with `quorate import --v3 --from-dir`";
    if let Some((dir, found)) = find_etcd(data_dir, wal_dir) {
        if fence::is_fenced(data_dir) {
            return Ok(());
        }
        let choice = "it also has a member of Quorate, but the etcd may have run later. To keep the data of Quorate, move snap and \
             wal out of member/. To keep that of etcd, run `quorate swap back`";
        return Err(etcd_error(&dir, found, if has_member(data_dir) { choice } else { IMPORT }));
    }
    if has_member(data_dir) {
        return Ok(());
    }
    if let Some(dir) = wal_dir.filter(|dir| has_etcd_log(dir)) {
        return Err(etcd_error(dir, "*.wal", IMPORT));
    }
    if data_dir.join("log").is_file() && ["conf", "snapshot"].iter().any(|name| data_dir.join(name).exists())
    {
        let remedy = "upgrade it to etcd 2 first, whose data `quorate import` reads";
        return Err(etcd_error(data_dir, "the log of version 0.4", remedy));
    }
    for dir in wrong_levels(data_dir) {
        if !files_with_suffix(&dir.join("log"), ".raftlog").is_empty() || dir.join("identity").is_file() {
            let reason = format!(
                "it contains the files of a member, which belong in {}; correct {}, or move them there",
                data_dir.join("member").display(),
                audience.name(Setting::DataDir)
            );
            return Err(StorageError::unusable(&dir, reason));
        }
    }
    Ok(())
}

/// Returns the directory with `wal/` or `snap/` of an etcd that a member would hide, and which of them it has.
pub(crate) fn find_etcd(data_dir: &Path, wal_dir: Option<&Path>) -> Option<(PathBuf, &'static str)> {
    let member = data_dir.join("member");
    // `member/wal` is a common value of `-wal-dir`.
    let may_own_wal = wal_dir.is_some() || member.join("log").is_file();
    let is_of_etcd = |name: &&str| member.join(name).is_dir() && !(*name == "wal/" && may_own_wal);
    if let Some(name) = ["wal/", "snap/"].into_iter().find(is_of_etcd) {
        return Some((member, name));
    }
    if has_member(data_dir) {
        return None;
    }
    let dir = wrong_levels(data_dir).chain([member]).find(|dir| has_etcd_log(&dir.join("wal")))?;
    Some((dir, "wal/"))
}

/// Where the files of a member are if `-data-dir` names the parent of a data directory, or `member/` itself.
fn wrong_levels(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let mut children = files::names(data_dir).unwrap_or_default();
    children.retain(|name| recovery_number(name).is_none());
    children.into_iter().map(|child| data_dir.join(child).join("member")).chain([data_dir.to_owned()])
}

pub(crate) fn has_etcd_log(dir: &Path) -> bool {
    !files_with_suffix(dir, ".wal").is_empty()
}

fn etcd_error(dir: &Path, found: &str, remedy: &str) -> StorageError {
    StorageError::unusable(dir, format!("it is a data directory of etcd (it contains {found}); {remedy}"))
}

/// Returns a warning if `dir` contains more than the `known` names and the path to the `log`.
fn unrelated_files(dir: &Path, known: &[&str], log: &Path, audience: Audience) -> Option<String> {
    let absolute = std::path::absolute(dir).ok()?;
    let is_own = |name: &str| {
        known.contains(&name)
            || name.strip_prefix(RETIRED_PREFIX).is_some_and(|number| number.parse::<u32>().is_ok())
            || recovery_number(name).is_some()
            || name == files::LOST_FOUND
            || name.ends_with(files::TMP_SUFFIX)
            || log.starts_with(absolute.join(name))
    };
    let names = files::names(dir).ok()?;
    let examples: Vec<_> =
        names.iter().filter(|name| !is_own(name)).take(3).map(|name| format!("{name:?}")).collect();
    (!examples.is_empty()).then(|| {
        format!(
            "{} contains unrelated files, such as {}: check {}, and move them away",
            dir.display(),
            examples.join(", "),
            audience.name(Setting::DataDir)
        )
    })
}
