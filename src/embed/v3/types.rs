//! Keys, results and events as a Rust program sees them.

use crate::proto::v3::{etcdserverpb as pb, mvccpb};
use bytes::Bytes;
use std::time::Duration;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyValue {
    /// The key. It is never empty.
    pub key: Bytes,
    /// The value; empty with [`Range::keys_only`](super::request::Range::keys_only).
    pub value: Bytes,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The revision of the last change.
    pub mod_revision: i64,
    /// The number of writes since the key was created, including the first.
    pub version: i64,
    /// The lease with which the key ends.
    pub lease: Option<LeaseId>,
}

/// The number of a lease. All clients of the cluster can use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

/// A new lease. Created by [`Client::grant`](super::Client::grant).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// Its number.
    pub id: LeaseId,
    /// How long it lasts after each renewal. This can be more than the program has asked for.
    pub ttl: Duration,
}

/// The keys of a range at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RangeResult {
    /// The keys, in the order of their bytes unless the range was [sorted](super::request::Range::sort).
    pub kvs: Vec<KeyValue>,
    /// The number of keys in the range, including those beyond the limit.
    pub count: u64,
    /// Whether the limit has left out keys.
    pub more: bool,
    /// The revision that was read. [`WatchRequest::after`](super::request::WatchRequest::after) returns all
    /// later changes.
    pub revision: i64,
}

/// The result of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PutResult {
    /// The new `mod_revision` of the key.
    pub revision: i64,
    /// The key as it was before, if it existed. Needs
    /// [`Put::with_previous`](super::request::Put::with_previous).
    pub previous: Option<KeyValue>,
}

/// The result of a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeleteResult {
    /// The revision of the cluster afterwards.
    pub revision: i64,
    /// The number of deleted keys.
    pub deleted: u64,
    /// The deleted keys. Needs [`Delete::with_previous`](super::request::Delete::with_previous).
    pub previous: Vec<KeyValue>,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnResult {
    /// The revision of the cluster afterwards.
    pub revision: i64,
    /// Whether all comparisons were true.
    pub succeeded: bool,
    /// One result for each operation of the branch that was taken.
    pub results: Vec<OpResult>,
}

/// The result of an operation in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpResult {
    /// The result of a range.
    Range(RangeResult),
    /// The result of a put.
    Put(PutResult),
    /// The result of a delete.
    Delete(DeleteResult),
    /// The result of a nested transaction.
    Txn(TxnResult),
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The kind of change.
    pub kind: EventKind,
    /// The key after the change. Its `mod_revision` is the revision of the event. After a removal, the
    /// other numbers are 0, and the value is empty.
    pub kv: KeyValue,
    /// The key before the change, if it existed. Needs
    /// [`WatchRequest::with_previous`](super::request::WatchRequest::with_previous).
    pub previous: Option<KeyValue>,
}

/// The kind of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The key was created or written.
    Put,
    /// The key was deleted, or has expired.
    Delete,
}

impl Event {
    /// Whether the key was deleted or has expired.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        self.kind == EventKind::Delete
    }

    pub(super) fn new(event: mvccpb::Event) -> Self {
        let is_removal = event.r#type == i32::from(mvccpb::event::EventType::Delete);
        Self {
            kind: if is_removal { EventKind::Delete } else { EventKind::Put },
            kv: KeyValue::new(event.kv.unwrap_or_default()),
            previous: event.prev_kv.map(KeyValue::new),
        }
    }
}

impl KeyValue {
    fn new(kv: mvccpb::KeyValue) -> Self {
        let mvccpb::KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        Self {
            key,
            value,
            create_revision,
            mod_revision,
            version,
            lease: (lease != 0).then_some(LeaseId(lease)),
        }
    }
}

impl RangeResult {
    pub(super) fn new(requested_revision: i64, response: pb::RangeResponse) -> Self {
        Self {
            // The header has the newest revision, also if an older one was read.
            revision: if requested_revision > 0 { requested_revision } else { revision(response.header) },
            kvs: response.kvs.into_iter().map(KeyValue::new).collect(),
            count: response.count.try_into().unwrap_or(0),
            more: response.more,
        }
    }
}

impl PutResult {
    pub(super) fn new(response: pb::PutResponse) -> Self {
        Self { revision: revision(response.header), previous: response.prev_kv.map(KeyValue::new) }
    }
}

impl DeleteResult {
    pub(super) fn new(response: pb::DeleteRangeResponse) -> Self {
        Self {
            revision: revision(response.header),
            deleted: response.deleted.try_into().unwrap_or(0),
            previous: response.prev_kvs.into_iter().map(KeyValue::new).collect(),
        }
    }
}

impl TxnResult {
    /// `revision` is that of the outermost transaction, because nested ones have none.
    pub(super) fn new(request: &pb::TxnRequest, response: pb::TxnResponse, revision: i64) -> Self {
        use pb::request_op::Request;
        use pb::response_op::Response;
        let ops = if response.succeeded { &request.success } else { &request.failure };
        let results = ops.iter().zip(response.responses).filter_map(|(op, result)| {
            Some(match (op.request.as_ref()?, result.response?) {
                (Request::RequestRange(range), Response::ResponseRange(response)) => {
                    OpResult::Range(RangeResult::new(range.revision, response))
                }
                (_, Response::ResponsePut(response)) => OpResult::Put(PutResult::new(response)),
                (_, Response::ResponseDeleteRange(response)) => OpResult::Delete(DeleteResult::new(response)),
                (Request::RequestTxn(txn), Response::ResponseTxn(response)) => {
                    OpResult::Txn(Self::new(txn, response, revision))
                }
                _ => return None,
            })
        });
        Self { revision, succeeded: response.succeeded, results: results.collect() }
    }
}

pub(super) fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
