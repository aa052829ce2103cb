//! A file, directory or flat key, packed into one allocation.
//!
//! ```text
//! | reference count | Head | length | counters | deadline | lease | key | value |
//!          8           16       8      8 to 40    0 or 8    0 or 8
//! ```
//!
//! Long keys and values have their own allocations, which several nodes share: the versions of a key,
//! the event of its removal, and the directories above a deep key. So a command copies little for each
//! node that it touches.

use super::key::{Key, KeyRef};
use super::short_ttl::ShortTtl;
use super::time::ClusterTime;
use arrayvec::ArrayVec;
use bytes::Bytes;
use std::fmt;
use triomphe::{Arc, HeaderWithLength, ThinArc};

/// A longer value has its own allocation, in bytes.
const INLINE_VALUE_MAX: usize = 512;

/// A longer key has its own allocation, in bytes.
const INLINE_KEY_MAX: usize = 128;

/// What the quota and the other limits count for a node besides its key and its value, in bytes. It
/// includes the node's places in the trees. All members must use the same value.
pub const NODE_BYTES: u64 = 200;

const DIR: u16 = 1;
const FLAT: u16 = 1 << 1;
const BY_V3: u16 = 1 << 2;
const HAS_VALUE: u16 = 1 << 3;
const HAS_DEADLINE: u16 = 1 << 4;
const HAS_LEASE: u16 = 1 << 5;
/// The counters have eight bytes each instead of four.
const WIDE: u16 = 1 << 6;
const LONG_KEY: u16 = 1 << 7;
const LONG_VALUE: u16 = 1 << 8;
/// The key has its first version, so only the first [`COUNTERS_OF_FIRST`] counters are stored.
const FIRST: u16 = 1 << 9;

/// The order of the counters.
#[derive(Clone, Copy)]
enum Counter {
    Modified,
    ModRevision,
    Created,
    CreateRevision,
    Version,
}

const COUNTERS: usize = 5;
const COUNTERS_OF_FIRST: usize = 2;

/// The parts that are not in the allocation of the node. The others are empty here.
struct Long {
    /// Begins with the key.
    key: Bytes,
    value: Bytes,
}

impl Long {
    /// Shares what `known` has, and copies the rest.
    fn new(key: &[u8], value: &[u8], known: Option<&Arc<Self>>) -> Arc<Self> {
        let is_start_of = |part: &[u8], whole: &[u8]| !part.is_empty() && part.as_ptr() == whole.as_ptr();
        let has_key = |known: &&Arc<Self>| is_start_of(key, &known.key) || known.key == key;
        let has_value = |known: &&Arc<Self>| {
            value.len() == known.value.len() && (value.is_empty() || is_start_of(value, &known.value))
        };
        let copy = Bytes::copy_from_slice;
        match (known.filter(has_key), known.filter(has_value)) {
            (Some(known), Some(_)) => Arc::clone(known),
            (with_key, with_value) => Arc::new(Self {
                key: with_key.map_or_else(|| copy(key), |known| known.key.clone()),
                value: with_value.map_or_else(|| copy(value), |known| known.value.clone()),
            }),
        }
    }
}

struct Head {
    long: Option<Arc<Long>>,
    key_len: u32,
    /// Size of the numbers before the key, in bytes.
    key_start: u8,
    flags: u16,
    ttl: ShortTtl,
}

/// The state of a file, directory or flat key at one index. It never changes, and a clone costs O(1).
#[derive(Clone)]
pub struct Node(ThinArc<Head, u8>);

/// The content of a [`Node`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Parts<'a> {
    /// The path, or the name of a flat key.
    pub key: &'a [u8],
    /// `None` for a directory, and in an event that removed the node.
    pub value: Option<&'a [u8]>,
    /// Whether the node is a directory.
    pub dir: bool,
    /// When the node expires; `None` if it is permanent.
    pub deadline: Option<ClusterTime>,
    /// The TTL that has led to the deadline.
    pub ttl: ShortTtl,
    /// The index at which the node was created.
    pub created: u64,
    /// The index of the last change; in an event that removed the node, the index of the removal.
    pub modified: u64,
    /// What only the v3 API needs.
    pub v3: Fields,
}

/// The v3 fields of a node. Revisions and version are stored as 0 if the node was last written while v3
/// was off; see [`Node::fields`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)] // the names of the v3 API
pub struct Fields {
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
    /// A v3 put created the node. Such a key is never hidden, and such a directory is removed when a
    /// v3 command removes its last key.
    pub by_v3: bool,
}

