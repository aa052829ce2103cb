//! The data directory: its lock, the identity, and other small files.

use crate::system::file_lock::{open_for_lock, try_lock_strongest};
use crate::text::setting::Audience;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_64;

use super::anchor::Anchor;
use super::checkpoint::Checkpoints;
use super::database::Records;
use super::error::{IoContext, StorageError, is_out_of_space};
use super::files;
use super::identity::Identity;
use super::layout;
use super::log_dir::{self, LogDir};
use super::log_meta::SyncedBatch;
use super::recovery::{Recovered, Storage, recover};
use super::unread_log::UnreadLog;

/// Tools open directories directly. The start of a member has [inspected](layout::inspect) them before, for its own audience.
const AUDIENCE: Audience = Audience::Operator;

/// Time to wait for the lock. After a member has stopped, a process that its program has just created still
/// holds the lock until it executes another program.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// Remedy for a damaged note. The note `diverged` prevents the start of a member with a wrong
/// state, so it must not simply be deleted.
const ADVICE_NOTE: &str = "delete it, unless its name is \"diverged\": then let this member join again with an empty data directory";

/// A data directory that is locked by this process until the value is dropped.
#[derive(Debug)]
pub struct DataDir {
    member: PathBuf,
    log: PathBuf,
    anchor: Arc<Anchor>,
    /// File with an flock(2). The kernel releases the lock even if the process is killed.
    _lock: File,
}

impl DataDir {
    /// Locks the directory. Creates it if it does not exist, and sets the mode of `member/` to
    /// 0700.
    ///
    /// # Errors
    ///
    /// Fails if another process has locked the directory, or if [`inspect`](super::inspect) fails.
    pub fn open(path: &Path) -> Result<DataDir, StorageError> {
        DataDir::open_with_wal(path, None)
    }

    /// Like [`DataDir::open`]. A new member keeps its log below `wal_dir`.
    pub fn open_with_wal(path: &Path, wal_dir: Option<&Path>) -> Result<DataDir, StorageError> {
        layout::inspect(path, wal_dir, AUDIENCE)?;
        create(path)?;
        let member = path.join("member");
        files::create_dir(&member)?;
        restrict_mode(&member)?;
        // Until now, other users may have been able to add links.
        layout::inspect(path, wal_dir, AUDIENCE)?;
        let anchor = Arc::new(Anchor::open(&member)?);
        let lock = take_lock(&member.join("lock"))?;
        anchor.check()?;
        for name in files::names(&member)?.iter().filter(|name| name.ends_with(files::TMP_SUFFIX)) {
            files::remove(&member.join(name))?;
        }
        check_writable(&member)?;
        files::create_dir(&member.join("notes"))?;
        let log = LogDir::find(&member, wal_dir, AUDIENCE)?.record(&member)?;
        Ok(DataDir { member, log, anchor, _lock: lock })
    }

