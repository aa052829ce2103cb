//! Finds out what the name of an output file leads to.

use super::kind;
use crate::system::copy_inherited_descriptor;
use rustix::fs::OFlags;
use rustix::io::Errno;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The name that stands for standard output.
pub(crate) const STDOUT: &str = "-";

/// The longest chain of symbolic links, as in Linux.
const LINKS_MAX: usize = 40;

/// The mode bits of a directory such as `/tmp`: sticky, and writable for all.
const SHARED_DIRECTORY: u32 = 0o1002;

/// The last standard descriptor.
const STDERR: i32 = 2;

pub(super) enum Target {
    /// A regular file, or a free name. The path does not end with a link.
    File(PathBuf),
    /// An open descriptor of this process.
    Descriptor(i32),
    /// A pipe, a character device, or an open descriptor of another process.
    Stream(PathBuf),
}

/// Whether an [`OutputFile`](super::OutputFile) at this path writes to standard output. Status text must
/// then go to standard error.
#[cfg(feature = "server")]
pub(crate) fn is_stdout(path: &Path) -> bool {
    let same_as_stdout = |path: &Path| {
        let (found, stdout) = (path.metadata().ok()?, copy_inherited_descriptor(1).ok()?.metadata().ok()?);
        // A script may discard both, and expect no text on standard error.
        Some(
            !found.file_type().is_char_device() && (found.dev(), found.ino()) == (stdout.dev(), stdout.ino()),
        )
    };
    match resolve(path) {
        Ok(Target::Descriptor(1)) => true,
        Ok(Target::Descriptor(_) | Target::Stream(_)) => same_as_stdout(path) == Some(true),
        Ok(Target::File(_)) | Err(_) => false,
    }
}

/// Follows the links at the end of `path`.
pub(super) fn resolve(path: &Path) -> io::Result<Target> {
    if path.as_os_str() == STDOUT {
        return Ok(Target::Descriptor(1));
    }
    let mut path = path.to_owned();
    for _ in 0..=LINKS_MAX {
        if let Some(descriptor) = descriptor(&path) {
            return Ok(descriptor);
        }
        let found = match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !names_directory(&path) => {
                return Ok(Target::File(path));
            }
            found => found?,
        };
        let file_type = found.file_type();
        if file_type.is_file() {
            return Ok(Target::File(path));
        }
        if !(file_type.is_symlink() || file_type.is_fifo() || file_type.is_char_device()) {
            return Err(io::Error::other(format!("it is {}, and not a regular file", kind(file_type))));
        }
        check_owner(&path, &found)?;
        if !file_type.is_symlink() {
            return Ok(Target::Stream(path));
        }
        path = directory_of(&path).join(path.read_link()?);
    }
    Err(Errno::LOOP.into())
}

pub(super) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(".".as_ref())
}

fn names_directory(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(b"/")
}

/// Recognizes `/dev/fd/N` and `/proc/PID/fd/N`. The text of such a link is not always a path.
fn descriptor(path: &Path) -> Option<Target> {
    let number = path.file_name()?.to_str()?.parse().ok()?;
    let named = directory_of(path);
    // These names need no `/proc`.
    let own = ["/dev/fd", "/proc/self/fd", "/proc/thread-self/fd"].map(Path::new);
    if own.contains(&named) {
        return Some(Target::Descriptor(number));
    }
    let directory = named.canonicalize().ok()?;
    if own.iter().any(|own| own.canonicalize().is_ok_and(|own| own == directory)) {
        return Some(Target::Descriptor(number));
    }
    (directory.starts_with("/proc") && directory.ends_with("fd")).then(|| Target::Stream(path.to_owned()))
}

/// Another user must not redirect the data with a link or a pipe in `/tmp`. The kernel has the same rule
/// (`fs.protected_symlinks`), but only for the links that it follows itself.
fn check_owner(path: &Path, found: &Metadata) -> io::Result<()> {
    let directory = directory_of(path).metadata()?;
    let is_trusted = [rustix::process::geteuid().as_raw(), directory.uid()].contains(&found.uid());
    if is_trusted || directory.mode() & SHARED_DIRECTORY != SHARED_DIRECTORY {
        return Ok(());
    }
    let text = "it is a link or a pipe of another user, in a directory that everybody can write to";
    Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
}

/// Copies the descriptor. A socket cannot be opened again, and neither can a file that root has opened
/// for another user.
pub(super) fn open_descriptor(number: i32) -> io::Result<File> {
    let file = copy_inherited_descriptor(number)?;
    if !rustix::fs::fcntl_getfl(&file)?.intersects(OFlags::WRONLY | OFlags::RDWR) {
        return Err(Errno::BADF.into());
    }
    if number <= STDERR && was_closed(&file)? {
        return Err(io::Error::other("the descriptor is closed; to discard the data, name /dev/null"));
    }
    unless_terminal(file)
}

/// Before `main`, Rust opens `/dev/null` in place of a closed standard descriptor. Unlike a shell's `>`, it
/// opens it for reading too.
fn was_closed(file: &File) -> io::Result<bool> {
    let found = file.metadata()?;
    let is_null = found.file_type().is_char_device()
        && Path::new("/dev/null").metadata().is_ok_and(|null| null.rdev() == found.rdev());
    Ok(is_null && rustix::fs::fcntl_getfl(file)?.contains(OFlags::RDWR))
}

/// Waits until a pipe has a reader.
pub(super) fn open_stream(path: &Path) -> io::Result<File> {
    let flags = OFlags::NOCTTY.bits().cast_signed();
    unless_terminal(OpenOptions::new().append(true).custom_flags(flags).open(path)?)
}

fn unless_terminal(file: File) -> io::Result<File> {
    if file.is_terminal() {
        return Err(io::Error::other("it is a terminal; send the data to a file or a program"));
    }
    Ok(file)
}
