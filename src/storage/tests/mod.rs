//! Tests with files in temporary directories: recovery after crashes, and detection of damage.

mod access;
mod checkpoint;
mod data_dir;
mod log;
mod log_dir;
mod log_model;
mod recovery;

use std::fs;
use std::path::{Path, PathBuf};

use raft::eraftpb::{Entry, HardState};

use super::{Log, LogSummary, Records, StorageError};
use crate::proto::state::{Head, History, Node, Page, Record, record::Body};
use crate::replica::LogPosition;

/// Everything in a log.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct RecoveredLog {
    base: LogPosition,
    entries: Vec<Entry>,
    hard_state: HardState,
}

impl RecoveredLog {
    fn last(&self) -> LogPosition {
        self.entries.last().map_or(self.base, LogPosition::of)
    }
}

pub(super) fn with_content(log: Log) -> (Log, RecoveredLog) {
    let LogSummary { base, hard_state, .. } = log.summary();
    let entries = log.entries().map(Result::unwrap).collect();
    (log, RecoveredLog { base, entries, hard_state })
}

pub(super) fn collect(records: Records) -> Vec<Record> {
    records.collect()
}

pub(super) fn entry(index: u64, term: u64, data: &[u8]) -> Entry {
    Entry { index, term, data: data.to_vec().into(), ..Entry::default() }
}

/// Entries `from..=to` of `term`, each with its index as data.
pub(super) fn entries(from: u64, to: u64, term: u64) -> Vec<Entry> {
    (from..=to).map(|index| entry(index, term, format!("entry {index} of {term}").as_bytes())).collect()
}

pub(super) fn hard_state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState { term, vote, commit, ..HardState::default() }
}

pub(super) fn at(index: u64, term: u64) -> LogPosition {
    LogPosition { index, term }
}

pub(super) const CLUSTER_ID: u64 = 0xc1;

/// The records of a checkpoint at `at`, with `pages` pages.
pub(super) fn state(at: LogPosition, pages: usize) -> Vec<Record> {
    let head =
        Head { cluster_id: CLUSTER_ID, applied_index: at.index, applied_term: at.term, ..Head::default() };
    let mut records = vec![Record { body: Some(Body::Head(head)) }];
    for page in 0..pages {
        let node = |n: usize| Node {
            key: format!("/page{page}/key{n}").into_bytes().into(),
            value: vec![page as u8; 100].into(),
            created_index: at.index,
            ..Node::default()
        };
        records.push(Record { body: Some(Body::Page(Page { nodes: (0..50).map(node).collect() })) });
    }
    records.push(Record { body: Some(Body::History(History::default())) });
    records
}

/// Copies a directory with all data written so far, which is its content after the process was
/// killed.
pub(super) fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for found in fs::read_dir(from).unwrap() {
        let found = found.unwrap();
        let target = to.join(found.file_name());
        if found.file_type().unwrap().is_dir() {
            copy_dir(&found.path(), &target);
        } else {
            fs::copy(found.path(), target).unwrap();
        }
    }
}

/// Flips a bit of the byte at `offset`.
pub(super) fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 0x40;
    fs::write(path, bytes).unwrap();
}

/// All files below a directory, with their content.
pub(super) fn content(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for item in fs::read_dir(dir).unwrap() {
        let path = item.unwrap().path();
        if path.is_dir() {
            found.extend(content(&path));
        } else {
            found.push((path.clone(), fs::read(&path).unwrap()));
        }
    }
    found.sort();
    found
}

/// Returns the path of a `Corrupt` error. Panics for any other result.
pub(super) fn damaged_path<T: std::fmt::Debug>(result: Result<T, StorageError>) -> PathBuf {
    match result {
        Err(StorageError::Corrupt { path, .. }) => path,
        other => panic!("expected damage, got {other:?}"),
    }
}
