//! A position in the raft log.

use raft::eraftpb::Entry;

/// The index of an entry and its term.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct LogPosition {
    /// The index; 0 is before the first entry.
    pub index: u64,
    /// The term of the entry.
    pub term: u64,
}

impl LogPosition {
    /// The position at which all founding members start, as if they had applied an entry that
    /// created the cluster.
    pub const FOUNDING: Self = Self { index: 1, term: 1 };

    /// The position of an entry.
    #[must_use]
    pub fn of(entry: &Entry) -> Self {
        Self { index: entry.index, term: entry.term }
    }
}

impl std::fmt::Display for LogPosition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} (term {})", self.index, self.term)
    }
}
