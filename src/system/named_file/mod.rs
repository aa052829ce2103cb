//! Reads and writes the files that a user names.
//!
//! Such a name can lead to more than a regular file:
//!
//! | the name leads to | [`OutputFile`] | [`open`] |
//! | --- | --- | --- |
//! | nothing, or a regular file | writes a temporary file, and renames it | opens it |
//! | a symbolic link | keeps the link, and writes to its target | opens its target |
//! | `-`, or an open descriptor such as `/dev/stdout` | writes to the descriptor | as for what is open there |
//! | a pipe or a character device | writes to it | opens it for [`Access::Stream`] |
//! | a terminal, a block device, a directory, a closed descriptor | fails | fails for [`Access::Seek`] |

mod output;
mod target;
#[cfg(test)]
mod tests;

use std::fs::{File, FileType};
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

#[cfg(feature = "server")]
pub(crate) use output::remove_leftovers;
pub(crate) use output::{IfExists, OutputFile, PRIVATE};
pub(crate) use target::STDOUT;
#[cfg(feature = "server")]
pub(crate) use target::is_stdout;

/// How a reader uses its file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// It reads the file once, from the start. It must notice if the file ends too early.
    Stream,
    /// It seeks, or opens the file again.
    Seek,
}

/// Opens a file for reading. With [`Access::Seek`], it never waits for the writer of a pipe.
pub(crate) fn open(path: &Path, access: Access) -> io::Result<File> {
    let found = path.metadata()?.file_type();
    if found.is_dir() {
        return Err(rustix::io::Errno::ISDIR.into());
    }
    if access == Access::Seek && !found.is_file() {
        let text = format!("it is {}, but a regular file is needed; save the data in one first", kind(found));
        return Err(io::Error::new(io::ErrorKind::NotSeekable, text));
    }
    File::open(path)
}

/// Writes a whole file.
#[cfg(feature = "server")]
pub(crate) fn write(path: &Path, if_exists: IfExists, mode: u32, content: &[u8]) -> io::Result<()> {
    let mut file = OutputFile::create(path, if_exists, mode)?;
    io::Write::write_all(&mut file, content)?;
    file.finish()
}

/// Names the type of something that is not a regular file.
fn kind(found: FileType) -> &'static str {
    if found.is_dir() {
        "a directory"
    } else if found.is_fifo() {
        "a pipe"
    } else if found.is_socket() {
        "a socket"
    } else if found.is_block_device() {
        "a block device"
    } else {
        "a device"
    }
}
