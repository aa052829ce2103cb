//! Finds and reads the files of a run.

use crate::proto::archive::{Base, Chunk, End, LogEntry, Position};
use crate::proto::state::Head;
use crate::proto::state::record::Body;
use crate::storage::{StorageError, read_verified};
use crate::transfer::backup::{BackupError, BackupReader};
use crate::transfer::frames::{FrameReader, check_magic};
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};
use std::path::{Path, PathBuf};

/// The first line of a segment and of `end`. Another version of the format gets another number.
pub(super) const MAGIC: &[u8] = b"quorate archive 1\n";

pub(super) const END: &str = "end";

/// Whether `path` is a directory that `quorate archive` has written.
pub fn is_archive(path: &Path) -> bool {
    run_numbers(path).is_ok_and(|numbers| !numbers.is_empty())
}

pub(super) fn run_path(archive: &Path, number: u64) -> PathBuf {
    archive.join(format!("run-{number:06}"))
}

pub(super) fn base_path(run: &Path, wall_ms: u64) -> PathBuf {
    run.join(format!("base-{wall_ms}.gz"))
}

/// Parses the names in a directory, and sorts the results. Other files are ignored.
pub(super) fn list<T: Ord>(dir: &Path, parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, BackupError> {
    let mut found = Vec::new();
    for entry in dir.read_dir().map_err(|error| BackupError::io(dir, error))? {
        found.extend(
            entry.map_err(|error| BackupError::io(dir, error))?.file_name().to_str().and_then(&parse),
        );
    }
    found.sort();
    Ok(found)
}

pub(super) fn run_numbers(archive: &Path) -> Result<Vec<u64>, BackupError> {
    list(archive, |name| name.strip_prefix("run-")?.parse().ok())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Segment {
    pub(super) first_frame: u64,
    /// The log index before its first entry.
    pub(super) after: u64,
}

impl Segment {
    fn parse(name: &str) -> Option<Self> {
        let (first_frame, after) = name.strip_prefix("log-")?.split_once('-')?;
        Some(Self { first_frame: first_frame.parse().ok()?, after: after.parse().ok()? })
    }

    pub(super) fn path(self, run: &Path) -> PathBuf {
        run.join(format!("log-{:012}-{:012}", self.first_frame, self.after))
    }
}

impl Base {
    pub(crate) fn of(head: &Head) -> Self {
        Self {
            wall_ms: head.wall_ms,
            index: head.applied_index,
            revision: head.v3.map_or(0, |v3| v3.revision),
        }
    }
}

impl LogEntry {
    pub(super) fn at(&self, index: u64) -> Entry {
        let entry_type =
            if self.changes_members { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
        Entry { entry_type, index, term: self.term, data: self.data.clone(), ..Entry::default() }
    }
}

impl Chunk {
    /// The position of the last entry.
    pub(super) fn last(&self) -> Position {
        let after = self.after.unwrap_or_default();
        let term = self.entries.last().map_or(after.term, |entry| entry.term);
        Position { index: after.index.saturating_add(self.entries.len() as u64), term }
    }
}

/// What a run has. An archiver may add more meanwhile.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) dir: PathBuf,
    pub(super) end: End,
    /// In order. The last ones may lie after the end.
    pub(super) segments: Vec<Segment>,
    /// Why `end` cannot be read. It is then guessed from the other files.
    pub(super) lost_end: Option<BackupError>,
}

impl Run {
    pub(super) fn all(archive: &Path) -> Result<Vec<Self>, BackupError> {
        run_numbers(archive)?.into_iter().map(|number| Self::open(run_path(archive, number))).collect()
    }

    pub(super) fn open(dir: PathBuf) -> Result<Self, BackupError> {
        let (end, lost_end) = match read_end(&dir.join(END)) {
            Ok(end) => (end, None),
            Err(damage @ BackupError::Damaged { .. }) => (guess_end(&dir)?, Some(damage)),
            Err(error) => return Err(error),
        };
        Ok(Self { segments: list(&dir, Segment::parse)?, dir, end, lost_end })
    }

    /// The position in `segments` of the last one that has all entries after a base.
    pub(super) fn segment_after(&self, base: &Base) -> Option<usize> {
        self.segments
            .iter()
            .rposition(|segment| segment.after <= base.index && segment.first_frame < self.end.frames)
    }

    /// The chunks from a segment on. After an error, they continue with the next segment.
    pub(super) fn chunks(&self, first: usize) -> impl Iterator<Item = Result<Chunk, BackupError>> {
        self.segments.iter().enumerate().skip(first).flat_map(|(at, segment)| {
            let end =
                self.segments.get(at + 1).map_or(u64::MAX, |next| next.first_frame).min(self.end.frames);
            let open = || FrameReader::open(&segment.path(&self.dir), MAGIC, segment.first_frame);
            let mut reader = (segment.first_frame < end).then(open);
            std::iter::from_fn(move || {
                Some(reader.take()?.and_then(|mut frames| {
                    let chunk = frames.read()?;
                    reader = (frames.number < end).then_some(Ok(frames));
                    Ok(chunk)
                }))
            })
        })
    }
}

fn read_end(path: &Path) -> Result<End, BackupError> {
    let bytes = match read_verified(path, "") {
        Ok(bytes) => bytes.ok_or_else(|| BackupError::damaged(path, "it is missing"))?,
        Err(StorageError::Corrupt { .. }) => return Err(BackupError::damaged(path, "its checksum is wrong")),
        Err(error) => return Err(error.into()),
    };
    check_magic(path, &bytes, MAGIC)?;
    End::decode(&bytes[MAGIC.len()..]).map_err(|error| BackupError::damaged(path, error.to_string()))
}

/// Reads only the beginning of a base.
pub(super) fn read_head(path: &Path) -> Option<Head> {
    match BackupReader::open(path).ok()?.next()?.ok()?.body? {
        Body::Head(head) => Some(head),
        _ => None,
    }
}

/// Takes all bases whose head can be read, and all frames.
fn guess_end(dir: &Path) -> Result<End, BackupError> {
    let mut end = End { frames: u64::MAX, ..End::default() };
    for wall_ms in list(dir, |name| name.strip_prefix("base-")?.strip_suffix(".gz")?.parse().ok())? {
        if let Some(head) = read_head(&base_path(dir, wall_ms)) {
            end.cluster_id = head.cluster_id;
            end.bases.push(Base::of(&head));
        }
    }
    Ok(end)
}
