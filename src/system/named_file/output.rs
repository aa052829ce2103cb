//! Writes a file so that its name never shows a part of it.

use super::target::{Target, directory_of, open_descriptor, open_stream, resolve};
use crate::system::sync_file_system;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The mode of a file that only its owner can read.
pub(crate) const PRIVATE: u32 = 0o600;

/// A temporary name has a random number between these parts.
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
    written: u64,
}

/// The name that a temporary file gets when it is complete.
#[derive(Debug)]
struct Pending {
    path: PathBuf,
    if_exists: IfExists,
    temporary: Temporary,
}

/// A name that is removed when this is dropped.
///
/// The crate `tempfile` would make it absolute. Under `sudo -u`, a user can often reach the working directory
/// only by a relative path.
#[derive(Debug)]
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.0);
    }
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
            Target::Descriptor(number) => (open_descriptor(number)?, None),
            Target::Stream(path) => (open_stream(&path)?, None),
            Target::File(path) => {
                let (file, temporary) = create_temporary(directory_of(&path), mode)?;
                (file, Some(Pending { path, if_exists, temporary }))
            }
        };
        Ok(Self { file, pending, written: 0 })
    }

    /// The number of bytes so far. A stream has no size that could be read.
    pub(crate) fn written(&self) -> u64 {
        self.written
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
        let Self { file, pending, .. } = self;
        if file.metadata()?.is_file() {
            file.sync_all()?;
        }
        let Some(Pending { path, if_exists, temporary }) = pending else { return Ok(()) };
        match if_exists {
            IfExists::Replace => fs::rename(&temporary.0, &path)?,
            IfExists::Fail => give_free_name(&temporary.0, &path)?,
        }
        drop(temporary);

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
                written => return written.inspect(|count| self.written += *count as u64),
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn create_temporary(directory: &Path, mode: u32) -> io::Result<(File, Temporary)> {
    let path = directory.join(format!("{TEMPORARY_PREFIX}{:016x}{TEMPORARY_SUFFIX}", rand::random::<u64>()));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(mode).open(&path)?;
    Ok((file, Temporary(path)))
}

/// NFS has no `RENAME_NOREPLACE`, and some file systems have no hard links either. There, an empty file
/// reserves the name. Each of the three ways fails if the name is taken.
fn give_free_name(temporary: &Path, path: &Path) -> io::Result<()> {
    if renameat_with(CWD, temporary, CWD, path, RenameFlags::NOREPLACE).is_ok()
        || fs::hard_link(temporary, path).is_ok()
    {
        return Ok(());
    }
    OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(path)?;
    fs::rename(temporary, path)
}

/// Removes the temporary files that killed writers have left. No other process may write to `directory`.
#[cfg(feature = "server")]
pub(crate) fn remove_leftovers(directory: &Path) -> io::Result<()> {
    for entry in directory.read_dir()? {
        let name = entry?.file_name();
        if name.to_str().is_some_and(|it| it.starts_with(TEMPORARY_PREFIX) && it.ends_with(TEMPORARY_SUFFIX))
        {
            fs::remove_file(directory.join(name))?;
        }
    }
    Ok(())
}
