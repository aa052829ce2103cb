//! Reads the write-ahead log of an etcd.
//!
//! The log is a sequence of files. Each record follows its length, and contains a checksum of all
//! records so far. Zeros fill the rest of a file, because etcd allocates files in advance.
//!
//! A crash can tear the last write: the file ends within a record, or a sector still contains zeros.
//! The member has not acknowledged that write, and etcd cuts it off when it starts. Anything else is
//! damage, and so are zeros before a later write, because etcd had synced them.

use super::files::NumberedFile;
use crate::proto::etcd::{Entry, HardState, InternalRaftRequest, WalRecord, WalSnapshot};
use crate::transfer::import::error::ImportError;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;

/// Size of the header before each record, in bytes. It contains the length of the record, and in its
/// most significant byte the length of the padding after it.
const HEADER_BYTES: usize = 8;

/// The unit that a disk writes completely or not at all, in bytes.
const SECTOR_BYTES: usize = 512;

/// Types of records; see `WalRecord`.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const HARD_STATE: i64 = 3;
/// The checksum with which the file begins. It continues that of the previous file.
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The type of an entry with a request.
pub(super) const REQUEST: u64 = 0;

/// The place of an entry in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// 0 if it is unknown.
    pub term: u64,
    pub index: u64,
}

/// The content of a record of the type [`METADATA`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(in crate::transfer::import) struct Ids {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

/// The part of the log after a snapshot.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub ids: Ids,
    pub since: Position,
    /// Their indexes follow `since` without gaps.
    ///
    /// They include entries after `committed`. The member would commit them if it became the leader,
    /// and the last acknowledged writes are often among them, because etcd writes the commit index later.
    pub entries: Vec<Entry>,
    /// The highest index of which the log says that it was committed.
    pub committed: u64,
    /// Why the entries end before the files do.
    pub defect: Option<Defect>,
    /// The v3 database contains the entries up to this index. Their v3 requests are left empty.
    v3_applied: u64,
    /// The checksum of all records so far; `None` before the first file.
    checksum: Option<u32>,
    /// The term of the last entry up to `since`, for a log that begins without a snapshot.
    skipped_term: u64,
    /// The entries continue another history than that of the snapshot.
    is_superseded: bool,
}

/// The first place where a log cannot be read.
#[derive(Debug)]
pub(super) struct Defect {
    pub path: PathBuf,
    pub reason: String,
    /// Only the last write is incomplete.
    pub is_torn: bool,
    /// The highest index that occurs after the defect.
    pub last_index: u64,
}

/// Reads the log from `since` up to its end or its first defect.
pub(super) fn read(files: &[NumberedFile], since: Position, v3_applied: u64) -> Result<Log, ImportError> {
    // The numbers are that of the file, and the index of its first entry.
    let files = &files[files.iter().rposition(|file| file.numbers.1 <= since.index).unwrap_or(0)..];
    let mut log = Log { since, v3_applied, ..Log::default() };
    for (number, file) in files.iter().enumerate() {
        let content = file.read()?;
        let added = if file.numbers.0 - files[0].numbers.0 == number as u64 {
            log.add_file(&content)
        } else {
            Err((0, "the file before it is missing".to_owned()))
        };
        let Err((at, reason)) = added else { continue };
        let mut rest = Rest::default();
        rest.search(&content, at + 1);
        for later in &files[number + 1..] {
            rest.search(&later.read()?, 0);
        }
        let is_torn =
            number + 1 == files.len() && at > 0 && is_unwritten(&content, at) && !rest.has_later_write;
        log.defect = Some(Defect { path: file.path.clone(), reason, is_torn, last_index: rest.last_index });
        break;
    }
    log.drop_superseded();
    if let Some(file) = files.last().filter(|_| log.committed > log.last().index && !log.is_damaged()) {
        let reason = "committed entries are missing".to_owned();
        log.defect =
            Some(Defect { path: file.path.clone(), reason, is_torn: false, last_index: log.committed });
    }
    Ok(log)
}

impl Log {
    pub(super) fn last(&self) -> Position {
        let term = if self.since.term == 0 { self.skipped_term } else { self.since.term };
        self.entries.last().map_or(Position { term, ..self.since }, |entry| Position {
            term: entry.term,
            index: entry.index,
        })
    }

    /// The indexes of the entries of each term.
    pub(super) fn terms(&self) -> BTreeMap<u64, RangeInclusive<u64>> {
        let terms = self.entries.chunk_by(|one, next| one.term == next.term);
        terms.map(|entries| (entries[0].term, entries[0].index..=entries[entries.len() - 1].index)).collect()
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.defect.as_ref().is_some_and(|defect| !defect.is_torn)
    }

    /// The error contains the position of the first invalid record.
    fn add_file(&mut self, content: &Bytes) -> Result<(), (usize, String)> {
        let mut at = 0;
        while at == 0 || !is_zero(&content[at..]) {
            let (record, next) =
                frame(content, at).ok_or_else(|| (at, "a record is incomplete".to_owned()))?;
            decode(content.slice(record))
                .and_then(|record| self.add_record(record))
                .map_err(|reason| (at, reason))?;
            at = next;
        }
        Ok(())
    }

