use std::fs;
use std::path::PathBuf;

use prost::Message as _;

use super::{CLUSTER_ID, at, collect, content, copy_dir, damaged_path, flip, state};
use crate::proto::state::{Node, Page, Record, record::Body};
use crate::replica::LogPosition;
use crate::storage::{Checkpoints, LoadedCheckpoint};

fn saved(positions: &[(u64, u64)]) -> (tempfile::TempDir, Checkpoints) {
    let dir = tempfile::tempdir().unwrap();
    let checkpoints = Checkpoints::open(dir.path()).unwrap();
    for &(index, term) in positions {
        checkpoints.save(at(index, term), state(at(index, term), 3).into_iter()).unwrap();
    }
    (dir, checkpoints)
}

fn names(dir: &tempfile::TempDir) -> Vec<String> {
    crate::storage::files::names(dir.path()).unwrap()
}

#[test]
fn a_new_directory_contains_no_checkpoint() {
    let (_dir, checkpoints) = saved(&[]);
    assert_eq!(checkpoints.load_newest(0, collect).unwrap(), None);
    assert_eq!(checkpoints.oldest_kept(), None);
}

#[test]
fn records_of_any_size_are_loaded_in_order() {
    let (dir, checkpoints) = saved(&[]);
    let mut records = state(at(0x1f, 2), 60);
    for len in [0, 1, 32_700, 32_767, 32_768, 32_769, 65_536, 3_000_000] {
        let node = Node { key: "/large".into(), value: vec![9; len].into(), ..Node::default() };
        records.push(Record { body: Some(Body::Page(Page { nodes: vec![node] })) });
    }
    // The encoding of an empty page has a length of 0.
    records.insert(2, Record { body: Some(Body::Page(Page::default())) });
    checkpoints.save(at(0x1f, 2), records.clone().into_iter()).unwrap();
    assert_eq!(names(&dir), ["000000000000001f"]);
    let blobs = dir.path().join("000000000000001f/blobs");
    assert_eq!(fs::read_dir(blobs).unwrap().count(), 0, "items stay below sled's blob threshold");
    for _ in 0..2 {
        let loaded = Checkpoints::open(dir.path()).unwrap().load_newest(0, collect).unwrap();
        let expected = LoadedCheckpoint {
            at: at(0x1f, 2),
            cluster_id: CLUSTER_ID,
            content: records.clone(),
            damaged: Vec::new(),
        };
        assert_eq!(loaded, Some(expected));
    }
}

#[test]
fn a_checkpoint_with_both_sizes_of_items_is_loaded_whole() {
    let (dir, checkpoints) = saved(&[]);
    let page = |number: usize| {
        let value = vec![number as u8; 1_000_000 + number];
        let node = Node { key: format!("/{number}").into(), value: value.into(), ..Node::default() };
        Record { body: Some(Body::Page(Page { nodes: vec![node] })) }
    };
    let records = || state(at(7, 2), 3).into_iter().chain((0..290).map(page));
    checkpoints.save(at(7, 2), records()).unwrap();
    let blobs = fs::read_dir(dir.path().join("0000000000000007/blobs")).unwrap().count();
    assert_eq!(blobs, 0, "sled writes no leaf again as a whole");
    let loaded = checkpoints.load_newest(0, |loaded| loaded.eq(records())).unwrap();
    assert!(loaded.unwrap().content);
}

/// Root can check the directory of another user. An interrupted check must not leave files there.
#[test]
fn reading_without_writing_creates_no_files_in_the_directory() {
    let (dir, _) = saved(&[(5, 1)]);
    let modified = || fs::metadata(dir.path()).unwrap().modified().unwrap();
    let before = modified();
    assert!(Checkpoints::read_only(dir.path()).load_newest(0, collect).unwrap().is_some());
    assert_eq!(modified(), before);
}

