//! The file format of bbolt, in which etcd keeps the data of the v3 API.
//!
//! A file is an array of pages. Pages 0 and 1 are meta pages; the newer valid one names the root of
//! a B+ tree whose values are buckets. Each bucket is another B+ tree. Numbers are little-endian:
//!
//! ```text
//! page            id u64, kind u16, elements u16, further pages u32, then the elements
//! branch element  position u32, key length u32, page u64
//! leaf element    flags u32, position u32, key length u32, value length u32
//! bucket          root page u64, sequence u64, and a leaf page if the root is 0
//! meta            magic u32, version u32, page size u32, flags u32, bucket, freelist u64,
//!                 pages u64, transaction u64, checksum u64
//! ```
//!
//! The position of a key counts from its element. The value follows the key.
//!
//! No library is used, because `bbolt-rs` refuses files without a freelist, which etcd writes.

mod read;
mod write;

pub(super) use read::{Reader, has_magic, invalid};
pub(super) use write::{Item, Writer};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// Size of the header of a page, of an element, and of a bucket, in bytes.
const HEADER_BYTES: usize = 16;

/// Size of a meta record without its checksum, in bytes.
const META_BYTES: usize = 56;

/// Kinds of pages.
const BRANCH: u16 = 1;
const LEAF: u16 = 2;

/// The checksum of a meta record: FNV-1a.
fn checksum(meta: &[u8]) -> u64 {
    meta.iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
