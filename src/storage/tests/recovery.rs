use std::fs;
use std::path::{Path, PathBuf};

use raft::eraftpb::{Entry, HardState};

use super::{CLUSTER_ID, at, collect, copy_dir, entries, flip, hard_state, state, with_content};
use crate::proto::state::Record;
use crate::replica::LogPosition;
use crate::storage::{DataDir, Identity, PrivateKey, Storage, StorageError, check};

pub(super) fn identity(cluster_id: u64) -> Identity {
    Identity {
        format: Identity::FORMAT,
        cluster_id,
        member_id: 7,
        name: "one".to_owned(),
        peer_urls: vec!["http://127.0.0.1:7001".to_owned()],
        incarnation: 9,
        key: PrivateKey([7; 32]),
    }
}

fn save(storage: &Storage, position: LogPosition) {
    storage.checkpoints.save(position, state(position, 2).into_iter()).unwrap();
}

/// Everything that a member reads when it starts.
#[derive(Debug, Clone, PartialEq)]
struct Recovered {
    checkpoint: Option<(LogPosition, Vec<Record>)>,
    base: LogPosition,
    entries: Vec<Entry>,
    hard_state: HardState,
    damaged: Vec<PathBuf>,
}

fn recovered(dir: &Path) -> Result<Recovered, StorageError> {
    let (storage, found) = DataDir::open(dir)?.open_storage(collect)?;
    let (found, (_, log)) = (found.unwrap(), with_content(storage.log));
    Ok(Recovered {
        checkpoint: Some((found.checkpoint.at, found.checkpoint.content)),
        base: log.base,
        entries: log.entries,
        hard_state: found.hard_state,
        damaged: found.checkpoint.damaged,
    })
}

/// A member with checkpoints at 10 and 20, and the entries 11 to 30 of term 2.
fn member(dir: &Path) -> Storage {
    let data_dir = DataDir::open(dir).unwrap();
    data_dir.create_identity(&identity(CLUSTER_ID)).unwrap();
    let (storage, found) = data_dir.open_storage(collect).unwrap();
    assert_eq!(found, None);
    save(&storage, at(10, 1));
    storage.log.reset(at(10, 1), &hard_state(1, 7, 10)).unwrap();
    storage.log.append(&entries(11, 30, 2), Some(&hard_state(2, 7, 25)), true).unwrap();
    save(&storage, at(20, 2));
    storage
}

/// Recovers from a copy of the directory, which is its state after a kill.
fn crash(dir: &Path) -> Result<Recovered, StorageError> {
    let crashed = tempfile::tempdir().unwrap();
    copy_dir(dir, crashed.path());
    let first = recovered(crashed.path());
    if let Ok(first) = &first {
        // A second recovery has the same result.
        assert_eq!(&Recovered { damaged: Vec::new(), ..first.clone() }, &recovered(crashed.path()).unwrap());
    }
    first
}

#[test]
fn the_newest_checkpoint_and_the_log_are_recovered() {
    let dir = tempfile::tempdir().unwrap();
    let storage = member(dir.path());
    let expected = Recovered {
        checkpoint: Some((at(20, 2), state(at(20, 2), 2))),
        base: at(10, 1),
        entries: entries(11, 30, 2),
        hard_state: hard_state(2, 7, 25),
        damaged: Vec::new(),
    };
    assert_eq!(crash(dir.path()).unwrap(), expected);
    storage.log.compact(at(20, 2)).unwrap();
    assert_eq!(
        crash(dir.path()).unwrap(),
        Recovered { base: at(20, 2), entries: entries(21, 30, 2), ..expected }
    );
}

#[test]
fn the_older_checkpoint_is_used_if_the_newest_is_damaged() {
    let dir = tempfile::tempdir().unwrap();
    drop(member(dir.path()));
    flip(&dir.path().join("member/state/0000000000000014/db"), 100);
    let found = crash(dir.path()).unwrap();
    assert_eq!(found.checkpoint, Some((at(10, 1), state(at(10, 1), 2))));
    assert_eq!(found.entries, entries(11, 30, 2));
    assert_eq!(found.damaged.len(), 1);
}

