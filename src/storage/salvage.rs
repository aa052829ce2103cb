//! Finds the newest consistent state in a damaged data directory, or in a copy whose files were read at
//! different times: the newest intact checkpoint, and the entries that follow it without a gap.

use super::checkpoint::{Checkpoints, DAMAGED_SUFFIX};
use super::data_dir::DataDir;
use super::database::Records;
use super::error::{IoContext as _, StorageError};
use super::files;
use super::log::Log;
use super::log_damage::{files_with_suffix, log_files};
use super::log_file_system::CUT_SUFFIX;
use super::log_meta::{LogMeta, SyncedBatch};
use super::log_scan::{Batch, batches};
use super::recovery::Storage;
use crate::proto::state::Record;
use crate::replica::LogPosition;
use raft::eraftpb::{Entry, HardState};
use std::path::PathBuf;

/// What can be saved of a log.
pub(crate) struct Salvage {
    log_dir: PathBuf,
    /// The position of the checkpoint, and those of the entries after it.
    chain: Vec<LogPosition>,
    /// That of the last batch that was read.
    meta: Option<LogMeta>,
    /// The highest index and the highest term that any file names.
    pub(crate) highest: LogPosition,
}

impl Salvage {
    fn add(&mut self, batch: Batch) {
        let previous = std::mem::replace(&mut self.meta, batch.meta);
        let adjacent =
            previous.filter(|previous| self.meta.as_ref().is_some_and(|own| own.batch == previous.batch + 1));
        let mut end = adjacent.map(|previous| previous.last);
        for position in batch.entries.iter().map(LogPosition::of) {
            self.add_entry(position, end);
            end = Some(position);
        }
        if let Some(meta) = &self.meta {
            self.highest.index = self.highest.index.max(meta.last.index);
            self.highest.term = self.highest.term.max(meta.hard_state.term);
        }
    }

    /// `end` is that of the log before this entry was written, if it is known.
    fn add_entry(&mut self, position: LogPosition, end: Option<LogPosition>) {
        let at = position.index.saturating_sub(self.chain[0].index) as usize;
        if at == 0 {
            return self.chain.truncate(1);
        }
        let Some(before) = self.chain.get(at - 1).filter(|_| self.chain.get(at) != Some(&position)) else {
            return;
        };
        // A lost batch may have replaced the entry before, unless one leader has written both.
        let follows = at == 1 || before.term == position.term || end.as_ref() == self.chain.last();
        if follows && before.term <= position.term {
            self.chain.truncate(at);
            self.chain.push(position);
        }
    }

    /// The entries after the checkpoint.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry> {
        let mut wanted = self.chain[1..].iter().peekable();
        let all = batches(&self.log_dir).flat_map(|batch| batch.entries);
        all.filter(move |entry| wanted.next_if_eq(&&LogPosition::of(entry)).is_some())
    }

    /// Says what the files show to be missing after the entry with this index.
    pub(crate) fn describe_loss(&self, applied: u64) -> String {
        let synced = files::read(&self.log_dir.join(SyncedBatch::NAME))
            .ok()
            .and_then(|bytes| SyncedBatch::decode(&bytes));
        let unread =
            synced.zip(self.meta.as_ref()).map_or(0, |(synced, meta)| synced.saturating_sub(meta.batch));
        match self.highest.index.saturating_sub(applied).max(unread) {
            0 => "Any later writes are missing".to_owned(),
            count => {
                format!("All later writes are missing; the files show traces of {count} more log entries")
            }
        }
    }
}

impl DataDir {
    /// Returns what `build` makes of the checkpoint, and the log after it. Changes no file.
    pub(crate) fn salvage<T>(&self, build: impl Fn(Records) -> T) -> Result<(T, Salvage), StorageError> {
        let checkpoints = Checkpoints::read_only(&self.state_path());
        let paths = checkpoints.paths()?;
        for (index, path) in paths.iter().rev() {
            let loaded = match checkpoints.load(path, *index, &build) {
                Err(StorageError::Corrupt { .. } | StorageError::Unreadable { .. }) => continue,
                loaded => loaded?,
            };
            let highest = LogPosition { index: paths[paths.len() - 1].0, ..loaded.at };
            let mut salvage =
                Salvage { log_dir: self.log_path(), chain: vec![loaded.at], meta: None, highest };
            batches(&self.log_path()).for_each(|batch| salvage.add(batch));
            return Ok((loaded.content, salvage));
        }
        let reason = "it has no complete checkpoint, and the log alone is no consistent state; use another copy or a backup";
        Err(StorageError::corrupt(checkpoints.dir(), reason))
    }

    /// Continues with a checkpoint beyond [`Salvage::highest`], and an empty log. The files of the old log
    /// are renamed.
    pub(crate) fn replace_storage(
        &self,
        at: LogPosition,
        records: impl Iterator<Item = Record>,
        hard_state: &HardState,
    ) -> Result<Storage, StorageError> {
        let checkpoints = Checkpoints::open(&self.state_path())?;
        checkpoints.save(at, records)?;
        let dir = self.log_path();
        for path in [log_files(&dir), files_with_suffix(&dir, CUT_SUFFIX)].concat() {
            std::fs::rename(&path, files::with_suffix(&path, DAMAGED_SUFFIX)).context("renaming", &path)?;
        }
        files::remove(&dir.join(SyncedBatch::NAME))?;
        let log = Log::open(&dir)?;
        log.reset(at, hard_state)?;
        Ok(Storage { log, checkpoints })
    }
}

#[cfg(test)]
#[test]
fn the_chain_ends_where_a_lost_batch_could_have_replaced_an_entry() {
    // Each batch has its number, and the index and the term of its entry. The checkpoint is at index 1.
    for (written, terms) in [
        (&[(1, 2, 1), (2, 3, 2), (3, 4, 2)][..], &[1, 2, 2][..]),
        (&[(1, 2, 1), (3, 4, 1)], &[1]),
        (&[(1, 2, 1), (3, 3, 1)], &[1, 1]),
        (&[(1, 2, 1), (3, 3, 2), (4, 4, 2)], &[1]),
        (&[(1, 2, 1), (2, 3, 1), (3, 4, 1), (4, 3, 2)], &[1, 2]),
        (&[(1, 2, 1), (2, 3, 1), (4, 3, 2), (5, 4, 2)], &[1, 1]),
        (&[(1, 2, 3), (2, 1, 1)], &[]),
    ] {
        let highest = LogPosition::FOUNDING;
        let mut salvage = Salvage { log_dir: PathBuf::new(), chain: vec![highest], meta: None, highest };
        for &(batch, index, term) in written {
            let meta = Some(LogMeta { batch, last: LogPosition { index, term }, ..LogMeta::default() });
            salvage.add(Batch { entries: vec![Entry { index, term, ..Entry::default() }], meta });
        }
        assert_eq!(salvage.chain[1..].iter().map(|at| at.term).collect::<Vec<_>>(), terms, "{written:?}");
    }
}
