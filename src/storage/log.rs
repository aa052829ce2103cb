//! The raft log: entries and hard state, stored in raft-engine.
//!
//! The fsync of the log is the only disk write that must complete before a request is acknowledged.

use parking_lot::Mutex;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft::eraftpb::{Entry, HardState};
use raft_engine::{Command, Config, Engine, LogBatch, MessageExt, ReadableSize, RecoveryMode};

use super::anchor::Anchor;
use super::error::{ADVICE_REJOIN, IoContext, StorageError};
use super::files;
use super::log_damage::{engine_error, files_with_suffix, log_files, missing_batches, open_error};
use super::log_file_system::{CUT_SUFFIX, Health, LogFileSystem};
use super::log_meta::{LogMeta, SyncedBatch};
use crate::replica::LogPosition;

/// raft-engine can store many logs, which it calls regions. Quorate uses one.
const REGION: u64 = 1;
const META_KEY: &[u8] = b"meta";

/// Size of the engine's files, in bytes. Compaction frees space by removing whole files.
pub(super) const FILE_SIZE_DEFAULT: u64 = 16 << 20;

/// Size of the entries that are read at once, in bytes.
const READ_BYTES: usize = 4 << 20;

/// Defines the entry type for raft-engine.
#[derive(Debug)]
enum RaftEntry {}

