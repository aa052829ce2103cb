//! Damaged files. `tests/programs/backup.rs` tests backups of running members.

use super::read::{BackupReader, Contents, summarize};
use super::{BackupError, BackupFile, BackupStream, MAGIC};
use crate::proto::state::Head;
use crate::proto::state::record::Body;
use crate::replica::COMMAND_VERSION;
use crate::store::{ClusterTime, Command, HistoryLimits, Key, Store};
use std::fs;
use std::path::Path;

fn store() -> Store {
    let mut store = Store::new(HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 });
    for number in 0..5 {
        let key = Key::parse(format!("/dir/{number}").as_bytes());
        let set = Command::Set { key, value: "value".into(), dir: false, ttl: Some(number), refresh: false };
        store.apply(ClusterTime(7), &set).unwrap();
    }
    store
}

/// The backup as a member sends it.
fn sent() -> Vec<u8> {
    let mut backup = BackupStream::with_head(Head { store_index: 5, ..Head::default() }, store());
    std::iter::from_fn(|| backup.next_chunk()).flatten().collect()
}

fn verify(path: &Path) -> Result<Contents, BackupError> {
    summarize(path, BackupReader::open(path)?)
}

/// All records, or the first error.
fn content(path: &Path) -> Result<Vec<Body>, BackupError> {
    BackupReader::open(path)?.map(|record| record.map(|record| record.body.unwrap())).collect()
}

#[test]
fn every_truncated_or_changed_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (good, bad) = (dir.path().join("good"), dir.path().join("bad"));
    let mut file = BackupFile::create(&good).unwrap();
    file.write(&sent()).unwrap();
    file.finish().unwrap();
    let expected = content(&good).unwrap();
    let compressed = fs::read(&good).unwrap();
    for (bytes, is_compressed) in [(sent(), false), (compressed, true)] {
        for at in 0..bytes.len() {
            fs::write(&bad, &bytes[..at]).unwrap();
            let error = verify(&bad).unwrap_err();
            assert!(
                matches!(error, BackupError::Damaged { .. } | BackupError::NotABackup(_)),
                "{at}: {error}"
            );
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[at] ^= 1 << bit;
                fs::write(&bad, &changed).unwrap();
                match verify(&bad) {
                    // gzip has a few bits without effect: a time in the header, and padding.
                    Ok(_) => {
                        assert!(is_compressed, "bit {bit} of byte {at}");
                        assert_eq!(content(&bad).unwrap(), expected);
                    }
                    Err(BackupError::Newer(_)) => assert!(is_compressed || at >= MAGIC.len() - 2, "{at}"),
                    Err(error) => assert!(error.to_string().contains(bad.to_str().unwrap()), "{error}"),
                }
            }
        }
    }
}

#[test]
fn a_backup_of_a_newer_version_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    for (newer, is_readable) in [(0, true), (1, false)] {
        let head = Head { store_index: 5, command_version: COMMAND_VERSION + newer, ..Head::default() };
        let mut backup = BackupStream::with_head(head, store());
        let bytes: Vec<u8> = std::iter::from_fn(|| backup.next_chunk()).flatten().collect();
        fs::write(&path, bytes).unwrap();
        assert_eq!(verify(&path).is_ok(), is_readable);
        assert_eq!(matches!(verify(&path), Err(BackupError::Newer(_))), !is_readable);
    }
}
