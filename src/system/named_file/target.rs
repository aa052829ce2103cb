//! Finds out what the name of an output file leads to.

use super::kind;
use rustix::fs::OFlags;
use rustix::io::Errno;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The name that stands for standard output.
pub(crate) const STDOUT: &str = "-";

/// The longest chain of symbolic links, as in Linux.
const LINKS_MAX: usize = 40;

/// The mode bits of a directory such as `/tmp`: sticky, and writable for all.
const SHARED_DIRECTORY: u32 = 0o1002;

const OWNER_WRITES: u32 = 0o200;

pub(super) enum Target {
    /// A regular file, or a free name. The path does not end with a link.
    File(PathBuf),
    /// An open descriptor of this process, with its number and a path that opens it.
    Descriptor(i32, PathBuf),
    /// A pipe, a character device, or an open descriptor of another process.
    Stream(PathBuf),
}

/// Whether an [`OutputFile`](super::OutputFile) at this path writes to standard output. Status text must
/// then go to standard error.
#[cfg(feature = "server")]
pub(crate) fn is_stdout(path: &Path) -> bool {
    let same_as_stdout = |path: &Path| {
        let (found, stdout) = (path.metadata().ok()?, stdout().ok()?.metadata().ok()?);
        // A script may discard both, and expect no text on standard error.
        Some(
            !found.file_type().is_char_device() && (found.dev(), found.ino()) == (stdout.dev(), stdout.ino()),
        )
    };
    match resolve(path) {
        Ok(Target::Descriptor(1, _)) => true,
        Ok(Target::Descriptor(_, path) | Target::Stream(path)) => same_as_stdout(&path) == Some(true),
        Ok(Target::File(_)) | Err(_) => false,
    }
}

/// Follows the links at the end of `path`.
pub(super) fn resolve(path: &Path) -> io::Result<Target> {
    if path.as_os_str() == STDOUT {
        return Ok(Target::Descriptor(1, "/dev/stdout".into()));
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
    // These names need no `/proc` for standard output.
    let own = ["/dev/fd", "/proc/self/fd", "/proc/thread-self/fd"].map(Path::new);
    if own.contains(&named) {
        return Some(Target::Descriptor(number, path.to_owned()));
    }
    let directory = named.canonicalize().ok()?;
    if own.iter().any(|own| own.canonicalize().is_ok_and(|own| own == directory)) {
        return Some(Target::Descriptor(number, path.to_owned()));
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

fn stdout() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// Standard output and error are copied, so they need no permission to open their file.
pub(super) fn open_descriptor(number: i32, path: &Path) -> io::Result<File> {
    let file = match number {
        1 => stdout()?,
        2 => io::stderr().as_fd().try_clone_to_owned()?.into(),
        // The link has the access mode of its descriptor.
        _ if is_own_descriptor(number) || path.symlink_metadata()?.mode() & OWNER_WRITES == 0 => {
            return Err(Errno::BADF.into());
        }
        _ => return open_stream(path),
    };
    if was_closed(&file)? {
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

/// Whether this process has opened the descriptor for itself. An inherited one never closes on `exec`.
fn is_own_descriptor(number: i32) -> bool {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{number}")).unwrap_or_default();
    let flags =
        info.lines().find_map(|line| u32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    flags.is_some_and(|flags| flags & OFlags::CLOEXEC.bits() != 0)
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
