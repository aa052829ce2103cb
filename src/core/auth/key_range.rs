//! Ranges of keys, and the patterns that mean the same.

/// The keys from `start` up to `end`, in byte order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// The first key. It is never empty.
    pub start: Vec<u8>,
    /// The first key after the range; `None` if there is none.
    pub end: Option<Vec<u8>>,
}

/// The lowest key. As the end of a range in the v3 API, it means that there is no end.
const NUL: &[u8] = b"\0";

impl KeyRange {
    /// A range in the notation of the v3 API. Without `range_end`, it is a single key.
    #[must_use]
    pub fn new(key: &[u8], range_end: &[u8]) -> Self {
        let start = key.max(NUL);
        let end = match range_end {
            [] => Some([start, NUL].concat()),
            NUL => None,
            end => Some(end.to_vec()),
        };
        Self { start: start.to_vec(), end }
    }

    /// All keys that begin with these bytes.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> Self {
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let end = last.map(|at| [&prefix[..at], &[prefix[at] + 1]].concat());
        Self { start: prefix.max(NUL).to_vec(), end }
    }

    /// The keys of a pattern. The empty pattern has none.
    pub(super) fn of_pattern(pattern: &str) -> Option<Self> {
        match pattern.strip_suffix('*') {
            Some(prefix) => Some(Self::prefix(prefix.as_bytes())),
            None => (!pattern.is_empty()).then(|| Self::new(pattern.as_bytes(), b"")),
        }
    }

    /// Whether a pattern has exactly these keys. A role can have thousands, so most must be rejected quickly.
    pub(super) fn is_of_pattern(&self, pattern: &str) -> bool {
        let start = pattern.strip_suffix('*').unwrap_or(pattern).as_bytes();
        (start.is_empty() || start == self.start) && Self::of_pattern(pattern).as_ref() == Some(self)
    }

    /// The pattern with exactly these keys, if there is one.
    pub(super) fn to_pattern(&self) -> Option<String> {
        let start = str::from_utf8(&self.start).ok()?;
        let candidates = ["*".to_owned(), start.to_owned(), format!("{start}*")];
        candidates.into_iter().find(|pattern| self.is_of_pattern(pattern))
    }

    /// The end in the notation of the v3 API.
    #[must_use]
    pub fn range_end(&self) -> &[u8] {
        match &self.end {
            None => NUL,
            Some(end) if end.strip_suffix(NUL) == Some(&self.start) => b"",
            Some(end) => end,
        }
    }

    /// Whether the range has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.contains(&self.start)
    }

    /// Whether a key is in this range.
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Bytes with which all keys of the range begin.
    pub(super) fn common_prefix(&self) -> &[u8] {
        let end = self.end.as_deref().unwrap_or_default();
        &self.start[..self.start.iter().zip(end).take_while(|(one, other)| one == other).count()]
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        let reaches = |end: &Vec<u8>| other.end.as_ref().is_some_and(|other| other <= end);
        self.contains(&other.start) && self.end.as_ref().is_none_or(reaches)
    }

    /// Sorts ranges, and joins those that overlap or touch.
    pub(super) fn merged(mut ranges: Vec<Self>) -> Vec<Self> {
        ranges.sort_unstable();
        ranges.dedup_by(|next, last| {
            let touches = last.end.as_ref().is_none_or(|end| next.start <= *end);
            if touches {
                last.end = last.end.take().zip(next.end.take()).map(|(one, other)| one.max(other));
            }
            touches
        });
        ranges
    }
}