    /// Locks an existing directory, without changing anything in it.
    pub(crate) fn open_existing(path: &Path) -> Result<DataDir, StorageError> {
        let member = path.join("member");
        match fs::metadata(&member) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let reason = "there is no data of a member; check the path".to_owned();
                return Err(StorageError::Unusable { path: path.to_owned(), reason });
            }
            found => found.context("reading the metadata of", &member)?,
        };
        layout::check_no_hidden_data(path, None, AUDIENCE)?;
        let lock_path = member.join("lock");
        let lock = open_for_lock(&files::options(), &lock_path).context("opening", &lock_path)?;
        lock_exclusively(&lock, &lock_path)?;
        let log = LogDir::find(&member, None, AUDIENCE)?.path;
        Ok(DataDir { anchor: Arc::new(Anchor::open(&member)?), member, log, _lock: lock })
    }

    /// Whether a process has locked the directory. Unlike the functions that open it, this does not wait for the lock.
    pub(crate) fn is_locked(path: &Path) -> bool {
        open_for_lock(&files::options(), &path.join("member/lock"))
            .is_ok_and(|lock| matches!(try_lock_strongest(&lock), Err(TryLockError::WouldBlock)))
    }

    /// Locks a directory whatever else it contains, to undo a takeover.
    #[cfg(feature = "server")]
    pub(crate) fn open_beside_etcd(path: &Path) -> Result<DataDir, StorageError> {
        let member = path.join("member");
        let lock = take_lock(&member.join("lock"))?;
        let log = LogDir::find(&member, None, AUDIENCE)?.path;
        Ok(DataDir { anchor: Arc::new(Anchor::open(&member)?), member, log, _lock: lock })
    }

    pub(crate) fn anchor(&self) -> &Arc<Anchor> {
        &self.anchor
    }

    /// The identity of the member; `None` before [`DataDir::create_identity`].
    pub fn identity(&self) -> Result<Option<Identity>, StorageError> {
        Identity::read(&self.identity_path())
    }

    /// Writes the identity of the member durably.
    ///
    /// # Errors
    ///
    /// Fails with [`StorageError::Unusable`] if there is a different identity.
    pub fn create_identity(&self, identity: &Identity) -> Result<(), StorageError> {
        self.anchor.check()?;
        let path = self.identity_path();
        match self.identity()? {
            Some(found) if found == *identity => Ok(()),
            Some(found) => {
                let reason = format!(
                    "it belongs to member {:x} of cluster {:x}, not to member {:x} of cluster {:x}; \
                     use another data directory",
                    found.member_id, found.cluster_id, identity.member_id, identity.cluster_id
                );
                Err(StorageError::Unusable { path, reason })
            }
            None => identity.write(&path),
        }
    }

    /// Replaces the identity durably and atomically, to change its format.
    pub(crate) fn replace_identity(&self, identity: &Identity) -> Result<(), StorageError> {
        self.anchor.check()?;
        identity.write(&self.identity_path())
    }

    /// Reads a note. Returns `None` if it does not exist.
    pub fn note(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        let path = self.note_path(name)?;
        files::read_verified(&path, ADVICE_NOTE)
    }

    /// The names of all notes.
    pub(crate) fn notes(&self) -> Result<Vec<String>, StorageError> {
        let notes = self.member.join("notes");
        let names = if notes.exists() { files::names(&notes)? } else { Vec::new() };
        Ok(names.into_iter().filter(|name| !name.ends_with(files::TMP_SUFFIX)).collect())
    }

    /// Writes a note durably and atomically. A note is a small value that the member needs after a
    /// restart.
    ///
    /// # Errors
    ///
    /// Fails if `name` contains other characters than `a-z`, `0-9` and `-`.
    pub fn save_note(&self, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
        files::write_atomically(&self.note_path(name)?, bytes)
    }

    /// Lets a note replace another one, durably and atomically.
    pub(crate) fn rename_note(&self, name: &str, new_name: &str) -> Result<(), StorageError> {
        let path = self.note_path(name)?;
        fs::rename(&path, self.note_path(new_name)?).context("renaming", &path)?;
        files::sync_parent(&path)
    }

    /// Removes a note durably. Succeeds if it does not exist.
    pub fn remove_note(&self, name: &str) -> Result<(), StorageError> {
        let path = self.note_path(name)?;
        files::remove(&path)?;
        files::sync_parent(&path)
    }

    /// Saves a reading of the cluster's clock, in milliseconds, and the term of the leader that
    /// sent it.
    ///
    /// Does not fsync, so the reading may be lost or damaged after a power cut. It is only a hint.
    pub fn save_clock(&self, term: u64, ms: u64) -> Result<(), StorageError> {
        self.anchor.check()?;
        let path = self.clock_path();
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&term.to_le_bytes());
        bytes[8..16].copy_from_slice(&ms.to_le_bytes());
        let checksum = xxh3_64(&bytes[..16]);
        bytes[16..].copy_from_slice(&checksum.to_le_bytes());
        files::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .and_then(|file| file.write_all_at(&bytes, 0))
            .context("writing", &path)
    }

    /// Returns the term and the reading that [`DataDir::save_clock`] wrote, or `None` if they are
    /// missing or damaged.
    pub fn load_clock(&self) -> Option<(u64, u64)> {
        let bytes = files::read(&self.clock_path()).ok()?;
        let clock = decode_clock(&bytes);
        if clock.is_none() {
            let path = self.clock_path();
            tracing::warn!(path = %path.display(), "ignoring the saved reading of the cluster's clock, because it is damaged");
        }
        clock
    }

    /// Opens the log and the checkpoints, and recovers the state of the member, unless it is new.
    ///
    /// `build` gets the records of the newest complete checkpoint.
    pub fn open_storage<T>(
        &self,
        build: impl Fn(Records) -> T,
    ) -> Result<(Storage, Option<Recovered<T>>), StorageError> {
        let (log, checkpoints, recovered) = self.open_for_replay(build)?;
        Ok((Storage { log: log.verify()?, checkpoints }, recovered))
    }

    /// Like [`Self::open_storage`], for a caller that applies the entries after the checkpoint.
    pub(crate) fn open_for_replay<T>(
        &self,
        build: impl Fn(Records) -> T,
    ) -> Result<(UnreadLog, Checkpoints, Option<Recovered<T>>), StorageError> {
        self.anchor.check()?;
        let checkpoints = Checkpoints::open(&self.state_path())?;
        let mut log = UnreadLog::open(&self.log_path())?;
        self.anchor.check()?;
        let cluster_id = self.identity()?.map(|identity| identity.cluster_id);
        let recovered = recover(cluster_id, &checkpoints, &mut log, build)?;
        Ok((log, checkpoints, recovered))
    }

    /// Fails if the member has lost its log.
    pub(super) fn check_log_exists(&self) -> Result<(), StorageError> {
        log_dir::check_exists(&self.member, &self.log, AUDIENCE)
    }

    /// Removes the log and the checkpoints that an interrupted first start has left.
    pub(crate) fn remove_storage(&self) -> Result<(), StorageError> {
        self.anchor.check()?;
        // Without a log, any checkpoint can be loaded. A log without its checkpoint would be an error.
        files::remove(&self.log_path())?;
        files::sync_parent(&self.log)?;
        files::remove(&self.state_path())
    }

    pub(crate) fn identity_path(&self) -> PathBuf {
        self.member.join("identity")
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.log.clone()
    }

    pub(crate) fn state_path(&self) -> PathBuf {
        self.member.join("state")
    }

    pub(crate) fn clock_path(&self) -> PathBuf {
        self.member.join("clock")
    }

    fn note_path(&self, name: &str) -> Result<PathBuf, StorageError> {
        self.anchor.check()?;
        let notes = self.member.join("notes");
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if name.is_empty() || !name.chars().all(is_allowed) {
            let source = io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is not a valid name"));
            return Err(StorageError::io("naming a note in", &notes, source));
        }
        Ok(notes.join(name))
    }
}

