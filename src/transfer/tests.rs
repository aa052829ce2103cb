//! Snapshots with every kind of damage. `tests/programs/snapshots.rs` exchanges undamaged ones with etcd.

use super::bolt::{Item, Reader, Writer};
use super::import::open_snapshot;
use crate::proto::etcd::{KeyValue, Lease};
use crate::replica::State;
use crate::store::HistoryLimits;
use prost::Message as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use tempfile::NamedTempFile;

fn file(buckets: &[(&str, &[Item])]) -> NamedTempFile {
    let mut pages = Vec::new();
    let mut out = |page: Vec<u8>| {
        pages.extend(page);
        Ok(())
    };
    let mut writer = Writer::new(&mut out);
    for (name, items) in buckets {
        writer.bucket(name, items.to_vec()).unwrap();
    }
    let (meta, size) = writer.finish().unwrap();
    assert_eq!(size as usize, meta.len() + pages.len());
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, [meta, pages].concat()).unwrap();
    file
}

fn read(file: &NamedTempFile) -> io::Result<Vec<Item>> {
    Reader::new(File::open(file)?)?
        .bucket("b")?
        .map(|pair| pair.map(|pair| (pair.key.into(), pair.value.into())))
        .collect()
}

fn items(count: u32, bytes: usize) -> Vec<Item> {
    (0..count).map(|number| (number.to_be_bytes().into(), vec![number as u8; bytes])).collect()
}

#[test]
fn trees_of_each_height_are_read_back() {
    for (count, bytes) in [(0, 0), (1, 100_000), (5000, 0), (121, 20_000)] {
        let items = items(count, bytes);
        let file = file(&[("b", &items), ("a", &[])]);
        assert!(read(&file).unwrap() == items);
        file.as_file().write_all_at(&[0; 100], 0).unwrap();
        assert!(read(&file).unwrap() == items, "the second meta page is enough");
    }
}

#[test]
fn a_branch_with_a_wrong_child_is_an_error() {
    // The leaves begin at the pages 2 and 7, and their branch is page 12.
    let file = file(&[("b", &items(2, 20_000))]);
    for (child, text) in
        [(12, "cycle"), (7, "out of order"), (3, "wrong header"), (u64::MAX, "does not exist")]
    {
        file.as_file().write_all_at(&child.to_le_bytes(), 12 * 4096 + 24).unwrap();
        let error = read(&file).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
}

/// `SNAPSHOT_MUTATIONS=1000000` tries more.
#[test]
fn a_damaged_database_is_refused_or_gives_a_valid_state() {
    let pair = |(key, revision): (&'static str, u64)| {
        let value = vec![0; if revision == 4 { 33_000 } else { 3 }].into();
        let pair = KeyValue {
            key: key.into(),
            create_revision: 2,
            mod_revision: revision,
            version: 1,
            value,
            lease: 7,
        };
        ([&revision.to_be_bytes()[..], b"_", &[0; 8]].concat(), pair.encode_to_vec())
    };
    let mut keys: Vec<Item> =
        ["/a", "/a/b", "/a/b/c", "/a-b", "k", "/a", "k"].into_iter().zip(2..).map(pair).collect();
    keys[6].0.push(b't');
    // What `etcdutl snapshot restore --bump-revision` adds.
    keys.push((pair(("", 50)).0, Vec::new()));
    let file = file(&[("key", &keys), ("lease", &[(vec![7], Lease { id: 7, ttl: 9 }.encode_to_vec())])]);
    let restore = || {
        let records: Vec<_> = open_snapshot(file.path(), false).ok()?.0.map(Result::unwrap).collect();
        Some(State::from_records(&records, HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 }).unwrap().store)
    };
    let store = restore().unwrap();
    assert_eq!((store.revision(), store.flat_after(b"").count(), store.lease_keys(7).count()), (50, 2, 4));

    let good = fs::read(&file).unwrap();
    let used: Vec<usize> = (0..good.len()).filter(|at| good[*at] != 0).collect();
    let mut random = StdRng::seed_from_u64(1);
    let count = std::env::var("SNAPSHOT_MUTATIONS").map_or(3000, |count| count.parse().unwrap());
    let mut refused = 0;
    for _ in 0..count {
        file.as_file().write_all_at(&good, 0).unwrap();
        for _ in 0..random.random_range(1..4) {
            let at = used.choose(&mut random).unwrap() + random.random_range(0..8) - 4;
            let byte = *[0, 0xff, b'/', good[at] ^ 1, random.random()].choose(&mut random).unwrap();
            file.as_file().write_all_at(&[byte], at as u64).unwrap();
        }
        refused += usize::from(restore().is_none());
    }
    assert!((count / 10..count).contains(&refused), "{refused}");
}