#[test]
fn a_checkpoint_of_an_older_format_is_rejected_and_kept() {
    let (dir, checkpoints) = saved(&[(5, 1)]);
    let path = dir.path().join("0000000000000005/MANIFEST");
    let manifest = crate::storage::files::read_verified(&path, "").unwrap().unwrap();
    let older = String::from_utf8(manifest).unwrap().replace("\"format\":2", "\"format\":1");
    crate::storage::files::write_atomically(&path, older.as_bytes()).unwrap();
    let error = checkpoints.load_newest(0, collect).unwrap_err();
    assert!(error.to_string().contains("has format 1, from before the first release"), "{error}");
    assert_eq!(names(&dir), ["0000000000000005"]);
}

#[test]
fn loading_changes_nothing() {
    let (dir, checkpoints) = saved(&[(5, 1), (9, 1)]);
    let before = content(dir.path());
    checkpoints.load_newest(0, collect).unwrap().unwrap();
    assert_eq!(content(dir.path()), before);
}

#[test]
fn the_two_newest_checkpoints_are_kept() {
    let (dir, checkpoints) = saved(&[(5, 1), (9, 1), (300, 2)]);
    assert_eq!(names(&dir), ["0000000000000009", "000000000000012c"]);
    assert_eq!(checkpoints.oldest_kept(), Some(at(9, 1)));
    let reopened = Checkpoints::open(dir.path()).unwrap();
    assert_eq!(reopened.oldest_kept(), Some(at(9, 1)));
    assert_eq!(reopened.load_newest(0, collect).unwrap().unwrap().at, at(300, 2));
}

#[test]
fn one_verified_checkpoint_is_kept_while_another_is_written() {
    let (dir, checkpoints) = saved(&[(5, 1), (9, 1)]);
    let mut seen = Vec::new();
    let records = state(at(12, 1), 3).into_iter().inspect(|_| seen = names(&dir));
    checkpoints.save(at(12, 1), records).unwrap();
    assert_eq!(seen, ["0000000000000009", "000000000000000c.tmp"]);
    // If the newest checkpoint is damaged, the older one is kept.
    flip(&dir.path().join("000000000000000c/db"), 1000);
    let records = state(at(15, 1), 3).into_iter().inspect(|_| seen = names(&dir));
    checkpoints.save(at(15, 1), records).unwrap();
    assert_eq!(seen, ["0000000000000009", "000000000000000c.damaged", "000000000000000f.tmp"]);
    assert_eq!(checkpoints.oldest_kept(), Some(at(9, 1)));
    assert_eq!(checkpoints.load_newest(0, collect).unwrap().unwrap().at, at(15, 1));
}

#[test]
fn saving_again_at_the_same_position_changes_nothing() {
    let (dir, checkpoints) = saved(&[(5, 1)]);
    let before = content(dir.path());
    checkpoints.save(at(5, 1), state(at(5, 1), 1).into_iter()).unwrap();
    assert_eq!(content(dir.path()), before);
}

#[test]
fn unfinished_checkpoints_are_removed() {
    let (dir, checkpoints) = saved(&[(5, 1)]);
    copy_dir(&dir.path().join("0000000000000005"), &dir.path().join("0000000000000009.tmp"));
    fs::create_dir(dir.path().join("quorate-77.tmp")).unwrap();
    drop(checkpoints);
    let reopened = Checkpoints::open(dir.path()).unwrap();
    assert_eq!(names(&dir), ["0000000000000005"]);
    assert_eq!(reopened.load_newest(0, collect).unwrap().unwrap().at, at(5, 1));
}

