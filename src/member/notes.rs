//! What a member must remember after a restart. They are saved as notes in the data
//! directory.
//!
//! A member whose state differs from the other members does not start, unless the operator decides
//! that its state is the correct one (`-accept-state-at`). A member that lacks log entries that it
//! acknowledged starts, but does not vote. A member to which others have objected, or that was removed,
//! starts suspended.

use crate::fleet::KeyOwner;
use crate::replica::Recoveries;
use crate::storage::{DataDir, PrivateKey, StorageError, UnlockedNote};
use prost::Message as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;

/// Name of the note with the log index at which a difference was found.
const DIVERGED: &str = "diverged";

/// Name of the note that exists while log entries are missing.
const ENTRIES_MISSING: &str = "forgot";

/// Name of the note with a log index and the ids of the members that object, separated by spaces. The
/// member's own id means that they have confirmed its removal.
const OBJECTIONS: &str = "objections";

/// Name of the note that exists if the member has founded its cluster with a discovery token, or with a list
/// and a secret.
const FOUNDED_BY_TOKEN: &str = "founded-by-token";

/// Name of the note that exists if the member was restored from a backup, and has never started without a discovery
/// token, or without a list and a secret.
const RESTORED: &str = "restored";

/// Name of the note with the 32 bytes of the key of a machine that is no member yet. Its identity gets that key.
const FIRST_KEY: &str = "first-key";

/// Name of the note with the [`KeyOwner`] of the first key, as JSON.
const FIRST_KEY_OWNER: &str = "first-key-owner";

/// Name of the note with a hash of the token or the list with which the member last ran, as JSON. It may be missing.
const BOOTSTRAP_SETTINGS: &str = "bootstrap-settings";

/// Name of the note with the size of a token that the member has taken, as JSON. It exists until the cluster has that size.
const TOKEN_SIZE: &str = "token-size";

/// Name of the note with the peer URLs of the last start that has reached the cluster, as JSON. It may be
/// missing while they equal those in the identity.
const PEER_URLS: &str = "peer-urls";

/// Name of the note that exists while the cluster may list other peer URLs than [`PEER_URLS`], because this member
/// has not finished a move.
const MOVING: &str = "moving";

/// Name of the note with the encoded [`Recoveries`].
const RECOVERIES: &str = "recoveries";

/// Name of the note with a [`Superseded`], as JSON.
pub(crate) const SUPERSEDED: &str = "superseded";

/// Says that the member has given way to a recovered one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Superseded {
    pub cluster: u64,
    /// The name of the recovered member.
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Number of log entries that the recovered cluster lacks.
    pub lost_entries: u64,
    /// Whether the cluster heals itself.
    pub heals: bool,
}

pub(crate) fn save_superseded(dir: &DataDir, superseded: &Superseded) -> Result<(), StorageError> {
    save_json(dir, SUPERSEDED, superseded)
}

pub(crate) fn recoveries(dir: &DataDir) -> Result<Recoveries, StorageError> {
    // The checksum of the note has shown that a member has written it.
    Ok(Recoveries::decode(&dir.note(RECOVERIES)?.unwrap_or_default()[..]).unwrap_or_default())
}

pub(crate) fn save_recoveries(dir: &DataDir, recoveries: &Recoveries) -> Result<(), StorageError> {
    dir.save_note(RECOVERIES, &recoveries.encode_to_vec())
}

pub(crate) fn is_founded_by_token(dir: &DataDir) -> Result<bool, StorageError> {
    Ok(dir.note(FOUNDED_BY_TOKEN)?.is_some())
}

pub(crate) fn save_founded_by_token(dir: &DataDir) -> Result<(), StorageError> {
    dir.save_note(FOUNDED_BY_TOKEN, b"")
}

/// Returns the key whose fingerprint is the ID that this machine registers with, or asks for. The first call creates it,
/// so the place belongs to this data directory. A copy of the directory on another machine gets a new one.
pub(crate) fn first_key(dir: &DataDir, owner: &KeyOwner) -> Result<PrivateKey, StorageError> {
    let earlier: Option<KeyOwner> = read_json(dir, FIRST_KEY_OWNER)?;
    let stored = dir.note(FIRST_KEY)?.and_then(|note| note.try_into().ok());
    let key = match stored {
        Some(key) if earlier.as_ref().is_none_or(|earlier| owner.is_same_machine(earlier)) => key,
        _ => {
            let key: [u8; 32] = rand::random();
            dir.save_note(FIRST_KEY, &key)?;
            key
        }
    };
    if earlier.as_ref() != Some(owner) {
        save_json(dir, FIRST_KEY_OWNER, owner)?;
    }
    Ok(PrivateKey(key))
}

pub(crate) fn forget_first_key(dir: &DataDir) -> Result<(), StorageError> {
    dir.remove_note(FIRST_KEY)?;
    dir.remove_note(FIRST_KEY_OWNER)
}

fn read_json<T: DeserializeOwned>(dir: &DataDir, name: &str) -> Result<Option<T>, StorageError> {
    Ok(dir.note(name)?.and_then(|note| serde_json::from_slice(&note).ok()))
}

