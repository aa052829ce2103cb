use std::fs;
use std::path::Path;

use super::recovery::identity;
use super::{CLUSTER_ID, at, content, copy_dir, entries, hard_state, state};
use crate::storage::{DataDir, StorageError, check, inspect};
use crate::text::setting::Audience;

/// Creates a member whose log ends at 5.
fn create(data: &Path, wal: Option<&Path>) {
    let dir = DataDir::open_with_wal(data, wal).unwrap();
    let (storage, _) = dir.open_storage(|_| ()).unwrap();
    storage.checkpoints.save(at(1, 1), state(at(1, 1), 0).into_iter()).unwrap();
    storage.log.reset(at(1, 1), &hard_state(1, 0, 1)).unwrap();
    dir.create_identity(&identity(CLUSTER_ID)).unwrap();
    storage.log.append(&entries(2, 5, 1), None, true).unwrap();
}

fn last_index(data: &Path, wal: Option<&Path>) -> Result<u64, StorageError> {
    Ok(DataDir::open_with_wal(data, wal)?.open_storage(|_| ())?.0.log.summary().last.index)
}

fn assert_refused(data: &Path, wal: Option<&Path>, expected: &str) {
    let error = last_index(data, wal).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn a_separate_log_is_found_with_and_without_the_flag() {
    for wal in ["disk/wal", "data", "data/wal", "data/member/wal"] {
        let dir = tempfile::tempdir().unwrap();
        let (data, wal) = (dir.path().join("data"), dir.path().join(wal));
        // First starts that end before and after the creation of the log.
        drop(DataDir::open_with_wal(&data, Some(&wal)).unwrap());
        assert_eq!(last_index(&data, Some(&wal)).unwrap(), 0);
        create(&data, Some(&wal));
        assert!(content(&wal).iter().any(|(path, _)| path.ends_with("0000000000000001.raftlog")));
        for flag in [Some(&*wal), None] {
            assert_eq!(inspect(&data, flag, Audience::Operator).unwrap(), [""; 0]);
            assert_eq!(last_index(&data, flag).unwrap(), 5);
        }
        assert!(check(&data).unwrap().problems.is_empty());
    }
}

#[test]
fn a_missing_or_foreign_log_is_refused_and_a_moved_one_is_used() {
    let dir = tempfile::tempdir().unwrap();
    let [data, wal, moved, other] = ["data", "wal", "moved", "other"].map(|name| dir.path().join(name));
    create(&data, Some(&wal));
    assert_refused(&other, Some(&wal), "the log of another data directory");
    fs::rename(&wal, &moved).unwrap();
    create(&other, Some(&wal));
    assert_refused(&data, Some(&wal), "the log of this member is missing");
    assert_refused(&data, None, "the log of this member is missing");
    assert!(!check(&data).unwrap().problems.is_empty());
    assert_eq!(last_index(&data, Some(&moved)).unwrap(), 5);
    assert_eq!(last_index(&data, None).unwrap(), 5);
    fs::write(dir.path().join("0-0.wal"), "").unwrap();
    assert_refused(&dir.path().join("new"), Some(dir.path()), "of etcd");
}

#[test]
fn an_existing_member_keeps_its_log_and_needs_it() {
    let dir = tempfile::tempdir().unwrap();
    let [data, wal] = ["data", "wal"].map(|name| dir.path().join(name));
    create(&data, None);
    assert!(inspect(&data, Some(&wal), Audience::Operator).unwrap()[0].starts_with("-wal-dir has no effect"));
    assert_eq!(last_index(&data, Some(&wal)).unwrap(), 5);
    fs::remove_dir_all(data.join("member/log")).unwrap();
    assert_refused(&data, None, "the log of this member is missing");
}

#[test]
fn a_copy_does_not_use_the_log_of_the_original() {
    let dir = tempfile::tempdir().unwrap();
    let [data, wal, copy, wal_copy, moved] =
        ["data", "wal", "copy", "wal-copy", "moved"].map(|name| dir.path().join(name));
    create(&data, Some(&wal));
    fs::rename(&data, &moved).unwrap();
    assert_eq!(last_index(&moved, None).unwrap(), 5);
    copy_dir(&moved, &copy);
    for flag in [None, Some(&*wal), Some(&*wal_copy)] {
        assert_refused(&copy, flag, "it is a copy of");
    }
    copy_dir(&wal, &wal_copy);
    assert_eq!(last_index(&copy, Some(&wal_copy)).unwrap(), 5);
    assert_eq!(last_index(&copy, None).unwrap(), 5);
}
