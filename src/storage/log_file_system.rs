//! The file system layer of raft-engine, in which a failed fsync causes an error instead of a
//! panic.
//!
//! raft-engine panics if an fsync returns an error. [`LogFile`] therefore records the error in
//! [`Health`] and returns success, and [`Log`](super::Log) checks [`Health`] before it acknowledges
//! a write. After a failed fsync, all writes, renames and deletions fail: a file that the engine
//! wants to delete may be the only copy of data that did not reach the disk.
//!
//! The files are those of the standard library. The engine would open its own without `O_CLOEXEC`, so the children of
//! an embedding program would inherit the log.
//!
//! When recovery truncates a file, the removed bytes are kept in a `.cut` file until it is certain
//! that they contained no acknowledged data.
//!
//! The space after the end of the log is filled with zeros, because preallocated space alone makes
//! fsyncs slow: the first write to each block changes the metadata of the file, and the fsync must
//! also write this metadata. On a journaling file system, it then also writes the metadata changes
//! of other programs.

use parking_lot::Mutex;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};
use rustix::fs::{AtFlags, Mode, OFlags, openat, renameat, unlinkat};

use super::anchor::Anchor;
use super::error::is_out_of_space;
use super::files;

/// Suffix of a file with the bytes that recovery removed from the end of another file.
pub(crate) const CUT_SUFFIX: &str = ".cut";

/// Records the first failed fsync.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The file and the error.
    failed: OnceLock<(PathBuf, String)>,
    /// The file that was last opened for reading. Errors of the engine do not name the file.
    last_read: Mutex<Option<PathBuf>>,
    #[cfg(test)]
    pub(crate) faults: Faults,
}

/// Faults that tests inject.
#[cfg(test)]
#[derive(Debug, Default)]
pub(crate) struct Faults {
    pub(crate) sync: std::sync::atomic::AtomicBool,
    pub(crate) no_space: std::sync::atomic::AtomicBool,
}

impl Health {
    /// The first failed fsync: the file and the error.
    pub(crate) fn failure(&self) -> Option<(&Path, &str)> {
        self.failed.get().map(|(path, error)| (path.as_path(), error.as_str()))
    }

    pub(crate) fn last_read(&self) -> Option<PathBuf> {
        self.last_read.lock().clone()
    }

    /// Fails if an fsync has failed.
    fn check(&self) -> io::Result<()> {
        match self.failure() {
            Some((path, error)) => {
                Err(io::Error::other(format!("flushing {} failed: {error}", path.display())))
            }
            None => Ok(()),
        }
    }

    #[cfg(test)]
    fn inject(
        &self,
        fault: impl Fn(&Faults) -> &std::sync::atomic::AtomicBool,
        error: io::ErrorKind,
    ) -> io::Result<()> {
        if fault(&self.faults).load(std::sync::atomic::Ordering::Relaxed) {
            Err(error.into())
        } else {
            Ok(())
        }
    }
}

/// Opens the files of raft-engine. They are all in one directory, which a later mount cannot replace.
#[derive(Debug)]
pub(crate) struct LogFileSystem {
    anchor: Arc<Anchor>,
    health: Arc<Health>,
}

impl LogFileSystem {
    pub(crate) fn new(anchor: Arc<Anchor>, health: Arc<Health>) -> LogFileSystem {
        LogFileSystem { anchor, health }
    }

    fn open_with(&self, path: &Path, flags: OFlags) -> io::Result<LogFile> {
        let inner = openat(self.anchor.dir(), name(path), flags | OFlags::CLOEXEC, Mode::from(0o644))?.into();
        Ok(LogFile { inner, path: path.to_path_buf(), health: Arc::clone(&self.health) })
    }
}

fn name(path: &Path) -> &OsStr {
    path.file_name().unwrap_or_default()
}

impl FileSystem for LogFileSystem {
    type Handle = LogFile;
    type Reader = LogFileReader;
    type Writer = LogFileWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogFile> {
        self.health.check()?;
        self.open_with(path.as_ref(), OFlags::RDWR | OFlags::CREATE)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<LogFile> {
        self.open_with(
            path.as_ref(),
            if permission == Permission::ReadWrite { OFlags::RDWR } else { OFlags::RDONLY },
        )
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        self.health.check()?;
        Ok(unlinkat(self.anchor.dir(), name(path.as_ref()), AtFlags::empty())?)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.health.check()?;
        Ok(renameat(self.anchor.dir(), name(from.as_ref()), self.anchor.dir(), name(to.as_ref()))?)
    }

    fn new_reader(&self, file: Arc<LogFile>) -> io::Result<Self::Reader> {
        *self.health.last_read.lock() = Some(file.path.clone());
        Ok(LogFileReader { file, position: 0 })
    }

    fn new_writer(&self, file: Arc<LogFile>) -> io::Result<LogFileWriter> {
        Ok(LogFileWriter { file, position: 0, written_end: 0, allocated: 0 })
    }
}

/// A file of the log.
pub(crate) struct LogFile {
    inner: File,
    path: PathBuf,
    health: Arc<Health>,
}

impl LogFile {
    /// Readers and writers share the descriptor, so each has a position of its own.
    fn resolve(&self, position: u64, target: SeekFrom) -> io::Result<u64> {
        let resolved = match target {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(distance) => position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.inner.metadata()?.len().checked_add_signed(distance),
        };
        resolved.ok_or_else(|| io::ErrorKind::InvalidInput.into())
    }

