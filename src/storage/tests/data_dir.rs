use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{damaged_path, flip};
use crate::storage::{DataDir, Identity, PrivateKey, StorageError, inspect};
use crate::text::setting::Audience;

fn identity() -> Identity {
    Identity {
        format: Identity::FORMAT,
        cluster_id: 0xc1,
        member_id: 7,
        name: "one".to_owned(),
        peer_urls: vec!["http://127.0.0.1:7001".to_owned()],
        incarnation: 9,
        key: PrivateKey([7; 32]),
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

#[test]
fn other_users_have_no_access_to_a_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("deep/data");
    let data_dir = DataDir::open(&path).unwrap();
    assert_eq!((mode(&path), mode(&path.join("member"))), (0o700, 0o700));
    assert_eq!(data_dir.identity().unwrap(), None);
    drop(data_dir);
    fs::set_permissions(path.join("member"), Permissions::from_mode(0o755)).unwrap();
    DataDir::open(&path).unwrap();
    assert_eq!(mode(&path.join("member")), 0o700);
}

fn with_files(names: &[&str]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for path in names.iter().map(|name| dir.path().join(name)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "content").unwrap();
    }
    dir
}

#[test]
fn unrelated_files_cause_one_warning_and_are_kept() {
    for name in ["photo.jpg", "log", "line\nbreak", "member/photo.jpg"] {
        let dir = with_files(&[name, "fixtures/peer/key.pem"]);
        let warnings = inspect(dir.path(), None, Audience::Operator).unwrap();
        let shown = format!("such as {:?}:", name.trim_start_matches("member/"));
        assert!(warnings.len() == 1 && warnings[0].contains(&shown), "{warnings:?}");
        DataDir::open(dir.path()).unwrap().open_storage(|_| ()).unwrap();
        assert_eq!(fs::read(dir.path().join(name)).unwrap(), b"content");
    }
}

#[test]
fn data_of_an_etcd_or_at_the_wrong_level_is_rejected_and_unchanged() {
    let cases: [(&[&str], &str); 10] = [
        (&["member/wal/0.wal"], "a data directory of etcd (it contains wal/"),
        (&["member/snap/db"], "a data directory of etcd (it contains snap/"),
        (&["wal/0.wal"], "a data directory of etcd"),
        (&["default/member/wal/0.wal"], "a data directory of etcd"),
        (&["log", "conf"], "a data directory of etcd"),
        (&["member"], "not a directory"),
        (&["identity"], "the files of a member"),
        (&["log/1.raftlog"], "the files of a member"),
        (&["member/member/identity"], "the files of a member"),
        (&["n1.etcd/member/identity"], "the files of a member"),
    ];
    for (names, expected) in cases {
        let dir = with_files(names);
        let before = super::content(dir.path());
        let error = DataDir::open(dir.path()).unwrap_err();
        assert!(matches!(error, StorageError::Unusable { .. }), "{error:?}");
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(super::content(dir.path()), before);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    assert!(matches!(DataDir::open(file.path()), Err(StorageError::Unusable { .. })));
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    DataDir::open(dir.path()).unwrap();
}

/// Each part of the data directory can be on its own ext4 file system.
#[test]
fn lost_and_found_files_are_ignored_everywhere() {
    let dir = tempfile::tempdir().unwrap();
    DataDir::open(dir.path()).unwrap().open_storage(|_| ()).unwrap();
    for part in ["member", "member/log", "member/state"] {
        let found = dir.path().join(part).join("lost+found");
        fs::create_dir(&found).unwrap();
        std::os::unix::fs::symlink("/", found.join("#12")).unwrap();
    }
    DataDir::open(dir.path()).unwrap().open_storage(|_| ()).unwrap();
}

/// Environment variable with the data directory of a test that runs in a child process.
const CHILD_DIR: &str = "QUORATE_TEST_CHILD_DIR";

fn child(program: &Path, test: &str, dir: &Path) -> Command {
    // The kernel cannot start a program for another processor: see tests/platforms.
    let emulator = std::env::var_os("TEST_EMULATOR");
    let mut command = Command::new(emulator.as_deref().unwrap_or(program.as_os_str()));
    command.args(emulator.map(|_| program));
    command.args([&format!("storage::tests::data_dir::{test}"), "--exact", "--ignored", "--nocapture"]);
    command.env(CHILD_DIR, dir).stdin(Stdio::piped()).stdout(Stdio::piped());
    command
}

#[test]
#[ignore = "runs in a child process of only_one_process_can_lock_a_directory"]
fn child_that_holds_the_lock() {
    let Some(dir) = std::env::var_os(CHILD_DIR) else { return };
    let _data_dir = DataDir::open(Path::new(&dir)).unwrap();
    println!("\nlocked");
    let _ = io::stdin().read(&mut [0]);
}

#[test]
fn only_one_process_can_lock_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let program = std::env::current_exe().unwrap();
    let mut holder = child(&program, "child_that_holds_the_lock", dir.path()).spawn().unwrap();
    let output = BufReader::new(holder.stdout.take().unwrap());
    assert!(output.lines().map_while(Result::ok).any(|line| line == "locked"));
    let error = DataDir::open(dir.path()).unwrap_err();
    assert!(
        error.to_string().contains(&format!("in use by another running member (process {})", holder.id())),
        "{error}"
    );
    assert!(matches!(error, StorageError::Locked { pid: Some(pid), .. } if pid == holder.id()));
    // The lock is released even if the process is killed.
    holder.kill().unwrap();
    holder.wait().unwrap();
    let _data_dir = DataDir::open(dir.path()).unwrap();
    assert!(matches!(DataDir::open(dir.path()), Err(StorageError::Locked { .. })));
}

