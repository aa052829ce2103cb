//! Passes the state and the log to an archive. The member keeps nothing for it, and never waits for it.

use super::Handle;
use crate::member::bootstrap_of;
use crate::member::driver::input::DriverInput;
use crate::member::long_work::on_blocking_thread;
use crate::member::token_aliases::{alias, rename_in_entry};
use crate::member::{BackendError, Consistency, Summary};
use crate::proto::archive::{Chunk, Confirmation, Lineage, LogEntry, Position};
use crate::replica::{LogPosition, State, clocks_of, without_passwords};
use crate::storage::{Log, StorageError};
use raft::eraftpb::EntryType;
use std::sync::{Arc, Weak};
use std::time::UNIX_EPOCH;
use tokio::sync::{Semaphore, oneshot};

/// Maximum number of reads of the log at the same time. With a disk that hangs, each keeps a thread.
const READS_MAX: usize = 2;

/// The log on disk. It closes with the member, although handles may remain.
pub(crate) struct SharedLog {
    log: Weak<Log>,
    reads: Arc<Semaphore>,
}

impl SharedLog {
    pub(crate) fn new(log: &Arc<Log>) -> Self {
        Self { log: Arc::downgrade(log), reads: Arc::new(Semaphore::new(READS_MAX)) }
    }
}

/// Why a member sends no entries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error("the log of this member does not continue at this position")]
    Gone,
    #[error("the cluster has lost the entry at this position; use another directory")]
    Diverged,
    #[error("the disk of this member is behind")]
    Behind,
    #[error(transparent)]
    Disk(#[from] StorageError),
    #[error(transparent)]
    Backend(#[from] BackendError),
}

impl Handle {
    /// Returns the applied state, with all that is needed to apply the next entries to it.
    pub(crate) async fn whole_state(&self) -> Result<State, BackendError> {
        let (reply, answer) = oneshot::channel();
        self.send(DriverInput::CloneState { reply })?;
        self.answer(answer).await?.ok_or(BackendError::LoadingSnapshot)
    }

    /// Returns a few megabytes of the committed entries after a position. Without a position, returns
    /// the present one. The entries have passwords and discovery tokens only while authentication is enabled.
    pub(crate) async fn log_after(&self, after: Option<Position>, is_root: bool) -> Result<Chunk, LogError> {
        let (shared, clock) = (&self.running()?.log, self.clock());
        let summary = Arc::clone(&self.read(Consistency::Linearizable).await?.summary);
        // Authentication was enabled after the check. That entry has the passwords, and must not lose them.
        if summary.auth.enabled && !is_root {
            return Err(LogError::Behind);
        }
        let confirmation = Confirmation {
            wall_ms: clock.wall.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64,
            cluster_ms: clock.cluster.0,
            revision: summary.revision,
            store_index: summary.index,
            store_bytes: summary.bytes,
        };
        let turn = Arc::clone(&shared.reads).try_acquire_owned().map_err(|_| BackendError::Overloaded)?;
        let log = shared.log.upgrade().ok_or(BackendError::Stopped)?;
        let chunk = on_blocking_thread(move |_| {
            let _turn = turn;
            read(&log, after, &summary, confirmation, summary.auth.enabled)
        });
        let chunk = chunk.await??;
        let lineage =
            chunk.lineage.map(|lineage| Lineage { bootstrap: bootstrap_of(&self.foundings()), ..lineage });
        Ok(Chunk { cluster_id: self.status().cluster_id, lineage, ..chunk })
    }
}

fn read(
    log: &Log,
    after: Option<Position>,
    applied: &Summary,
    confirmation: Confirmation,
    with_secrets: bool,
) -> Result<Chunk, LogError> {
    let (index, last) = readable_indexes(log, after, applied)?;
    let (LogPosition { term, .. }, entries) =
        if index == last { (log.position(index)?, Vec::new()) } else { log.entries_after(index, last)? };
    let lineage = lineage_at(log, index, applied)?;

    // The log may have been cut during these reads. Then the term says nothing about a divergence.
    if index < log.summary().base.index {
        return Err(LogError::Gone);
    }
    if after.is_some_and(|after| after.term != term) {
        return Err(LogError::Diverged);
    }

    let is_complete = index + entries.len() as u64 == applied.raft_index;
    let entries = entries.iter().map(|entry| LogEntry {
        term: entry.term,
        changes_members: entry.get_entry_type() != EntryType::EntryNormal,
        data: match entry.get_entry_type() {
            EntryType::EntryNormal if !with_secrets => rename_in_entry(without_passwords(entry), &alias),
            _ => entry.data.clone(),
        },
    });
    Ok(Chunk {
        cluster_id: 0,
        lineage: Some(lineage),
        after: Some(Position { index, term }),
        entries: entries.collect(),
        confirmation: is_complete.then_some(confirmation),
    })
}

/// Returns the index after which a chunk begins, and the last index that it may contain.
fn readable_indexes(log: &Log, after: Option<Position>, applied: &Summary) -> Result<(u64, u64), LogError> {
    let on_disk = log.summary();
    let last = on_disk.last.index.min(applied.raft_index);
    let index = after.map_or(last, |after| after.index);
    // The answer of a linearizable read includes all that any member has sent before.
    if index > applied.raft_index {
        return Err(LogError::Diverged);
    }
    if after.is_some() && index < on_disk.base.index {
        return Err(LogError::Gone);
    }
    // A member can apply an entry before its own disk has it. Until the disk has an entry of the
    // present term, it may hold other entries at the same indexes.
    if on_disk.last.term < applied.raft_term || !(on_disk.base.index..=last).contains(&index) {
        return Err(LogError::Behind);
    }
    Ok((index, last))
}

fn lineage_at(log: &Log, index: u64, applied: &Summary) -> Result<Lineage, LogError> {
    Ok(Lineage {
        incarnations: applied.member_infos.iter().map(|(id, info)| (*id, info.incarnation)).collect(),
        revision: applied.revision,
        skipped_after: applied.skipped.0,
        skipped_until: applied.skipped.1,
        previous_wall_ms: log.entry(index)?.map_or(0, |entry| clocks_of(&entry).0),
        bootstrap: 0,
    })
}
