//! Keys: absolute, cleaned paths.

use bytes::Bytes;
use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;

/// An absolute path without a trailing slash: `/`, `/a`, `/a/b`. Clients may use any bytes.
///
/// Keys sort by bytes, except that `/` sorts before every other byte. A directory therefore sorts
/// directly before its descendants, and a subtree is one contiguous range. A clone costs O(1); the
/// ancestors of a key share its bytes.
///
/// The store accepts keys of any length, so the caller must limit it: each directory above a key is
/// a node that stores its whole path, so the size of these nodes grows with the square of the
/// depth.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key<B = Bytes>(B);

/// A key that borrows its bytes.
pub type KeyRef<'a> = Key<&'a [u8]>;

impl Key {
    /// Cleans a path as Go's `path.Clean("/" + raw)` does: the result is absolute, without empty
    /// and `.` segments, and with `..` resolved, never above the root. Copies the bytes.
    #[must_use]
    pub fn parse(raw: &[u8]) -> Self {
        let mut path = Vec::with_capacity(raw.len() + 1);
        for segment in raw.split(|byte| *byte == b'/') {
            match segment {
                b"" | b"." => {}
                b".." => path.truncate(path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)),
                name => {
                    path.push(b'/');
                    path.extend_from_slice(name);
                }
            }
        }
        if path.is_empty() { Self::root() } else { Self(Bytes::from(path)) }
    }

    /// Uses `path` without copying it. Returns `None` if [`Self::parse`] would change it.
    #[must_use]
    pub fn from_clean(path: Bytes) -> Option<Self> {
        is_clean_path(&path).then_some(Self(path))
    }

    /// The key of a node. That of a flat key need not be a path, so only its bytes have a meaning.
    pub(super) fn unchecked(key: Bytes) -> Self {
        Self(key)
    }

    /// `/`.
    #[must_use]
    pub fn root() -> Self {
        Self(Bytes::from_static(b"/"))
    }

    /// The path. Shares the bytes of this key.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.0.clone()
    }

    /// The directory that contains this key; `None` for the root.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        if self.is_root() { None } else { Some(self.prefix(self.last_slash())) }
    }

    /// The key `name` in this directory. A `name` with slashes or dots is joined and cleaned like a
    /// path.
    #[must_use]
    pub fn child(&self, name: &[u8]) -> Self {
        Self::parse(&[self.stem(), b"/", name].concat())
    }

    /// The directories above this key, from the root down.
    pub fn ancestors(&self) -> impl DoubleEndedIterator<Item = Self> + '_ {
        let ends = 0..self.0.len();
        ends.filter(|end| self.0[*end] == b'/' && !self.is_root()).map(|end| self.prefix(end))
    }

    /// The number of segments; 0 for the root.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.ancestors().count()
    }

    /// Whether `other` is a direct child of this directory. This directory must contain it.
    pub(super) fn is_parent_of(&self, other: &KeyRef<'_>) -> bool {
        let relative = other.0.get(self.stem().len() + 1..);
        relative.is_some_and(|relative| !relative.is_empty() && !relative.contains(&b'/'))
    }

    /// The direct child of this directory that contains `descendant`. This directory must contain
    /// it.
    pub(super) fn child_towards(&self, descendant: &Self) -> Self {
        let start = self.stem().len() + 1;
        let relative = descendant.0.get(start..).unwrap_or_default();
        match relative.iter().position(|byte| *byte == b'/') {
            Some(slash) => descendant.prefix(start + slash),
            None => descendant.clone(),
        }
    }

    /// The size of the paths of all directories above this key, in bytes.
    #[must_use]
    pub fn ancestor_bytes(&self) -> usize {
        // The directory before each slash ends there.
        self.0.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(end, _)| end).sum()
    }

    /// The ancestor whose path has this length. Shares the bytes of this key.
    pub(super) fn ancestor(&self, length: usize) -> Self {
        self.prefix(length)
    }

    /// The ancestor that consists of the first `end` bytes; the root if `end` is 0.
    fn prefix(&self, end: usize) -> Self {
        if end == 0 { Self::root() } else { Self(self.0.slice(..end)) }
    }
}

/// Whether [`Key::parse`] would not change a path.
#[must_use]
pub fn is_clean_path(path: &[u8]) -> bool {
    let is_name = |segment: &[u8]| !matches!(segment, b"" | b"." | b"..");
    path.strip_prefix(b"/")
        .is_some_and(|rest| rest.is_empty() || rest.split(|byte| *byte == b'/').all(is_name))
}

impl<'a> KeyRef<'a> {
    pub(super) fn borrowed(path: &'a [u8]) -> Self {
        Self(path)
    }
}

