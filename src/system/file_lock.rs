//! Locks on files that the caller only reads.
//!
//! NFS turns `flock` into a lock of all bytes, so an exclusive one needs a file that is open for writing (flock(2)).

use rustix::io::Errno;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::Path;

/// Opens a file for writing too, if that is allowed.
pub(crate) fn open_for_lock(options: &OpenOptions, path: &Path) -> io::Result<File> {
    let open = |writes| options.clone().read(true).write(writes).open(path);
    open(true).or_else(|_| open(false))
}

/// Takes an exclusive lock. If this file cannot have one, takes a shared lock, which still keeps a member out.
pub(crate) fn try_lock_strongest(file: &File) -> Result<(), TryLockError> {
    match file.try_lock() {
        Err(TryLockError::Error(error)) if Errno::from_io_error(&error) == Some(Errno::BADF) => {
            file.try_lock_shared()
        }
        locked => locked,
    }
}