impl MessageExt for RaftEntry {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// The raft log. Threads can share it; a mutex serializes their writes.
pub struct Log {
    dir: PathBuf,
    anchor: Arc<Anchor>,
    engine: Engine<LogFileSystem>,
    health: Arc<Health>,
    state: Mutex<State>,
}

/// The state after the newest batch.
struct State {
    meta: LogMeta,
    synced: SyncedBatch,
    /// Whether a batch was written since the last fsync.
    unsynced: bool,
}

/// The range of the entries in a log, and its hard state.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LogSummary {
    /// The position before the first entry. Earlier entries were compacted or replaced by a
    /// snapshot.
    pub base: LogPosition,
    /// The position of the last entry, or the base if there are no entries.
    pub last: LogPosition,
    /// The last hard state.
    pub hard_state: HardState,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl Log {
    /// Opens the engine, which does not verify the entries.
    pub(super) fn open_unread(dir: &Path, file_size: u64) -> Result<Log, StorageError> {
        files::create_dir(dir)?;
        sync_and_evict(dir)?;
        let health = Arc::new(Health::default());
        let anchor = Arc::new(Anchor::open(dir)?);
        let file_system = Arc::new(LogFileSystem::new(Arc::clone(&anchor), Arc::clone(&health)));
        let config = config(dir, file_size)?;
        // The engine panics if a file lacks its last entries, and another one follows.
        let open = std::panic::AssertUnwindSafe(|| Engine::open_with_file_system(config, file_system));
        let engine = std::panic::catch_unwind(open)
            .map_err(|_| {
                StorageError::corrupt(dir, format!("its files do not fit together; {ADVICE_REJOIN}"))
            })?
            .map_err(|e| open_error(dir, e, health.last_read()))?;
        let synced = SyncedBatch::open(dir)?;
        let meta = match engine.get(REGION, META_KEY) {
            Some(bytes) => LogMeta::decode(dir, &bytes)?,
            None => LogMeta::default(),
        };
        if let Some(acknowledged) = synced.load().filter(|batch| *batch > meta.batch) {
            return Err(missing_batches(dir, acknowledged, &meta));
        }
        let state = Mutex::new(State { meta, synced, unsynced: false });
        Ok(Log { dir: dir.to_path_buf(), anchor, engine, health, state })
    }

    /// Removes what a crash has left. All entries must have been verified, because the repair of a
    /// damaged log needs these remains.
    pub(super) fn finish_opening(&self) -> Result<(), StorageError> {
        for path in log_files(&self.dir) {
            sync_file(&path, false)?;
        }
        files::sync_dir(&self.dir)?;
        for cut in files_with_suffix(&self.dir, CUT_SUFFIX) {
            files::remove(&cut)?;
        }
        let batch = self.state.lock().meta.batch;
        self.state.lock().synced.save(batch);
        self.check_health()?;
        self.remove_stale_entries()
    }

    /// Returns the range of the entries, and the hard state.
    pub fn summary(&self) -> LogSummary {
        let LogMeta { base, last, hard_state, .. } = self.state.lock().meta.clone();
        LogSummary { base, last, hard_state }
    }

    /// Reads the entries after the base, a few at a time. Ends after the first error.
    ///
    /// The log must not be written meanwhile.
    pub fn entries(&self) -> impl Iterator<Item = Result<Entry, StorageError>> {
        self.entries_following(self.summary().base)
    }

    /// Like [`Self::entries`], after a position of the log.
    pub(super) fn entries_following(
        &self,
        position: LogPosition,
    ) -> impl Iterator<Item = Result<Entry, StorageError>> {
        let (mut previous, last) = (Some(position), self.summary().last);
        let chunks = std::iter::from_fn(move || {
            let after = previous.take().filter(|previous| *previous != last)?;
            Some(match self.read_after(after, last) {
                Ok(entries) => {
                    previous = entries.last().map(LogPosition::of);
                    entries.into_iter().map(Ok).collect()
                }
                Err(error) => vec![Err(error)],
            })
        });
        chunks.flatten()
    }

    /// Returns the position at `after`, and the first few megabytes of the entries from there up to
    /// `last`. The log may be written meanwhile, but these entries must not be replaced.
    ///
    /// # Errors
    ///
    /// Fails if the entries are compacted or damaged.
    pub fn entries_after(&self, after: u64, last: u64) -> Result<(LogPosition, Vec<Entry>), StorageError> {
        let previous = self.position(after)?;
        if previous.index != after {
            return Err(StorageError::corrupt(&self.dir, format!("it has no entry {after}")));
        }
        Ok((previous, self.read_after(previous, self.position(last)?)?))
    }

    /// Returns the position at `index`, which must be that of the base or of an entry.
    pub(crate) fn position(&self, index: u64) -> Result<LogPosition, StorageError> {
        Ok(self.entry(index)?.as_ref().map_or_else(|| self.summary().base, LogPosition::of))
    }

    /// Returns the entry at `index`, or `None` if that is the base.
    pub(crate) fn entry(&self, index: u64) -> Result<Option<Entry>, StorageError> {
        Ok(if index == self.summary().base.index { None } else { self.read(index, index)?.pop() })
    }

    /// Reads at least one of the entries after `previous`, and verifies their order.
    fn read_after(&self, mut previous: LogPosition, last: LogPosition) -> Result<Vec<Entry>, StorageError> {
        let damaged = |reason| Err(StorageError::corrupt(&self.dir, format!("{reason}; {ADVICE_REJOIN}")));
        let entries = self.read(previous.index.strict_add(1), last.index)?;
        if entries.is_empty() {
            return damaged(format!("its last entry is {previous} instead of {last}"));
        }
        for entry in &entries {
            if entry.index != previous.index.strict_add(1) || entry.term < previous.term {
                return damaged(format!("entry {} follows {previous}", LogPosition::of(entry)));
            }
            previous = LogPosition::of(entry);
        }
        Ok(entries)
    }

    /// Reads the first [`READ_BYTES`] of the entries `first..=last`.
    fn read(&self, first: u64, last: u64) -> Result<Vec<Entry>, StorageError> {
        let failed = |e| match engine_error("reading the log in", &self.dir, e) {
            StorageError::Corrupt { path, reason } => {
                StorageError::Corrupt { path: self.health.last_read().unwrap_or(path), reason }
            }
            other => other,
        };
        let mut entries = Vec::new();
        if first <= last {
            on_new_thread(&self.dir, || {
                self.engine
                    .fetch_entries_to::<RaftEntry>(REGION, first, last + 1, Some(READ_BYTES), &mut entries)
                    .map_err(failed)
            })?;
        }
        Ok(entries)
    }

    /// Writes entries and the hard state in one atomic batch.
    ///
    /// `entries` replace all entries at and after their first index. With `sync`, this batch and
    /// all earlier ones are durable when the call returns.
    ///
    /// # Errors
    ///
    /// After [`StorageError::NoSpace`], the log is unchanged and the call may be repeated. After
    /// any other error, the member must stop.
    pub fn append(
        &self,
        entries: &[Entry],
        hard_state: Option<&HardState>,
        sync: bool,
    ) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let nothing_new = entries.is_empty() && hard_state.is_none();
        if nothing_new && !(sync && state.unsynced) {
            return self.check_health();
        }
        let mut meta = state.meta.clone();
        let mut batch = LogBatch::default();
        if let Some(last) = entries.last() {
            self.check_order(entries, &meta)?;
            batch.add_entries::<RaftEntry>(REGION, entries).map_err(|e| self.failed(e))?;
            meta.last = LogPosition::of(last);
        }
        if let Some(hard_state) = hard_state {
            meta.hard_state = hard_state.clone();
        }
        self.write(&mut state, batch, meta, sync)
    }