    fn add_record(&mut self, record: WalRecord) -> Result<(), String> {
        let checksum = match record.r#type {
            CHECKSUM => self.checksum.unwrap_or(record.crc),
            _ => crc32c::crc32c_append(self.checksum.unwrap_or(0), &record.data),
        };
        if checksum != record.crc {
            return Err("a record has a wrong checksum".into());
        }
        self.checksum = Some(checksum);
        match record.r#type {
            ENTRY => self.add_entry(decode(record.data)?)?,
            HARD_STATE => self.committed = decode::<HardState>(record.data)?.commit,
            SNAPSHOT if decode::<WalSnapshot>(record.data.clone())?.index == self.since.index => {
                self.drop_superseded();
            }
            METADATA => self.ids = decode(record.data)?,
            CHECKSUM | SNAPSHOT => {}
            other => return Err(format!("a record has the unknown type {other}")),
        }
        Ok(())
    }

    /// An entry replaces the one with the same index, and all after it.
    fn add_entry(&mut self, mut entry: Entry) -> Result<(), String> {
        let since = self.since;
        if entry.index <= since.index {
            self.entries.clear();
            self.skipped_term = entry.term;
            self.is_superseded = entry.index == since.index && since.term != 0 && entry.term != since.term;
        } else if entry.index - 1 <= self.last().index {
            self.entries.truncate((entry.index - since.index - 1) as usize);
            // The log can be much larger than the keys. A slice would keep its whole file in memory.
            let is_needed = entry.index > self.v3_applied || !is_only_v3(&entry);
            entry.data = if is_needed { Bytes::copy_from_slice(&entry.data) } else { Bytes::new() };
            self.entries.push(entry);
        } else {
            return Err(format!("entry {} follows", entry.index));
        }
        Ok(())
    }

    /// A snapshot from the leader replaces a log that conflicts with it.
    fn drop_superseded(&mut self) {
        if std::mem::take(&mut self.is_superseded) {
            self.entries.clear();
        }
    }
}

/// What the records after a defect say. Their checksums cannot be verified.
#[derive(Default)]
struct Rest {
    last_index: u64,
    /// A hard state ends a write.
    has_hard_state: bool,
    has_later_write: bool,
}

impl Rest {
    fn search(&mut self, content: &Bytes, mut at: usize) {
        let zeros = content.rchunks(SECTOR_BYTES).take_while(|sector| is_zero(sector)).count() * SECTOR_BYTES;
        while at + zeros < content.len() {
            at = self.add_record(content, at).unwrap_or(at + 1);
        }
    }

    /// Returns the next position if an entry or a hard state begins at this one.
    fn add_record(&mut self, content: &Bytes, at: usize) -> Option<usize> {
        let (record, next) = frame(content, at)?;
        let record = WalRecord::decode(content.slice(record)).ok()?;
        let index = match record.r#type {
            ENTRY => Entry::decode(record.data).ok()?.index,
            HARD_STATE => HardState::decode(record.data).ok()?.commit,
            _ => return None,
        };
        self.last_index = self.last_index.max(index);
        self.has_later_write |= self.has_hard_state && record.r#type == ENTRY;
        self.has_hard_state |= record.r#type == HARD_STATE;
        Some(next)
    }
}

/// Whether an entry is a request that concerns only the v3 database.
fn is_only_v3(entry: &Entry) -> bool {
    entry.r#type == REQUEST
        && InternalRaftRequest::decode(entry.data.clone()) == Ok(InternalRaftRequest::default())
}

fn decode<T: Message + Default>(bytes: Bytes) -> Result<T, String> {
    T::decode(bytes).map_err(|error| format!("a record is invalid ({error})"))
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(SECTOR_BYTES).all(|sector| *sector == [0; SECTOR_BYTES][..sector.len()])
}

/// Returns the bytes of the record whose header is at `at`, and the position of the next header.
/// Returns `None` if the record is empty or incomplete.
fn frame(content: &[u8], at: usize) -> Option<(Range<usize>, usize)> {
    let header = u64::from_le_bytes(*content.get(at..)?.first_chunk()?);
    let length = usize::try_from(header & ((1 << 56) - 1)).ok()?;
    // The most significant bit says whether there is padding.
    let padding = if header >> 63 == 1 { (header >> 56 & 7) as usize } else { 0 };
    let start = at + HEADER_BYTES;
    let next = (start + padding).checked_add(length)?;
    (length > 0 && next <= content.len()).then_some((start..start + length, next))
}

/// Whether a part of the record at `at` has not reached the disk.
fn is_unwritten(content: &[u8], at: usize) -> bool {
    let Some((Range { start, .. }, end)) = frame(content, at) else { return true };
    let boundary = (start + 1).next_multiple_of(SECTOR_BYTES).min(end);
    is_zero(&content[start..boundary]) || content[boundary..end].chunks(SECTOR_BYTES).any(is_zero)
}
