//! Problems that a member must remember after a restart. They are saved as notes in the data
//! directory.
//!
//! A member whose state differs from the other members does not start, unless the operator decides
//! that its state is the correct one (`-accept-state-at`). A member that lacks log entries that it
//! acknowledged starts, but does not vote. A member to which others have objected starts suspended.

use crate::server::StartError;
use crate::server::config::Config;
use crate::storage::{DataDir, StorageError};
use std::collections::BTreeSet;

/// Name of the note with the log index at which a difference was found.
const DIVERGED: &str = "diverged";

/// Name of the note that exists while log entries are missing.
const ENTRIES_MISSING: &str = "forgot";

/// Name of the note with a log index and the ids of the members that object, separated by spaces.
const OBJECTIONS: &str = "objections";

/// Fails if the state differs from the other members, unless the operator has accepted it.
/// Forgets the objections to a state that the operator has accepted.
pub(crate) fn check_not_diverged(config: &Config, dir: &DataDir) -> Result<(), StartError> {
    if let Some(index) = objections(dir)?.first()
        && (config.force_new_cluster || config.accept_state_at == Some(*index))
    {
        tracing::warn!(index, "starting with a data directory to which other members have objected");
        dir.remove_note(OBJECTIONS)?;
    }
    let Some(note) = dir.note(DIVERGED)? else { return Ok(()) };
    let index = String::from_utf8_lossy(&note).into_owned();
    if config.accept_state_at.is_some_and(|accepted| accepted.to_string() == index) {
        tracing::warn!(
            index,
            "-accept-state-at: starting with a state that differs from the state of the other members"
        );
        return Ok(dir.remove_note(DIVERGED)?);
    }
    Err(StartError::Diverged { path: config.data_dir().display().to_string(), index })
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
