//! The check `files-that-commands-write` tests the commands, also with devices and full disks.

use super::{Access, IfExists, OutputFile, PRIVATE, open};
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

fn begin(path: &Path, if_exists: IfExists) -> io::Result<OutputFile> {
    let mut file = OutputFile::create(path, if_exists, PRIVATE)?;
    file.write_all(b"new").map(|()| file)
}

/// Makes the descriptor look inherited.
fn name_of(descriptor: &impl std::os::fd::AsFd) -> PathBuf {
    rustix::io::fcntl_setfd(descriptor, rustix::io::FdFlags::empty()).unwrap();
    format!("/dev/fd/{}", descriptor.as_fd().as_raw_fd()).into()
}

#[test]
fn only_a_finished_file_replaces_the_target_of_a_link() {
    let dir = tempfile::tempdir().unwrap();
    let (link, file) = (dir.path().join("link"), dir.path().join("sub/file"));
    fs::create_dir(dir.path().join("sub")).unwrap();
    symlink("sub/next", &link).unwrap();
    symlink("file", dir.path().join("sub/next")).unwrap();
    begin(&link, IfExists::Replace).unwrap().finish().unwrap();
    assert_eq!(fs::read(&file).unwrap(), b"new");

    fs::write(&file, "old").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    let (dropped, finished) = (begin(&link, IfExists::Replace), begin(&link, IfExists::Replace));
    drop(dropped.unwrap());
    assert_eq!(fs::read(&file).unwrap(), b"old");
    finished.unwrap().finish().unwrap();
    assert_eq!(fs::read(&file).unwrap(), b"new");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, PRIVATE);
    assert!(link.is_symlink());
    assert_eq!(dir.path().join("sub").read_dir().unwrap().count(), 2);
}

#[test]
fn a_name_that_must_be_free_is_checked_again_at_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let file = begin(&path, IfExists::Fail).unwrap();
    fs::write(&path, "other").unwrap();
    assert_eq!(file.finish().unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    assert_eq!(fs::read(&path).unwrap(), b"other");
    assert_eq!(dir.path().read_dir().unwrap().count(), 1);
}

#[test]
fn names_that_lead_to_no_file_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    symlink("loop", dir.path().join("loop")).unwrap();
    for name in ["loop", ".", "missing/", "missing/file"] {
        assert!(begin(&dir.path().join(name), IfExists::Replace).is_err(), "{name}");
    }
    assert_eq!(dir.path().read_dir().unwrap().count(), 1);
}

#[test]
fn a_descriptor_keeps_its_file_and_its_access_mode() {
    let mut log = tempfile::NamedTempFile::new().unwrap();
    log.write_all(b"old ").unwrap();
    begin(&name_of(&log), IfExists::Replace).unwrap().finish().unwrap();
    assert!(begin(&name_of(&File::open(&log).unwrap()), IfExists::Replace).is_err());
    assert_eq!(fs::read(&log).unwrap(), b"old new");
}

#[test]
fn a_socket_gets_the_data_if_it_was_inherited() {
    let (mut reader, writer) = std::os::unix::net::UnixStream::pair().unwrap();
    assert!(begin(format!("/dev/fd/{}", writer.as_raw_fd()).as_ref(), IfExists::Replace).is_err());
    begin(&name_of(&writer), IfExists::Replace).unwrap().finish().unwrap();
    let mut bytes = [0; 3];
    reader.read_exact(&mut bytes).unwrap();
    assert_eq!(&bytes, b"new");
}

#[test]
fn a_pipe_is_read_only_as_a_stream() {
    let (reader, writer) = io::pipe().unwrap();
    begin(&name_of(&writer), IfExists::Replace).unwrap().finish().unwrap();
    let refusal = open(&name_of(&reader), Access::Seek).unwrap_err().to_string();
    assert!(refusal.starts_with("it is a pipe, but a regular file is needed"), "{refusal}");
    let mut bytes = [0; 3];
    open(&name_of(&reader), Access::Stream).unwrap().read_exact(&mut bytes).unwrap();
    assert_eq!(&bytes, b"new");
}
