//! Checkpoints of the applied state. Each is an immutable sled database in a separate directory.
//!
//! A checkpoint is written to a temporary directory, which is fsynced, gets a manifest, and is
//! renamed. After a crash, there are only complete checkpoints and temporary directories. The snapshot
//! of a leader takes the same steps, but all except the last while it arrives; see `incoming`.
//!
//! Two checkpoints are kept. Before the next one is written, the newest is verified and the older
//! one is removed, to limit the disk space.

use parking_lot::Mutex;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::anchor::Anchor;
use super::database::{self, Records};
use super::error::{IoContext, StorageError};
use super::files::{self, TMP_SUFFIX};
use super::incoming::{IncomingCheckpoint, ReceivedCheckpoint};
use super::manifest::{ADVICE_CHECKPOINT, Manifest};
use crate::proto::state::{Record, record::Body};
use crate::replica::LogPosition;

/// Number of checkpoints to keep. If one is damaged, the other one and the log still contain the
/// whole state.
const KEPT: usize = 2;

/// Suffix of damaged checkpoints. The newest two are kept for analysis.
pub(super) const DAMAGED_SUFFIX: &str = ".damaged";

/// The checkpoints of a member. Threads can share it; a mutex serializes their writes.
#[derive(Debug)]
pub struct Checkpoints {
    dir: PathBuf,
    /// The positions of the complete checkpoints, ascending.
    kept: Mutex<Vec<LogPosition>>,
    /// A snapshot that waits for [`Self::adopt`].
    received: Mutex<Option<ReceivedCheckpoint>>,
    reserve_bytes: u64,
    /// `None` if no file in `dir` may be changed.
    anchor: Option<Arc<Anchor>>,
}

/// A checkpoint that was read and verified.
#[derive(Debug, Clone, PartialEq)]
pub struct LoadedCheckpoint<T> {
    /// The checkpoint contains the effects of the log up to this position.
    pub at: LogPosition,
    /// The cluster to which it belongs.
    pub cluster_id: u64,
    /// The value that was built from its records.
    pub content: T,
    /// New paths of newer checkpoints, which were damaged and have been renamed.
    pub damaged: Vec<PathBuf>,
}

impl Checkpoints {
    /// Opens the checkpoints in `dir`, and removes incomplete ones.
    pub fn open(dir: &Path) -> Result<Checkpoints, StorageError> {
        files::create_dir(dir)?;
        // A killed process may have renamed a checkpoint without an fsync of the directory. The
        // checkpoints must be durable before the log is compacted.
        files::sync_dir(dir)?;
        let anchor = Some(Arc::new(Anchor::open(dir)?));
        let names = files::names(dir)?;
        for name in names.iter().filter(|name| name.ends_with(TMP_SUFFIX)) {
            files::remove(&dir.join(name))?;
        }
        let damaged: Vec<&String> = names.iter().filter(|name| name.ends_with(DAMAGED_SUFFIX)).collect();
        for name in damaged.iter().rev().skip(KEPT) {
            files::remove(&dir.join(name))?;
        }
        let mut kept: Vec<LogPosition> = names
            .iter()
            .filter_map(|name| parse_dir_name(name))
            .filter_map(|index| Manifest::read(&dir.join(dir_name(index))).ok())
            .map(|manifest| manifest.at())
            .collect();
        kept.sort_unstable();
        Ok(Checkpoints { kept: Mutex::new(kept), anchor, ..Self::read_only(dir) })
    }

    /// Opens the checkpoints in `dir` for reading, without changing any file.
    pub(crate) fn read_only(dir: &Path) -> Checkpoints {
        Checkpoints {
            dir: dir.to_path_buf(),
            kept: Mutex::default(),
            received: Mutex::default(),
            reserve_bytes: 0,
            anchor: None,
        }
    }

    pub(crate) fn anchor(&self) -> Option<&Arc<Anchor>> {
        self.anchor.as_ref()
    }

    /// Must precede each step that changes a file by its path.
    fn check_anchor(&self) -> Result<(), StorageError> {
        self.anchor.as_deref().map_or(Ok(()), Anchor::check)
    }

