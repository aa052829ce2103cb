//! Reads and writes the notes of a data directory without its lock. That is safe, because each is replaced atomically.

use super::error::{IoContext as _, StorageError};
use super::files;
use std::path::{Path, PathBuf};

/// A note in a data directory that this process has not locked.
#[derive(Clone, Debug)]
pub(crate) struct UnlockedNote(PathBuf);

impl UnlockedNote {
    pub(crate) fn new(data_dir: &Path, name: &str) -> Self {
        Self(data_dir.join("member/notes").join(name))
    }

    /// Returns `None` if the note does not exist, or has another content than JSON of this type.
    pub(crate) fn read<T: serde::de::DeserializeOwned>(&self) -> Result<Option<T>, StorageError> {
        Ok(self.bytes()?.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    /// Returns `None` if the note does not exist.
    pub(crate) fn bytes(&self) -> Result<Option<Vec<u8>>, StorageError> {
        if self.exists() { files::read_verified(&self.0, "delete it") } else { Ok(None) }
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Saves the value as JSON. All users may read the file, because root may write it for a member that runs
    /// as another user. The directory still keeps strangers out.
    pub(crate) fn write(&self, value: &impl serde::Serialize) -> Result<(), StorageError> {
        use std::os::unix::fs::PermissionsExt as _;
        files::write_atomically(&self.0, &serde_json::to_vec(value).expect("all keys are texts"))?;
        match files::options().read(true).open(&self.0) {
            // Its reader has taken it already.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            file => file
                .and_then(|file| file.set_permissions(std::fs::Permissions::from_mode(0o644)))
                .context("changing the mode of", &self.0),
        }
    }

    /// Succeeds if the note does not exist.
    pub(crate) fn remove(&self) -> Result<(), StorageError> {
        files::remove(&self.0)?;
        files::sync_parent(&self.0)
    }

    pub(crate) fn rename(&self, name: &str) -> Result<(), StorageError> {
        std::fs::rename(&self.0, self.0.with_file_name(name)).context("renaming", &self.0)?;
        files::sync_parent(&self.0)
    }
}
