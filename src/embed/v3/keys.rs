//! Ranges of keys.

use bytes::Bytes;

/// As the start of a range, the first key. As its end, no limit.
const ZERO: Bytes = Bytes::from_static(b"\0");

/// One key, or a range of keys in the order of their bytes.
///
/// Text and bytes convert into a single key, so `v3.delete("/a")` deletes only `/a`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    pub(crate) key: Bytes,
    /// Empty for a single key.
    pub(crate) range_end: Bytes,
}

impl Keys {
    /// All keys.
    #[must_use]
    pub fn all() -> Self {
        Self::starting_at("")
    }

    /// The keys that begin with these bytes. The prefix `/a` also covers `/ab`, and `/a/` does not.
    #[must_use]
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let prefix = prefix.as_ref();
        let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
            return Self::starting_at(prefix);
        };
        Self::between(prefix, [&prefix[..last], &[prefix[last] + 1]].concat())
    }

    /// The keys from `start` up to, but without, `end`. There are none unless `end` is greater.
    #[must_use]
    pub fn between(start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Self {
        let Self { key, .. } = Self::starting_at(start);
        if end.as_ref() > &key[..] {
            return Self { key, range_end: Bytes::copy_from_slice(end.as_ref()) };
        }
        // The ends "" and "\0" would have other meanings.
        let key = key.max(Bytes::from_static(b"\x01"));
        Self { range_end: key.clone(), key }
    }

    /// This key and all greater ones.
    #[must_use]
    pub fn starting_at(start: impl AsRef<[u8]>) -> Self {
        Self { key: Bytes::copy_from_slice(start.as_ref()).max(ZERO), range_end: ZERO }
    }
}

impl<T: AsRef<[u8]>> From<T> for Keys {
    fn from(key: T) -> Self {
        Self { key: Bytes::copy_from_slice(key.as_ref()), range_end: Bytes::new() }
    }
}
