//! Estimates the response to a write before the write is proposed. A refusal afterwards would lose the deleted values.
//!
//! The estimate covers each branch that writes, because the comparisons may have another result when the write is
//! applied. A branch that only reads needs none, because it can still be refused afterwards.

use super::render::{PAIR_BYTES, node_bytes};
use crate::frontend::v3::call::{Call, IsAllowed};
use crate::frontend::v3::error::{self, Result};
use crate::frontend::v3::responder::{Responder, memory_bytes};
use crate::member::Consistency;
use crate::member::long_work::Work;
use crate::proto::v3::etcdserverpb as pb;
use crate::store::Store;
use crate::store::v3::{Cancellation, KeyRange, Op, OpResult, Range, Txn};
use bytes::Bytes;
use pb::request_op::Request;
use std::sync::Arc;

/// The keys that one branch of a write returns. It includes both branches of each nested transaction.
#[derive(Default)]
pub(super) struct Returned {
    /// Each with its `keys_only`.
    ranges: Vec<(Range, bool)>,
    /// The keys of puts and deletes with `prev_kv`.
    previous: Vec<KeyRange>,
    /// The keys that the branch puts, with their sizes in a response. Its ranges may return them.
    puts: Vec<(Bytes, usize)>,
}

impl Returned {
    pub(super) fn of_delete(keys: KeyRange) -> Self {
        Self { previous: vec![keys], ..Self::default() }
    }

    /// One value for each branch that writes, and returns keys.
    pub(super) fn of_txn(request: &pb::TxnRequest, txn: &Txn) -> Vec<Self> {
        let branches = [(&request.success, &txn.success), (&request.failure, &txn.failure)];
        let branches = branches.into_iter().filter(|(requests, ops)| writes(ops) && returns_keys(requests));
        let collect = |(requests, ops): (&Vec<_>, &Vec<_>)| {
            let mut returned = Self::default();
            returned.add(requests, ops);
            returned
        };
        branches.map(collect).collect()
    }

    fn add(&mut self, requests: &[pb::RequestOp], ops: &[Op]) {
        for pair in requests.iter().filter_map(|op| op.request.as_ref()).zip(ops) {
            match pair {
                (Request::RequestRange(request), Op::Range(range)) if !range.count_only => {
                    self.ranges.push((range.clone(), request.keys_only));
                }
                (Request::RequestPut(request), Op::Put(put)) => {
                    self.previous.extend(request.prev_kv.then(|| KeyRange::single(put.key.clone())));
                    self.puts.push((put.key.clone(), PAIR_BYTES + put.key.len() + put.value.len()));
                }
                (Request::RequestDeleteRange(request), Op::Delete(keys)) if request.prev_kv => {
                    self.previous.push(keys.clone());
                }
                (Request::RequestTxn(request), Op::Txn(txn)) => {
                    self.add(&request.success, &txn.success);
                    self.add(&request.failure, &txn.failure);
                }
                _ => {}
            }
        }
    }

    /// The number of keys that the response can have, whatever the store contains.
    fn keys_max(&self) -> usize {
        let count = |keys: &KeyRange, limit: i64| match usize::try_from(limit) {
            _ if keys.is_single() => 1,
            Ok(limit @ 1..) => limit,
            _ => usize::MAX,
        };
        let ranges = self.ranges.iter().map(|(range, _)| count(&range.keys, range.limit));
        ranges.chain(self.previous.iter().map(|keys| count(keys, 0))).fold(0, usize::saturating_add)
    }

    /// The size of the response in this state, in bytes. It stops counting above `bytes_max`.
    fn bytes(&self, store: &Store, bytes_max: usize, stop: &Cancellation) -> Result<usize> {
        let mut bytes = self.own_puts_bytes();
        for node in self.previous.iter().flat_map(|keys| store.pairs(keys)) {
            bytes += node_bytes(node, false);
            if bytes > bytes_max {
                return Ok(bytes);
            }
        }

        // A revision that cannot be read fails the write only if its nested branch runs.
        let readable = store.oldest_revision().max(store.compacted())..=store.revision();
        let ranges = self.ranges.iter().map(|(range, _)| {
            let revision = if readable.contains(&range.revision) { range.revision } else { 0 };
            Op::Range(Range { revision, ..range.clone() })
        });
        let reads = Txn { success: ranges.collect(), ..Txn::default() };
        let results = store.read_txn_until(&reads, stop).map_err(error::of_store)?.results;
        for (result, (_, keys_only)) in results.iter().zip(&self.ranges) {
            if let OpResult::Range(range) = result {
                bytes += range.pairs.iter().map(|node| node_bytes(node, *keys_only)).sum::<usize>();
            }
        }
        Ok(bytes)
    }

    /// The size of the branch's own puts, once for each range that contains them.
    fn own_puts_bytes(&self) -> usize {
        let mut puts = self.puts.clone();
        puts.sort_unstable();
        let mut sums = vec![0];
        for (_, bytes) in &puts {
            sums.push(sums[sums.len() - 1] + bytes);
        }
        let within = |keys: &KeyRange| {
            let first = puts.partition_point(|(key, _)| key < keys.start());
            sums[first + puts[first..].partition_point(|(key, _)| keys.contains(key))] - sums[first]
        };
        self.ranges.iter().map(|(range, _)| within(&range.keys)).sum()
    }
}

/// Whether a branch may change a key.
pub(super) fn writes(ops: &[Op]) -> bool {
    ops.iter().any(|op| match op {
        Op::Range(_) => false,
        Op::Put(_) | Op::Delete(_) => true,
        Op::Txn(nested) => !nested.is_read_only(),
    })
}

fn returns_keys(requests: &[pb::RequestOp]) -> bool {
    requests.iter().filter_map(|op| op.request.as_ref()).any(|request| match request {
        Request::RequestRange(_) | Request::RequestTxn(_) => true,
        Request::RequestPut(request) => request.prev_kv,
        Request::RequestDeleteRange(request) => request.prev_kv,
    })
}

/// Refuses a write whose response would be too large. Otherwise, waits for the memory of that response.
///
/// A write that returns only a few keys, such as that of a lock, does not pay for a read.
pub(super) async fn prepare<'a>(
    call: &'a Call,
    branches: Vec<Returned>,
    is_allowed: IsAllowed<'_>,
) -> Result<Responder<'a>> {
    let (mut responder, bytes_max) = (Responder::for_result(call), call.response_bytes_max());
    let keys_max = bytes_max / (PAIR_BYTES + call.app.config.limits.max_body_bytes);
    if branches.iter().all(|branch| branch.keys_max() <= keys_max) {
        return Ok(responder);
    }
    let branches = Arc::new(branches);
    Box::pin(async {
        loop {
            let (view, _) = call.read(Consistency::Linearizable, is_allowed).await?;
            let branches = Arc::clone(&branches);
            let estimate = move |stop: &Cancellation| {
                let mut sizes = branches.iter().map(|branch| branch.bytes(&view.store, bytes_max, stop));
                sizes.try_fold(0, |largest: usize, bytes| Ok(largest.max(bytes?)))
            };
            let bytes = call.compute(Work::Long, estimate).await?;
            if bytes > bytes_max {
                return Err(error::response_too_large(bytes_max));
            }
            // After a wait, the keys may have changed.
            if responder.reserve(memory_bytes(call, bytes)).await {
                return Ok(());
            }
        }
    })
    .await?;
    Ok(responder)
}