/// Waits for an fsync on each disk of a data directory, without its lock. Changes nothing, and leaves errors to a start.
pub(crate) fn try_sync(data_dir: &Path) {
    let member = data_dir.join("member");
    let log = LogDir::find(&member, None, AUDIENCE).map(|log| log.path.join(SyncedBatch::NAME));
    for path in [member].into_iter().chain(log) {
        _ = File::open(path).and_then(|file| file.sync_all());
    }
}

/// Decodes the file `clock` to a term and milliseconds; `None` if its checksum is wrong.
pub(crate) fn decode_clock(bytes: &[u8]) -> Option<(u64, u64)> {
    let bytes: [u8; 24] = bytes.try_into().ok()?;
    let number = |at: usize| bytes[at..].first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
    let (term, ms, checksum) = (number(0)?, number(8)?, number(16)?);
    (xxh3_64(&bytes[..16]) == checksum).then_some((term, ms))
}

/// Creates the data directory. If a parent cannot be created, the error asks for another path
/// instead of a check of the disk.
fn create(path: &Path) -> Result<(), StorageError> {
    match files::create_dir(path) {
        Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            let reason = format!("it cannot be created ({source}); use another data directory");
            Err(StorageError::Unusable { path: path.to_path_buf(), reason })
        }
        result => result,
    }
}

/// Denies access to other users, if the directory belongs to this one.
fn restrict_mode(member: &Path) -> Result<(), StorageError> {
    let found = fs::metadata(member).context("reading the metadata of", member)?;
    let mode = found.mode() & 0o777;
    if mode & 0o077 != 0 && found.uid() == rustix::process::geteuid().as_raw() {
        let path = member.display();
        match fs::set_permissions(member, Permissions::from_mode(0o700)) {
            Ok(()) => {
                tracing::info!(%path, "changed the mode from {mode:o} to 700, to deny access to other users");
            }
            // Some network file systems have one mode for all files.
            Err(error) => tracing::warn!(%path, %error, "cannot change the mode from {mode:o} to 700"),
        }
    }
    Ok(())
}

pub(super) fn take_lock(path: &Path) -> Result<File, StorageError> {
    let mut options = files::options();
    let mut lock =
        options.read(true).write(true).create(true).truncate(false).open(path).context("opening", path)?;
    lock_exclusively(&lock, path)?;
    let wrote = lock.set_len(0).and_then(|()| lock.seek(SeekFrom::Start(0)));
    wrote.and_then(|_| writeln!(lock, "{}", std::process::id())).or_else(|e| {
        // The process id is only informative. A full disk must not prevent a start.
        if is_out_of_space(&e) { Ok(()) } else { Err(StorageError::io("writing", path, e)) }
    })?;
    Ok(lock)
}

fn lock_exclusively(lock: &File, path: &Path) -> Result<(), StorageError> {
    let start = Instant::now();
    let try_lock = || try_lock_strongest(lock);
    let mut result = try_lock();
    while matches!(result, Err(TryLockError::WouldBlock)) && start.elapsed() < LOCK_TIMEOUT {
        std::thread::sleep(Duration::from_millis(10));
        result = try_lock();
    }
    match result {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            let _ = lock.take(16).read_to_string(&mut text);
            Err(StorageError::Locked { path: path.to_path_buf(), pid: text.trim().parse().ok() })
        }
        Err(TryLockError::Error(error)) => Err(StorageError::io("locking", path, error)),
    }
}

/// Fails if the directory is not writable. The message is clearer than that of a later write.
fn check_writable(member: &Path) -> Result<(), StorageError> {
    let probe = member.join(format!("probe{}", files::TMP_SUFFIX));
    match files::options().write(true).create(true).truncate(true).open(&probe) {
        // A full XFS refuses even an empty file. A full disk must not prevent a start.
        Err(error) if is_out_of_space(&error) => Ok(()),
        result => result.context("creating files in", member).and_then(|_| files::remove(&probe)),
    }
}
