//! Keeps a member from starting empty beside saved keys: a backup, a snapshot, or the data of an etcd.
//!
//! With `-force-new-cluster`, the member restores the directory of `etcdctl backup`, which is the
//! recovery in etcd's v2 manual. It takes over a whole data directory of etcd 3 (`takeover`). In all other
//! cases it stops, and names the commands that restore.

use crate::server::config::{Bootstrap, Config, HttpUrl};
use crate::storage::{self, BACKUP_NAME, Owner, StorageError};
use crate::text::quoted;
use crate::text::setting::{Audience, Setting};
use crate::transfer::{Saved, recognize};
use std::path::{Path, PathBuf};

/// The backup that this start restores.
pub(crate) fn backup_to_restore(config: &Config) -> Option<PathBuf> {
    let forced = || backup_in_data_dir(config).filter(|_| config.force_new_cluster);
    config.restore.clone().or_else(forced).filter(|_| !storage::has_member(&config.data_dir()))
}

/// The directory of the log of the etcd whose data this start takes over.
pub(crate) fn etcd_log_to_take_over(config: &Config) -> Option<PathBuf> {
    let data_dir = config.data_dir();
    let has_database = data_dir.join(storage::ETCD_DATABASE).is_file();
    if !cfg!(feature = "server") || !has_database || storage::has_member(&data_dir) {
        return None;
    }
    let places = config.wal_dir.iter().cloned().chain([data_dir.join("member/wal")]);
    let mut logs = places.filter(|dir| storage::has_etcd_log(dir));
    // Of two logs, one belongs to another database.
    logs.next().filter(|log| logs.all(|other| other.canonicalize().ok() == log.canonicalize().ok()))
}

/// The error for the data of an etcd that only `quorate import` can convert, with a `choice` of the operator.
#[cfg(feature = "server")]
pub(super) fn needs_choice(config: &Config, choice: &str) -> StorageError {
    let member = config.data_dir().join("member");
    let problem = format!(
        "the data of this etcd needs your choice: {choice}. Add any flag to the `quorate import` below. Of several members, \
         import the one with the newest log"
    );
    refusal(config, &member, &problem, &import_etcd(config, &member).unwrap_or_default())
}

/// Fails if `-force-new-cluster` would make an empty cluster of a member that still waits for the data of an etcd.
pub(super) fn check_no_etcd_is_hidden(config: &Config) -> Result<(), StorageError> {
    let data_dir = config.data_dir();
    if !storage::etcd_path(&data_dir.join("member"), "snap").is_dir() && !data_dir.join("proxy").exists() {
        return Ok(());
    }
    let reason = format!(
        "{} would lose all keys, because this member has not received them from the others yet. To continue with its \
         own data of etcd, run `quorate swap back` first",
        config.name_of(Setting::ForceNewCluster)
    );
    Err(StorageError::unusable(&data_dir, reason))
}

pub(super) fn backup_in_data_dir(config: &Config) -> Option<PathBuf> {
    Some(config.data_dir().join(BACKUP_NAME)).filter(|file| file.is_file())
}

/// Fails if a member without data would ignore saved keys. One that `joins` a running cluster gets the
/// keys from there, so it may ignore backups.
pub(crate) fn check(config: &Config, joins: bool) -> Result<(), StorageError> {
    let data_dir = config.data_dir();
    storage::check_not_lost_after_takeover(&data_dir)?;
    if let Some((dir, found)) = storage::find_etcd(&data_dir, config.wal_dir.as_deref()) {
        let problem = format!("it is a data directory of etcd (it contains {found})");
        return import_etcd(config, &dir)
            .map_or(Ok(()), |commands| Err(refusal(config, &dir, &problem, &commands)));
    }
    if let Some(kind) = recognize(&data_dir) {
        let new = data_dir.with_extension("restored");
        let problem = format!(
            "it is a backup or a snapshot, but {} must name a directory; change it to {}",
            config.name_of(Setting::DataDir),
            quoted(&new)
        );
        return Err(file_refusal(config, &data_dir, kind, &problem, &new));
    }
    #[cfg(feature = "server")]
    if crate::transfer::archive::is_archive(&data_dir) {
        let new = data_dir.with_extension("restored");
        let problem =
            format!("it is an archive; change {} to {}", config.name_of(Setting::DataDir), quoted(&new));
        return Err(refusal(
            config,
            &data_dir,
            &problem,
            &(restore(config, &data_dir, &new) + " --until POINT"),
        ));
    }
    if joins || backup_to_restore(config).is_some() {
        return Ok(());
    }
    if let Some(old) = directory_of_old_name(config) {
        let (setting, new) = (config.name_of(Setting::DataDir), quoted(&data_dir));
        let reason = format!(
            "the default directory follows from the name, but {0} has the data of a member with this address. To \
             keep its keys, set {setting} {0}. To start without them, set {setting} {new}",
            quoted(&old)
        );
        return Err(StorageError::unusable(&data_dir, reason));
    }
    let Some((file, kind)) = newest_saved(&data_dir) else { return Ok(()) };
    let problem =
        "it is a backup or a snapshot, which a new cluster would lack; move it away if you want no keys";
    Err(file_refusal(config, &file, kind, problem, &data_dir))
}

