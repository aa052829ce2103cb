//! Checks who can change the files of a member.
//!
//! As in etcd, owners and modes cause at most a warning, because a container often cannot change
//! them. Links among the files are refused: a member that runs as root would overwrite whatever
//! another user has pointed them to.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::system::is_volume;
use rustix::fs::{AtFlags, CWD};

use super::error::{IoContext, StorageError};
use super::files;

const ROOT: u32 = 0;

/// Permission of all users to write, in a file mode.
const WRITABLE_FOR_ALL: u32 = 0o002;

/// The properties of a directory that decide whether it is safe.
#[derive(Clone, Copy, Debug)]
struct Access {
    owner: u32,
    mode: u32,
    /// Whether it is the root of a mounted volume, whose owner an administrator has chosen.
    is_volume: bool,
}

impl Access {
    /// Returns how others than `user` and root can replace files in the directory, and the remedy.
    ///
    /// The group may write: Kubernetes sets this mode with `fsGroup`.
    fn warning(self, path: &Path, user: u32) -> Option<String> {
        let (path, owner) = (path.display(), self.owner);
        if self.mode & WRITABLE_FOR_ALL != 0 {
            return Some(format!(
                "all users may write to {path}, and can replace the data: run `chmod o-w {path}`"
            ));
        }
        (owner != user && owner != ROOT && !self.is_volume).then(|| {
            format!(
                "{path} belongs to the user with the id {owner}, who can replace the data: run the member as \
                 that user, or run `chown -R {user} {path}`"
            )
        })
    }
}

/// Returns a warning if another user can replace the files in a directory.
pub(super) fn warning(dir: &Path) -> Option<String> {
    let found = fs::metadata(dir).ok()?;
    let access = Access { owner: found.uid(), mode: found.mode(), is_volume: is_volume(dir) };
    access.warning(dir, user()).or_else(|| {
        let (owner, user, dir) = (foreign_link_owner(dir)?, user(), dir.display());
        Some(format!(
            "{dir} is a link of the user with the id {owner}: check it, and run `chown -h {user} {dir}`"
        ))
    })
}

/// Fails if this user can neither write to `dir` nor create it.
pub(super) fn check_writable(dir: &Path) -> Result<(), StorageError> {
    let existing = dir.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(Path::new("."));
    if !existing.is_dir() {
        let reason = "it is not a directory, nor a link to an existing one; use another path";
        return Err(StorageError::unusable(existing, reason));
    }
    let needed = rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK;
    match rustix::fs::accessat(CWD, existing, needed, AtFlags::EACCESS) {
        Err(errno @ (rustix::io::Errno::ACCESS | rustix::io::Errno::ROFS)) => {
            Err(errno).context(if existing == dir { "creating files in" } else { "creating" }, dir)
        }
        // Some sandboxes forbid the question. The first write then decides.
        _ => Ok(()),
    }
}

/// Fails if `dir` contains a link, or is a link of another user. The log and the checkpoints are
/// written by libraries, which follow links.
pub(super) fn check_no_links(dir: &Path, ignored: &[&str]) -> Result<(), StorageError> {
    if foreign_link_owner(dir).is_some() {
        return Err(link_error(dir));
    }
    let entries = match fs::read_dir(dir) {
        // It was not created yet, or a running member has just removed it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.context("reading", dir)?,
    };
    for entry in entries {
        let path = entry.context("reading", dir)?.path();
        if ignored.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        if path.is_symlink() {
            return Err(link_error(&path));
        }
        if path.is_dir() && !path.ends_with(files::LOST_FOUND) {
            check_no_links(&path, &[])?;
        }
    }
    Ok(())
}

fn link_error(path: &Path) -> StorageError {
    let reason = format!(
        "it is a link to {}, which another user may have created; run `rm {}`. To keep files on another disk, \
         mount it there",
        fs::read_link(path).unwrap_or_default().display(),
        path.display()
    );
    StorageError::unusable(path, reason)
}

/// Returns the owner if `path` is a link that belongs neither to this user nor to root.
fn foreign_link_owner(path: &Path) -> Option<u32> {
    let link = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_symlink)?;
    Some(link.uid()).filter(|owner| ![user(), ROOT].contains(owner))
}

fn user() -> u32 {
    rustix::process::geteuid().as_raw()
}

#[cfg(test)]
#[test]
fn owners_and_modes_that_cause_a_warning() {
    const USER: u32 = 1000;
    for (user, owner, mode, is_volume, remedy) in [
        (USER, USER, 0o700, false, None),
        (USER, ROOT, 0o2775, false, None),
        (USER, USER, 0o777, false, Some("chmod o-w /data")),
        (USER, 1001, 0o770, false, Some("chown -R 1000 /data")),
        (ROOT, USER, 0o755, false, Some("chown -R 0 /data")),
        (ROOT, USER, 0o755, true, None),
        (USER, ROOT, 0o2777, true, Some("chmod o-w /data")),
    ] {
        let access = Access { owner, mode, is_volume };
        let warning = access.warning(Path::new("/data"), user);
        assert_eq!(
            warning.as_deref().and_then(|text| text.split('`').nth(1)),
            remedy,
            "{access:?} for {user}"
        );
    }
}
