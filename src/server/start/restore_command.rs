//! `quorate restore`: [restores](super::restore) a backup into a data directory whose member starts later.

use super::bootstrap::history_limits;
use super::driver::{Checked, Force, Start};
use super::restore::{Backup, COUNTER_MAX, Numbers, RestoreError, RestoreOptions, founders, load};
use crate::discovery;
use crate::fleet::Token;
use crate::member::ids;
use crate::replica::State;
use crate::server::StartError;
use crate::server::config::{Config, ConfigError};
use crate::storage::{DataDir, Owner};
use crate::transfer::backup::BackupError;
use crate::transfer::open_saved;
use std::path::Path;
use std::sync::Arc;

/// A data directory that was created from a backup.
#[derive(Debug)]
pub struct Restored {
    /// The id of the new cluster.
    pub cluster_id: u64,
    /// Number of keys and directories.
    pub nodes: usize,
}

/// Creates the data directory of the configured member from the backup at `file`.
///
/// # Errors
/// See [`RestoreError`].
pub fn restore(file: &Path, config: &Config) -> Result<Restored, RestoreError> {
    restore_with(file, config, RestoreOptions::default())
}

/// Like [`restore`].
pub(crate) fn restore_with(
    file: &Path,
    config: &Config,
    options: RestoreOptions,
) -> Result<Restored, RestoreError> {
    restore_from(config, options, || {
        let (records, checksum) = open_saved(file, options.checks_hash)?;
        let (saved, nodes) = load(file, records, config)?;
        Ok((saved, nodes, checksum))
    })
}

/// Like [`restore`], for the state that an archive has at a point.
///
/// # Errors
/// See [`RestoreError`].
#[cfg(feature = "server")]
pub(crate) fn restore_point(
    archive: &Path,
    point: crate::transfer::Point,
    config: &Config,
    options: RestoreOptions,
) -> Result<Restored, RestoreError> {
    restore_from(config, options, || {
        if !crate::transfer::archive::is_archive(archive) {
            let reason = "--until needs a directory that `quorate archive` has written".to_owned();
            return Err(BackupError::State { path: archive.to_owned(), reason });
        }
        let saved = crate::transfer::archive::state_at(archive, point)?;
        let store = &saved.store;
        eprintln!("this point has the revision {}", store.revision());
        // Members that were restored to different points must not form one cluster.
        let identity =
            [saved.cluster_id, saved.applied.index, saved.time.0, store.digest()].map(u64::to_le_bytes);
        let nodes = store.node_count() + store.flat_count();
        Ok((saved, nodes, xxhash_rust::xxh3::xxh3_64(identity.as_flattened())))
    })
}

/// `load` returns the state, its number of nodes, and a checksum that identifies it.
fn restore_from(
    config: &Config,
    options: RestoreOptions,
    load: impl FnOnce() -> Result<(State, usize, u64), BackupError>,
) -> Result<Restored, RestoreError> {
    if let Numbers::Above(number) | Numbers::Bumped(number) = options.numbers
        && number > COUNTER_MAX / 2
    {
        return Err(ConfigError(format!("the revision can be bumped by at most {}", COUNTER_MAX / 2)).into());
    }
    let members = founders(config)?;
    let path = config.data_dir();
    let not_empty = || RestoreError::NotEmpty(path.display().to_string());
    // The member may still run, so fail before the backup takes its memory.
    if Owner::of(&path).is_ok_and(|owner| owner.is_some()) {
        return Err(not_empty());
    }
    // A damaged backup must not leave a data directory behind.
    let (mut saved, nodes, checksum) = load()?;
    if options.numbers == Numbers::Lowered {
        saved = saved.with_lowered_numbers(history_limits(config)).map_err(StartError::Backup)?;
    }
    // A directory without files cannot own the token, and a refusal should leave none behind.
    if let Some(service) = config.discovery_service().filter(|_| !path.join("member").exists())
        && block_on(async || Ok(discovery::await_token(&service, ids::cluster_id).await?))? != Token::Open
    {
        return Err(RestoreError::TokenTaken);
    }
    let dir = Arc::new(DataDir::open_with_wal(&path, config.wal_dir.as_deref()).map_err(StartError::from)?);
    if dir.identity().map_err(StartError::from)?.is_some() {
        return Err(not_empty());
    }
    let restored = block_on(async || {
        let backup = Backup::of_command(members, (saved, nodes, checksum), options);
        let mut start = Start::load(config, Force::No, &dir, &Checked::default())?;
        Ok(start.restore(&dir, backup).await?.identity.cluster_id)
    });
    let cluster_id = restored.map_err(|error| match error {
        StartError::OtherCluster(_) => RestoreError::TokenTaken,
        error => error.into(),
    })?;
    #[cfg(feature = "server")]
    crate::storage::keep_etcd_out(&path).map_err(StartError::from)?;
    Ok(Restored { cluster_id, nodes })
}

/// Runs a future on a thread of its own, because the caller may or may not be inside a runtime.
fn block_on<T: Send>(work: impl AsyncFnOnce() -> Result<T, StartError> + Send) -> Result<T, StartError> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(StartError::Thread)?.block_on(work())
    };
    std::thread::scope(|scope| {
        scope.spawn(run).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Tells an operator what to do after a restore with these settings. `source` is what the other members need.
#[cfg(feature = "server")]
pub(crate) fn step_after_restore(config: &Config, source: &str) -> String {
    const JOINERS: &str = "the other machines with empty data directories";
    let healing = match config.first_healing_settings(true) {
        Some(_) => "",
        None => ", run `quorate healing on --size N`",
    };
    match (config.initial_cluster.len() > 1, config.can_join_by_itself()) {
        (true, false) => {
            format!(
                "Restore the other members from the same {source}, then start all of them with the same flags"
            )
        }
        (true, true) => format!(
            "Restore each machine of the list from the same {source}. Then start them{healing}, and start {JOINERS}"
        ),
        (false, true) if config.has_list_for_token() => {
            format!("Start it{healing}, and then start {JOINERS}")
        }
        (false, true) => format!(
            "It has taken the discovery token. Give all machines this token, start this one{healing}, and start {JOINERS}"
        ),
        (false, false) => format!(
            "It is the only member. For more, start it with a new discovery token{healing}, and then {JOINERS}. \
             Without a token, add them with `quorate ctl member add`"
        ),
    }
}
