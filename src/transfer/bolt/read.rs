//! Reads a bbolt file one page at a time. Whatever the file contains, time and memory are at most
//! proportional to its size.

use super::{BRANCH, HEADER_BYTES, LEAF, MAGIC, META_BYTES, VERSION, checksum};
use crate::system::named_file::{self, Access};
use bytes::{Buf as _, Bytes};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// bbolt uses the page size of the machine that created the file.
const PAGE_SIZES: [u64; 7] = [1 << 10, 2 << 10, 4 << 10, 8 << 10, 16 << 10, 32 << 10, 64 << 10];

/// Number of consecutive pages that are read at once.
const AHEAD_PAGES: u64 = 16;

/// The error for a damaged file.
pub(crate) fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

/// Whether a file looks like one of bbolt, even if one of its meta pages is damaged.
pub(crate) fn has_magic(path: &Path) -> bool {
    let Ok(file) = named_file::open(path, Access::Seek) else { return false };
    let mut magic = [0; 4];
    (file.read_exact_at(&mut magic, HEADER_BYTES as u64).is_ok() && magic == MAGIC.to_le_bytes())
        || PAGE_SIZES.into_iter().any(|size| Meta::read(&file, size).is_some())
}

/// An open bbolt file.
#[derive(Debug)]
pub(crate) struct Reader {
    file: File,
    meta: Meta,
}

#[derive(Debug)]
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

/// A key of a bucket. `key` and `value` keep their whole page in memory.
#[derive(Debug)]
pub(crate) struct Pair {
    pub key: Bytes,
    pub value: Bytes,
    /// The position of the value in the file.
    pub offset: u64,
}

impl Reader {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        let first = Meta::read(&file, 0);
        let second = PAGE_SIZES
            .into_iter()
            .filter(|size| first.as_ref().is_none_or(|first| first.page_bytes == *size))
            .find_map(|size| Meta::read(&file, size).filter(|meta| meta.page_bytes == size));
        let meta = first.into_iter().chain(second).max_by_key(|meta| meta.transaction);
        let meta = meta.ok_or_else(|| invalid("it has no valid meta page"))?;
        let (length, needed) = (file.metadata()?.len(), meta.pages.saturating_mul(meta.page_bytes));
        if length < needed {
            return Err(invalid(format!("it is cut off after {length} of {needed} bytes")));
        }
        Ok(Self { file, meta })
    }

    /// Iterates over a bucket in the order of its keys. A missing bucket is empty.
    pub(crate) fn bucket(&self, name: &str) -> io::Result<Pairs<'_>> {
        let mut pairs = Pairs::new(self, None);
        let Some(Pair { mut value, offset, .. }) = Pairs::new(self, Some(self.meta.root)).get(name)? else {
            return Ok(pairs);
        };
        if value.len() < HEADER_BYTES {
            return Err(invalid(format!("the bucket {name} is incomplete")));
        }
        match value.split_to(HEADER_BYTES).get_u64_le() {
            0 => pairs.add_page(&value, offset + HEADER_BYTES as u64)?,
            root => pairs.pages.push(root),
        }
        Ok(pairs)
    }

    /// The names of all buckets, in order.
    #[cfg(feature = "server")]
    pub(crate) fn bucket_names(&self) -> io::Result<Vec<String>> {
        let name = |pair: Pair| {
            String::from_utf8(pair.key.into()).map_err(|_| invalid("a bucket has no valid name"))
        };
        Pairs::new(self, Some(self.meta.root)).map(|pair| name(pair?)).collect()
    }

    /// The size of all pages, in bytes. The file may be longer.
    pub(crate) fn size(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    pub(crate) fn has_bucket(&self, name: &str) -> io::Result<bool> {
        Ok(Pairs::new(self, Some(self.meta.root)).get(name)?.is_some())
    }

    /// Returns a value of a small bucket.
    pub(crate) fn get(&self, bucket: &str, key: &str) -> io::Result<Option<Bytes>> {
        Ok(self.bucket(bucket)?.get(key)?.map(|pair| pair.value))
    }

    /// Reads a value again. See [`Pair::offset`].
    pub(crate) fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }

    /// Reads a page together with those in which it continues.
    ///
    /// `ahead` has the bytes from some page on. Leaves often follow each other, and are then read together.
    fn page(&self, id: u64, ahead: &mut (u64, Bytes)) -> io::Result<Bytes> {
        let Meta { page_bytes, pages, .. } = self.meta;
        if !(2..pages).contains(&id) {
            return Err(invalid(format!("page {id} does not exist")));
        }
        let offset = id.wrapping_sub(ahead.0).saturating_mul(page_bytes);
        if offset >= ahead.1.len() as u64 {
            let count = if offset == ahead.1.len() as u64 { AHEAD_PAGES.min(pages - id) } else { 1 };
            *ahead = (id, self.read_at(id * page_bytes, (count * page_bytes) as usize)?);
        }
        let first = ahead.1.slice(((id - ahead.0) * page_bytes) as usize..);
        let count = u64::from((&first[12..]).get_u32_le()) + 1;
        if (&first[..]).get_u64_le() != id || count > pages - id {
            return Err(invalid(format!("page {id} has a wrong header")));
        }
        let length = (count * page_bytes) as usize;
        if length <= first.len() {
            return Ok(first.slice(..length));
        }
        *ahead = (id, self.read_at(id * page_bytes, length)?);
        Ok(ahead.1.clone())
    }
}

