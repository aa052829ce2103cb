//! The sled database of a checkpoint. It is written once and closed, and later read from a copy.
//!
//! The length-prefixed records form one stream of bytes, which is split into numbered items of any
//! length. They are in trees with names of eight bytes, in the order of the names. This program
//! writes one tree, because sled writes its list of trees again for each new one.
//!
//! sled also writes a whole leaf again when it splits the leaf, and at every tenth change. So the
//! writer first inserts each key with an empty value, some items ahead. The leaves are split while
//! they are empty, and keep nine keys each. Their nine values are then written only once.

use std::fs::{OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;

use super::checksum::Checksum;
use super::error::{IoContext, StorageError};
use super::files;
use super::manifest::ADVICE_CHECKPOINT;
use super::read_ahead::read_ahead;
use crate::proto::state::{Record, record::Body};

/// Size of an item, in bytes. sled keeps a leaf in each of the 256 shards of its cache, which is
/// 18 MiB with this size. Smaller items would need more space for sled's index.
const ITEM_LEN: usize = 8 << 10;

/// Most of sled's work is for each item, not for each byte. So the items after the first [`SMALL_ITEMS`] have
/// this size. They raise the cache to 72 MiB, so small checkpoints do not use them.
const LARGE_ITEM_LEN: usize = 32 << 10;
const SMALL_ITEMS: u64 = (256 << 20) / ITEM_LEN as u64;

/// Number of empty items after the last written one. sled splits a leaf with 17 keys.
const ITEMS_AHEAD: u64 = 17;

/// Number of lookups of each item. sled evicts pages from a shard of its cache only at every 64th
/// access to the shard. Without the lookups, the cache would grow to hundreds of megabytes.
const CACHE_LOOKUPS: usize = 8;

/// The two insertions of an item access its leaf as often as this many lookups.
const INSERT_ACCESSES: usize = 4;

/// Configured size of sled's cache, in bytes. For the actual size, see [`ITEM_LEN`].
const CACHE_BYTES: u64 = 4 << 20;

/// Number of items between two flushes. sled does not limit the buffers that wait for a slow disk.
const FLUSH_ITEMS: u64 = 512;

/// The records of a checkpoint, which are read on demand.
///
/// They end early after an error. The function that provided them then returns this error.
pub type Records<'a> = &'a mut dyn Iterator<Item = Record>;

/// Size of the length prefix of a record, in bytes.
const LENGTH_LEN: usize = 4;

/// Number of bytes that are written between two checks of the free space.
const SPACE_CHECK_BYTES: u64 = 1 << 20;

/// Maximum time to wait until sled's threads have closed the files, after the last handle was
/// dropped.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

fn config(dir: &Path) -> sled::Config {
    sled::Config::default()
        .path(dir)
        .cache_capacity(CACHE_BYTES)
        .mode(sled::Mode::HighThroughput)
        .flush_every_ms(None)
        .use_compression(false)
}

/// Writes the records and a tail into a new database in `dir`, and closes it.
///
/// Fails with `NoSpace` if less than `reserve_bytes` of the disk are free. Does not fsync, so the
/// database is not durable yet.
pub(crate) fn write(
    dir: &Path,
    records: impl Iterator<Item = Record>,
    reserve_bytes: u64,
) -> Result<(), StorageError> {
    let mut writer = Writer::create(dir, reserve_bytes)?;
    for record in records {
        writer.append(&record)?;
    }
    writer.finish()?.close()
}

/// Appends records to a new database; see [`write()`].
pub(super) struct Writer {
    items: ItemWriter,
    written: Written,
    checksum: Checksum,
    /// Bytes that do not fill an item yet.
    stream: Vec<u8>,
    reserve_bytes: u64,
    /// Bytes since the last check of the free space.
    unchecked_bytes: u64,
}

impl Writer {
    pub(super) fn create(dir: &Path, reserve_bytes: u64) -> Result<Self, StorageError> {
        let failed = |e| sled_error("writing", dir, e);
        let db = config(dir).open().map_err(failed)?;
        Ok(Self {
            items: ItemWriter::new(&db).map_err(failed)?,
            written: Written { db, dir: dir.to_path_buf() },
            checksum: Checksum::default(),
            stream: Vec::with_capacity(2 * ITEM_LEN),
            reserve_bytes,
            unchecked_bytes: SPACE_CHECK_BYTES,
        })
    }

    fn append(&mut self, record: &Record) -> Result<(), StorageError> {
        self.append_with(record.encoded_len(), |stream| {
            record.encode(stream).expect("a vector grows as needed");
        })
    }

    pub(super) fn append_encoded(&mut self, record: &[u8]) -> Result<(), StorageError> {
        self.append_with(record.len(), |stream| stream.extend_from_slice(record))
    }

    /// Appends the length prefix, and the `len` bytes of a record that `encode` adds.
    fn append_with(&mut self, len: usize, encode: impl FnOnce(&mut Vec<u8>)) -> Result<(), StorageError> {
        let too_long = |e| io::Error::new(io::ErrorKind::FileTooLarge, e);
        let prefix =
            u32::try_from(len).map_err(too_long).context("writing a record in", &self.written.dir)?;
        self.stream.extend_from_slice(&prefix.to_be_bytes());
        let start = self.stream.len();
        encode(&mut self.stream);
        self.checksum.add(&self.stream[start..]);
        self.write_items(self.stream.len() - self.stream.len() % self.items.item_len())
    }

    /// Moves the first `len` bytes of the stream to the database.
    fn write_items(&mut self, len: usize) -> Result<(), StorageError> {
        let dir = &self.written.dir;
        for item in self.stream[..len].chunks(self.items.item_len()) {
            self.unchecked_bytes += item.len() as u64;
            if self.unchecked_bytes >= SPACE_CHECK_BYTES {
                self.unchecked_bytes = 0;
                files::check_space("writing a checkpoint in", dir, self.reserve_bytes)?;
            }
            self.items.write(item).map_err(|e| sled_error("writing", dir, e))?;
        }
        self.stream.drain(..len);
        Ok(())
    }

    /// Appends the tail.
    pub(super) fn finish(mut self) -> Result<Written, StorageError> {
        self.append(&Record { body: Some(Body::Tail(self.checksum.tail())) })?;
        files::check_space("writing a checkpoint in", &self.written.dir, self.reserve_bytes)?;
        self.write_items(self.stream.len())?;
        self.written.db.flush().map_err(|e| sled_error("writing", &self.written.dir, e))?;
        Ok(self.written)
    }
}

/// A database that has all its records, and is still open.
pub(super) struct Written {
    db: sled::Db,
    dir: PathBuf,
}

impl Written {
    /// Like [`read`], but needs no copy.
    pub(super) fn read<T>(&self, build: impl FnOnce(Records) -> T) -> Result<T, StorageError> {
        read_records(&self.dir, self.db.clone(), build)
    }

    pub(super) fn close(self) -> Result<(), StorageError> {
        // A read can make sled write, and dropping the database would hide the error.
        self.db.flush().map_err(|e| sled_error("writing", &self.dir, e))?;
        drop(self.db);
        wait_until_closed(&self.dir)
    }
}

/// Appends items to a new tree.
struct ItemWriter {
    tree: sled::Tree,
    /// Number of the next item.
    next: u64,
}

impl ItemWriter {
    fn new(db: &sled::Db) -> sled::Result<Self> {
        let tree = db.open_tree([0; 8])?;
        for number in 0..ITEMS_AHEAD {
            tree.insert(number.to_be_bytes(), sled::IVec::default())?;
        }
        Ok(Self { tree, next: 0 })
    }

    fn item_len(&self) -> usize {
        if self.next < SMALL_ITEMS { ITEM_LEN } else { LARGE_ITEM_LEN }
    }

    fn write(&mut self, item: &[u8]) -> sled::Result<()> {
        self.tree.insert((self.next + ITEMS_AHEAD).to_be_bytes(), sled::IVec::default())?;
        self.tree.insert(self.next.to_be_bytes(), item)?;
        evict_older(&self.tree, self.next, CACHE_LOOKUPS - INSERT_ACCESSES)?;
        self.next += 1;
        if self.next.is_multiple_of(FLUSH_ITEMS) {
            self.tree.flush()?;
        }
        Ok(())
    }
}

/// Makes sled drop leaves before that of `item` from its cache; see [`CACHE_LOOKUPS`].
fn evict_older(tree: &sled::Tree, item: u64, lookups: usize) -> sled::Result<()> {
    (0..lookups).try_for_each(|_| tree.contains_key(item.to_be_bytes()).map(drop))
}

/// Passes the records of a database without the tail to `build`. Returns its result if all records
/// match the tail, including those that `build` has not taken.
///
/// `dir` must be a copy. sled writes to it, and removes it at the end.
pub(crate) fn read<T>(dir: &Path, build: impl FnOnce(Records) -> T) -> Result<T, StorageError> {
    // Otherwise sled would fsync the whole copy.
    let db = config(dir).temporary(true).open().map_err(|e| sled_error("reading", dir, e))?;
    read_records(dir, db, build)
}

fn read_records<T>(dir: &Path, db: sled::Db, build: impl FnOnce(Records) -> T) -> Result<T, StorageError> {
    let mut reader = RecordReader::new(dir, db)?;
    let mut has_failed = false;
    let records = std::iter::from_fn(move || match (!has_failed).then(|| reader.next_record())? {
        Ok(record) => record.map(|(record, bytes)| (Ok(record), bytes)),
        Err(error) => {
            has_failed = true;
            Some((Err(error), 0))
        }
    });
    let built = read_ahead(records, |records| {
        let mut verified = Ok(());
        let mut records =
            records.map_while(|record| record.map_err(|error| verified = Err(error)).ok()).fuse();
        let built = build(&mut records);
        records.for_each(drop);
        verified.map(|()| built)
    });
    built.context("starting a thread to read", dir)?
}

/// Decodes the records in the items of a database.
struct RecordReader<'a> {
    dir: &'a Path,
    /// The trees that were not read completely, the last one first.
    trees: Vec<(sled::Tree, sled::Iter)>,
    /// Number of the next item.
    next: u64,
    /// Bytes that were read, but not decoded yet.
    stream: BytesMut,
    checksum: Checksum,
    _db: sled::Db,
}

