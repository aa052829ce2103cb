//! Writes a file so that its name never shows a part of it.

use super::target::{Target, directory_of, open_descriptor, open_stream, resolve};
use crate::system::sync_file_system;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use std::fs::{File, OpenOptions};
use std::io::{self, Seek as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use tempfile::TempPath;

/// The mode of a file that only its owner can read.
pub(crate) const PRIVATE: u32 = 0o600;

/// A temporary name has random letters between these parts.
const TEMPORARY_PREFIX: &str = ".quorate-";
const TEMPORARY_SUFFIX: &str = ".tmp";

/// What happens if the name is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfExists {
    /// A regular file is replaced. See the [module](super) for other things.
    Replace,
    /// The write fails, also for a link, a device or a pipe.
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    Fail,
}

/// A file that is being written. Without [`Self::finish`], an older file with its name remains.
#[derive(Debug)]
pub(crate) struct OutputFile {
    file: File,
    /// `None` for a stream.
    pending: Option<Pending>,
}

/// The name that a temporary file gets when it is complete.
#[derive(Debug)]
struct Pending {
    path: PathBuf,
    if_exists: IfExists,
    temporary: TempPath,
}

impl OutputFile {
    /// A new file gets `mode`, without the bits of the umask.
    pub(crate) fn create(path: &Path, if_exists: IfExists, mode: u32) -> io::Result<Self> {
        let target = match if_exists {
            IfExists::Replace => resolve(path)?,
            IfExists::Fail if path.symlink_metadata().is_ok() => return Err(Errno::EXIST.into()),
            IfExists::Fail => Target::File(path.to_owned()),
        };
        let (file, pending) = match target {
            Target::Descriptor(number, path) => (open_descriptor(number, &path)?, None),
            Target::Stream(path) => (open_stream(&path)?, None),
            Target::File(path) => {
                let (file, temporary) = create_temporary(directory_of(&path), mode)?;
                (file, Some(Pending { path, if_exists, temporary }))
            }
        };
        Ok(Self { file, pending })
    }

    /// Whether a reader may already have what was written, so that it cannot be read or taken back.
    pub(crate) fn is_stream(&self) -> bool {
        self.pending.is_none()
    }

    /// Flushes the file to disk, and returns it for reading from its start. No write may follow.
    pub(crate) fn read_back(&self) -> io::Result<File> {
        self.file.sync_all()?;
        let mut file = self.file.try_clone()?;
        file.rewind().map(|()| file)
    }

    /// Gives the file its name. Returns when it is durable.
    pub(crate) fn finish(self) -> io::Result<()> {
        let Self { file, pending } = self;
        if file.metadata()?.is_file() {
            file.sync_all()?;
        }
        let Some(Pending { path, if_exists, temporary }) = pending else { return Ok(()) };
        match if_exists {
            IfExists::Replace => temporary.persist(&path)?,
            IfExists::Fail => rename_to_free_name(temporary, &path)?,
        }

        match File::open(directory_of(&path)) {
            // The user may write to this directory, but not read it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => sync_file_system(&file),
            directory => match directory?.sync_all() {
                // This file system cannot sync directories, so the name is as durable as it gets.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => Ok(()),
                synced => synced,
            },
        }
    }
}

impl Write for OutputFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.file.write(bytes) {
                // An inherited pipe may be non-blocking. Its other users rely on that mode, so it stays.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    poll(&mut [PollFd::new(&self.file, PollFlags::OUT)], None)?;
                }
                written => return written,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn create_temporary(directory: &Path, mode: u32) -> io::Result<(File, TempPath)> {
    let open = |name: &Path| OpenOptions::new().read(true).write(true).create_new(true).mode(mode).open(name);
    // Unlike `tempfile_in`, this does not put the temporary name into the error.
    let mut names = tempfile::Builder::new();
    Ok(names.prefix(TEMPORARY_PREFIX).suffix(TEMPORARY_SUFFIX).make_in(directory, open)?.into_parts())
}

fn rename_to_free_name(temporary: TempPath, path: &Path) -> io::Result<()> {
    match temporary.persist_noclobber(path) {
        // The file system has neither hard links nor `RENAME_NOREPLACE`. An empty file reserves the name.
        Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => {
            OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(path)?;
            Ok(failed.path.persist(path)?)
        }
        renamed => Ok(renamed?),
    }
}

/// Removes the temporary files that killed writers have left. No other process may write to `directory`.
#[cfg(feature = "server")]
pub(crate) fn remove_leftovers(directory: &Path) -> io::Result<()> {
    for entry in directory.read_dir()? {
        let name = entry?.file_name();
        if name.to_str().is_some_and(|it| it.starts_with(TEMPORARY_PREFIX) && it.ends_with(TEMPORARY_SUFFIX))
        {
            std::fs::remove_file(directory.join(name))?;
        }
    }
    Ok(())
}