    /// Sets the disk space that is reserved for the log, in bytes. Checkpoints do not use it.
    pub fn set_reserve_bytes(&mut self, bytes: u64) {
        self.reserve_bytes = bytes;
    }

    /// Writes a durable checkpoint. First removes all checkpoints except the newest one.
    ///
    /// `records` are one `Head`, then `Page`s, then `History` pages. This function adds the `Tail`.
    /// Does nothing if there already is a checkpoint at this position.
    ///
    /// # Errors
    ///
    /// After an error, the newest checkpoint still exists, and the call may be repeated.
    pub fn save(&self, at: LogPosition, records: impl Iterator<Item = Record>) -> Result<(), StorageError> {
        self.save_instead_of(0, at, records)
    }

    /// Like [`Self::save`], for a checkpoint that replaces this many bytes of the log. It may take as much from the reserve.
    pub(crate) fn save_instead_of(
        &self,
        log_bytes: u64,
        at: LogPosition,
        records: impl Iterator<Item = Record>,
    ) -> Result<(), StorageError> {
        let mut kept = self.kept.lock();
        if kept.contains(&at) {
            return Ok(());
        }
        drop(self.take_received_if(|received| received.at.index <= at.index));
        self.remove_older(&mut kept)?;
        tracing::debug!("removed the older checkpoints");
        let tmp = files::with_suffix(&self.dir.join(dir_name(at.index)), TMP_SUFFIX);
        let reserve_bytes = match log_bytes {
            0 => self.reserve_bytes,
            _ => self.reserve_bytes.min(files::disk_space(&self.dir)?.free.saturating_sub(log_bytes)),
        };
        self.check_anchor()?;
        let saved = Self::write(&tmp, at, records, reserve_bytes)
            .and_then(|()| self.rename_complete(&tmp, at, &mut kept));
        if saved.is_err() && self.check_anchor().is_ok() {
            let _ = files::remove(&tmp);
        }
        saved
    }

    /// Makes a complete and durable directory the checkpoint at `at`.
    fn rename_complete(
        &self,
        tmp: &Path,
        at: LogPosition,
        kept: &mut Vec<LogPosition>,
    ) -> Result<(), StorageError> {
        self.check_anchor()?;
        let path = self.dir.join(dir_name(at.index));
        if path.exists() {
            self.rename_damaged(&path)?;
        }
        fs::rename(tmp, &path).context("renaming a checkpoint to", &path)?;
        crash_point!("checkpoint.renamed");
        files::sync_dir(&self.dir)?;
        crash_point!("checkpoint.durable");
        kept.push(at);
        kept.sort_unstable();
        Ok(())
    }

    /// Creates the directory for a snapshot that arrives. Removes that of an earlier snapshot, so that
    /// only one needs disk space.
    pub(crate) fn begin_receiving(&self) -> Result<IncomingCheckpoint, StorageError> {
        self.check_anchor()?;
        self.set_received(None);
        IncomingCheckpoint::create(&self.dir, self.reserve_bytes)
    }

    /// Keeps a snapshot for [`Self::adopt`], and removes the previous one.
    pub(crate) fn set_received(&self, received: Option<ReceivedCheckpoint>) {
        drop(self.take_received_if(|_| true));
        *self.received.lock() = received;
    }

    /// Like [`Self::save`], but renames the received snapshot. Returns `false` if there is none with this
    /// position and digest.
    pub(crate) fn adopt(&self, at: LogPosition, digest: u64) -> Result<bool, StorageError> {
        let received = self.take_received_if(|received| (received.at, received.digest) == (at, digest));
        let Some(received) = received else { return Ok(false) };
        let mut kept = self.kept.lock();
        if !kept.contains(&at) {
            self.remove_older(&mut kept)?;
            crash_point!("incoming.adopting");
            self.rename_complete(received.dir.path(), at, &mut kept)?;
        }
        Ok(true)
    }

    fn take_received_if(
        &self,
        is_wanted: impl FnOnce(&ReceivedCheckpoint) -> bool,
    ) -> Option<ReceivedCheckpoint> {
        self.received.lock().take_if(|received| is_wanted(received))
    }