/// Whether a key is `/_etcd` or below it. Each API has its own keys there: those of v3 are flat.
#[must_use]
pub fn is_reserved(key: &[u8]) -> bool {
    key.strip_prefix(b"/_etcd").is_some_and(|rest| matches!(rest.first(), None | Some(b'/')))
}

/// Returns the bytes as one of the two results. The other one is empty.
fn inline_or_long(bytes: &[u8], inline_max: usize) -> (&[u8], &[u8]) {
    bytes.split_at(if bytes.len() <= inline_max { bytes.len() } else { 0 })
}

impl<'a> Parts<'a> {
    /// A permanent directory that was created at `index`.
    pub(super) fn directory(key: &'a [u8], index: u64) -> Self {
        Self { key, dir: true, created: index, modified: index, ..Self::default() }
    }
}

impl Node {
    /// Copies the parts.
    #[must_use]
    pub fn new(parts: Parts<'_>) -> Self {
        Self::pack(&parts, None)
    }

    /// Like [`Self::new`], but shares the long key of this node if it is equal, and a long value or the
    /// start of a long key if `parts` borrows it from this node.
    #[must_use]
    pub fn derive(&self, parts: Parts<'_>) -> Self {
        Self::pack(&parts, self.head().long.as_ref())
    }

    fn pack(parts: &Parts<'_>, known: Option<&Arc<Long>>) -> Self {
        let Parts { key, value, dir, deadline, ttl, created, modified, v3 } = *parts;

        // Most nodes have small counters, no deadline and no lease. They store only what they need.
        let [create_revision, mod_revision, version] =
            [v3.create_revision, v3.mod_revision, v3.version].map(i64::cast_unsigned);
        let counters = [modified, mod_revision, created, create_revision, version];
        let is_first = (created, create_revision, version) == (modified, mod_revision, 1);
        let count = if is_first { COUNTERS_OF_FIRST } else { COUNTERS };
        let is_wide = counters.iter().any(|counter| *counter > u64::from(u32::MAX));
        let mut numbers = ArrayVec::<u8, { (COUNTERS + 2) * size_of::<u64>() }>::new();
        let mut push = |bytes: &[u8]| numbers.try_extend_from_slice(bytes).expect("all numbers fit");
        if is_wide {
            push(counters.map(u64::to_le_bytes)[..count].as_flattened());
        } else {
            push(counters.map(|counter| (counter as u32).to_le_bytes())[..count].as_flattened());
        }
        if let Some(deadline) = deadline {
            push(&deadline.0.to_le_bytes());
        }
        if v3.lease != 0 {
            push(&v3.lease.to_le_bytes());
        }

        let (inline_key, long_key) = inline_or_long(key, INLINE_KEY_MAX);
        let (inline_value, long_value) = inline_or_long(value.unwrap_or_default(), INLINE_VALUE_MAX);
        let long = (long_key.len() + long_value.len() > 0).then(|| Long::new(long_key, long_value, known));

        // Readers find the parts by these flags.
        let flag = |is_set: bool, flag: u16| if is_set { flag } else { 0 };
        let flags = flag(dir, DIR)
            | flag(created == 0 && !dir, FLAT)
            | flag(v3.by_v3, BY_V3)
            | flag(value.is_some(), HAS_VALUE)
            | flag(deadline.is_some(), HAS_DEADLINE)
            | flag(v3.lease != 0, HAS_LEASE)
            | flag(is_wide, WIDE)
            | flag(is_first, FIRST)
            | flag(!long_key.is_empty(), LONG_KEY)
            | flag(!long_value.is_empty(), LONG_VALUE);
        let key_len = u32::try_from(key.len()).expect("a key fits into a message");
        let head = Head { long, key_len, key_start: numbers.len() as u8, flags, ttl };

        // The allocation is filled in place, because a buffer would cost a second one.
        let len = numbers.len() + inline_key.len() + inline_value.len();
        let mut node =
            Arc::from_header_and_iter(HeaderWithLength::new(head, len), std::iter::repeat_n(0, len));
        let mut rest = &mut Arc::get_mut(&mut node).expect("the node is new").slice;
        for part in [&numbers, inline_key, inline_value] {
            let (written, after) = rest.split_at_mut(part.len());
            written.copy_from_slice(part);
            rest = after;
        }
        Self(Arc::into_thin(node))
    }

