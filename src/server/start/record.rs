//! Stores the [`Record`] of a data directory in the note `start`.
//!
//! Until the upgrade is finished, the [notes of 0.10.0](super::old_notes) say the same. A new record is then first
//! written as `start-next`, which counts from that moment, and gets its final name after those notes. So if they differ
//! from `start`, the older release has run since, and they are newer.

use super::old_notes::{Note, OldNotes};
use crate::fleet::start::Record;
use crate::storage::{DataDir, StorageError, UnlockedNote};
use serde::{Deserialize, Serialize};
use std::path::Path;

const NOTE: &str = "start";
const NEXT_NOTE: &str = "start-next";

/// The content of the note `start`, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredRecord {
    pub record: Record,
    /// Whether the member may still go back to 0.10.0.
    pub has_old_notes: bool,
}

impl StoredRecord {
    /// Needs no lock of the directory.
    pub(super) fn peek(data_dir: &Path) -> Result<Self, StorageError> {
        Self::read(|name| UnlockedNote::new(data_dir, name).bytes())
    }

    /// Also finishes a write that was interrupted.
    pub(super) fn load(dir: &DataDir) -> Result<Self, StorageError> {
        let stored = Self::read(|name| dir.note(name))?;
        if dir.note(NEXT_NOTE)?.is_some()
            && let Err(error) = stored.finish_save(dir)
        {
            tracing::warn!(%error, "could not update the notes that the previous release reads");
        }
        Ok(stored)
    }

    fn read(note: impl Fn(&str) -> Note) -> Result<Self, StorageError> {
        let parse = |json: Vec<u8>| serde_json::from_slice::<Self>(&json).ok();
        if let Some(next) = note(NEXT_NOTE)?.and_then(parse) {
            return Ok(next);
        }
        let stored = match note(NOTE)?.and_then(parse) {
            Some(stored) if !stored.has_old_notes => return Ok(stored),
            stored => stored,
        };
        let old_notes = OldNotes::read(note)?;
        let current = stored.filter(|stored| stored.old_notes() == old_notes);
        Ok(current.unwrap_or_else(|| Self { record: old_notes.to_record(), has_old_notes: true }))
    }

    pub(super) fn save(&self, dir: &DataDir) -> Result<(), StorageError> {
        dir.save_note(NEXT_NOTE, &serde_json::to_vec(self).expect("all keys are texts"))?;
        crash_point!("start.recorded");
        self.finish_save(dir)
    }

    fn finish_save(&self, dir: &DataDir) -> Result<(), StorageError> {
        self.old_notes().write(dir)?;
        dir.rename_note(NEXT_NOTE, NOTE)
    }

    fn old_notes(&self) -> OldNotes {
        if self.has_old_notes { OldNotes::of(&self.record) } else { OldNotes::default() }
    }
}

/// The peer URLs with which the member has last reached its cluster, if it has recorded them.
pub(in crate::server) fn last_peer_urls(data_dir: &Path) -> Option<Vec<String>> {
    StoredRecord::peek(data_dir).ok()?.record.past().peer_urls
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::start::{Origin, Past};

    fn at(url: &str) -> Past {
        Past {
            origin: Origin::Fleet,
            settings: Some(7),
            peer_urls: Some(vec![url.into()]),
            ..Past::default()
        }
    }

    fn stored(record: Record) -> StoredRecord {
        StoredRecord { record, has_old_notes: true }
    }

    #[test]
    fn the_notes_of_a_release_that_has_run_since_replace_the_record() {
        let path = tempfile::tempdir().unwrap();
        let dir = DataDir::open(path.path()).unwrap();
        assert_eq!(StoredRecord::load(&dir).unwrap(), stored(Record::New));
        stored(Record::Claiming(at("a"))).save(&dir).unwrap();
        assert_eq!(StoredRecord::load(&dir).unwrap(), stored(Record::Claiming(at("a"))));

        dir.save_note("peer-urls", br#"["b"]"#).unwrap();
        assert_eq!(StoredRecord::peek(path.path()).unwrap(), stored(Record::Member(at("b"))));
    }

    #[test]
    fn an_interrupted_write_counts_and_is_finished() {
        let path = tempfile::tempdir().unwrap();
        let dir = DataDir::open(path.path()).unwrap();
        stored(Record::Member(at("a"))).save(&dir).unwrap();
        let next = stored(Record::Member(at("b")));
        dir.save_note(NEXT_NOTE, &serde_json::to_vec(&next).unwrap()).unwrap();

        assert_eq!(StoredRecord::peek(path.path()).unwrap(), next);
        assert_eq!(StoredRecord::load(&dir).unwrap(), next);
        assert_eq!(dir.note("peer-urls").unwrap().unwrap(), br#"["b"]"#);
        assert_eq!(dir.note(NEXT_NOTE).unwrap(), None);
    }

    #[test]
    fn a_finished_upgrade_leaves_one_note() {
        let path = tempfile::tempdir().unwrap();
        let dir = DataDir::open(path.path()).unwrap();
        stored(Record::Member(at("a"))).save(&dir).unwrap();
        dir.save_note("token-claim", b"[]").unwrap();
        let upgraded = StoredRecord { record: Record::Member(at("a")), has_old_notes: false };
        upgraded.save(&dir).unwrap();
        assert_eq!(dir.notes().unwrap(), [NOTE]);
        assert_eq!(StoredRecord::load(&dir).unwrap(), upgraded);
    }
}
