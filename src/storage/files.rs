//! Functions for files and directories, such as the atomic replacement of small files with a
//! checksum.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use rustix::fs::OFlags;
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use super::error::{IoContext, StorageError};

/// Suffix of unfinished files and directories, which are deleted when a member starts.
pub(crate) const TMP_SUFFIX: &str = ".tmp";

/// A directory at the root of an ext4 file system, which can be mounted anywhere in a data directory.
pub(crate) const LOST_FOUND: &str = "lost+found";

/// Length of the checksum at the end of a file, in bytes: a newline, 16 hex digits of the XXH3-64
/// of the content, and a newline.
const CHECKSUM_LEN: usize = 18;

/// Maximum number of bytes that are read from a file. Identities, notes and manifests are much
/// smaller.
const FILE_LEN_MAX: u64 = 16 << 20;

/// Writes `content` to `path`. A crash at any point leaves either the old file or the new one.
///
/// Writes a temporary file, fsyncs it, renames it and fsyncs the directory.
pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> Result<(), StorageError> {
    let tmp = with_suffix(path, TMP_SUFFIX);
    let written = write_new(&tmp, content).and_then(|()| {
        crash_point!("file.written");
        fs::rename(&tmp, path)
    });
    if written.is_err() {
        let _ = fs::remove_file(&tmp);
    }
    written.context("writing", path)?;
    crash_point!("file.renamed");
    sync_parent(path)
}

/// Options that do not follow a link, and create files that only this user can read.
pub(crate) fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600).custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    options
}

/// Reads a whole file. Does not follow a link.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    options().read(true).open(path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn write_new(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = options().write(true).create(true).truncate(true).open(path)?;
    file.write_all(content)?;
    write!(file, "\n{:016x}\n", xxh3_64(content))?;
    file.sync_all()
}

/// Reads a file that was written by [`write_atomically`]. Returns `None` if it does not exist. The
/// error for a damaged file ends with `advice`.
pub(crate) fn read_verified(path: &Path, advice: &str) -> Result<Option<Vec<u8>>, StorageError> {
    let file = match options().read(true).open(path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(StorageError::io("reading", path, e)),
    };
    let mut bytes = Vec::new();
    file.take(FILE_LEN_MAX).read_to_end(&mut bytes).context("reading", path)?;
    let damaged = || StorageError::corrupt(path, format!("its checksum is wrong; {advice}"));
    let content_len = bytes.len().checked_sub(CHECKSUM_LEN).ok_or_else(damaged)?;
    let (content, checksum) = bytes.split_at(content_len);
    if checksum != format!("\n{:016x}\n", xxh3_64(content)).as_bytes() {
        return Err(damaged());
    }
    bytes.truncate(content_len);
    Ok(Some(bytes))
}

/// Appends `suffix` to the file name of a path.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    PathBuf::from(path)
}

/// Fsyncs a directory, so that its entries are durable.
pub(crate) fn sync_dir(path: &Path) -> Result<(), StorageError> {
    File::open(path).and_then(|dir| dir.sync_all()).context("flushing", path)
}

/// Fsyncs the directory that contains `path`, so that the entry of `path` is durable.
pub(crate) fn sync_parent(path: &Path) -> Result<(), StorageError> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent),
        _ => sync_dir(Path::new(".")),
    }
}

/// Creates a directory and its parents durably, with mode 0700. Succeeds if it exists.
pub(crate) fn create_dir(path: &Path) -> Result<(), StorageError> {
    if path.is_dir() {
        // The process that created it may have been killed before it fsynced the parent.
        return match sync_parent(path) {
            // If this user may not read the parent, this program did not create it. The same is true if
            // the file system of the parent has no fsync for directories, such as a read-only image.
            Err(StorageError::Permission { .. }) => Ok(()),
            Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::InvalidInput => Ok(()),
            synced => synced,
        };
    }
    if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty() && !parent.is_dir()) {
        create_dir(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        // Another process created it at the same time. The lock decides which process continues.
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        created => created.context("creating", path)?,
    }
    sync_parent(path)
}

/// Creates a directory with mode 0700 in `parent`. It is removed when the value is dropped.
pub(crate) fn temporary_dir(parent: &Path) -> Result<TempDir, StorageError> {
    // A container image may have no `/tmp`.
    fs::create_dir_all(parent).context("creating", parent)?;
    tempfile::Builder::new()
        .prefix("quorate-")
        .suffix(TMP_SUFFIX)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
        .context("creating a directory in", parent)
}

/// Removes a file, or a directory with its content. Succeeds if it does not exist.
pub(crate) fn remove(path: &Path) -> Result<(), StorageError> {
    let removed = match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(e) => Err(e),
    };
    match removed {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(StorageError::io("removing", path, e)),
        _ => Ok(()),
    }
}

/// Truncates the files in a directory in small steps, before they are removed.
///
/// The removal of a file of some hundred MiB is one transaction of the file system, which delays a
/// concurrent fsync of the log. The measured delay was 0.1 s.
pub(crate) fn truncate_in_steps(dir: &Path) -> io::Result<()> {
    const STEP_BYTES: u64 = 8 << 20;
    const PAUSE: Duration = Duration::from_millis(3);
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let mut len = entry.metadata()?.len();
        if !entry.file_type()?.is_file() || len <= STEP_BYTES {
            continue;
        }
        let file = options().write(true).open(entry.path())?;
        while len > 0 {
            len = len.saturating_sub(STEP_BYTES);
            file.set_len(len)?;
            thread::sleep(PAUSE);
        }
    }
    Ok(())
}

/// The names in a directory, sorted.
pub(crate) fn names(path: &Path) -> Result<Vec<String>, StorageError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path).context("reading", path)? {
        names.push(entry.context("reading", path)?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// The free and total space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Space available to unprivileged users.
    pub free: u64,
    /// Total size.
    pub total: u64,
    /// How many more files it can have.
    pub free_inodes: u64,
    /// 0 if it has no fixed number, like Btrfs.
    pub total_inodes: u64,
}

/// Returns the space of the file system that contains `path`. If it reports no size, as ramfs does, the total is 0
/// and the free space is unlimited.
pub fn disk_space(path: &Path) -> Result<DiskSpace, StorageError> {
    let stat = rustix::fs::statvfs(path).context("reading the free space of", path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    let free = if stat.f_blocks == 0 { u64::MAX } else { bytes(stat.f_bavail) };
    let free_inodes = if stat.f_files == 0 { u64::MAX } else { stat.f_favail };
    Ok(DiskSpace { free, total: bytes(stat.f_blocks), free_inodes, total_inodes: stat.f_files })
}

/// Fails with `NoSpace` if less than `reserve_bytes` of the disk are free. They are reserved for
/// the log.
pub(crate) fn check_space(
    operation: &'static str,
    dir: &Path,
    reserve_bytes: u64,
) -> Result<(), StorageError> {
    let free = disk_space(dir)?.free;
    if free >= reserve_bytes {
        return Ok(());
    }
    let reason =
        format!("{} MiB are free, and {} MiB are reserved for the log", free >> 20, reserve_bytes >> 20);
    Err(StorageError::NoSpace { operation, path: dir.to_path_buf(), reason })
}
