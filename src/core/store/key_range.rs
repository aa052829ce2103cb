//! Ranges of keys in byte order, and which nodes a v3 client sees in them.

use super::key::common_prefix_len;
use super::node::Node;
use bytes::Bytes;

/// The keys from a first one up to an exclusive end. The default contains all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    start: Bytes,
    end: Option<Bytes>,
    /// All keys of the range begin with this many bytes of `start`.
    prefix_len: usize,
}

impl KeyRange {
    /// The range of a request. An empty `range_end` means `key` alone, and one zero byte means no end.
    #[must_use]
    pub fn new(key: Bytes, range_end: Bytes) -> Self {
        match range_end[..] {
            [] => Self::single(key),
            [0] => Self::between(key, None),
            _ => Self::between(key, Some(range_end)),
        }
    }

    /// One key.
    #[must_use]
    pub fn single(key: Bytes) -> Self {
        Self { end: Some([&key[..], b"\0"].concat().into()), prefix_len: key.len(), start: key }
    }

    /// All keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: Bytes) -> Self {
        let last = prefix.iter().rposition(|byte| *byte != u8::MAX);
        let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat().into());
        Self::between(prefix, end)
    }

    /// All keys.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    fn between(start: Bytes, end: Option<Bytes>) -> Self {
        let prefix_len = end.as_ref().map_or(0, |end| {
            let common = common_prefix_len(&start, end);
            match (&start[common..], &end[common..]) {
                ([byte, rest @ ..], [next]) if byte.checked_add(1) == Some(*next) => {
                    common + 1 + rest.iter().take_while(|byte| **byte == u8::MAX).count()
                }
                _ => common,
            }
        });
        Self { start, end, prefix_len }
    }

    /// The first key.
    #[must_use]
    pub fn start(&self) -> &Bytes {
        &self.start
    }

    /// The first key after the range; `None` if it has no end.
    #[must_use]
    pub fn end(&self) -> Option<&Bytes> {
        self.end.as_ref()
    }

    /// The second argument of [`Self::new`] for this range.
    #[must_use]
    pub fn range_end(&self) -> Bytes {
        match &self.end {
            Some(_) if self.is_single() => Bytes::new(),
            Some(end) => end.clone(),
            None => Bytes::from_static(b"\0"),
        }
    }

    /// Whether a key is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start[..] <= *key && self.ends_after(key)
    }

    /// Whether no key can be in the range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.ends_after(&self.start)
    }

    /// Whether exactly one key can be in the range.
    #[must_use]
    pub fn is_single(&self) -> bool {
        self.prefix_len == self.start.len()
            && self
                .end
                .as_ref()
                .is_some_and(|end| end.get(self.prefix_len..) == Some(&[0]) && end.starts_with(&self.start))
    }

    pub(super) fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| *key < end[..])
    }

    /// The bytes with which all keys of the range begin.
    pub(super) fn common_prefix(&self) -> &[u8] {
        &self.start[..self.prefix_len]
    }

    /// Whether a request for this range includes a node. This is the only rule of visibility: reads,
    /// counts, comparisons, deletes and watches all follow it.
    ///
    /// A hidden key is included only if the request names the hidden part of its path. So a client
    /// cannot find the name by counting smaller and smaller ranges.
    #[must_use]
    pub fn shows(&self, node: &Node) -> bool {
        node.is_pair() && self.contains(node.key()) && node.secret_len() <= self.prefix_len
    }

    pub(super) fn may_show_hidden(&self) -> bool {
        self.common_prefix().windows(2).any(|pair| pair == b"/_")
    }
}