#[test]
fn recovery_after_a_crash_between_the_first_checkpoint_and_the_first_entry() {
    let dir = tempfile::tempdir().unwrap();
    let storage = DataDir::open(dir.path()).unwrap().open_storage(collect).unwrap().0;
    save(&storage, at(1, 1));
    let found = crash(dir.path()).unwrap();
    assert_eq!((found.base, found.hard_state), (at(1, 1), hard_state(1, 0, 1)));
}

#[test]
fn recovery_resets_the_log_to_a_saved_snapshot() {
    // A snapshot after the end of the log, and one that replaces uncommitted entries.
    for snapshot in [at(40, 3), at(28, 3)] {
        let dir = tempfile::tempdir().unwrap();
        let storage = member(dir.path());
        save(&storage, snapshot);
        let expected = Recovered {
            checkpoint: Some((snapshot, state(snapshot, 2))),
            base: snapshot,
            entries: Vec::new(),
            hard_state: hard_state(3, 0, snapshot.index),
            damaged: Vec::new(),
        };
        assert_eq!(crash(dir.path()).unwrap(), expected);
        storage.log.reset(snapshot, &expected.hard_state).unwrap();
        assert_eq!(crash(dir.path()).unwrap(), expected);
        storage.log.append(&entries(snapshot.index + 1, snapshot.index + 3, 3), None, true).unwrap();
        assert_eq!(crash(dir.path()).unwrap().entries.len(), 3);
    }
}

/// The log begins at the newest checkpoint, so the older one cannot replace it.
#[test]
fn a_snapshot_that_cannot_be_read_once_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let storage = member(dir.path());
    save(&storage, at(40, 3));
    storage.log.reset(at(40, 3), &hard_state(3, 0, 40)).unwrap();
    drop(storage);
    let database = dir.path().join("member/state/0000000000000028/db");
    let content = fs::read(&database).unwrap();
    // A directory can be opened, but not read like a file.
    fs::remove_file(&database).unwrap();
    fs::create_dir(&database).unwrap();
    let error = recovered(dir.path()).unwrap_err();
    std::assert_matches!(error, StorageError::Unreadable { .. });
    fs::remove_dir(&database).unwrap();
    fs::write(&database, content).unwrap();
    assert_eq!(recovered(dir.path()).unwrap().checkpoint, Some((at(40, 3), state(at(40, 3), 2))));
}

/// The first entries after a snapshot can be committed already when it is installed.
#[test]
fn recovery_after_a_crash_between_a_snapshot_and_the_entries_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let storage = member(dir.path());
    save(&storage, at(40, 3));
    storage.log.reset(at(40, 3), &hard_state(3, 7, 43)).unwrap();
    assert_eq!(crash(dir.path()).unwrap().hard_state, hard_state(3, 7, 40));
    storage.log.append(&entries(41, 45, 3), Some(&hard_state(3, 7, 43)), true).unwrap();
    assert_eq!(crash(dir.path()).unwrap().hard_state, hard_state(3, 7, 43));
}

#[test]
fn the_recovered_commit_index_is_not_before_the_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let storage = member(dir.path());
    storage.log.append(&[], Some(&hard_state(2, 7, 12)), true).unwrap();
    assert_eq!(crash(dir.path()).unwrap().hard_state, hard_state(2, 7, 20));
}

#[test]
fn a_log_that_contradicts_the_checkpoint_is_rejected_with_a_remedy() {
    type Damage = fn(&Path, &Storage);
    let cases: [(Damage, &str); 5] = [
        (
            |_, storage| storage.log.append(&[], Some(&hard_state(2, 7, 31)), true).unwrap(),
            "31 is committed, but the last",
        ),
        (
            |_, storage| storage.log.append(&[], Some(&hard_state(1, 7, 20)), true).unwrap(),
            "the term is 1, but the last",
        ),
        (|_, storage| save(storage, at(24, 3)), "the log has committed 24 (term 2)"),
        (
            |dir, storage| {
                storage.log.compact(at(20, 2)).unwrap();
                flip(&dir.join("member/state/0000000000000014/db"), 100);
            },
            "the log begins after 20 (term 2), but there is no complete checkpoint at or after it",
        ),
        (
            |dir, _| fs::remove_dir_all(dir.join("member/state")).unwrap(),
            "the log begins after 10 (term 1), but there is no complete checkpoint",
        ),
    ];
    for (damage, expected) in cases {
        let dir = tempfile::tempdir().unwrap();
        let storage = member(dir.path());
        damage(dir.path(), &storage);
        let error = crash(dir.path()).unwrap_err();
        std::assert_matches!(error, StorageError::Corrupt { .. });
        let text = error.to_string();
        assert!(text.contains(expected), "{text}");
        assert!(text.contains("add it again"), "{text}");
    }
}

