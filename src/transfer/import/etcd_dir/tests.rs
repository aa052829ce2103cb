//! Directories with every kind of damage. `tests/programs/import.rs` compares undamaged ones with a real etcd.

use super::*;
use crate::proto::etcd::{
    ClusterVersion, Entry, HardState, InternalRaftRequest, Request, Snapshot, SnapshotFile, SnapshotMetadata,
    WalRecord, WalSnapshot,
};
use prost::Message;
use std::fs;
use tempfile::TempDir;

const ENTRY: i64 = 2;
const HARD_STATE: i64 = 3;
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

/// Writes a log like that of an etcd.
struct Writer {
    dir: TempDir,
    checksum: u32,
    file: Vec<u8>,
    files: u64,
    term: u64,
}

impl Writer {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("member/wal")).unwrap();
        fs::create_dir_all(dir.path().join("member/snap")).unwrap();
        Self { dir, checksum: 0, file: Vec::new(), files: 0, term: 1 }.begin_file()
    }

    fn begin_file(mut self) -> Self {
        self.record(CHECKSUM, Vec::new());
        self
    }

    fn record(&mut self, kind: i64, data: Vec<u8>) {
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        let record = WalRecord { r#type: kind, crc: self.checksum, data: data.into() }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let flag = if padding > 0 { 0x80 | padding as u64 } else { 0 };
        self.file.extend((record.len() as u64 | flag << 56).to_le_bytes());
        self.file.extend(record);
        self.file.extend(vec![0; padding]);
    }

    /// Adds an entry that sets the key `/1/INDEX`.
    fn set(&mut self, index: u64, value: &'static str) {
        self.request(index, "PUT", &format!("/1/{index}"), value);
    }

    /// Writes a snapshot without keys.
    fn snapshot(&self, term: u64, index: u64) {
        let json = r#"{"Root":{"Path":"/","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"","Value":""},"CurrentIndex":9}"#;
        let data =
            Snapshot { data: json.into(), metadata: Some(SnapshotMetadata { index, term }) }.encode_to_vec();
        let file = SnapshotFile { crc: crc32c::crc32c(&data), data: data.into() }.encode_to_vec();
        fs::write(self.dir.path().join(format!("member/snap/{term:016x}-{index:016x}.snap")), file).unwrap();
    }

    fn request(&mut self, index: u64, method: &'static str, path: &str, value: &'static str) {
        let request = Request {
            id: 7,
            method: method.into(),
            path: path.to_owned().into(),
            value: value.into(),
            ..Request::default()
        };
        let entry = Entry { r#type: 0, term: self.term, index, data: request.encode_to_vec().into() };
        self.record(ENTRY, entry.encode_to_vec());
    }

    fn commit(&mut self, index: u64) {
        self.record(HARD_STATE, HardState { commit: index }.encode_to_vec());
    }

    /// Ends the file. `next` is the index of the next entry.
    fn end_file(mut self, first: u64) -> Self {
        self.file.extend([0; 100]);
        let name = format!("member/wal/{:016x}-{first:016x}.wal", self.files);
        fs::write(self.dir.path().join(name), &self.file).unwrap();
        self.file.clear();
        self.files += 1;
        self.begin_file()
    }

    /// Returns the keys, and the messages.
    fn read(&self, allow_damaged_end: bool) -> Result<(String, String), String> {
        let mut warnings = Vec::new();
        let found = read(
            self.dir.path(),
            super::ReadOptions { allow_damaged_end, ..Default::default() },
            &mut warnings,
        )
        .map_err(|error| error.to_string())?;
        let shown = |node: crate::store::Node| {
            format!("{}={}", node.path(), String::from_utf8_lossy(node.value().unwrap()))
        };
        let keys: Vec<_> = found.store.nodes().map(shown).collect();
        Ok((keys.join(" "), warnings.join("\n") + &found.log_end))
    }

    #[track_caller]
    fn expect(&self, allow_damaged_end: bool, keys: &str, message: &str) {
        let found = self.read(allow_damaged_end).unwrap();
        assert!(found.0 == keys && found.1.contains(message), "{found:?}");
    }

    fn file(&self, number: usize) -> std::path::PathBuf {
        files::list(&self.dir.path().join("member/wal"), ".wal").unwrap().remove(number).path
    }
}

/// A log of two files: the second one replaces the entries 3 and 4.
fn log() -> Writer {
    let mut log = Writer::new();
    (1..=4).for_each(|index| log.set(index, "old"));
    log.commit(2);
    let mut log = log.end_file(0);
    log.term = 2;
    log.set(3, "new");
    log.commit(3);
    log.end_file(5)
}

#[test]
fn later_entries_replace_earlier_ones() {
    let log = log();
    log.expect(
        false,
        "/1=old /2=old /3=new",
        "term 2 with entry 3. Imported entries that are not known to be committed: 0",
    );
    fs::remove_file(log.file(1)).unwrap();
    log.expect(
        false,
        "/1=old /2=old /3=old /4=old",
        "term 1 with entry 4. Imported entries that are not known to be committed: 2",
    );
    fs::remove_file(log.file(0)).unwrap();
    assert!(log.read(false).unwrap_err().contains("not a data directory of etcd"));
}

#[test]
fn a_log_whose_entries_are_all_in_the_database_has_the_term_of_the_last() {
    let log = log();
    let files = files::list(&log.dir.path().join("member/wal"), ".wal").unwrap();
    let (_, rest) = recovery::recover(&[], &files, 3, 3, &mut Vec::new()).unwrap();
    assert_eq!((rest.entries.len(), rest.last()), (0, wal::Position { term: 2, index: 3 }));
}

#[test]
fn every_flipped_byte_is_detected_or_harmless() {
    let log = log();
    let undamaged = log.read(false).unwrap();
    let wal = log.dir.path().join("member/wal");
    for file in files::list(&wal, ".wal").unwrap() {
        let content = fs::read(&file.path).unwrap();
        let end = content.iter().rposition(|byte| *byte != 0).unwrap();
        for at in 0..end {
            let mut damaged = content.clone();
            damaged[at] ^= 0x10;
            fs::write(&file.path, &damaged).unwrap();
            match log.read(false) {
                Ok((keys, text)) => {
                    assert!(keys == undamaged.0 || text.contains(file.path.to_str().unwrap()), "{at}");
                }
                Err(error) => assert!(error.contains(file.path.to_str().unwrap()), "{at}: {error}"),
            }
        }
        fs::write(&file.path, &content).unwrap();
    }
}

#[test]
fn a_torn_write_is_cut_off_with_a_warning() {
    let log = log();
    let content = fs::read(log.file(1)).unwrap();
    let end = content.iter().rposition(|byte| *byte != 0).unwrap();
    fs::write(log.file(1), &content[..end]).unwrap();
    log.expect(false, "/1=old /2=old /3=new", "incomplete write after entry 3");
}

#[test]
fn damage_before_later_writes_is_refused_or_counted() {
    let damages: [fn(&mut [u8]); 3] =
        [|record| record[30] ^= 1, |record| record[5] = 1, |record| record[..8].fill(0)];
    for damage in damages {
        let mut log = Writer::new();
        log.set(1, "v");
        let second = log.file.len();
        for index in 2..=100 {
            log.set(index, "v");
            log.commit(index);
        }
        damage(&mut log.file[second..]);
        let log = log.end_file(0);
        let error = log.read(false).unwrap_err();
        assert!(error.contains("--allow-damaged-end") && error.contains("2 to 100 (99 in all)"), "{error}");
        log.expect(true, "/1=v", "2 to 100 (99 in all)");
    }
}

#[test]
fn a_missing_file_is_refused_or_counted() {
    let mut log = Writer::new();
    for index in 1..=3 {
        log.set(index, "v");
        log = log.end_file(index);
    }
    fs::remove_file(log.file(1)).unwrap();
    assert!(log.read(false).unwrap_err().contains("the file before it is missing"));
    log.expect(true, "/1=v", "2 to 3 (2 in all)");
}

#[test]
fn damaged_and_unconfirmed_snapshots_are_skipped() {
    let log = log();
    log.snapshot(1, 1);
    let path = log.dir.path().join("member/snap/0000000000000001-0000000000000002.snap");
    for (crc, data) in [(1, "{}"), (crc32c::crc32c(b"{}"), "{}"), (0, "")] {
        fs::write(&path, SnapshotFile { crc, data: data.into() }.encode_to_vec()).unwrap();
        log.expect(false, "/2=old /3=new", "0002.snap is damaged");
    }
    log.snapshot(2, 9);
    log.expect(false, "/2=old /3=new", "0009.snap is ignored");
    fs::remove_file(log.file(0)).unwrap();
    fs::remove_file(log.dir.path().join("member/snap/0000000000000002-0000000000000009.snap")).unwrap();
    assert!(log.read(false).unwrap_err().contains("entry 3 follows"));
}

#[test]
fn replaced_entries_after_a_snapshot_are_dropped() {
    let overwritten = log();
    overwritten.snapshot(2, 3);
    overwritten.expect(false, "", "term 2 with entry 3");

    let mut received = Writer::new();
    (1..=4).for_each(|index| received.set(index, "old"));
    received.snapshot(2, 3);
    received.record(SNAPSHOT, WalSnapshot { index: 3 }.encode_to_vec());
    received.commit(3);
    let mut received = received.end_file(0);
    received.expect(false, "", "term 2 with entry 3");
    received.term = 2;
    received.set(4, "new");
    received.end_file(5).expect(false, "/4=new", "term 2 with entry 4");
}

#[test]
fn in_order_keys_get_the_names_of_their_etcd() {
    let padded = "/00000000000000000002=a /00000000000000000003=b";
    for (path, version, keys) in
        [("/0/other", "", "/3=b"), ("/0/version", "2.1.0", "/3=b"), ("/0/version", "2.2.0", padded)]
    {
        let mut log = Writer::new();
        log.request(1, "PUT", path, version);
        log.request(2, "POST", "/1", "a");
        log.request(3, "POST", "/1", "b");
        log.request(4, "DELETE", "/1/2", "");
        log.end_file(0).expect(false, keys, "");
    }
}

#[test]
fn the_log_tells_the_release_before_the_database_does() {
    for (versions, is_v3_only) in [
        (&["3.5.0"][..], false),
        (&["3.0.0", "3.6.0"], true),
        (&["3.10.0"], true),
        (&["3.6.0", "3.5.0"], false),
        (&["4.x"], false),
    ] {
        let mut log = Writer::new();
        log.request(1, "PUT", "/0/version", "3.4.0");
        for (index, version) in (2..).zip(versions) {
            let cluster_version_set = Some(ClusterVersion { version: (*version).to_owned() });
            let data =
                InternalRaftRequest { cluster_version_set, ..Default::default() }.encode_to_vec().into();
            log.record(ENTRY, Entry { r#type: 0, term: 1, index, data }.encode_to_vec());
        }
        let found = read(log.end_file(0).dir.path(), ReadOptions::default(), &mut Vec::new()).unwrap();
        assert_eq!(found.is_v3_only, is_v3_only, "{versions:?}");
    }
}