impl<'a> RecordReader<'a> {
    fn new(dir: &'a Path, db: sled::Db) -> Result<Self, StorageError> {
        let failed = |e| sled_error("reading", dir, e);
        // Skip sled's default tree, which is empty.
        let mut names: Vec<sled::IVec> = db.tree_names().into_iter().filter(|name| name.len() == 8).collect();
        names.sort_unstable();
        let trees = names.iter().rev().map(|name| db.open_tree(name).map(|tree| (tree.clone(), tree.iter())));
        let trees = trees.collect::<Result<_, _>>().map_err(failed)?;
        Ok(Self { dir, trees, next: 0, stream: BytesMut::new(), checksum: Checksum::default(), _db: db })
    }

    /// Returns the next record with its size in bytes, or `None` after it has verified the tail.
    fn next_record(&mut self) -> Result<Option<(Record, usize)>, StorageError> {
        let bytes = loop {
            if let Some(bytes) = take_record(&mut self.stream) {
                break bytes;
            }
            if !self.read_item()? {
                return Err(self.damaged("its last records are missing"));
            }
        };
        let record = Record::decode(bytes.clone()).map_err(|_| self.damaged("a record cannot be decoded"))?;
        let Some(Body::Tail(tail)) = &record.body else {
            self.checksum.add(&bytes);
            return Ok(Some((record, bytes.len())));
        };
        while self.stream.is_empty() && self.read_item()? {}
        if *tail != self.checksum.tail() || !self.stream.is_empty() {
            return Err(self.damaged("the checksum of its records is wrong"));
        }
        Ok(None)
    }