/// Finds the default directory that this member had before it got another name, if it would now start alone and empty.
fn directory_of_old_name(config: &Config) -> Option<PathBuf> {
    if config.data_dir.is_some() || !matches!(config.bootstrap(), Ok(Bootstrap::Single { .. })) {
        return None;
    }
    let mut siblings = std::fs::read_dir(".").ok()?.flatten().map(|entry| PathBuf::from(entry.file_name()));
    siblings.find(|dir| {
        dir.extension().is_some_and(|extension| extension == "etcd")
            && Owner::of(dir).ok().flatten().is_some_and(|owner| owner.peer_urls == config.own_peer_urls())
    })
}

/// The error for a member that has never stored a key, but was told to recover beside a backup.
pub(super) fn hidden_by_empty_member(config: &Config, backup: &Path) -> StorageError {
    let data_dir = config.data_dir();
    let new = data_dir.with_extension("restored");
    let problem = format!(
        "{} cannot restore it, because the directory already has a member, which has no keys; change {} to {}",
        config.name_of(Setting::ForceNewCluster),
        config.name_of(Setting::DataDir),
        quoted(&new)
    );
    file_refusal(config, backup, Saved::Restorable, &problem, &new)
}

fn refusal(config: &Config, path: &Path, problem: &str, commands: &str) -> StorageError {
    refusal_with_remedy(config, path, problem, &format!("run `{commands}`"))
}

/// The error for a saved file that belongs into `data_dir`. A program can restore it without a tool.
fn file_refusal(config: &Config, file: &Path, kind: Saved, problem: &str, data_dir: &Path) -> StorageError {
    if config.audience == Audience::Program && kind == Saved::Restorable {
        return refusal_with_remedy(config, file, problem, "pass this file to `Config::restore`");
    }
    refusal(config, file, problem, &restore_file(config, file, kind, data_dir))
}

fn refusal_with_remedy(config: &Config, path: &Path, problem: &str, remedy: &str) -> StorageError {
    let reason = format!(
        "{problem}. To serve these keys, {remedy}, and start again. All members of a cluster must be restored \
         from the same file, and with the same {}",
        config.name_of(Setting::InitialCluster)
    );
    StorageError::unusable(path, reason)
}

/// Searches the files in a directory, and the usual names in its subdirectories.
fn newest_saved(dir: &Path) -> Option<(PathBuf, Saved)> {
    let children = std::fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
    let files = children.flat_map(|child| [child.join(BACKUP_NAME), child.join("db"), child]);
    let saved = files.filter_map(|file| recognize(&file).map(|kind| (file, kind)));
    saved.max_by_key(|(file, _)| file.metadata().and_then(|metadata| metadata.modified()).ok())
}

/// The commands that convert the files of an etcd in `dir`, set them aside, and restore the result.
/// `None` if there is nothing to convert.
fn import_etcd(config: &Config, dir: &Path) -> Option<String> {
    let data_dir = config.data_dir();
    let (own_log, database, out) = (dir.join("wal"), dir.join("snap/db"), data_dir.join("etcd.gz"));
    let other_log = config.wal_dir.as_ref().filter(|log| storage::has_etcd_log(log));
    let source = match other_log {
        Some(log) => format!("--v3 --from-dir {} --wal-dir {}", quoted(dir), quoted(log)),
        None if storage::has_etcd_log(&own_log) => format!("--v3 --from-dir {}", quoted(dir)),
        None if recognize(&database)? == Saved::Restorable => format!("--from-dir {}", quoted(&database)),
        None => format!("--from-dir {} --skip-hash-check", quoted(&database)),
    };
    let mut commands = vec![format!("quorate import {source} --out {}", quoted(&out))];
    if let Some(log) = other_log.map(quoted) {
        commands.push(format!("mkdir {log}/etcd && mv {log}/*.wal {log}/etcd"));
    }
    // The data directory itself may be a mount point.
    let hiding = if dir == data_dir { &own_log } else { dir };
    commands.push(format!("mv {0} {0}.etcd", quoted(hiding)));
    commands.push(restore(config, &out, &data_dir));
    Some(commands.join(" && "))
}

fn restore_file(config: &Config, file: &Path, kind: Saved, data_dir: &Path) -> String {
    if kind == Saved::Restorable {
        return restore(config, file, data_dir);
    }
    let out = storage::with_suffix(file, ".gz");
    let restore = restore(config, &out, data_dir);
    format!(
        "quorate import --from-dir {} --skip-hash-check --out {} && {restore}",
        quoted(file),
        quoted(&out)
    )
}

/// The command `quorate restore`, with all settings that decide the identity and the revision of the member.
fn restore(config: &Config, file: &Path, data_dir: &Path) -> String {
    let urls: Vec<String> = config.initial_advertise_peer_urls.iter().map(HttpUrl::to_string).collect();
    let has_list = !config.initial_cluster.is_empty() && !config.force_new_cluster;
    let flags = [
        ("name", Some(config.name.clone())),
        ("data-dir", Some(data_dir.display().to_string())),
        ("wal-dir", config.wal_dir.as_ref().map(|dir| dir.display().to_string())),
        ("initial-advertise-peer-urls", Some(urls.join(","))),
        ("initial-cluster", has_list.then(|| config.initial_cluster_text())),
        ("initial-cluster-token", Some(config.initial_cluster_token.clone())),
    ];
    let flags = flags.into_iter().filter_map(|(flag, value)| Some(format!("-{flag} {}", quoted(value?))));
    let flags = flags.chain(config.small_revisions.then(|| "-small-revisions".to_owned()));
    format!("quorate restore {} {}", quoted(file), flags.collect::<Vec<_>>().join(" "))
}
