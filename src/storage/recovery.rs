//! Recovers the state of a member from its newest checkpoint and its log.
//!
//! A crash can happen after a checkpoint was written and before the log was changed:
//! - The checkpoint contains the member's own state, and the log was not compacted yet. The log
//!   then contains more old entries than necessary.
//! - The checkpoint contains a snapshot from the leader, and the log was not reset yet. The log
//!   then ends before the checkpoint, or contains another entry at the checkpoint's position.
//!   [`recover`] resets it.

use raft::eraftpb::HardState;

use super::checkpoint::{Checkpoints, LoadedCheckpoint};
use super::database::Records;
use super::error::{ADVICE_REJOIN, StorageError};
use super::log::{Log, LogSummary};
use super::unread_log::UnreadLog;
use crate::replica::LogPosition;

/// The open storage of a member.
#[derive(Debug)]
pub struct Storage {
    /// Entries and hard state.
    pub log: Log,
    /// Checkpoints of the applied state.
    pub checkpoints: Checkpoints,
}

/// The state of a member that was recovered from disk. [`Log::entries`] returns the rest.
///
/// Invariant: the base of the log `<= checkpoint.at.index <= hard_state.commit <=` its last entry.
#[derive(Debug, Clone, PartialEq)]
pub struct Recovered<T> {
    /// The newest complete checkpoint.
    pub checkpoint: LoadedCheckpoint<T>,
    /// The hard state.
    pub hard_state: HardState,
}

/// Loads the newest checkpoint, and resets the log if a snapshot replaced it; see [`Recovered`].
/// Returns `None` for a new member.
///
/// # Errors
///
/// Fails if the checkpoint does not belong to the cluster `cluster_id`, or if committed entries are
/// missing in both the checkpoint and the log.
pub(crate) fn recover<T>(
    cluster_id: Option<u64>,
    checkpoints: &Checkpoints,
    unread: &mut UnreadLog,
    build: impl Fn(Records) -> T,
) -> Result<Option<Recovered<T>>, StorageError> {
    let found = check_log(unread.log())?;
    // The entries after the checkpoint are verified when they are applied.
    let newest = checkpoints.newest().unwrap_or_default();
    let loaded = unread.verify_during(newest.index, || checkpoints.load_newest(found.base.index, build))?;
    let Some(checkpoint) = loaded? else {
        if found == LogSummary::default() {
            return Ok(None);
        }
        let reason = format!(
            "the log begins after {}, but there is no complete checkpoint at or after it; {ADVICE_REJOIN}",
            found.base
        );
        return Err(StorageError::corrupt(checkpoints.dir(), reason));
    };
    check_cluster(cluster_id, checkpoints, checkpoint.cluster_id)?;
    let at = checkpoint.at;
    let mut hard_state = found.hard_state.clone();
    if hard_state.term < at.term {
        // The vote was cast in an older term.
        hard_state.term = at.term;
        hard_state.vote = 0;
    }
    hard_state.commit = hard_state.commit.max(at.index);
    if is_replaced(checkpoints, at, unread.log())? {
        tracing::warn!("the log ends at {}; it is reset to the snapshot at {at}", found.last);
        crash_point!("recover.resetting");
        unread.reset(at, &hard_state)?;
        crash_point!("recover.reset");
    }
    Ok(Some(Recovered { checkpoint, hard_state }))
}

/// Whether the checkpoint at `at` is a snapshot that replaces the log.
///
/// Fails if the log contains another committed entry at `at`.
fn is_replaced(checkpoints: &Checkpoints, at: LogPosition, log: &Log) -> Result<bool, StorageError> {
    let found = log.summary();
    if at.index > found.last.index {
        return Ok(true);
    }
    let in_log = log.position(at.index)?;
    if in_log == at {
        return Ok(false);
    }
    if at.index > found.hard_state.commit {
        return Ok(true);
    }
    let reason = format!("the checkpoint is at {at}, but the log has committed {in_log}; {ADVICE_REJOIN}");
    Err(StorageError::corrupt(checkpoints.dir(), reason))
}

/// Verifies that the commit index is not after the last entry, and that the term of the last entry
/// is not later than that of the hard state.
pub(crate) fn check_log(log: &Log) -> Result<LogSummary, StorageError> {
    let found = log.summary();
    let last = found.last;
    let HardState { term, commit, .. } = found.hard_state;
    if commit > last.index {
        let reason = format!("{commit} is committed, but the last entry is {last}; {ADVICE_REJOIN}");
        return Err(StorageError::corrupt(log.dir(), reason));
    }
    if term < last.term {
        let reason = format!("the term is {term}, but the last entry is {last}; {ADVICE_REJOIN}");
        return Err(StorageError::corrupt(log.dir(), reason));
    }
    Ok(found)
}

/// Fails if the checkpoint does not belong to the cluster `cluster_id`. Succeeds if `cluster_id` is
/// `None`.
fn check_cluster(cluster_id: Option<u64>, checkpoints: &Checkpoints, found: u64) -> Result<(), StorageError> {
    let Some(expected) = cluster_id.filter(|expected| *expected != found) else { return Ok(()) };
    let reason = format!(
        "the checkpoint belongs to cluster {found:x}, but this member to cluster {expected:x}; \
         restore both from the same backup"
    );
    Err(StorageError::Unusable { path: checkpoints.dir().to_path_buf(), reason })
}