impl Meta {
    /// Returns `None` if there is no valid meta page at this position.
    fn read(file: &File, offset: u64) -> Option<Self> {
        let mut bytes = [0; META_BYTES + 8];
        file.read_exact_at(&mut bytes, offset + HEADER_BYTES as u64).ok()?;
        let mut fields = &bytes[..];
        let [magic, version, page_bytes, _flags] = std::array::from_fn(|_| fields.get_u32_le());
        let [root, _sequence, _freelist, pages, transaction, sum] =
            std::array::from_fn(|_| fields.get_u64_le());
        let page_bytes = u64::from(page_bytes);
        let is_valid = (magic, version, sum) == (MAGIC, VERSION, checksum(&bytes[..META_BYTES]));
        (is_valid && PAGE_SIZES.contains(&page_bytes)).then_some(Self {
            page_bytes,
            root,
            pages,
            transaction,
        })
    }
}

/// The keys of a tree, in order. Ends after the first error.
#[derive(Debug)]
pub(crate) struct Pairs<'a> {
    reader: &'a Reader,
    /// The pages to visit, and the rest of the present leaf. The next one is the last.
    pages: Vec<u64>,
    leaf: Vec<Pair>,
    last_key: Option<Bytes>,
    /// How many more bytes the tree can have. This ends cycles.
    budget: u64,
    ahead: (u64, Bytes),
}

impl<'a> Pairs<'a> {
    fn new(reader: &'a Reader, root: Option<u64>) -> Self {
        let budget = reader.size();
        Self {
            reader,
            pages: root.into_iter().collect(),
            leaf: Vec::new(),
            last_key: None,
            budget,
            ahead: (0, Bytes::new()),
        }
    }

    fn get(mut self, key: &str) -> io::Result<Option<Pair>> {
        self.find(|pair| !pair.as_ref().is_ok_and(|pair| pair.key != key)).transpose()
    }

    fn advance(&mut self) -> io::Result<Option<Pair>> {
        loop {
            if let Some(pair) = self.leaf.pop() {
                if self.last_key.replace(pair.key.clone()).is_some_and(|last| last >= pair.key) {
                    return Err(invalid(format!("the key before byte {} is out of order", pair.offset)));
                }
                return Ok(Some(pair));
            }
            let Some(id) = self.pages.pop() else { return Ok(None) };
            let page = self.reader.page(id, &mut self.ahead)?;
            let budget = self.budget.checked_sub(page.len() as u64);
            self.budget = budget.ok_or_else(|| invalid("its pages form a cycle"))?;
            self.add_page(&page, id * self.reader.meta.page_bytes)?;
        }
    }

    /// Adds the elements of the page that is at `offset` in the file.
    fn add_page(&mut self, page: &Bytes, offset: u64) -> io::Result<()> {
        let damaged = || invalid(format!("the page at byte {offset} is invalid"));
        let mut header = page.get(8..HEADER_BYTES).ok_or_else(damaged)?;
        let (kind, count) = (header.get_u16_le(), usize::from(header.get_u16_le()));
        if kind != LEAF && (kind != BRANCH || count == 0) {
            return Err(damaged());
        }
        // Each pair ends before the next one, so a small page cannot expand to much data.
        let mut limit = page.len() as u64;
        for at in (1..=count).rev().map(|number| number * HEADER_BYTES) {
            let mut element = page.get(at..at + HEADER_BYTES).ok_or_else(damaged)?;
            if kind == BRANCH {
                self.pages.push((&element[8..]).get_u64_le());
                continue;
            }
            let [_flags, position, key, value] = std::array::from_fn(|_| u64::from(element.get_u32_le()));
            let start = at as u64 + position;
            let (middle, end) = (start + key, start + key + value);
            if end > std::mem::replace(&mut limit, start) {
                return Err(damaged());
            }
            self.leaf.push(Pair {
                key: page.slice(start as usize..middle as usize),
                value: page.slice(middle as usize..end as usize),
                offset: offset + middle,
            });
        }
        Ok(())
    }
}

impl Iterator for Pairs<'_> {
    type Item = io::Result<Pair>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.advance();
        if next.is_err() {
            *self = Self::new(self.reader, None);
        }
        next.transpose()
    }
}