    fn head(&self) -> &Head {
        &self.0.header.header
    }

    fn has(&self, flag: u16) -> bool {
        self.head().flags & flag != 0
    }

    fn long(&self, flag: u16) -> Option<&Long> {
        if self.has(flag) { self.head().long.as_deref() } else { None }
    }

    /// Key and value, as far as they are not long.
    fn inline(&self) -> &[u8] {
        &self.0.slice[usize::from(self.head().key_start)..]
    }

    fn inline_key_len(&self) -> usize {
        if self.has(LONG_KEY) { 0 } else { self.head().key_len as usize }
    }

    fn bytes_at<const N: usize>(&self, offset: usize) -> [u8; N] {
        *self.0.slice[offset..].first_chunk().expect("the flags describe the numbers")
    }

    fn counter(&self, counter: Counter) -> u64 {
        let slot = match counter {
            _ if !self.has(FIRST) => counter as usize,
            Counter::Version => return 1,
            _ => counter as usize % COUNTERS_OF_FIRST,
        };
        if self.has(WIDE) {
            u64::from_le_bytes(self.bytes_at(slot * size_of::<u64>()))
        } else {
            u32::from_le_bytes(self.bytes_at(slot * size_of::<u32>())).into()
        }
    }

    /// One of the numbers directly before the key; `back` is 1 for the last one.
    fn number_before_key(&self, back: usize) -> u64 {
        u64::from_le_bytes(self.bytes_at(usize::from(self.head().key_start) - back * size_of::<u64>()))
    }

