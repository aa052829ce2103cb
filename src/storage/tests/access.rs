use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};
use std::path::Path;

use crate::storage::{DataDir, StorageError, inspect};
use crate::text::setting::Audience;

const NOBODY: u32 = 65534;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Why the directory cannot be used.
fn problem(path: &Path) -> String {
    let error = DataDir::open(path).unwrap_err();
    assert!(matches!(error, StorageError::Unusable { .. }), "{error:?}");
    error.to_string()
}

#[test]
fn a_link_that_another_user_has_placed_is_not_followed() {
    let dir = tempfile::tempdir().unwrap();
    let (data, victim) = (dir.path().join("data"), dir.path().join("victim"));
    drop(DataDir::open(&data).unwrap());
    fs::write(&victim, "original").unwrap();
    for name in ["clock", "lock", "notes/diverged", "log/synced"] {
        let link = data.join("member").join(name);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        let _ = fs::remove_file(&link);
        symlink(&victim, &link).unwrap();
        let problem = problem(&data);
        assert!(problem.contains(&format!("run `rm {}`", link.display())), "{problem}");
        fs::remove_file(&link).unwrap();
    }
    let data_dir = DataDir::open(&data).unwrap();
    symlink(&victim, data.join("member/clock")).unwrap();
    assert!(data_dir.save_clock(1, 1).is_err(), "a link that was created later");
    assert_eq!(fs::read(&victim).unwrap(), b"original");
}

#[test]
fn the_data_directory_and_member_may_be_links_of_this_user() {
    let dir = tempfile::tempdir().unwrap();
    let (data, link) = (dir.path().join("data"), dir.path().join("link"));
    drop(DataDir::open(&data).unwrap());
    symlink(&data, &link).unwrap();
    drop(DataDir::open(&link).unwrap());
    let moved = dir.path().join("moved");
    fs::rename(data.join("member"), &moved).unwrap();
    symlink(&moved, data.join("member")).unwrap();
    drop(DataDir::open(&data).unwrap());
    // Only root may change the owner.
    if lchown(&link, Some(NOBODY), None).is_ok() {
        assert!(warning(&link).contains("run `chown -h"));
        lchown(data.join("member"), Some(NOBODY), None).unwrap();
        assert!(problem(&data).contains("it is a link to"));
    }
    fs::remove_dir_all(moved).unwrap();
    assert!(problem(&data).contains("nor a link to an existing one"));
}

/// The only warning about a directory that can be used.
fn warning(path: &Path) -> String {
    let [warning] = inspect(path, None, Audience::Operator).unwrap().try_into().unwrap();
    DataDir::open(path).unwrap();
    warning
}

#[test]
fn directories_that_other_users_may_write_to_cause_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    assert!(inspect(&path, None, Audience::Operator).unwrap().is_empty() && !path.exists());
    drop(DataDir::open(&path).unwrap());
    for directory in [path.join("member"), path.clone()] {
        set_mode(&directory, 0o777);
        assert!(warning(&path).ends_with(&format!("run `chmod o-w {}`", directory.display())));
        set_mode(&directory, 0o2770);
        assert!(inspect(&path, None, Audience::Operator).unwrap().is_empty());
        if rustix::process::geteuid().is_root() {
            chown(&directory, Some(NOBODY), None).unwrap();
            assert!(warning(&path).ends_with(&format!("run `chown -R 0 {}`", directory.display())));
            chown(&directory, Some(0), None).unwrap();
        }
    }
}
