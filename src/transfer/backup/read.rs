//! Reads and verifies backup files.

use super::error::BackupError;
use super::{FILE_IN_DIR, MAGIC};
use crate::proto::state::record::Body;
use crate::proto::state::{Head, Record};
use crate::replica::COMMAND_VERSION;
use crate::storage::Checksum;
use crate::system::named_file::{self, Access};
use crate::transfer::progress::Progress;
use flate2::bufread::MultiGzDecoder;
use prost::Message as _;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

/// First bytes of a gzip file.
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// The records of a backup, without the `Tail`.
pub(crate) type Records = Box<dyn Iterator<Item = Result<Record, BackupError>>>;

/// Iterates over the records of a backup, without the `Tail`. Ends after the first error. The
/// backup is complete and undamaged only if the iterator ends without an error.
pub(crate) struct BackupReader {
    path: PathBuf,
    file: Box<dyn Read>,
    checksum: Checksum,
    ended: bool,
}

impl BackupReader {
    /// Opens a backup: a file, compressed or not, or a directory that `etcdctl backup` has written.
    /// A pipe is refused, because callers verify a backup before they read it again.
    pub(crate) fn open(path: &Path) -> Result<Self, BackupError> {
        let in_dir = path.join(FILE_IN_DIR);
        let path = if path.is_dir() { &in_dir } else { path };
        let file = named_file::open(path, Access::Seek).map_err(|error| BackupError::io(path, error))?;
        Self::new(path, Box::new(BufReader::new(file)))
    }

    /// Reads a backup from `file`. Error messages call it `path`.
    pub(crate) fn new(path: &Path, mut file: Box<dyn BufRead>) -> Result<Self, BackupError> {
        let is_gzip = file.fill_buf().map_err(|error| BackupError::io(path, error))?.starts_with(GZIP_MAGIC);
        let mut file: Box<dyn Read> =
            if is_gzip { Box::new(BufReader::new(MultiGzDecoder::new(file))) } else { file };
        let mut magic = Vec::new();
        let read = file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic);
        if read.is_err() || magic != MAGIC {
            let name_bytes = MAGIC.len() - b"1\n".len();
            let is_newer = magic.len() == MAGIC.len() && magic[..name_bytes] == MAGIC[..name_bytes];
            return Err(if is_newer {
                BackupError::Newer(path.to_owned())
            } else {
                BackupError::NotABackup(path.to_owned())
            });
        }
        Ok(Self { path: path.to_owned(), file, checksum: Checksum::default(), ended: false })
    }

    /// Returns the next record, or `None` after the `Tail`.
    fn next_record(&mut self) -> Result<Option<Record>, String> {
        let unreadable = |error: std::io::Error| format!("it cannot be read to its end: {error}");
        let mut length = [0; 4];
        self.file.read_exact(&mut length).map_err(unreadable)?;
        let length = u64::from(u32::from_le_bytes(length));
        // Do not allocate `length` bytes in advance, because `length` may be damaged.
        let mut bytes = Vec::new();
        self.file.by_ref().take(length).read_to_end(&mut bytes).map_err(unreadable)?;
        if bytes.len() as u64 != length {
            return Err("it ends in the middle of a record".into());
        }
        let record = Record::decode(&bytes[..]).map_err(|error| format!("a record is invalid: {error}"))?;
        if let Some(Body::Tail(tail)) = &record.body {
            if *tail != self.checksum.tail() {
                return Err("its checksum is wrong".into());
            }
            return match self.file.read(&mut [0]) {
                Ok(0) => Ok(None),
                Ok(_) => Err("it continues after its end".into()),
                Err(error) => Err(unreadable(error)),
            };
        }
        self.checksum.add(&bytes);
        Ok(Some(record))
    }

    /// The checksum of all records read so far. It identifies the backup.
    pub(crate) fn checksum(&self) -> u64 {
        self.checksum.tail().checksum
    }
}

impl Iterator for BackupReader {
    type Item = Result<Record, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let next = self.next_record().map_err(|reason| BackupError::damaged(&self.path, reason)).transpose();
        self.ended = !matches!(next, Some(Ok(_)));
        next
    }
}

/// The content of a backup.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub head: Head,
    /// Number of keys and directories.
    pub nodes: usize,
    /// Number of `nodes` that only the v3 API sees.
    pub flat: usize,
    pub leases: usize,
    /// The size of the compressed file, if this process has written it.
    pub file_bytes: u64,
}

impl Contents {
    /// `None` if no client has used the v3 API.
    pub(crate) fn describe_v3(&self) -> Option<String> {
        let revision = self.head.v3.filter(|v3| v3.used)?.revision;
        Some(format!("Revision: {revision}, leases: {}, keys that only v3 sees: {}.", self.leases, self.flat))
    }
}

/// Reads all records of the backup at `path`.
///
/// # Errors
/// It cannot be read, or it is damaged.
pub(crate) fn summarize(
    path: &Path,
    records: impl Iterator<Item = Result<Record, BackupError>>,
) -> Result<Contents, BackupError> {
    let (mut contents, mut progress) = (Contents::default(), Progress::new("verifying the keys"));
    for record in records {
        let record = record?;
        progress.add_record(&record);
        match record.body {
            Some(Body::Head(head)) if head.command_version > COMMAND_VERSION => {
                return Err(BackupError::Newer(path.to_owned()));
            }
            Some(Body::Head(head)) => contents.head = head,
            Some(Body::Page(page)) => contents.nodes += page.nodes.len(),
            Some(Body::Flat(page)) => {
                contents.nodes += page.nodes.len();
                contents.flat += page.nodes.len();
            }
            Some(Body::Leases(page)) => contents.leases += page.leases.len(),
            _ => return Err(BackupError::damaged(path, "it contains an unexpected record")),
        }
    }
    Ok(contents)
}
