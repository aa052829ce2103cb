//! `quorate restore`: creates the data directory of a member of a new cluster from a backup.
//!
//! All members of the new cluster must be restored from the same backup, with the same
//! `-initial-cluster`. Then they start from the same state. Their ids also depend on the backup, so
//! members of the old cluster, and members that were restored from another backup, cannot join.

use super::bootstrap::{
    FoundingMember, history_limits, initial_hard_state, initialize, name_and_urls, own_peer_urls, with_ids,
};
use super::force_new_cluster::INDEX_MARGIN;
use super::member::RecoveredMember;
use super::saved_data::backup_to_restore;
use crate::discovery::FoundMember;
use crate::proto::state::record::Body;
use crate::replica::State;
use crate::server::StartError;
use crate::server::config::{Bootstrap, ClusterState, Config, ConfigError};
use crate::storage::{DataDir, Owner};
use crate::transfer::backup::{BackupError, Records};
use crate::transfer::open_saved;
use crate::transfer::progress::Progress;
use std::path::Path;

/// No cluster counts this far, and one that continued from there could overflow.
const COUNTER_MAX: u64 = 1 << 62;

/// A data directory that was created from a backup.
#[derive(Debug)]
pub struct Restored {
    /// The id of the new cluster.
    pub cluster_id: u64,
    /// Number of keys and directories.
    pub nodes: usize,
}

/// Why a backup was not restored. The data directory is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup cannot be read.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The settings do not describe a new cluster.
    #[error(
        "a backup can only be restored to a new cluster: use -initial-cluster with all its members, or no cluster flag for a single member"
    )]
    NoNewCluster,
    /// The data directory already belongs to a member.
    #[error("{0} contains the data of a member; use an empty directory")]
    NotEmpty(String),
    /// The data directory cannot be written.
    #[error(transparent)]
    Start(#[from] StartError),
}

/// Creates the data directory of the configured member from the backup at `file`.
///
/// # Errors
/// See [`RestoreError`].
pub fn restore(file: &Path, config: &Config) -> Result<Restored, RestoreError> {
    let (members, token) = match config.bootstrap()? {
        Bootstrap::Single { member, token } => (vec![member], token),
        Bootstrap::Static { members, token, state: ClusterState::New } => (members, token),
        Bootstrap::Static { .. } | Bootstrap::Dns { .. } | Bootstrap::Discovery { .. } => {
            return Err(RestoreError::NoNewCluster);
        }
    };
    let path = config.data_dir();
    let not_empty = || RestoreError::NotEmpty(path.display().to_string());
    // The member may still run, so fail before the backup takes its memory.
    if Owner::of(&path).is_ok_and(|owner| owner.is_some()) {
        return Err(not_empty());
    }
    // A damaged backup must not leave a data directory behind.
    let (records, checksum) = open_saved(file)?;
    let (saved, nodes) = load(file, records, config)?;
    let dir = DataDir::open_with_wal(&path, config.wal_dir.as_deref()).map_err(StartError::from)?;
    if dir.identity().map_err(StartError::from)?.is_some() {
        return Err(not_empty());
    }
    let members = members.iter().map(name_and_urls).collect();
    let member = found_cluster(config, &dir, members, &token, (saved, checksum))?;
    Ok(Restored { cluster_id: member.identity.cluster_id, nodes })
}

/// Restores the backup in the data directory if the start calls for that, as the only member of a new
/// cluster. Like etcd with `-force-new-cluster`, this ignores the other members in the settings.
pub(crate) fn restore_in_place(
    config: &Config,
    dir: &DataDir,
) -> Result<Option<RecoveredMember>, StartError> {
    let Some(file) = backup_to_restore(config) else { return Ok(None) };
    let (records, checksum) = open_saved(&file).map_err(|error| StartError::Backup(error.to_string()))?;
    let (saved, nodes) =
        load(&file, records, config).map_err(|error| StartError::Backup(error.to_string()))?;
    let alone = vec![(config.name.clone(), own_peer_urls(config))];
    let member = found_cluster(config, dir, alone, &config.initial_cluster_token, (saved, checksum))?;
    tracing::warn!(
        "-force-new-cluster: restored {nodes} keys and directories from {}. This member is the only one of a new \
         cluster. Remove the flag, and add other members with `etcdctl member add`",
        file.display()
    );
    Ok(Some(member))
}

/// Writes the data directory of a founding member, with the keys and users of a backup.
fn found_cluster(
    config: &Config,
    dir: &DataDir,
    members: Vec<FoundMember>,
    token: &str,
    (saved, checksum): (State, u64),
) -> Result<RecoveredMember, StartError> {
    let token = format!("{token} restored from {checksum:016x}");
    let FoundingMember { identity, members } =
        FoundingMember::new(config, own_peer_urls(config), with_ids(members, &token), &token);
    let founding = State::founding(identity.cluster_id, members, history_limits(config));
    let state = State {
        store: saved.store,
        time: saved.time,
        auth: saved.auth,
        command_version: saved.command_version.max(founding.command_version),
        // The version of the old cluster. It is 0 after an import from an etcd.
        enabled_version: saved.command_version,
        ..founding
    };
    let mut progress = Progress::new("writing the data directory");
    initialize(dir, identity, state, initial_hard_state(), |record| progress.add_record(record))
}

/// Builds the state with the margin for indexes and revisions. Also returns the number of nodes.
fn load(file: &Path, records: Records, config: &Config) -> Result<(State, usize), BackupError> {
    let (mut nodes, mut unreadable, mut progress) = (0, None, Progress::new("loading the keys"));
    let records = records.map(|record| {
        let mut record = record.map_err(|error| unreadable.insert(error).to_string())?;
        progress.add_record(&record);
        match &mut record.body {
            Some(Body::Head(head)) => {
                let revision = head.v3.map_or(0, |v3| v3.revision.unsigned_abs());
                if head.store_index.max(revision).max(head.time_ms) > COUNTER_MAX {
                    return Err("its index, revision or time is too high".to_owned());
                }
                head.store_index += INDEX_MARGIN;
            }
            Some(Body::Page(page) | Body::Flat(page)) => nodes += page.nodes.len(),
            _ => {}
        }
        Ok(record)
    });
    let saved = State::from_stream(records, history_limits(config), None);
    let damaged = |reason| BackupError::Damaged { path: file.to_owned(), reason };
    let mut saved = saved.map_err(|reason| unreadable.unwrap_or_else(|| damaged(reason)))?;
    saved.store.skip_revisions(INDEX_MARGIN);
    Ok((saved, nodes))
}

#[cfg(test)]
#[test]
fn an_index_that_would_overflow_is_damage() {
    use crate::proto::state::{Head, Record};
    let head = Record { body: Some(Body::Head(Head { store_index: u64::MAX - 1, ..Head::default() })) };
    let loaded = load(Path::new("file"), Box::new(std::iter::once(Ok(head))), &Config::default());
    assert!(matches!(loaded, Err(BackupError::Damaged { .. })));
}
