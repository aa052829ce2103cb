//! The versions of keys stay in the file until they are needed.

use crate::proto::etcd::KeyValue;
use crate::transfer::bolt::{Reader, invalid};
use bytes::Bytes;
use prost::Message;
use std::io;

/// Where a `KeyValue` is.
#[derive(Debug)]
pub(super) enum Location {
    File { offset: u64, length: u32 },
    Log(Box<KeyValue>),
}

impl Location {
    /// The size of the encoded key and value, in bytes.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::File { length, .. } => *length as usize,
            Self::Log(found) => found.encoded_len(),
        }
    }

    pub(super) fn load(&self, file: &Reader) -> io::Result<KeyValue> {
        match self {
            Self::File { offset, length } => decode(file.read_at(*offset, *length as usize)?),
            Self::Log(found) => Ok(KeyValue::clone(found)),
        }
    }
}

pub(super) fn decode<T: Message + Default>(bytes: Bytes) -> io::Result<T> {
    T::decode(bytes).map_err(|error| invalid(format!("a record is invalid ({error})")))
}
