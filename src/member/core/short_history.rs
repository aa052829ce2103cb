//! Warns if this member drops revisions that a client wants to keep.

use crate::limits::LogLimit;
use crate::store::Store;

/// A client that compacts, such as Kubernetes, expects to find all later revisions.
pub(crate) struct ShortHistory {
    compacted: i64,
    limit: LogLimit,
}

impl ShortHistory {
    pub(crate) fn new(store: &Store) -> Self {
        Self { compacted: store.compacted(), limit: LogLimit::new(1) }
    }

    /// Called with each tick.
    pub(crate) fn check(&mut self, store: &Store) {
        let (compacted, oldest) = (store.compacted(), store.oldest_revision());
        let is_new = std::mem::replace(&mut self.compacted, compacted) != compacted;
        if is_new
            && (1..oldest).contains(&compacted)
            && store.revisions().counters().used
            && self.limit.allows()
        {
            tracing::warn!(
                compacted,
                oldest,
                "this member has dropped revisions after the compacted one, so reads and watches of them fail: increase -v3-history-bytes"
            );
        }
    }
}