    /// Reserves space, if the file system can.
    fn allocate(&self, offset: usize, size: usize) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        match rustix::fs::fallocate(
            &self.inner,
            rustix::fs::FallocateFlags::empty(),
            offset as u64,
            size as u64,
        ) {
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
            Err(error) => return Err(error.into()),
        }
        #[cfg(not(target_os = "linux"))]
        let _ = (self, offset, size);
        Ok(())
    }

    /// Copies the bytes after `offset` to the `.cut` file, unless all of them are zero.
    fn keep_removed_tail(&self, offset: usize) -> io::Result<()> {
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(offset as u64))?;
        let mut tail = Vec::new();
        file.read_to_end(&mut tail)?;
        if tail.iter().all(|byte| *byte == 0) {
            return Ok(());
        }
        tracing::warn!(path = %self.path.display(), offset, "removing {} bytes of an incomplete write", tail.len());
        let copy = files::with_suffix(&self.path, CUT_SUFFIX);
        match fs::write(&copy, tail) {
            // The copy only serves analysis. A full disk must not prevent a start.
            Err(e) if is_out_of_space(&e) => files::remove(&copy).map_err(io::Error::other),
            result => result,
        }
    }
}

impl Handle for LogFile {
    /// Only recovery calls this. Later truncations use [`LogFileWriter`].
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.health.check()?;
        self.keep_removed_tail(offset)?;
        self.inner.set_len(offset as u64)
    }

    fn file_size(&self) -> io::Result<usize> {
        Ok(self.inner.metadata()?.len() as usize)
    }

    fn sync(&self) -> io::Result<()> {
        #[cfg(test)]
        let synced = self
            .health
            .inject(|faults| &faults.sync, io::ErrorKind::Other)
            .and_then(|()| self.inner.sync_data());
        #[cfg(not(test))]
        let synced = self.inner.sync_data();
        if let Err(e) = synced {
            tracing::error!(path = %self.path.display(), "flushing the log failed: {e}");
            let _ = self.health.failed.set((self.path.clone(), e.to_string()));
        }
        // The engine would panic if this returned an error. `Log` checks `Health` instead.
        Ok(())
    }
}

/// Reads a file of the log.
pub(crate) struct LogFileReader {
    file: Arc<LogFile>,
    position: u64,
}

impl Read for LogFileReader {
    /// Fills the buffer, unless the file ends. The engine takes a short read for that end.
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < bytes.len() {
            match self.file.inner.read_at(&mut bytes[filled..], self.position + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.position += filled as u64;
        Ok(filled)
    }
}

impl Seek for LogFileReader {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        self.position = self.file.resolve(self.position, target)?;
        Ok(self.position)
    }
}

/// Number of zeros that are written after the end of the log at once, in bytes. Few fsyncs must
/// write zeros, and 512 KiB do not slow them down much.
const ZEROS_AHEAD: usize = 512 << 10;

/// The most zeros of one system call.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// The smallest page of the cache, in bytes.
const PAGE_BYTES: usize = 4 << 10;

/// Appends to a file of the log.
pub(crate) struct LogFileWriter {
    file: Arc<LogFile>,
    position: usize,
    /// End of the written part of the file, which contains data or zeros.
    written_end: usize,
    /// End of the preallocated part of the file.
    allocated: usize,
}

impl LogFileWriter {
    /// Writes zeros after the next `len` bytes, unless the file is already written there.
    fn fill_ahead(&mut self, len: usize) {
        let from = self.position + len;
        if from <= self.written_end || self.allocated <= self.written_end {
            return;
        }
        let until = from.saturating_add(ZEROS_AHEAD).min(self.allocated);
        self.written_end = until.max(from);
        // Linux creates pages of the cache as large as the write, and each later append dirties a whole
        // page. So short appends get small pages.
        let step = len.next_power_of_two().clamp(PAGE_BYTES, ZEROS.len());
        let fill = |at: usize| self.file.inner.write_all_at(&ZEROS[..step.min(until - at)], at as u64);
        let filled = (from..until).step_by(step).try_for_each(fill);
        // An error is harmless, because the zeros only make later fsyncs faster.
        if let Err(error) = filled {
            tracing::debug!(%error, "cannot fill the log with zeros");
        }
    }
}

impl Write for LogFileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.health.check()?;
        #[cfg(test)]
        self.file.health.inject(|faults| &faults.no_space, io::ErrorKind::StorageFull)?;
        self.fill_ahead(bytes.len());
        self.file.inner.write_all_at(bytes, self.position as u64)?;
        self.position += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for LogFileWriter {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        let position = self.file.resolve(self.position as u64, position)?;
        self.position = position as usize;
        Ok(position)
    }
}

impl WriteExt for LogFileWriter {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.file.health.check()?;
        self.file.inner.set_len(offset as u64)?;
        (self.position, self.written_end, self.allocated) = (offset, offset, offset);
        Ok(())
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.file.health.check()?;
        self.file.allocate(offset, size)?;
        self.written_end = self.written_end.max(offset);
        self.allocated = offset + size;
        Ok(())
    }
}
