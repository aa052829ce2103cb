//! Lets all members apply a slow entry at the same time.
//!
//! Messages leave a member only after its flush. If the leader applied a slow entry in the flush that commits it, the
//! followers would begin when the leader has finished, and all other writes would wait twice. So the leader sends the
//! commit index, and applies the entry in its next flush. Raft allows any delay before an entry is applied.

use crate::proto::command::request::Body;
use crate::proto::command::txn_op::Op;
use crate::proto::command::write_v3::Command;
use crate::proto::command::{Entry, KeyRange, Txn, WriteV3};
use crate::store::Store;
use std::collections::VecDeque;
use std::time::Duration;

/// Only ends the present flush, during which the time stands still.
const DELAY: Duration = Duration::from_micros(1);

/// A lease with fewer keys is revoked within a few milliseconds.
const MANY_KEYS: usize = 1000;

/// The entries of this leader that may be slow, and are not applied yet.
#[derive(Debug, Default)]
pub(super) struct SlowEntries {
    indexes: VecDeque<u64>,
    delayed_until: Option<Duration>,
}

impl SlowEntries {
    pub(super) fn push(&mut self, index: u64) {
        self.indexes.push_back(index);
    }

    pub(super) fn wake_at(&self) -> Option<Duration> {
        self.delayed_until
    }

    /// Whether the next committed entry must wait for a later flush.
    pub(super) fn delays(&mut self, index: u64, now: Duration) -> bool {
        if self.indexes.front() == Some(&index) {
            self.indexes.pop_front();
            self.delayed_until = Some(now + DELAY);
        }
        self.delayed_until.take_if(|until| *until <= now);
        self.delayed_until.is_some()
    }
}

/// Whether an entry may visit many keys. Ranges are not counted, because that can be slow too.
pub(super) fn may_be_slow(entry: &Entry, store: &Store) -> bool {
    entry.batches.iter().flat_map(|batch| &batch.requests).any(|request| match &request.body {
        Some(Body::WriteV3(WriteV3 { command: Some(Command::Txn(txn)), .. })) => visits_ranges(txn),
        Some(Body::WriteV3(WriteV3 { command: Some(Command::Revoke(id)), .. })) => {
            store.lease_key_count(*id) >= MANY_KEYS
        }
        _ => false,
    })
}

/// [`visits_ranges`](crate::store::v3::Command::visits_ranges) for the form in the log, which saves decoding each write.
fn visits_ranges(txn: &Txn) -> bool {
    let is_range = |keys: &KeyRange| !keys.end.is_empty();
    let may_show_hidden = |keys: &KeyRange| is_range(keys) && keys.start.windows(2).any(|pair| pair == b"/_");
    txn.compare.iter().any(|compare| compare.keys.as_ref().is_some_and(is_range))
        || txn.success.iter().chain(&txn.failure).any(|op| match &op.op {
            Some(Op::Range(range)) => range.keys.as_ref().is_some_and(may_show_hidden),
            Some(Op::Delete(keys)) => is_range(keys),
            Some(Op::Txn(nested)) => visits_ranges(nested),
            Some(Op::Put(_)) | None => false,
        })
}