#[test]
fn the_older_checkpoint_is_loaded_if_a_file_of_the_newest_is_damaged() {
    let (dir, _) = saved(&[(5, 1), (9, 1)]);
    let newest = dir.path().join("0000000000000009");
    let files: Vec<(PathBuf, usize)> =
        content(&newest).into_iter().map(|(path, bytes)| (path, bytes.len())).collect();
    assert!(files.iter().any(|(path, _)| path.ends_with("MANIFEST")));
    assert!(files.iter().any(|(path, _)| path.ends_with("db")));
    for (path, len) in files {
        for offset in [0, len / 2, len.saturating_sub(1)] {
            let crashed = tempfile::tempdir().unwrap();
            copy_dir(dir.path(), crashed.path());
            let copy = crashed.path().join(path.strip_prefix(dir.path()).unwrap());
            if len == 0 {
                fs::remove_file(&copy).unwrap();
            } else {
                flip(&copy, offset);
            }
            let checkpoints = Checkpoints::open(crashed.path()).unwrap();
            let loaded = checkpoints.load_newest(0, collect).unwrap().unwrap();
            assert_eq!(loaded.at, at(5, 1), "{} at {offset}", path.display());
            assert_eq!(loaded.content, state(at(5, 1), 3));
            assert_eq!(loaded.damaged, [crashed.path().join("0000000000000009.damaged")]);
            assert_eq!(checkpoints.oldest_kept(), Some(at(5, 1)));
            checkpoints.save(at(9, 1), state(at(9, 1), 3).into_iter()).unwrap();
            assert_eq!(checkpoints.load_newest(0, collect).unwrap().unwrap().at, at(9, 1));
        }
    }
}

#[test]
fn a_truncated_or_missing_file_is_detected() {
    for damage in [
        |db: &PathBuf| fs::remove_file(db).unwrap(),
        |db: &PathBuf| fs::OpenOptions::new().write(true).open(db).unwrap().set_len(100).unwrap(),
        |db: &PathBuf| fs::write(db, b"").unwrap(),
    ] {
        let (dir, checkpoints) = saved(&[(5, 1)]);
        let path = dir.path().join("0000000000000005");
        damage(&path.join("db"));
        assert_eq!(damaged_path(checkpoints.load(&path, 5, collect)), path.join("db"));
        assert_eq!(checkpoints.load_newest(0, collect).unwrap(), None);
    }
}

#[test]
fn only_two_damaged_checkpoints_are_kept() {
    let (dir, checkpoints) = saved(&[]);
    for index in 1..=5 {
        checkpoints.save(at(index, 1), state(at(index, 1), 1).into_iter()).unwrap();
        flip(&dir.path().join(format!("{index:016x}/db")), 10);
        checkpoints.load_newest(0, collect).unwrap();
    }
    drop(checkpoints);
    Checkpoints::open(dir.path()).unwrap();
    assert_eq!(names(&dir), ["0000000000000004.damaged", "0000000000000005.damaged"]);
}

#[test]
fn a_checkpoint_with_a_wrong_name_is_rejected() {
    let (dir, checkpoints) = saved(&[(5, 1)]);
    fs::rename(dir.path().join("0000000000000005"), dir.path().join("0000000000000006")).unwrap();
    assert_eq!(checkpoints.load_newest(0, collect).unwrap(), None);
}

#[test]
fn saving_fails_if_only_reserved_space_is_free() {
    let (dir, mut checkpoints) = saved(&[(5, 1)]);
    checkpoints.set_reserve_bytes(u64::MAX);
    let error = checkpoints.save(at(9, 1), state(at(9, 1), 3).into_iter()).unwrap_err();
    assert!(error.is_out_of_space(), "{error}");
    assert_eq!(names(&dir), ["0000000000000005"]);
    checkpoints.set_reserve_bytes(0);
    checkpoints.save(at(9, 1), state(at(9, 1), 3).into_iter()).unwrap();
    assert_eq!(checkpoints.load_newest(0, collect).unwrap().unwrap().at, at(9, 1));
}

