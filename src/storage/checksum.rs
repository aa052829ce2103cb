//! The checksum of a sequence of records.

use std::fmt;

use xxhash_rust::xxh3::Xxh3;

use crate::proto::state::Tail;

/// The number and the XXH3-64 of the encoded records added so far.
#[derive(Default)]
pub(crate) struct Checksum {
    records: u64,
    /// Boxed, because the hash state is large.
    hash: Box<Xxh3>,
}

impl Checksum {
    pub(crate) fn add(&mut self, record: &[u8]) {
        self.records += 1;
        self.hash.update(record);
    }

    pub(crate) fn tail(&self) -> Tail {
        Tail { records: self.records, checksum: self.hash.digest() }
    }
}

impl fmt::Debug for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.tail())
    }
}
