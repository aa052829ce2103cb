//! Writes backup files.

use super::MAGIC;
use super::error::BackupError;
use super::pace::Pace;
use super::read::{BackupReader, Contents, Records, summarize};
use crate::proto::state::Record;
use crate::proto::state::record::Body;
use crate::storage::{Checksum, TMP_SUFFIX, sync_parent, with_suffix};
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message as _;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::iter;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// A compressed backup that is being written. It gets its name when it is complete. Until then, an
/// older backup with this name remains.
#[derive(Debug)]
pub(crate) struct BackupFile {
    path: PathBuf,
    tmp: PathBuf,
    gzip: GzEncoder<BufWriter<File>>,
}

impl BackupFile {
    /// Creates a temporary file beside `path`, which only its owner can read.
    pub(crate) fn create(path: &Path) -> Result<Self, BackupError> {
        let tmp = with_suffix(path, TMP_SUFFIX);
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&tmp);
        let file = BufWriter::new(file.map_err(|error| BackupError::io(&tmp, error))?);
        Ok(Self { path: path.to_owned(), tmp, gzip: GzEncoder::new(file, Compression::fast()) })
    }

    /// Appends a part of the backup.
    pub(crate) fn write(&mut self, chunk: &[u8]) -> Result<(), BackupError> {
        self.gzip.write_all(chunk).map_err(|error| BackupError::io(&self.tmp, error))
    }

    /// Writes a whole backup and finishes it, at full speed.
    pub(crate) fn write_all(mut self, records: Records) -> Result<Contents, BackupError> {
        let mut checksum = Checksum::default();
        self.write(MAGIC)?;
        for record in records {
            checksum.add(&self.write_record(&record?)?);
        }
        self.write_record(&Record { body: Some(Body::Tail(checksum.tail())) })?;
        self.finish_with(BackupReader::next)
    }

    /// Returns the encoded record.
    fn write_record(&mut self, record: &Record) -> Result<Vec<u8>, BackupError> {
        let bytes = record.encode_to_vec();
        self.write(&(bytes.len() as u32).to_le_bytes())?;
        self.write(&bytes).map(|()| bytes)
    }

    /// Verifies the backup and gives it its name. Returns when it is durable.
    pub(crate) fn finish(self) -> Result<Contents, BackupError> {
        let mut pace = Pace::default();
        self.finish_with(|records| pace.run(|| records.next()))
    }

    fn finish_with(
        mut self,
        mut read: impl FnMut(&mut BackupReader) -> Option<Result<Record, BackupError>>,
    ) -> Result<Contents, BackupError> {
        let written = self.gzip.try_finish().and_then(|()| self.gzip.get_mut().flush());
        written
            .and_then(|()| self.gzip.get_ref().get_ref().sync_all())
            .map_err(|error| BackupError::io(&self.tmp, error))?;
        let mut records = BackupReader::open(&self.tmp)?;
        let contents = summarize(&self.tmp, iter::from_fn(|| read(&mut records)))?;
        fs::rename(&self.tmp, &self.path).map_err(|error| BackupError::io(&self.path, error))?;
        sync_parent(&self.path).map_err(|error| BackupError::io(&self.path, io::Error::other(error)))?;
        Ok(contents)
    }
}

/// Removes the temporary file, if the backup is not complete.
impl Drop for BackupFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.tmp);
    }
}
