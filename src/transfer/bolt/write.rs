//! Writes a bbolt file from sorted keys, from the leaves to the root, without seeking.

use super::{BRANCH, HEADER_BYTES, LEAF, MAGIC, VERSION, checksum};
use bytes::BufMut as _;
use std::io;

const PAGE_BYTES: usize = 4096;

/// Size up to which a leaf is filled, in bytes. With several pages, large values waste little space.
const LEAF_BYTES: usize = 8 * PAGE_BYTES;

/// Maximum number of children of a branch. With revisions as keys, they fit into a page.
const CHILDREN_MAX: usize = 120;

/// The kind of a meta page.
const META: u16 = 4;

/// The flag of a leaf element whose value is a bucket.
const BUCKET: u32 = 1;

/// A key and its value.
pub(crate) type Item = (Vec<u8>, Vec<u8>);

/// Passes all pages after the two meta pages to a function, in order.
pub(crate) struct Writer<'a> {
    out: &'a mut dyn FnMut(Vec<u8>) -> io::Result<()>,
    next_page: u64,
    buckets: Vec<Item>,
}

impl<'a> Writer<'a> {
    /// Where the pages for the function begin in the file.
    #[cfg(feature = "server")]
    pub(crate) const FIRST_OFFSET: u64 = 2 * PAGE_BYTES as u64;

    pub(crate) fn new(out: &'a mut dyn FnMut(Vec<u8>) -> io::Result<()>) -> Self {
        Self { out, next_page: 2, buckets: Vec::new() }
    }

    /// Writes a bucket. Its keys must ascend.
    pub(crate) fn bucket(&mut self, name: &str, items: impl IntoIterator<Item = Item>) -> io::Result<()> {
        let root = self.tree(0, &mut items.into_iter())?;
        self.buckets.push((name.into(), [root.to_le_bytes(), [0; 8]].concat()));
        Ok(())
    }

    /// Returns the meta pages, with which the file begins, and the size of the whole file.
    pub(crate) fn finish(mut self) -> io::Result<(Vec<u8>, u64)> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        let root = self.tree(BUCKET, &mut buckets.into_iter())?;
        let meta = |id| {
            let mut page = vec![0; HEADER_BYTES];
            page.extend([MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).as_flattened());
            // There is no freelist. The ID is also the number of the transaction.
            page.extend([root, 0, u64::MAX, self.next_page, id].map(u64::to_le_bytes).as_flattened());
            page.put_u64_le(checksum(&page[HEADER_BYTES..]));
            with_header(page, id, META, 0)
        };
        Ok(([meta(0), meta(1)].concat(), self.next_page * PAGE_BYTES as u64))
    }

    /// Returns the root page.
    fn tree(&mut self, flags: u32, items: &mut dyn Iterator<Item = Item>) -> io::Result<u64> {
        let (mut level, mut leaf, mut bytes) = (Vec::new(), Vec::new(), HEADER_BYTES);
        for item in items {
            let size = HEADER_BYTES + item.0.len() + item.1.len();
            if bytes + size > LEAF_BYTES && !leaf.is_empty() {
                level.push(self.leaf(flags, &std::mem::take(&mut leaf))?);
                bytes = HEADER_BYTES;
            }
            bytes += size;
            leaf.push(item);
        }
        level.push(self.leaf(flags, &leaf)?);
        while level.len() > 1 {
            // Equal shares, because bbolt cannot rebalance a branch with one child.
            let branches = level.len().div_ceil(CHILDREN_MAX);
            let start = |number| number * level.len() / branches;
            let shares = (0..branches).map(|number| &level[start(number)..start(number + 1)]);
            level = shares.map(|children| self.branch(children)).collect::<io::Result<_>>()?;
        }
        Ok(level[0].1)
    }

    /// Returns the first key and the page.
    fn leaf(&mut self, flags: u32, items: &[Item]) -> io::Result<(Vec<u8>, u64)> {
        let mut page = vec![0; (1 + items.len()) * HEADER_BYTES];
        for ((key, value), at) in items.iter().zip((HEADER_BYTES..).step_by(HEADER_BYTES)) {
            let element = [flags, (page.len() - at) as u32, key.len() as u32, value.len() as u32];
            (&mut page[at..]).put_slice(element.map(u32::to_le_bytes).as_flattened());
            page.extend_from_slice(key);
            page.extend_from_slice(value);
        }
        Ok((items.first().map_or_default(|item| item.0.clone()), self.add(page, LEAF, items.len())?))
    }

    /// Returns the first key and the page.
    fn branch(&mut self, children: &[(Vec<u8>, u64)]) -> io::Result<(Vec<u8>, u64)> {
        let mut page = vec![0; (1 + children.len()) * HEADER_BYTES];
        for ((key, child), at) in children.iter().zip((HEADER_BYTES..).step_by(HEADER_BYTES)) {
            let mut element = &mut page[at..];
            element.put_u32_le(element.len() as u32);
            element.put_u32_le(key.len() as u32);
            element.put_u64_le(*child);
            page.extend_from_slice(key);
        }
        Ok((children[0].0.clone(), self.add(page, BRANCH, children.len())?))
    }

    fn add(&mut self, page: Vec<u8>, kind: u16, elements: usize) -> io::Result<u64> {
        let id = self.next_page;
        let page = with_header(page, id, kind, elements);
        self.next_page += (page.len() / PAGE_BYTES) as u64;
        (self.out)(page).map(|()| id)
    }
}

/// Fills in the header, and pads the page.
fn with_header(mut page: Vec<u8>, id: u64, kind: u16, elements: usize) -> Vec<u8> {
    let pages = page.len().div_ceil(PAGE_BYTES);
    page.resize(pages * PAGE_BYTES, 0);
    let mut header = &mut page[..];
    header.put_u64_le(id);
    header.put_u16_le(kind);
    header.put_u16_le(elements as u16);
    header.put_u32_le(pages as u32 - 1);
    page
}
