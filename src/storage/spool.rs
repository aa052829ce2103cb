//! A temporary file for the records of a snapshot that is being received.
//!
//! The file is removed when the [`Spool`] is dropped, or after a crash when the data directory is
//! opened. It is never fsynced, because it is not used after a restart. Reading verifies a checksum
//! of the records.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::Path;

use bytes::Bytes;
use prost::Message as _;
use tempfile::TempPath;

use super::checksum::Checksum;
use super::error::{IoContext, StorageError};
use super::files;
use crate::proto::state::Record;

/// Size of the read and write buffers, in bytes.
const BUFFER_BYTES: usize = 256 << 10;

/// A temporary file to which encoded records are appended.
#[derive(Debug)]
pub struct Spool {
    file: BufWriter<File>,
    path: TempPath,
    written: Checksum,
    reserve_bytes: u64,
}

impl Spool {
    /// Creates a file in `dir`. Keeps `reserve_bytes` of the disk free for the log.
    pub(super) fn create(dir: &Path, reserve_bytes: u64) -> Result<Self, StorageError> {
        let file = tempfile::Builder::new().prefix("incoming-").suffix(files::TMP_SUFFIX).tempfile_in(dir);
        let (file, path) = file.context("creating a file in", dir)?.into_parts();
        let file = BufWriter::with_capacity(BUFFER_BYTES, file);
        Ok(Self { file, path, written: Checksum::default(), reserve_bytes })
    }

    /// Appends encoded records.
    ///
    /// # Errors
    ///
    /// Fails with [`StorageError::NoSpace`] if less than the reserved space is free.
    pub fn append(&mut self, records: &[Bytes]) -> Result<(), StorageError> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        files::check_space("writing a snapshot in", dir, self.reserve_bytes)?;
        for record in records {
            let length = u32::try_from(record.len()).map_err(io::Error::other);
            let written = length.and_then(|length| {
                self.file.write_all(&length.to_le_bytes())?;
                self.file.write_all(record)
            });
            written.context("writing", &self.path)?;
            self.written.add(record);
        }
        Ok(())
    }

    /// Returns all records in order.
    pub fn read(mut self) -> Result<SpoolReader, StorageError> {
        let Self { file, path, .. } = &mut self;
        file.flush().context("writing", path)?;
        let mut file = file.get_ref().try_clone().context("reading", path)?;
        file.seek(SeekFrom::Start(0)).context("reading", path)?;
        let file = BufReader::with_capacity(BUFFER_BYTES, file);
        Ok(SpoolReader { file, spool: self, read: Checksum::default(), failed: false })
    }
}

/// Iterates over the records of a [`Spool`]. Ends after the first error.
#[derive(Debug)]
pub struct SpoolReader {
    file: BufReader<File>,
    spool: Spool,
    read: Checksum,
    failed: bool,
}

impl SpoolReader {
    fn next_record(&mut self) -> Result<Record, StorageError> {
        let path = &self.spool.path;
        let mut length = [0; 4];
        self.file.read_exact(&mut length).context("reading", path)?;
        let length = u64::from(u32::from_le_bytes(length));
        // Do not allocate `length` bytes in advance, because `length` may be damaged.
        let mut record = Vec::new();
        Read::by_ref(&mut self.file).take(length).read_to_end(&mut record).context("reading", path)?;
        if record.len() as u64 != length {
            return Err(StorageError::corrupt(path, "it ends in the middle of a record"));
        }
        self.read.add(&record);
        let record = Record::decode(Bytes::from(record))
            .map_err(|error| StorageError::corrupt(path, format!("a record cannot be decoded: {error}")))?;
        if self.is_complete() && self.read.tail() != self.spool.written.tail() {
            return Err(StorageError::corrupt(path, "its checksum is wrong"));
        }
        Ok(record)
    }

    fn is_complete(&self) -> bool {
        self.read.records() == self.spool.written.records()
    }
}

impl Iterator for SpoolReader {
    type Item = Result<Record, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed || self.is_complete() {
            return None;
        }
        let next = self.next_record();
        self.failed = next.is_err();
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::proto::state::{Node, Page, record::Body};

    fn record(number: u64) -> Record {
        let node = Node { modified_index: number, value: vec![7; 3000].into(), ..Node::default() };
        Record { body: Some(Body::Page(Page { nodes: vec![node] })) }
    }

    /// A spool with 100 records, and a second handle of its file.
    fn filled(dir: &Path) -> (Spool, File) {
        let mut spool = Spool::create(dir, 0).unwrap();
        let records: Vec<_> = (0..100).map(|number| Bytes::from(record(number).encode_to_vec())).collect();
        for chunk in records.chunks(7) {
            spool.append(chunk).unwrap();
        }
        spool.file.flush().unwrap();
        let file = File::options().write(true).open(&spool.path).unwrap();
        (spool, file)
    }

    fn read(spool: Spool) -> Result<Vec<Record>, String> {
        spool.read().unwrap().collect::<Result<_, _>>().map_err(|error| error.to_string())
    }

    #[test]
    fn records_are_read_back_and_the_file_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (spool, _) = filled(dir.path());
        assert_eq!(read(spool).unwrap(), (0..100).map(record).collect::<Vec<_>>());
        drop(filled(dir.path()));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        let empty = Spool::create(dir.path(), 0).unwrap();
        assert_eq!(read(empty).unwrap(), []);
    }

    #[test]
    fn appending_fails_if_only_reserved_space_is_free() {
        let dir = tempfile::tempdir().unwrap();
        let mut spool = Spool::create(dir.path(), u64::MAX).unwrap();
        let refused = spool.append(&[Bytes::from_static(b"x")]);
        assert!(matches!(refused, Err(StorageError::NoSpace { .. })), "{refused:?}");
    }

    #[test]
    fn damage_is_detected() {
        type Damage = fn(&File);
        let table: [(&str, Damage); 4] = [
            ("in the middle of a record", |file| file.set_len(150_000).unwrap()),
            ("its checksum is wrong", |file| file.write_all_at(b"x", 200_000).unwrap()),
            ("in the middle of a record", |file| file.write_all_at(&[0xff; 4], 0).unwrap()),
            ("a record cannot be decoded", |file| file.write_all_at(b"\xff\xff", 4).unwrap()),
        ];
        for (text, damage) in table {
            let dir = tempfile::tempdir().unwrap();
            let (spool, file) = filled(dir.path());
            damage(&file);
            let error = read(spool).unwrap_err();
            assert!(error.contains(text), "{text:?} in {error:?}");
        }
    }
}