/// With a tree for every few items, the size would grow quadratically.
#[test]
fn a_checkpoint_has_one_tree_and_contains_its_records_once() {
    let (dir, checkpoints) = saved(&[]);
    let node = Node { value: vec![9; 1 << 20].into(), ..Node::default() };
    let pages = std::iter::repeat_n(Record { body: Some(Body::Page(Page { nodes: vec![node] })) }, 32);
    checkpoints.save(at(5, 1), state(at(5, 1), 0).into_iter().chain(pages)).unwrap();
    let bytes: usize = content(dir.path()).iter().map(|(_, bytes)| bytes.len()).sum();
    assert!(bytes < 36 << 20, "{bytes}");
    // All releases expect a name of eight bytes, and items that are numbered without gaps.
    let db = sled::open(dir.path().join("0000000000000005")).unwrap();
    assert_eq!(db.tree_names().len(), 2, "with sled's default tree");
    let keys: Vec<_> = db.open_tree([0; 8]).unwrap().iter().keys().map(Result::unwrap).collect();
    assert!(!keys.is_empty() && (0_u64..).zip(keys).all(|(number, key)| *key == number.to_be_bytes()));
}

#[test]
fn a_value_that_was_built_from_wrong_records_is_not_returned() {
    type Damage = fn(&sled::Tree) -> sled::Result<Option<sled::IVec>>;
    let damages: [Damage; 3] = [
        |tree| tree.remove(1_u64.to_be_bytes()),
        |tree| tree.insert(1_u64.to_be_bytes(), "other"),
        |tree| tree.insert(tree.last()?.unwrap().0, "after the tail"),
    ];
    for damage in damages {
        let (dir, _) = saved(&[(5, 1)]);
        let (path, copy) = (dir.path().join("0000000000000005"), dir.path().join("copy"));
        let db = sled::Config::new().path(&path).flush_every_ms(None).open().unwrap();
        damage(&db.open_tree([0; 8]).unwrap()).unwrap();
        db.flush().unwrap();
        copy_dir(&path, &copy);
        assert_eq!(damaged_path(crate::storage::database::read(&copy, |records| records.next())), copy);
    }
}

fn receive(checkpoints: &Checkpoints, position: LogPosition, digest: u64) {
    let (mut incoming, records) = (checkpoints.begin_receiving().unwrap(), state(position, 300));
    for record in &records {
        incoming.append(&record.encode_to_vec().into()).unwrap();
    }
    let complete = incoming.complete().unwrap();
    assert_eq!(complete.read(collect).unwrap(), records);
    checkpoints.set_received(Some(complete.seal(position, digest).unwrap()));
}

#[test]
fn a_received_snapshot_is_a_checkpoint_only_after_it_is_adopted() {
    let (dir, checkpoints) = saved(&[(10, 1), (20, 1)]);
    receive(&checkpoints, at(30, 2), 7);
    let crashed = tempfile::tempdir().unwrap();
    copy_dir(dir.path(), crashed.path());
    assert_eq!(Checkpoints::open(crashed.path()).unwrap().newest(), Some(at(20, 1)));
    assert_eq!(names(&crashed).len(), 2);

    assert!(!checkpoints.adopt(at(30, 2), 8).unwrap() && !checkpoints.adopt(at(30, 3), 7).unwrap());
    assert!(checkpoints.adopt(at(30, 2), 7).unwrap());
    assert_eq!((checkpoints.oldest_kept(), names(&dir).len()), (Some(at(20, 1)), 2));
    let loaded = Checkpoints::open(dir.path()).unwrap().load_newest(0, collect).unwrap().unwrap();
    assert_eq!(loaded.content, state(at(30, 2), 300));
}

#[test]
fn a_snapshot_that_is_not_adopted_frees_its_space() {
    let (dir, mut checkpoints) = saved(&[]);
    receive(&checkpoints, at(30, 2), 7);
    drop(checkpoints.begin_receiving().unwrap());
    assert_eq!(names(&dir), [""; 0]);
    receive(&checkpoints, at(30, 2), 7);
    checkpoints.save(at(40, 2), state(at(40, 2), 1).into_iter()).unwrap();
    assert_eq!(names(&dir).len(), 1);

    checkpoints.set_reserve_bytes(u64::MAX);
    let refused = checkpoints.begin_receiving().unwrap().append(&vec![0; 100_000].into());
    assert!(refused.unwrap_err().is_out_of_space());
    assert_eq!(names(&dir).len(), 1);
}
