//! Notices that a path no longer leads to the file or directory that a member has opened.
//!
//! Most files are opened by their path, long after the directory was locked. If somebody has deleted that directory, the
//! open files still accept writes, but a restart loses them. If a mount has covered it, new files would go among the data
//! of another member.

use super::error::{IoContext as _, StorageError};
use std::fs::{self, File, Metadata};
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// An open directory, and the path that must keep leading to it.
#[derive(Debug)]
pub(crate) struct Anchor {
    path: PathBuf,
    /// While it is open, no other directory gets its inode number.
    dir: File,
    inode: (u64, u64),
    /// What the kernel called it when it was opened.
    real_path: Option<PathBuf>,
}

impl Anchor {
    pub(super) fn open(path: &Path) -> Result<Self, StorageError> {
        let dir = File::open(path).context("opening", path)?;
        let inode = inode(&dir.metadata().context("reading the metadata of", path)?);
        Ok(Self { path: path.to_owned(), real_path: real_path(&dir), dir, inode })
    }

    pub(super) fn dir(&self) -> &File {
        &self.dir
    }

    /// Whether the other directory is this one or lies in it, so that it is lost together with this one.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        other.path.starts_with(&self.path)
    }

    /// Fails with [`StorageError::Gone`] or [`StorageError::Covered`]. Usually costs one system call.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        if !self.is_missing_at(&self.path) {
            return Ok(());
        }
        // A directory keeps its name below a mount. It does not if it is deleted, renamed or unmounted.
        let is_covered = real_path(&self.dir)
            .is_some_and(|path| Some(&path) == self.real_path.as_ref() && self.is_missing_at(&path));
        let path = self.path.clone();
        Err(if is_covered { StorageError::Covered { path } } else { StorageError::Gone { path } })
    }

    /// Other errors prove nothing, and the next write reports them.
    fn is_missing_at(&self, path: &Path) -> bool {
        match fs::metadata(path) {
            // An overlay file system can change the numbers of a directory at its first write.
            Ok(found) => {
                inode(&found) != self.inode
                    && self.dir.metadata().is_ok_and(|own| inode(&own) != inode(&found))
            }
            Err(error) => matches!(error.kind(), NotFound | NotADirectory),
        }
    }
}

fn inode(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn real_path(dir: &File) -> Option<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{}", dir.as_raw_fd())).ok()
}

#[cfg(test)]
#[test]
fn only_a_mount_counts_as_a_cover() {
    type Accident = fn(&Path, &Path) -> std::io::Result<()>;
    let accidents: [Accident; 4] = [
        |dir, _| fs::remove_dir(dir),
        |dir, _| fs::remove_dir(dir).and_then(|()| fs::create_dir(dir)),
        |dir, _| fs::rename(dir, dir.with_extension("old")).and_then(|()| fs::create_dir(dir)),
        |_, link| fs::remove_file(link),
    ];
    for (number, accident) in accidents.into_iter().enumerate() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, link) = (temp.path().join("dir"), temp.path().join("link"));
        fs::create_dir(&dir).and_then(|()| std::os::unix::fs::symlink(&dir, &link)).unwrap();
        let anchor = Anchor::open(&link).unwrap();
        anchor.check().unwrap();
        accident(&dir, &link).unwrap();
        std::assert_matches!(anchor.check(), Err(StorageError::Gone { .. }), "accident {number}");
    }
}
