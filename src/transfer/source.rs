//! Opens the files that `quorate restore` and `quorate check` accept.

use super::backup::{BackupError, BackupReader, Records, summarize};
use super::bolt;
use std::fs::File;
use std::path::Path;

/// The size of a bbolt file is a multiple of this, in bytes. So the rest shows whether a hash follows.
pub(super) const BLOCK_BYTES: u64 = 512;

/// What a file with saved keys contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Saved {
    /// A backup, or a file of `etcdctl snapshot save`.
    Restorable,
    /// A copy of `member/snap/db` of an etcd, which has no hash.
    Database,
}

/// Tells from its beginning whether a file has saved keys. It may still be damaged.
pub(crate) fn recognize(path: &Path) -> Option<Saved> {
    let length = path.metadata().ok().filter(std::fs::Metadata::is_file)?.len();
    if !bolt::has_magic(path) {
        let is_backup = matches!(BackupReader::open(path), Ok(_) | Err(BackupError::Newer(_)));
        return is_backup.then_some(Saved::Restorable);
    }
    // Other programs use bbolt too.
    let has_keys = File::open(path).and_then(bolt::Reader::new).and_then(|file| file.has_bucket("key"));
    let kind = if length % BLOCK_BYTES == 0 { Saved::Database } else { Saved::Restorable };
    has_keys.unwrap_or(true).then_some(kind)
}

/// Verifies a backup, or a snapshot in etcd's format. Returns its records, and a checksum that
/// identifies it. Without `checks_hash`, a snapshot needs no valid hash.
#[cfg_attr(not(feature = "server"), allow(unused_variables))]
pub(crate) fn open_saved(path: &Path, checks_hash: bool) -> Result<(Records, u64), BackupError> {
    #[cfg(feature = "server")]
    if bolt::has_magic(path) {
        return super::import::open_snapshot(path, checks_hash);
    }
    #[cfg(feature = "server")]
    if super::archive::is_archive(path) {
        let reason = "it is an archive; choose a point with `quorate restore DIR --until POINT`. `quorate check DIR` \
                      shows the points that it has";
        return Err(BackupError::State { path: path.to_owned(), reason: reason.to_owned() });
    }
    if path.join("member/snap").is_dir() {
        let reason = format!(
            "it is a data directory of etcd; convert it with `quorate import --v3 --from-dir {} --out etcd.gz`, and \
             use that file",
            path.display()
        );
        return Err(BackupError::State { path: path.to_owned(), reason });
    }
    let mut reader = BackupReader::open(path)?;
    summarize(path, reader.by_ref())?;
    Ok((Box::new(BackupReader::open(path)?), reader.checksum()))
}
