//! Opens the files that `quorate restore` and `quorate check` accept.

use super::backup::{BackupError, BackupReader, Records, summarize};
use std::path::Path;

/// Verifies a backup, or a snapshot in etcd's format. Returns its records, and a checksum that
/// identifies it.
pub(crate) fn open_saved(path: &Path) -> Result<(Records, u64), BackupError> {
    #[cfg(feature = "server")]
    if super::bolt::has_magic(path) {
        return super::import::open_snapshot(path, true);
    }
    if path.join("member/snap").is_dir() {
        let reason =
            "it is a data directory of etcd; convert it with `quorate import --v3 --from-dir DIR --out FILE`";
        return Err(BackupError::State { path: path.to_owned(), reason: reason.to_owned() });
    }
    let mut reader = BackupReader::open(path)?;
    summarize(path, reader.by_ref())?;
    Ok((Box::new(BackupReader::open(path)?), reader.checksum()))
}