    /// Removes the entries up to `base`. [`Self::remove_unused_files`] then frees their disk space.
    ///
    /// All checkpoints must contain the effects of these entries. Does nothing if the entries are
    /// already removed. Fails if `base` is after the last entry.
    pub fn compact(&self, base: LogPosition) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        if base.index <= state.meta.base.index {
            return self.check_health();
        }
        if base.index > state.meta.last.index {
            return Err(
                self.invalid(format!("compacting up to {base}, after the last entry {}", state.meta.last))
            );
        }
        let meta = LogMeta { base, ..state.meta.clone() };
        let mut batch = LogBatch::default();
        batch.add_command(REGION, Command::Compact { index: base.index.strict_add(1) });
        // The new base must be durable before a file is removed.
        self.write(&mut state, batch, meta, true)
    }

    /// Removes all entries and sets the base and the hard state, after a snapshot at `base` has
    /// replaced the state. The change is durable when the call returns.
    ///
    /// The commit index can be that of later entries, which are not written yet. The log then records
    /// `base` as committed, and the next append must contain the hard state again.
    pub fn reset(&self, base: LogPosition, hard_state: &HardState) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let mut batch = LogBatch::default();
        if let Some(last) = self.engine.last_index(REGION) {
            batch.add_command(REGION, Command::Compact { index: last.strict_add(1) });
        }
        let hard_state = HardState { commit: hard_state.commit.min(base.index), ..hard_state.clone() };
        let meta = LogMeta { base, last: base, hard_state, ..state.meta.clone() };
        self.write(&mut state, batch, meta, true)?;
        drop(state);
        self.remove_unused_files()
    }

    /// The directory of the log.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn anchor(&self) -> &Arc<Anchor> {
        &self.anchor
    }

    fn write(
        &self,
        state: &mut State,
        mut batch: LogBatch,
        mut meta: LogMeta,
        sync: bool,
    ) -> Result<(), StorageError> {
        self.check_health()?;
        meta.batch = meta.batch.strict_add(1);
        batch.put(REGION, META_KEY.to_vec(), meta.encode()).map_err(|e| self.failed(e))?;
        crash_point!("log.writing");
        self.engine.write(&mut batch, sync).map_err(|e| self.failed(e))?;
        crash_point!("log.written");
        // `LogFileSystem` hides a failed fsync from the engine.
        self.check_health()?;
        state.meta = meta;
        state.unsynced = !sync;
        if sync {
            state.synced.save(state.meta.batch);
            crash_point!("log.synced_saved");
        }
        Ok(())
    }

    /// Removes compacted entries that the engine has recovered from old files. If there were a gap
    /// between them and the log, the engine would panic at the next append.
    fn remove_stale_entries(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let meta = state.meta.clone();
        // If the log is empty, all entries of the engine are stale, also those after the base.
        let last_stale =
            self.engine.last_index(REGION).filter(|_| meta.last == meta.base).unwrap_or(meta.base.index);
        if self.engine.first_index(REGION).is_none_or(|first| first > last_stale) {
            return Ok(());
        }
        let mut batch = LogBatch::default();
        batch.add_command(REGION, Command::Compact { index: last_stale.strict_add(1) });
        self.write(&mut state, batch, meta, true)
    }

    /// Fails if `entries` would leave a gap in the log. The engine would panic.
    fn check_order(&self, entries: &[Entry], meta: &LogMeta) -> Result<(), StorageError> {
        let first = entries[0].index;
        let continues = first > meta.base.index && first <= meta.last.index.strict_add(1);
        let dense = entries
            .windows(2)
            .all(|pair| pair[0].index.strict_add(1) == pair[1].index && pair[0].term <= pair[1].term);
        if continues && dense {
            return Ok(());
        }
        let last = entries[entries.len() - 1].index;
        Err(self.invalid(format!(
            "appending {first}..={last} to a log of {}..={}",
            meta.base.index.strict_add(1),
            meta.last.index
        )))
    }

    /// Removes files that are no longer needed. The engine may first copy a few entries to another
    /// file.
    ///
    /// Takes up to 0.1 s, but does not block appends.
    pub fn remove_unused_files(&self) -> Result<(), StorageError> {
        on_new_thread(&self.dir, || self.engine.purge_expired_files().map_err(|e| self.failed(e)))?;
        self.check_health()
    }

    /// Fails if an fsync has failed.
    fn check_health(&self) -> Result<(), StorageError> {
        match self.health.failure() {
            Some((path, error)) => {
                let source = std::io::Error::other(error.to_owned());
                Err(StorageError::Io { operation: "flushing to disk", path: path.to_path_buf(), source })
            }
            None => Ok(()),
        }
    }

    fn failed(&self, error: raft_engine::Error) -> StorageError {
        self.check_health().err().unwrap_or_else(|| engine_error("writing the log in", &self.dir, error))
    }

    /// The error for invalid arguments.
    fn invalid(&self, reason: String) -> StorageError {
        let source = std::io::Error::new(std::io::ErrorKind::InvalidInput, reason);
        StorageError::Io { operation: "writing the log in", path: self.dir.clone(), source }
    }

    #[cfg(test)]
    pub(crate) fn health(&self) -> &Health {
        &self.health
    }
}