impl<B: Deref<Target = [u8]>> Key<B> {
    /// The path.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether this is the root, `/`.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.0.len() == 1
    }

    /// The last segment; empty for the root.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.0[self.last_slash() + 1..]
    }

    /// Whether `other` is this key or below it. `/a` does not contain `/ab`.
    #[must_use]
    pub fn contains(&self, other: &Key<impl Deref<Target = [u8]>>) -> bool {
        let stem = self.stem();
        other.0.starts_with(stem) && matches!(other.0.get(stem.len()), None | Some(b'/'))
    }

    /// Whether a segment of this key below `watched` starts with `_`. `watched` must contain this
    /// key.
    #[must_use]
    pub fn hidden_below(&self, watched: &Key<impl Deref<Target = [u8]>>) -> bool {
        let from = watched.stem().len();
        self.0.get(from..).is_some_and(|rest| rest.windows(2).any(|pair| pair == b"/_"))
    }

    /// The path, or an empty slice for the root. The path of a child is the stem, `/` and the name.
    pub(super) fn stem(&self) -> &[u8] {
        if self.is_root() { b"" } else { &self.0 }
    }

    fn last_slash(&self) -> usize {
        self.0.iter().rposition(|byte| *byte == b'/').unwrap_or(0)
    }
}

/// The smallest key that is greater than this key and all its descendants.
///
/// It ends in a zero byte, which sorts directly after `/`. No key sorts between `/a/...` and
/// `/a\0`.
#[must_use]
pub fn after_subtree<B: Deref<Target = [u8]>>(key: &Key<B>) -> Key {
    Key(Bytes::from([key.stem(), b"\0"].concat()))
}

impl<B: Deref<Target = [u8]> + Eq> Ord for Key<B> {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(self.as_bytes(), other.as_bytes()).0
    }
}

impl<B: Deref<Target = [u8]> + Eq> PartialOrd for Key<B> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<B: Deref<Target = [u8]>> fmt::Display for Key<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl<B: Deref<Target = [u8]>> fmt::Debug for Key<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:?})", Bytes::copy_from_slice(&self.0))
    }
}

/// Compares two paths, or prefixes of paths. Also returns the length of their common prefix in
/// bytes.
#[inline] // Generic searches are compiled in the crate that calls them.
pub(super) fn compare(left: &[u8], right: &[u8]) -> (Ordering, usize) {
    let common = common_prefix_len(left, right);
    let order = match (left.get(common), right.get(common)) {
        (Some(b'/'), Some(_)) => Ordering::Less,
        (Some(_), Some(b'/')) => Ordering::Greater,
        (left, right) => left.cmp(&right),
    };
    (order, common)
}

/// The first string in the order of keys that follows all strings with this prefix.
pub(super) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let next = match prefix[last] {
        b'/' => 0,
        b'.' => b'0',
        byte => byte + 1,
    };
    Some([&prefix[..last], &[next]].concat())
}

/// Abbreviates a path, or the end of one, to a number made of its first eight bytes.
///
/// Preserves the order of keys: if `a <= b`, then `abbreviate(a) <= abbreviate(b)`. `/` and missing
/// bytes become 0, and the bytes below `/` are increased by one.
pub(super) fn abbreviate(path: &[u8]) -> u64 {
    let mut bytes = [0; size_of::<u64>()];
    for (digit, byte) in bytes.iter_mut().zip(path) {
        *digit = match *byte {
            b'/' => 0,
            byte if byte < b'/' => byte + 1,
            byte => byte,
        };
    }
    u64::from_be_bytes(bytes)
}

