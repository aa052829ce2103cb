//! Numbered messages in a file, each with a checksum.
//!
//! A frame is the length of its message as a little-endian `u32`, the message, and its XXH3-64 as a
//! little-endian `u64`. The seed of that hash is the number of the frame, so a frame is only valid in
//! its place.

use super::backup::BackupError;
use crate::system::named_file::{self, Access};
use bytes::Bytes;
use prost::Message;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) fn encode(number: u64, message: &impl Message) -> Vec<u8> {
    let bytes = message.encode_to_vec();
    let length = u32::try_from(bytes.len()).expect("a message is smaller than 4 GiB");
    [&length.to_le_bytes()[..], &bytes, &xxh3_64_with_seed(&bytes, number).to_le_bytes()].concat()
}

/// Checks the first line of a file, which ends with the number of its format.
pub(crate) fn check_magic(path: &Path, found: &[u8], magic: &[u8]) -> Result<(), BackupError> {
    let name = &magic[..magic.len() - b"1\n".len()];
    match found.strip_prefix(name) {
        _ if found.starts_with(magic) => Ok(()),
        Some([b'2'..=b'9', b'\n', ..]) => Err(BackupError::Newer(path.to_owned())),
        _ => Err(BackupError::damaged(
            path,
            format!("it does not begin with \"{}\"", magic.trim_ascii().escape_ascii()),
        )),
    }
}

/// Reads the frames of a file.
pub(crate) struct FrameReader {
    path: PathBuf,
    file: BufReader<File>,
    /// That of the next frame.
    pub(crate) number: u64,
}

impl FrameReader {
    pub(crate) fn open(path: &Path, magic: &[u8], number: u64) -> Result<Self, BackupError> {
        let file = named_file::open(path, Access::Stream).map_err(|error| BackupError::io(path, error))?;
        let mut reader = Self { path: path.to_owned(), file: BufReader::new(file), number };
        let found = reader.take(magic.len() as u64).map_err(|error| BackupError::io(path, error))?;
        check_magic(path, &found, magic).map(|()| reader)
    }

    /// Does not allocate in advance, because the length may be damaged.
    fn take(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.file.by_ref().take(length).read_to_end(&mut bytes).map(|_| bytes)
    }

    /// Reads a frame that must exist.
    pub(crate) fn read<T: Message + Default>(&mut self) -> Result<T, BackupError> {
        let (mut length, mut checksum) = ([0; 4], [0; 8]);
        let bytes =
            self.file.read_exact(&mut length).and_then(|()| self.take(u32::from_le_bytes(length).into()));
        let bytes = bytes.and_then(|bytes| self.file.read_exact(&mut checksum).map(|()| bytes));
        let damaged = |what: &str| BackupError::damaged(&self.path, format!("frame {} {what}", self.number));
        let message = match bytes {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(damaged("is cut off or missing"))
            }
            Err(error) => Err(BackupError::io(&self.path, error)),
            Ok(bytes) if xxh3_64_with_seed(&bytes, self.number) != u64::from_le_bytes(checksum) => {
                Err(damaged("has a wrong checksum"))
            }
            Ok(bytes) => T::decode(Bytes::from(bytes)).map_err(|_| damaged("is invalid")),
        };
        self.number = self.number.saturating_add(1);
        message
    }
}