    /// Does the first step of [`Self::save`]. Returns [`Self::oldest_kept`] if that has changed.
    pub(crate) fn keep_only_newest(&self) -> Result<Option<LogPosition>, StorageError> {
        let mut kept = self.kept.lock();
        let before = kept.first().copied();
        self.remove_older(&mut kept)?;
        Ok(kept.first().copied().filter(|oldest| Some(*oldest) != before))
    }

    /// Verifies the newest checkpoint and removes all others. If the newest is damaged, renames it
    /// and keeps the next one instead.
    fn remove_older(&self, kept: &mut Vec<LogPosition>) -> Result<(), StorageError> {
        self.check_anchor()?;
        while let [.., newest] = kept[..]
            && kept.len() >= KEPT
        {
            let path = self.dir.join(dir_name(newest.index));
            let verified = Manifest::read(&path).and_then(|manifest| manifest.verify(&path));
            self.check_anchor()?;
            match verified {
                Ok(()) => {}
                Err(e @ StorageError::Corrupt { .. }) => {
                    tracing::error!("checkpoint {}: {e}", newest.index);
                    self.rename_damaged(&path)?;
                    kept.pop();
                    continue;
                }
                Err(e) => {
                    // The read error may be temporary. Keep the other checkpoints until it can be
                    // read.
                    tracing::error!("checkpoint {}: {e}", newest.index);
                    return Ok(());
                }
            }
            for older in kept.drain(..kept.len() - 1) {
                // Not fatal: it is removed after the next start.
                if let Err(e) = remove_checkpoint(&self.dir.join(dir_name(older.index))) {
                    tracing::warn!("cannot remove an old checkpoint: {e}");
                }
            }
        }
        Ok(())
    }

    /// Loads the newest complete checkpoint at or after `log_base`, the index before the first entry of
    /// the log; `None` if there is none. An older checkpoint is useless, because the entries after it
    /// are missing.
    ///
    /// `build` gets the records of each checkpoint that is tried, in the order in which they were saved.
    ///
    /// Logs damaged checkpoints and renames them to `.damaged`. Does the same with unreadable
    /// checkpoints, but only if an older one can be loaded.
    ///
    /// # Errors
    ///
    /// Fails if no checkpoint can be loaded and at least one is unreadable, and for other errors,
    /// such as missing permissions or a full disk.
    pub fn load_newest<T>(
        &self,
        log_base: u64,
        build: impl Fn(Records) -> T,
    ) -> Result<Option<LoadedCheckpoint<T>>, StorageError> {
        let mut skipped = Vec::new();
        let mut found = None;
        for (index, path) in self.paths()?.into_iter().rev().take_while(|(index, _)| *index >= log_base) {
            match self.load(&path, index, &build) {
                Ok(loaded) => {
                    found = Some(loaded);
                    break;
                }
                Err(e @ (StorageError::Corrupt { .. } | StorageError::Unreadable { .. })) => {
                    skipped.push((index, path, e));
                }
                Err(e) => return Err(e),
            }
        }
        let is_unreadable = |e: &StorageError| matches!(e, StorageError::Unreadable { .. });
        if found.is_none()
            && let Some(at) = skipped.iter().position(|(.., e)| is_unreadable(e))
        {
            return Err(skipped.swap_remove(at).2);
        }
        let mut damaged = Vec::new();
        for (index, path, e) in skipped {
            tracing::error!("checkpoint {index}: {e}");
            damaged.push(self.rename_damaged(&path)?);
            self.kept.lock().retain(|at| at.index != index);
        }
        Ok(found.map(|loaded| LoadedCheckpoint { damaged, ..loaded }))
    }

    /// The position of the oldest checkpoint. The log may be compacted up to here.
    pub fn oldest_kept(&self) -> Option<LogPosition> {
        self.kept.lock().first().copied()
    }