fn config(dir: &Path, file_size: u64) -> Result<Config, StorageError> {
    let name = dir.to_str().ok_or_else(|| StorageError::Unusable {
        path: dir.to_path_buf(),
        reason: "its path must be valid UTF-8; use another data directory".to_owned(),
    })?;
    Ok(Config {
        dir: name.to_owned(),
        recovery_mode: RecoveryMode::TolerateTailCorruption,
        // More threads do not make the recovery of one log faster.
        recovery_threads: 1,
        recovery_read_block_size: ReadableSize::kb(64),
        batch_compression_threshold: ReadableSize(0),
        target_file_size: ReadableSize(file_size),
        // Remove a file as soon as it is no longer needed.
        purge_threshold: ReadableSize(file_size),
        // A recycled file ends with old batches instead of zeros, which could not be distinguished
        // from an incomplete write.
        enable_log_recycle: false,
        ..Config::default()
    })
}

/// Runs `read`, which reads entries from the engine's files, on a new thread.
///
/// Each thread caches the last block that it has read through the engine. The key of this cache
/// consists of file number and offset, but not of the directory. A thread that has read one log
/// could therefore get old bytes when it reads another log, or the same log after a truncation.
fn on_new_thread<T: Send>(
    dir: &Path,
    read: impl FnOnce() -> Result<T, StorageError> + Send,
) -> Result<T, StorageError> {
    std::thread::scope(|scope| {
        let reader = std::thread::Builder::new().name("log-reader".to_owned()).spawn_scoped(scope, read);
        reader
            .context("starting a thread to read", dir)?
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Fsyncs all files of the log, and removes the newest ones from the page cache, so that the next read
/// returns what is on the disk.
///
/// After a failed fsync, Linux keeps the data in the page cache, but does not write it again: the
/// next fsync succeeds although the data is not on the disk. This can only concern the newest file of
/// each kind: the engine fsyncs a file before it creates the next one, and [`LogFileSystem`] creates
/// none after a failure.
fn sync_and_evict(dir: &Path) -> Result<(), StorageError> {
    for suffix in [".raftlog", ".rewrite"] {
        let paths = files_with_suffix(dir, suffix);
        for path in &paths {
            sync_file(path, Some(path) == paths.last())?;
        }
    }
    files::sync_dir(dir)
}

/// Fsyncs a file. Removes it from the page cache if `must_evict`, or if the fsync fails.
fn sync_file(path: &Path, must_evict: bool) -> Result<(), StorageError> {
    let file = File::open(path).context("opening", path)?;
    let synced = file.sync_data().context("flushing", path);
    let evicted = if must_evict || synced.is_err() { crate::system::evict(&file) } else { Ok(()) };
    synced.and(evicted.context("advising the cache of", path))
}
