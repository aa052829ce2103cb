//! Chooses the snapshot from which the log continues, as an etcd does when it starts.

use super::files::NumberedFile;
use super::snapshot::{self, Saved};
use super::wal::{self, Log, Position};
use crate::transfer::import::error::ImportError;

/// Returns the newest intact snapshot that the log confirms, and the log after it. If the log
/// continues none without damage, returns the newest intact one. Without a snapshot, the log begins
/// after the index `base`. The v3 database contains the entries up to `v3_applied`.
pub(super) fn recover(
    snapshots: &[NumberedFile],
    log_files: &[NumberedFile],
    base: u64,
    v3_applied: u64,
    warnings: &mut Vec<String>,
) -> Result<(Saved, Log), ImportError> {
    let (mut newest, mut unconfirmed) = (None, Vec::new());
    for file in snapshots.iter().rev() {
        let saved = match snapshot::decode(file.read()?) {
            Ok(saved) => saved,
            Err(reason) => {
                warnings.push(format!("{}; it is ignored", ImportError::damaged(&file.path, reason)));
                continue;
            }
        };
        let log = wal::read(log_files, saved.position, v3_applied)?;
        // An older snapshot would need the damaged part of the log too.
        if log.is_damaged() {
            return Ok(newest.unwrap_or((saved, log)));
        }
        if log.committed >= saved.position.index {
            warnings.extend(unconfirmed);
            return Ok((saved, log));
        }
        unconfirmed.push(format!("{} is ignored, because the log does not confirm it", file.path.display()));
        newest.get_or_insert((saved, log));
    }
    let log = wal::read(log_files, Position { term: 0, index: base }, v3_applied)?;
    Ok(newest.filter(|_| log.is_damaged()).unwrap_or_else(|| {
        warnings.extend(unconfirmed);
        (Saved::empty(), log)
    }))
}

/// Says what a defect of the log loses. Fails if the log is damaged, unless that is allowed.
pub(super) fn check_end(log: &Log, allow_damage: bool) -> Result<Option<String>, ImportError> {
    let Some(defect) = &log.defect else { return Ok(None) };
    let (last, end) = (log.last().index, defect.last_index);
    let lost = match end.saturating_sub(last) {
        0 => "the rest of the log, in which no later entry can be read".to_owned(),
        count => format!("the entries {} to {end} ({count} in all)", last + 1),
    };
    if defect.is_torn {
        let path = defect.path.display();
        return Ok(Some(format!(
            "{path} ends with an incomplete write after entry {last}. That is normal after a crash; otherwise, check \
             that the file was copied completely. Like etcd, the import leaves out {lost}"
        )));
    }
    let damaged = |result: &str| {
        ImportError::damaged(
            &defect.path,
            format!("{} after entry {last}. {result} leaves out {lost}", defect.reason),
        )
    };
    if allow_damage {
        return Ok(Some(damaged("Acknowledged writes may be lost: the import").to_string()));
    }
    Err(damaged("Use the directory of another member, or --allow-damaged-end, which"))
}
