//! The manifest of a checkpoint, which lists its files with their lengths and checksums.
//!
//! The manifest is written last. A checkpoint is complete if and only if its files match the
//! manifest. sled only opens files that match, because it may panic on a damaged database, and a
//! panic ends the process.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::error::{IoContext, StorageError};
use super::files;
use crate::replica::LogPosition;

const NAME: &str = "MANIFEST";
const FORMAT: u64 = 2;
const COPY_BUFFER_BYTES: usize = 256 << 10;

/// End of the messages about damaged checkpoints.
pub(crate) const ADVICE_CHECKPOINT: &str = "an older checkpoint is used if there is one";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    format: u64,
    index: u64,
    term: u64,
    files: Vec<FileEntry>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct FileEntry {
    /// Path relative to the directory of the checkpoint.
    path: String,
    len: u64,
    xxh3: u64,
}

impl Manifest {
    /// Fsyncs all files in `dir`, then writes their manifest.
    pub(crate) fn write(dir: &Path, at: LogPosition) -> Result<(), StorageError> {
        let mut files = Vec::new();
        sync_and_list(dir, "", &mut files)?;
        let manifest = Manifest { format: FORMAT, index: at.index, term: at.term, files };
        let path = dir.join(NAME);
        let json =
            serde_json::to_vec(&manifest).map_err(|e| StorageError::io("encoding", &path, e.into()))?;
        files::write_atomically(&path, &json)
    }

    pub(crate) fn read(dir: &Path) -> Result<Manifest, StorageError> {
        let path = dir.join(NAME);
        let json = files::read_verified(&path, ADVICE_CHECKPOINT)
            .map_err(classify_read_error)?
            .ok_or_else(|| StorageError::corrupt(&path, format!("it is missing; {ADVICE_CHECKPOINT}")))?;
        let manifest: Manifest = serde_json::from_slice(&json).map_err(|e| {
            StorageError::corrupt(&path, format!("it cannot be decoded ({e}); {ADVICE_CHECKPOINT}"))
        })?;
        if manifest.format > FORMAT {
            return Err(StorageError::NewerFormat { path, found: manifest.format, supported: FORMAT });
        }
        if manifest.format < FORMAT {
            let reason = format!(
                "it has format {}, from before the first release, but this version reads format {FORMAT}; remove this \
                 member from its cluster, move its data directory away, and add it again",
                manifest.format
            );
            return Err(StorageError::Unusable { path, reason });
        }
        Ok(manifest)
    }

    pub(crate) fn at(&self) -> LogPosition {
        LogPosition { index: self.index, term: self.term }
    }

    /// Copies the files of the checkpoint. Fails with `Corrupt` if one does not match its entry.
    pub(crate) fn copy_verified(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        for entry in &self.files {
            let source = from.join(&entry.path);
            let target = to.join(&entry.path);
            if let Some(parent) = target.parent() {
                fs::create_dir_all(parent).context("creating", parent)?;
            }
            let mut sink = File::create(&target).context("creating", &target)?;
            entry.read(&source, |bytes| sink.write_all(bytes).context("copying to", &target))?;
        }
        Ok(())
    }

    /// Reads the files of the checkpoint. Fails with `Corrupt` if one does not match its entry.
    pub(crate) fn verify(&self, dir: &Path) -> Result<(), StorageError> {
        self.files.iter().try_for_each(|entry| entry.read(&dir.join(&entry.path), |_| Ok(())))
    }
}

impl FileEntry {
    /// Passes the content of the file `source` to `sink`. Fails with `Corrupt` if it does not match
    /// this entry.
    fn read(
        &self,
        source: &Path,
        sink: impl FnMut(&[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut input =
            File::open(source).map_err(|e| classify_read_error(StorageError::io("opening", source, e)))?;
        if read_all(&mut input, source, sink)? == (self.len, self.xxh3) {
            return Ok(());
        }
        Err(StorageError::corrupt(source, format!("its checksum is wrong; {ADVICE_CHECKPOINT}")))
    }
}

/// Converts a read error: a missing file is `Corrupt`; other errors are `Unreadable`, because they
/// may be temporary. In both cases, an older checkpoint may be usable.
fn classify_read_error(error: StorageError) -> StorageError {
    match error {
        StorageError::Io { path, source, .. } if source.kind() == io::ErrorKind::NotFound => {
            StorageError::corrupt(&path, format!("it cannot be read ({source}); {ADVICE_CHECKPOINT}"))
        }
        StorageError::Io { path, source, .. } => StorageError::Unreadable { path, source },
        other => other,
    }
}

/// Fsyncs all files and directories in `dir`, and adds an entry for each file.
fn sync_and_list(dir: &Path, prefix: &str, entries: &mut Vec<FileEntry>) -> Result<(), StorageError> {
    for name in files::names(dir)? {
        let path = dir.join(&name);
        let relative = format!("{prefix}{name}");
        if path.is_dir() {
            sync_and_list(&path, &format!("{relative}/"), entries)?;
            continue;
        }
        let mut file = File::open(&path).context("opening", &path)?;
        file.sync_all().context("flushing", &path)?;
        let (len, xxh3) = read_all(&mut file, &path, |_| Ok(()))?;
        entries.push(FileEntry { path: relative, len, xxh3 });
    }
    files::sync_dir(dir)
}

/// Passes the content of a file to `sink`. Returns its length in bytes and its XXH3-64.
fn read_all(
    input: &mut File,
    path: &Path,
    mut sink: impl FnMut(&[u8]) -> Result<(), StorageError>,
) -> Result<(u64, u64), StorageError> {
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    let mut hash = Xxh3::new();
    let mut len = 0;
    loop {
        match input.read(&mut buffer) {
            Ok(0) => return Ok((len, hash.digest())),
            Ok(n) => {
                hash.update(&buffer[..n]);
                len += n as u64;
                sink(&buffer[..n])?;
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(classify_read_error(StorageError::io("reading", path, e))),
        }
    }
}