#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_a_lock_that_is_released_soon_does_not_prevent_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    let release = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(50));
        drop(data_dir);
    });
    DataDir::open(dir.path()).unwrap();
    release.join().unwrap();
}

#[test]
#[ignore = "runs in a child process of the_error_contains_the_directory_without_write_permission"]
fn child_without_permission() {
    let Some(dir) = std::env::var_os(CHILD_DIR) else { return };
    let error = DataDir::open(Path::new(&dir)).unwrap_err();
    println!("\n{error}");
    assert!(matches!(error, StorageError::Permission { .. }), "{error:?}");
}

#[test]
fn the_error_contains_the_directory_without_write_permission() {
    let dir = tempfile::tempdir().unwrap();
    let denied = dir.path().join("denied");
    fs::create_dir(&denied).unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(&denied, Permissions::from_mode(0o555)).unwrap();
    // Root may write to every directory, so the child runs as `nobody`, from a copy of the test program.
    let program = dir.path().join("tests");
    // A file that this process writes could stay open in a child of another test, and would not run.
    assert!(
        Command::new("cp").arg(std::env::current_exe().unwrap()).arg(&program).status().unwrap().success()
    );
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    let mut command = child(&program, "child_without_permission", &denied);
    if rustix::process::geteuid().is_root() {
        command.uid(65534);
    }
    let output = command.output().expect("every user may execute a program in the temporary directory");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    assert!(text.contains(&format!("creating {}/member", denied.display())), "{text}");
}

#[test]
fn system_errors_are_classified() {
    let classify = |kind: io::ErrorKind| StorageError::io("reading", Path::new("/data"), kind.into());
    assert!(matches!(classify(io::ErrorKind::PermissionDenied), StorageError::Permission { .. }));
    assert!(matches!(classify(io::ErrorKind::ReadOnlyFilesystem), StorageError::ReadOnly { .. }));
    assert!(matches!(classify(io::ErrorKind::StorageFull), StorageError::NoSpace { .. }));
    assert!(matches!(classify(io::ErrorKind::QuotaExceeded), StorageError::NoSpace { .. }));
    assert!(matches!(classify(io::ErrorKind::NotFound), StorageError::Io { .. }));
}

