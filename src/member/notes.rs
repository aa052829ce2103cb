//! What a member must remember after a restart. They are saved as notes in the data
//! directory.
//!
//! A member whose state differs from the other members does not start, unless the operator decides
//! that its state is the correct one (`-accept-state-at`). A member that lacks log entries that it
//! acknowledged starts, but does not vote. A member to which others have objected, or that was removed,
//! starts suspended.

use crate::replica::Recoveries;
use crate::storage::{DataDir, StorageError};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Name of the note with the log index at which a difference was found.
const DIVERGED: &str = "diverged";

/// Name of the note that exists while log entries are missing.
const ENTRIES_MISSING: &str = "forgot";

/// Name of the note with a log index and the ids of the members that object, separated by spaces. The
/// member's own id means that they have confirmed its removal.
const OBJECTIONS: &str = "objections";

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
    dir.save_note(SUPERSEDED, &serde_json::to_vec(superseded).expect("all keys are texts"))
}

pub(crate) fn recoveries(dir: &DataDir) -> Result<Recoveries, StorageError> {
    // The checksum of the note has shown that a member has written it.
    Ok(Recoveries::decode(&dir.note(RECOVERIES)?.unwrap_or_default()[..]).unwrap_or_default())
}

pub(crate) fn save_recoveries(dir: &DataDir, recoveries: &Recoveries) -> Result<(), StorageError> {
    dir.save_note(RECOVERIES, &recoveries.encode_to_vec())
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
