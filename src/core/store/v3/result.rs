//! The results of v3 requests.

use super::cancellation::Cancellation;
use super::command::{Error, Range};
use crate::store::node::Node;
use crate::store::removed::Removed;
use crate::store::state_machine::Store;
use std::sync::Arc;

/// The keys that a delete has removed.
pub type Deleted = Arc<Removed>;

/// The result of a read.
#[derive(Clone, Debug, Default)]
pub struct RangeResult {
    /// The revision of the store, not the one that was read.
    pub revision: i64,
    /// The keys, in the requested order.
    pub pairs: Vec<Node>,
    /// Whether the limit has cut off keys.
    pub more: bool,
    /// The number of keys in the range, regardless of limit and filters.
    pub count: i64,
}

/// The result of one operation. Its revision is the new one from the first change on.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum OpResult {
    Range(RangeResult),
    Put { revision: i64, previous: Option<Node> },
    Delete { revision: i64, deleted: Deleted },
    Txn(TxnResult),
}

/// The result of a transaction.
#[derive(Clone, Debug, Default)]
pub struct TxnResult {
    /// Whether all comparisons were true.
    pub succeeded: bool,
    /// One result for each operation of the branch that ran.
    pub results: Vec<OpResult>,
}

impl TxnResult {
    fn collect_ranges<'a>(&'a mut self, ranges: &mut Vec<&'a mut RangeResult>) {
        for result in &mut self.results {
            match result {
                OpResult::Range(range) => ranges.push(range),
                OpResult::Txn(txn) => txn.collect_ranges(ranges),
                OpResult::Put { .. } | OpResult::Delete { .. } => {}
            }
        }
    }
}

/// A read in a transaction that may take long. Only the member of the client executes it.
#[derive(Clone, Debug)]
pub(super) struct DeferredRange {
    /// How many ranges of the transaction ran before it.
    pub position: usize,
    pub range: Range,
    /// The keys at that point of the transaction.
    pub store: Store,
}

/// The result of a command.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// The revision directly after the command.
    pub revision: i64,
    /// Empty unless the command is a transaction.
    pub txn: TxnResult,
    /// The time to live of a lease that was granted or renewed, in seconds.
    pub ttl: i64,
    pub(super) deferred: Vec<DeferredRange>,
}

impl Applied {
    /// The result of a keep-alive.
    pub(crate) fn renewal(revision: i64, ttl: i64) -> Self {
        Self { revision, ttl, ..Self::default() }
    }

    /// Whether [`Self::complete`] has nothing to do.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.deferred.is_empty()
    }

    /// Executes the reads of the transaction that may take long.
    ///
    /// # Errors
    /// `history` lacks a revision of [`Write::readable`](super::Write::readable).
    pub fn complete(&mut self, history: Option<&Store>) -> Result<(), Error> {
        self.complete_until(history, &Cancellation::default())
    }

    /// Like [`Self::complete`], but another thread can stop it.
    pub fn complete_until(&mut self, history: Option<&Store>, stop: &Cancellation) -> Result<(), Error> {
        let mut results = Vec::new();
        self.txn.collect_ranges(&mut results);
        for DeferredRange { position, range, store } in self.deferred.drain(..) {
            let store = if range.revision > 0 { history.ok_or(Error::Compacted)? } else { &store };
            let found = store.range_until(&range, stop)?;
            *results[position] = RangeResult { revision: results[position].revision, ..found };
        }
        Ok(())
    }
}