fn save_json(dir: &DataDir, name: &str, value: &impl Serialize) -> Result<(), StorageError> {
    dir.save_note(name, &serde_json::to_vec(value).expect("all keys are texts"))
}

/// Needs no lock of the directory.
pub(crate) fn bootstrap_settings(data_dir: &Path) -> Option<u64> {
    UnlockedNote::new(data_dir, BOOTSTRAP_SETTINGS).read().ok().flatten()
}

pub(crate) fn save_bootstrap_settings(dir: &DataDir, hash: u64) -> Result<(), StorageError> {
    save_json(dir, BOOTSTRAP_SETTINGS, &hash)
}

pub(crate) fn token_size(dir: &DataDir) -> Result<Option<u32>, StorageError> {
    read_json(dir, TOKEN_SIZE)
}

pub(crate) fn save_token_size(dir: &DataDir, size: usize) -> Result<(), StorageError> {
    save_json(dir, TOKEN_SIZE, &size)
}

pub(crate) fn forget_token_size(dir: &DataDir) -> Result<(), StorageError> {
    dir.remove_note(TOKEN_SIZE)
}

/// Needs no lock of the directory.
pub(crate) fn last_peer_urls(data_dir: &Path) -> Option<Vec<String>> {
    UnlockedNote::new(data_dir, PEER_URLS).read().ok().flatten()
}

pub(crate) fn save_last_peer_urls(dir: &DataDir, urls: &[String]) {
    if let Err(error) = save_json(dir, PEER_URLS, &urls) {
        tracing::warn!(%error, "could not save the peer URLs of this start");
    }
}

pub(crate) fn is_moving(dir: &DataDir) -> bool {
    dir.note(MOVING).is_ok_and(|note| note.is_some())
}

pub(crate) fn save_moving(dir: &DataDir) {
    if let Err(error) = dir.save_note(MOVING, b"") {
        tracing::warn!(%error, "could not record that this member changes its peer URLs");
    }
}

pub(crate) fn forget_moving(dir: &DataDir) {
    if let Err(error) = dir.remove_note(MOVING) {
        tracing::warn!(%error, "could not record that this member has changed its peer URLs");
    }
}

pub(crate) fn is_restored(dir: &DataDir) -> Result<bool, StorageError> {
    Ok(dir.note(RESTORED)?.is_some())
}

pub(crate) fn save_restored(dir: &DataDir) -> Result<(), StorageError> {
    dir.save_note(RESTORED, b"")
}

pub(crate) fn forget_restored(dir: &DataDir) -> Result<(), StorageError> {
    dir.remove_note(RESTORED)
}

/// The log index at which this member has found that its state differs.
pub(crate) fn diverged_at(dir: &DataDir) -> Result<Option<String>, StorageError> {
    Ok(dir.note(DIVERGED)?.map(|note| String::from_utf8_lossy(&note).into_owned()))
}

pub(crate) fn forget_diverged(dir: &DataDir) -> Result<(), StorageError> {
    dir.remove_note(DIVERGED)
}

/// The log index of the state to which other members object.
pub(crate) fn objected_at(dir: &DataDir) -> Result<Option<u64>, StorageError> {
    Ok(objections(dir)?.first().copied())
}

pub(crate) fn forget_objections(dir: &DataDir) -> Result<(), StorageError> {
    dir.remove_note(OBJECTIONS)
}

pub(crate) fn save_diverged(dir: &DataDir, index: u64) {
    if let Err(error) = dir.save_note(DIVERGED, index.to_string().as_bytes()) {
        tracing::error!(%error, "could not record that the state differs: do not restart this member");
    }
}

pub(crate) fn are_entries_missing(dir: &DataDir) -> Result<bool, StorageError> {
    Ok(dir.note(ENTRIES_MISSING)?.is_some())
}

pub(crate) fn save_entries_missing(dir: &DataDir, missing: bool) {
    let result = if missing { dir.save_note(ENTRIES_MISSING, b"") } else { dir.remove_note(ENTRIES_MISSING) };
    if let Err(error) = result {
        tracing::error!(%error, missing, "could not save whether log entries are missing");
    }
}

fn objections(dir: &DataDir) -> Result<Vec<u64>, StorageError> {
    let note = dir.note(OBJECTIONS)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&note).split(' ').filter_map(|number| number.parse().ok()).collect())
}

pub(crate) fn objectors(dir: &DataDir) -> Result<BTreeSet<u64>, StorageError> {
    Ok(objections(dir)?.into_iter().skip(1).collect())
}

pub(crate) fn save_objectors(dir: &DataDir, index: u64, objectors: &BTreeSet<u64>) {
    let result = if objectors.is_empty() {
        dir.note(OBJECTIONS).and_then(|note| note.map_or(Ok(()), |_| dir.remove_note(OBJECTIONS)))
    } else {
        let numbers: Vec<_> = std::iter::once(&index).chain(objectors).map(u64::to_string).collect();
        dir.save_note(OBJECTIONS, numbers.join(" ").as_bytes())
    };
    if let Err(error) = result {
        tracing::error!(%error, "could not save which members object to this one");
    }
}