/// The length of the common prefix, in bytes.
///
/// Every search of the tree compares keys with long common prefixes. This function therefore
/// compares blocks first, then words, then bytes. It compares nothing if both slices start at the
/// same address, such as those of a path and its ancestor.
pub(super) fn common_prefix_len(left: &[u8], right: &[u8]) -> usize {
    const BLOCK: usize = 32;
    const WORD: usize = size_of::<u64>();
    let len = left.len().min(right.len());
    if std::ptr::eq(left.as_ptr(), right.as_ptr()) {
        return len;
    }
    let mut at = 0;
    while at + BLOCK <= len && left[at..at + BLOCK] == right[at..at + BLOCK] {
        at += BLOCK;
    }
    while let (Some(a), Some(b)) = (left[at..].first_chunk::<WORD>(), right[at..].first_chunk::<WORD>()) {
        let difference = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        if difference != 0 {
            return at + difference.trailing_zeros() as usize / 8;
        }
        at += WORD;
    }
    if let (Some(a), Some(b)) = (left[..len].last_chunk::<WORD>(), right[..len].last_chunk::<WORD>()) {
        // The last word overlaps bytes that are known to be equal.
        let difference = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        return len - WORD + difference.trailing_zeros() as usize / 8;
    }
    while at < len && left[at] == right[at] {
        at += 1;
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key(path: &str) -> Key {
        Key::parse(path.as_bytes())
    }

    /// Paths made of a few different bytes, so that they often have segments in common.
    fn raw_path() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(b"//..a_b\x00\xff".to_vec()), 0..60)
    }

    #[test]
    fn parse_cleans_like_go() {
        for (raw, clean) in [
            ("", "/"),
            ("/", "/"),
            ("//", "/"),
            ("a", "/a"),
            ("/a/", "/a"),
            ("/a//b", "/a/b"),
            ("/a/./b", "/a/b"),
            ("/a/../b", "/b"),
            ("/../../b", "/b"),
            ("/a/b/..", "/a"),
            ("/a/..", "/"),
            ("/a/...", "/a/..."),
            ("/a/.b/..c", "/a/.b/..c"),
            ("/a\n b", "/a\n b"),
        ] {
            assert_eq!(key(raw).as_bytes(), clean.as_bytes(), "{raw:?}");
        }
    }

    #[test]
    fn parents_names_and_children() {
        let deep = key("/a/_b/c");
        assert_eq!(deep.parent(), Some(key("/a/_b")));
        assert_eq!(key("/a").parent(), Some(Key::root()));
        assert_eq!(Key::root().parent(), None);
        assert_eq!((deep.name(), Key::root().name()), (&b"c"[..], &b""[..]));
        assert_eq!(deep.ancestors().collect::<Vec<_>>(), [Key::root(), key("/a"), key("/a/_b")]);
        assert_eq!(Key::root().ancestors().count(), 0);
        assert_eq!((deep.depth(), Key::root().depth()), (3, 0));
        assert_eq!((deep.ancestor_bytes(), Key::root().ancestor_bytes()), ("/a".len() + "/a/_b".len(), 0));
        assert_eq!((Key::root().child(b"a"), key("/a").child(b"b")), (key("/a"), key("/a/b")));
        assert_eq!((key("/a").child(b".."), key("/a").child(b"b//c/")), (Key::root(), key("/a/b/c")));
        assert_eq!(Key::root().child_towards(&deep), key("/a"));
        assert_eq!(key("/a").child_towards(&deep), key("/a/_b"));
        assert_eq!(key("/a/_b").child_towards(&deep), deep);
    }

    #[test]
    fn contains_compares_whole_segments() {
        for (dir, other, expected) in [
            ("/", "/", true),
            ("/", "/a/b", true),
            ("/a", "/a", true),
            ("/a", "/a/b", true),
            ("/a", "/ab", false),
            ("/a/b", "/a", false),
            ("/a", "/", false),
        ] {
            assert_eq!(key(dir).contains(&key(other)), expected, "{dir} {other}");
        }
    }

    #[test]
    fn only_segments_below_the_watched_path_hide_a_key() {
        for (path, watched, expected) in [
            ("/_a", "/", true),
            ("/_a", "/_a", false),
            ("/_a/b", "/_a", false),
            ("/_a/_b", "/_a", true),
            ("/a/_b/c", "/a", true),
            ("/a/_b/c", "/a/_b", false),
            ("/a/b_c", "/", false),
        ] {
            assert_eq!(key(path).hidden_below(&key(watched)), expected, "{path} {watched}");
        }
    }

    #[test]
    fn a_directory_sorts_directly_before_its_subtree() {
        let sorted = ["/", "/a", "/a/b", "/a/b/c", "/a/b\x00", "/a\x00", "/a b", "/a.b", "/ab", "/b"];
        for pair in sorted.windows(2) {
            assert!(key(pair[0]) < key(pair[1]), "{pair:?}");
        }
    }

    proptest! {
        #[test]
        fn parse_is_idempotent_and_clean(raw in raw_path()) {
            let parsed = Key::parse(&raw);
            prop_assert_eq!(&Key::parse(parsed.as_bytes()), &parsed);
            prop_assert_eq!(Key::from_clean(Bytes::copy_from_slice(parsed.as_bytes())), Some(parsed.clone()));
            let same = parsed.as_bytes() == raw;
            prop_assert_eq!(Key::from_clean(Bytes::from(raw)).is_some(), same);
        }

        #[test]
        fn keys_sort_by_bytes_after_the_slash(a in raw_path(), b in raw_path(), common in raw_path()) {
            let mapped = |key: &Key| key.as_bytes().iter().map(|b| if *b == b'/' { 0 } else { u16::from(*b) + 1 })
                .collect::<Vec<_>>();
            let a = Key::parse(&[&common[..], &a].concat());
            let b = Key::parse(&[&common[..], &b].concat());
            prop_assert_eq!(a.cmp(&b), mapped(&a).cmp(&mapped(&b)));
            prop_assert_eq!(a.cmp(&b) == Ordering::Equal, a == b);
        }

        #[test]
        fn abbreviations_preserve_the_order(a in raw_path(), b in raw_path(), common in raw_path()) {
            let a = Key::parse(&[&common[..], &a].concat());
            let b = Key::parse(&[&common[..], &b].concat());
            let (order, common) = compare(a.as_bytes(), b.as_bytes());
            for skip in 0..=common {
                let number = |key: &Key| abbreviate(&key.as_bytes()[skip..]);
                prop_assert!(number(&a) == number(&b) || number(&a).cmp(&number(&b)) == order);
            }
        }

        #[test]
        fn a_subtree_is_a_contiguous_range(dir in raw_path(), other in raw_path()) {
            let (dir, other) = (Key::parse(&dir), Key::parse(&other));
            let within = dir <= other && (dir.is_root() || other < after_subtree(&dir));
            prop_assert_eq!(within, dir.contains(&other));
            let above = other.ancestors().any(|ancestor| ancestor == dir) || other == dir;
            prop_assert_eq!(above, dir.contains(&other));
        }
    }
}