#[test]
fn an_identity_is_written_once() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    data_dir.create_identity(&identity()).unwrap();
    data_dir.create_identity(&identity()).unwrap();
    let other = Identity { member_id: 8, ..identity() };
    let error = data_dir.create_identity(&other).unwrap_err();
    assert!(error.to_string().contains("it belongs to member 7 of cluster c1, not to member 8"), "{error}");
    drop(data_dir);
    assert_eq!(DataDir::open(dir.path()).unwrap().identity().unwrap(), Some(identity()));
}

#[test]
fn a_damaged_or_truncated_identity_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    data_dir.create_identity(&identity()).unwrap();
    let path = data_dir.identity_path();
    let intact = fs::read(&path).unwrap();
    for offset in 0..intact.len() {
        flip(&path, offset);
        assert_eq!(damaged_path(data_dir.identity()), path, "offset {offset}");
        fs::write(&path, &intact[..offset]).unwrap();
        assert_eq!(damaged_path(data_dir.identity()), path, "truncated at {offset}");
        fs::write(&path, &intact).unwrap();
    }
    assert_eq!(data_dir.identity().unwrap(), Some(identity()));
}

#[test]
fn a_newer_format_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    crate::storage::files::write_atomically(&data_dir.identity_path(), br#"{"format":3,"shape":"unknown"}"#)
        .unwrap();
    let error = data_dir.identity().unwrap_err();
    assert!(matches!(error, StorageError::NewerFormat { found: 3, supported: 2, .. }), "{error:?}");
    assert!(error.to_string().contains("start the version that wrote it"), "{error}");
}

#[test]
fn after_a_crash_during_a_write_the_old_file_remains() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    data_dir.create_identity(&identity()).unwrap();
    data_dir.save_note("discovery", b"old").unwrap();
    drop(data_dir);
    for unfinished in ["identity.tmp", "notes/discovery.tmp"] {
        fs::write(dir.path().join("member").join(unfinished), b"half").unwrap();
    }
    let data_dir = DataDir::open(dir.path()).unwrap();
    assert_eq!(data_dir.identity().unwrap(), Some(identity()));
    assert_eq!(data_dir.note("discovery").unwrap().as_deref(), Some(&b"old"[..]));
    assert!(!dir.path().join("member/identity.tmp").exists());
    data_dir.save_note("discovery", b"new").unwrap();
    assert_eq!(data_dir.note("discovery").unwrap().as_deref(), Some(&b"new"[..]));
}

#[test]
fn notes_can_be_written_and_read() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    assert_eq!(data_dir.note("token").unwrap(), None);
    data_dir.save_note("token", b"").unwrap();
    assert_eq!(data_dir.note("token").unwrap().as_deref(), Some(&b""[..]));
    for name in ["", "../identity", "a/b", "A"] {
        assert!(data_dir.save_note(name, b"").is_err(), "{name}");
    }
}

#[test]
fn a_damaged_clock_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    assert_eq!(data_dir.load_clock(), None);
    for ms in [0, 1, u64::MAX, 1_700_000_000_000] {
        data_dir.save_clock(7, ms).unwrap();
        assert_eq!(data_dir.load_clock(), Some((7, ms)));
    }
    let path = dir.path().join("member/clock");
    flip(&path, 3);
    assert_eq!(data_dir.load_clock(), None);
    fs::File::create(&path).unwrap().write_all(b"short").unwrap();
    assert_eq!(data_dir.load_clock(), None);
}

#[test]
fn a_directory_is_locked_only_while_it_is_open() {
    let dir = tempfile::tempdir().unwrap();
    assert!(!DataDir::is_locked(dir.path()));
    let open = DataDir::open(dir.path()).unwrap();
    assert!(DataDir::is_locked(dir.path()));
    drop(open);
    // A process that another test has just created may still hold the lock.
    crate::wait::wait_until("the end of the lock", || !DataDir::is_locked(dir.path()));
}