#[test]
fn the_checkpoint_of_another_cluster_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    drop(member(dir.path()));
    fs::remove_file(dir.path().join("member/identity")).unwrap();
    DataDir::open(dir.path()).unwrap().create_identity(&identity(0xbad)).unwrap();
    let error = crash(dir.path()).unwrap_err();
    std::assert_matches!(error, StorageError::Unusable { .. });
    assert!(error.to_string().contains("cluster c1"), "{error}");
}

#[test]
fn a_check_lists_the_content_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    assert!(check(dir.path()).is_err());
    drop(member(dir.path()));
    let before = super::content(dir.path());
    let report = check(dir.path()).unwrap();
    assert!(report.problems.is_empty(), "{report:?}");
    let lines = [
        "identity: member 7 (one) of cluster c1",
        "log: 20 entries after 10 (term 1), last 30 (term 2), term 2, commit 25",
        "checkpoint: 10 (term 1), 4 records",
        "checkpoint: 20 (term 2), 4 records",
    ];
    assert_eq!(report.lines, lines);
    assert_eq!(super::content(dir.path()), before);
}

#[test]
fn a_check_reports_damaged_files() {
    let files = [
        "identity",
        "log/0000000000000001.raftlog",
        "state/0000000000000014/db",
        "state/000000000000000a/MANIFEST",
    ];
    for file in files {
        let dir = tempfile::tempdir().unwrap();
        drop(member(dir.path()));
        let path = dir.path().join("member").join(file);
        flip(&path, 50);
        let before = super::content(dir.path());
        let report = check(dir.path()).unwrap();
        assert_eq!(report.problems.len(), 1, "{report:?}");
        assert!(report.problems[0].starts_with(&format!("{} is damaged", path.display())), "{report:?}");
        assert_eq!(super::content(dir.path()), before);
    }
}

#[test]
fn a_check_of_a_running_member_fails() {
    let dir = tempfile::tempdir().unwrap();
    let _data_dir = DataDir::open(dir.path()).unwrap();
    std::assert_matches!(check(dir.path()), Err(StorageError::Locked { .. }));
}

#[test]
fn a_replay_finds_damage_before_and_after_the_checkpoint() {
    for damaged in [None, Some(15), Some(25)] {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let (storage, _) = data_dir.open_storage(collect).unwrap();
        save(&storage, at(10, 1));
        storage.log.reset(at(10, 1), &hard_state(1, 7, 10)).unwrap();
        for index in 11..=30 {
            // So large that a read takes only a few of them.
            let mut data = vec![0; 1 << 20];
            data[..6].copy_from_slice(if damaged == Some(index) { b"marked" } else { b"intact" });
            let entry = Entry { index, term: 2, data: data.into(), ..Entry::default() };
            storage.log.append(&[entry], Some(&hard_state(2, 7, index)), false).unwrap();
        }
        save(&storage, at(20, 2));
        let log_dir = storage.log.dir().to_path_buf();
        drop(storage);
        for (path, bytes) in super::content(&log_dir) {
            if let Some(offset) = memchr::memmem::find(&bytes, b"marked") {
                flip(&path, offset);
            }
        }

        let mut applied = Vec::new();
        let replayed = data_dir.open_for_replay(collect).and_then(|(log, ..)| {
            log.replay(at(20, 2), |entry| {
                applied.push(entry.index);
                Ok(())
            })
        });
        if damaged.is_some() {
            assert_eq!(super::damaged_path(replayed).extension().unwrap(), "raftlog");
        } else {
            assert_eq!((replayed.unwrap().summary().last, applied), (at(30, 2), (21..=30).collect()));
        }
    }
}