    /// The position of the newest checkpoint.
    pub(crate) fn newest(&self) -> Option<LogPosition> {
        self.kept.lock().last().copied()
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    fn write(
        dir: &Path,
        at: LogPosition,
        records: impl Iterator<Item = Record>,
        reserve_bytes: u64,
    ) -> Result<(), StorageError> {
        files::remove(dir)?;
        files::create_dir(dir)?;
        crash_point!("checkpoint.begun");
        database::write(dir, records, reserve_bytes)?;
        tracing::debug!("wrote the database of a checkpoint");
        crash_point!("checkpoint.written");
        Manifest::write(dir, at)?;
        tracing::debug!("wrote the manifest of a checkpoint");
        crash_point!("checkpoint.manifest_written");
        Ok(())
    }

    /// Reads and verifies the checkpoint at `path`, whose name must be `index`.
    ///
    /// Opens a temporary copy, because sled writes to each database that it opens.
    pub(crate) fn load<T>(
        &self,
        path: &Path,
        index: u64,
        build: impl Fn(Records) -> T,
    ) -> Result<LoadedCheckpoint<T>, StorageError> {
        let manifest = Manifest::read(path)?;
        let at = manifest.at();
        let mut out_of_space = None;
        // Try other file systems if the disk is full, because the member must start nevertheless.
        let (memory, temporary) = (PathBuf::from("/dev/shm"), std::env::temp_dir());
        let parents = if self.anchor.is_none() {
            vec![temporary, memory]
        } else {
            vec![self.dir.clone(), memory, temporary]
        };
        for parent in parents {
            let read = files::temporary_dir(&parent).and_then(|copy| {
                manifest.copy_verified(path, copy.path())?;
                let read = database::read(copy.path(), |records| {
                    let mut records = records.peekable();
                    let cluster_id = check_head(path, index, at, records.peek())?;
                    Ok(LoadedCheckpoint { at, cluster_id, content: build(&mut records), damaged: Vec::new() })
                });
                read.map_err(|e| e.with_original_path(copy.path(), path))?
            });
            match read {
                Err(e) if e.is_out_of_space() => out_of_space = Some(e),
                read => return read,
            }
        }
        Err(out_of_space.expect("the disk was full in every iteration"))
    }

    /// The indexes and paths of all checkpoints, ascending, including damaged ones that were not
    /// renamed yet.
    pub(crate) fn paths(&self) -> Result<Vec<(u64, PathBuf)>, StorageError> {
        let names = files::names(&self.dir)?;
        Ok(names.iter().filter_map(|name| Some((parse_dir_name(name)?, self.dir.join(name)))).collect())
    }

    /// Renames a damaged checkpoint, and returns its new path.
    fn rename_damaged(&self, path: &Path) -> Result<PathBuf, StorageError> {
        self.check_anchor()?;
        let aside = files::with_suffix(path, DAMAGED_SUFFIX);
        files::remove(&aside)?;
        fs::rename(path, &aside).context("renaming a damaged checkpoint", path)?;
        files::sync_dir(&self.dir)?;
        Ok(aside)
    }
}

/// Removes a checkpoint. Renames it first, so that the next start removes the rest after a crash.
fn remove_checkpoint(path: &Path) -> Result<(), StorageError> {
    let tmp = files::with_suffix(path, TMP_SUFFIX);
    fs::rename(path, &tmp).context("removing", path)?;
    crash_point!("checkpoint.removing");
    if let Err(error) = files::truncate_in_steps(&tmp) {
        tracing::debug!(%error, "cannot truncate an old checkpoint in steps");
    }
    files::remove(&tmp)
}

/// Verifies that the head of a checkpoint, its manifest and its name agree on the position.
/// Returns the id of its cluster.
fn check_head(path: &Path, index: u64, at: LogPosition, first: Option<&Record>) -> Result<u64, StorageError> {
    let damaged = |reason| Err(StorageError::corrupt(path, format!("{reason}; {ADVICE_CHECKPOINT}")));
    let Some(Body::Head(head)) = first.and_then(|record| record.body.as_ref()) else {
        return damaged("its first record is not a head".to_owned());
    };
    let cluster_id = head.cluster_id;
    let head = LogPosition { index: head.applied_index, term: head.applied_term };
    if head == at && index == at.index {
        return Ok(cluster_id);
    }
    damaged(format!("its position is {index} in its name, {at} in its manifest, and {head} in its head"))
}

fn dir_name(index: u64) -> String {
    format!("{index:016x}")
}

fn parse_dir_name(name: &str) -> Option<u64> {
    let index = u64::from_str_radix(name, 16).ok()?;
    (dir_name(index) == name).then_some(index)
}
