//! Reads and writes the files of `quorate cert`.

use super::error::CertError;
use crate::system::named_file::{self, Access, IfExists, PRIVATE};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

/// Creates a directory that only this user can read, and its parents. Succeeds if it exists.
pub(super) fn create_dir(path: &Path) -> Result<(), CertError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| CertError::io(path, error))
}

/// Reads a private key. Creates it if the file does not exist.
pub(super) fn open_key(path: &Path) -> Result<KeyPair, CertError> {
    match named_file::open(path, Access::Stream).and_then(io::read_to_string) {
        Ok(pem) => KeyPair::from_pem(&pem).map_err(|error| CertError::damaged(path, &error)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
            named_file::write(path, IfExists::Fail, PRIVATE, key.serialize_pem().as_bytes())
                .map_err(|error| CertError::io(path, error))?;
            Ok(key)
        }
        Err(error) => Err(CertError::io(path, error)),
    }
}

/// If standard output is a file, takes all permissions from other users, and write permission from the group.
pub(super) fn hide_stdout() -> io::Result<()> {
    const ALLOWED: u32 = 0o640;
    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let found = file.metadata()?;
    let mode = found.permissions().mode() & 0o777;
    if found.is_file() && mode & !ALLOWED != 0 {
        file.set_permissions(Permissions::from_mode(mode & ALLOWED))?;
    }
    Ok(())
}

/// Writes a file that is not secret. A crash leaves either the old file or the new one.
pub(super) fn replace(path: &Path, content: &impl AsRef<[u8]>) -> Result<(), CertError> {
    named_file::write(path, IfExists::Replace, 0o644, content.as_ref())
        .map_err(|error| CertError::io(path, error))
}

/// Deletes these files in `dir`, and `dir` if nothing else is left.
pub(super) fn remove(dir: &Path, names: &[&str]) -> Result<(), CertError> {
    for path in names.iter().map(|name| dir.join(name)) {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(CertError::io(&path, error)),
            _ => {}
        }
    }
    // It fails if the user has put other files there.
    let _ = fs::remove_dir(dir);
    Ok(())
}