    /// The content of this node.
    #[must_use]
    pub fn parts(&self) -> Parts<'_> {
        Parts {
            key: self.key(),
            value: self.value(),
            dir: self.is_dir(),
            deadline: self.deadline(),
            ttl: self.head().ttl,
            created: self.created(),
            modified: self.modified(),
            v3: self.stored_fields(),
        }
    }

    /// Whether both are clones of one node.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        self.0.as_ptr() == other.0.as_ptr()
    }

    /// The path, or the name of a flat key.
    #[must_use]
    #[inline]
    pub fn key(&self) -> &[u8] {
        let bytes = self.long(LONG_KEY).map_or_else(|| self.inline(), |long| &long.key);
        &bytes[..self.head().key_len as usize]
    }

    /// The key, with the operations of a path.
    #[must_use]
    pub fn path(&self) -> KeyRef<'_> {
        KeyRef::borrowed(self.key())
    }

    /// The key. Copies only a short one.
    #[must_use]
    pub fn to_key(&self) -> Key {
        Key::unchecked(self.long_key().unwrap_or_else(|| Bytes::copy_from_slice(self.key())))
    }

    fn long_key(&self) -> Option<Bytes> {
        self.long(LONG_KEY).map(|long| long.key.slice(..self.head().key_len as usize))
    }

    /// `None` for a directory, and in an event that removed the node.
    #[must_use]
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        let inline = || &self.inline()[self.inline_key_len()..];
        self.has(HAS_VALUE).then(|| self.long_value().map_or_else(inline, AsRef::as_ref))
    }

    /// Size of the value, in bytes.
    #[must_use]
    pub fn value_len(&self) -> usize {
        self.value().map_or(0, <[u8]>::len)
    }

    /// The value, if it is long enough to have its own allocation.
    #[must_use]
    pub fn long_value(&self) -> Option<&Bytes> {
        self.long(LONG_VALUE).map(|long| &long.value)
    }

    /// The value; empty if there is none. Copies only a short one.
    #[must_use]
    pub fn to_value(&self) -> Bytes {
        self.long_value().cloned().unwrap_or_else(|| Bytes::copy_from_slice(self.value().unwrap_or_default()))
    }

    /// Key and value for a message, without a copy. Both keep this node in memory.
    #[must_use]
    pub fn to_key_and_value(&self) -> (Bytes, Bytes) {
        struct Inline(Node);
        impl AsRef<[u8]> for Inline {
            fn as_ref(&self) -> &[u8] {
                self.0.inline()
            }
        }
        let mut value = Bytes::from_owner(Inline(self.clone()));
        let key = self.long_key().unwrap_or_else(|| value.split_to(self.inline_key_len()));
        (key, self.long_value().cloned().unwrap_or(value))
    }

    /// Size of the key and the value, in bytes.
    pub(super) fn size(&self) -> u64 {
        let is_inline = !self.has(LONG_KEY | LONG_VALUE);
        (if is_inline { self.inline().len() } else { self.head().key_len as usize + self.value_len() }) as u64
    }

    /// Whether the node is a directory.
    #[must_use]
    pub fn is_dir(&self) -> bool {
        self.has(DIR)
    }

    /// Whether only the v3 API sees this key. It has no indexes then.
    #[must_use]
    pub fn is_flat(&self) -> bool {
        self.has(FLAT)
    }

    /// See [`Fields::by_v3`].
    #[must_use]
    pub fn is_by_v3(&self) -> bool {
        self.has(BY_V3)
    }

    /// Whether the node has a deadline.
    #[must_use]
    pub fn expires(&self) -> bool {
        self.has(HAS_DEADLINE)
    }

    /// When the node expires; `None` if it is permanent.
    #[must_use]
    pub fn deadline(&self) -> Option<ClusterTime> {
        self.expires().then(|| ClusterTime(self.number_before_key(1 + usize::from(self.is_leased()))))
    }

    /// Whether the node has a lease.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.has(HAS_LEASE)
    }

    /// The id of the lease; 0 for none.
    #[must_use]
    pub fn lease(&self) -> i64 {
        if self.is_leased() { self.number_before_key(1).cast_signed() } else { 0 }
    }

    /// The index at which the node was created.
    #[must_use]
    pub fn created(&self) -> u64 {
        self.counter(Counter::Created)
    }

    /// The index of the last change; in an event that removed the node, the index of the removal.
    #[must_use]
    pub fn modified(&self) -> u64 {
        self.counter(Counter::Modified)
    }

    fn stored_fields(&self) -> Fields {
        Fields {
            create_revision: self.counter(Counter::CreateRevision).cast_signed(),
            mod_revision: self.counter(Counter::ModRevision).cast_signed(),
            version: self.counter(Counter::Version).cast_signed(),
            lease: self.lease(),
            by_v3: self.is_by_v3(),
        }
    }

    /// The v3 fields of a file. If it has none, they follow from its indexes.
    #[must_use]
    #[inline]
    pub fn fields(&self) -> Fields {
        let stored = self.stored_fields();
        if stored.version != 0 {
            return stored;
        }
        let (created, modified) = (self.created(), self.modified());
        Fields {
            create_revision: created.cast_signed().saturating_add(1),
            mod_revision: modified.cast_signed().saturating_add(1),
            version: if created == modified { 1 } else { 2 },
            ..stored
        }
    }

    /// The revision at which the key was created.
    #[must_use]
    pub fn create_revision(&self) -> i64 {
        self.fields().create_revision
    }

    /// The revision of the last write.
    #[must_use]
    pub fn mod_revision(&self) -> i64 {
        self.fields().mod_revision
    }

    /// The number of writes, including the one that created the key.
    #[must_use]
    pub fn version(&self) -> i64 {
        self.fields().version
    }

    /// Whether this node is a key-value pair for the v3 API.
    #[must_use]
    pub fn is_pair(&self) -> bool {
        !self.is_dir() && (self.is_flat() || !is_reserved(self.key()))
    }

    /// Whether a v3 client sees this key only if it knows the hidden part of its path.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.secret_len() > 0
    }

    /// The length of the path up to the end of its last hidden segment; 0 if the key is not hidden.
    pub(super) fn secret_len(&self) -> usize {
        let path = self.key();
        if self.is_by_v3() || !path.contains(&b'_') {
            return 0;
        }
        let Some(slash) = path.windows(2).rposition(|pair| pair == b"/_") else { return 0 };
        slash + 1 + path[slash + 1..].iter().take_while(|byte| **byte != b'/').count()
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.is(other) || self.parts() == other.parts()
    }
}

impl Eq for Node {}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Parts { dir, deadline, ttl, created, modified, v3, .. } = self.parts();
        f.debug_struct("Node")
            .field("key", &self.path())
            .field("value", &self.value().map(Bytes::copy_from_slice))
            .field("dir", &dir)
            .field("deadline", &deadline)
            .field("ttl", &ttl)
            .field("created", &created)
            .field("modified", &modified)
            .field("v3", &v3)
            .finish()
    }
}

#[cfg(test)]
#[path = "node_tests.rs"]
mod tests;