    /// Appends the next item to the stream. Returns whether there was one.
    fn read_item(&mut self) -> Result<bool, StorageError> {
        let failed = |e| sled_error("reading", self.dir, e);
        while let Some((tree, items)) = self.trees.last_mut() {
            let Some((key, value)) = items.next().transpose().map_err(failed)? else {
                self.trees.pop();
                continue;
            };
            evict_older(tree, self.next, CACHE_LOOKUPS).map_err(failed)?;
            if *key != self.next.to_be_bytes() {
                return Err(self.damaged("an item is missing"));
            }
            self.next += 1;
            self.stream.extend_from_slice(&value);
            return Ok(true);
        }
        Ok(false)
    }

    fn damaged(&self, reason: &str) -> StorageError {
        StorageError::corrupt(self.dir, format!("{reason}; {ADVICE_CHECKPOINT}"))
    }
}

/// Removes the first record from the stream and returns it. Returns `None` if it is not complete
/// yet.
fn take_record(stream: &mut BytesMut) -> Option<Bytes> {
    let len = u32::from_be_bytes(stream.get(..LENGTH_LEN)?.try_into().ok()?) as usize;
    if stream.len() - LENGTH_LEN < len {
        return None;
    }
    stream.advance(LENGTH_LEN);
    Some(stream.split_to(len).freeze())
}

/// Waits until sled has unlocked its file, which happens after its last write.
fn wait_until_closed(dir: &Path) -> Result<(), StorageError> {
    let path = dir.join("db");
    let file = OpenOptions::new().read(true).write(true).open(&path).context("opening", &path)?;
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(1));
            }
            Err(error) => return Err(StorageError::io("waiting for sled to close", &path, error.into())),
        }
    }
}

fn sled_error(operation: &'static str, dir: &Path, error: sled::Error) -> StorageError {
    match error {
        sled::Error::Io(source) => StorageError::io(operation, dir, source),
        sled::Error::Corruption { .. } => StorageError::corrupt(dir, format!("{error}; {ADVICE_CHECKPOINT}")),
        other => StorageError::Io {
            operation,
            path: dir.to_path_buf(),
            source: io::Error::other(other.to_string()),
        },
    }
}
