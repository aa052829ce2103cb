//! Converts the results of the store to responses.

use crate::frontend::v3::error::{self, Result};
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::mvccpb::{self, KeyValue, event::EventType};
use crate::store::Node;
use crate::store::v3::{Event, Fields, OpResult, RangeResult, TxnResult};
use bytes::Bytes;
use pb::request_op::Request;
use pb::response_op::Response;
use tonic::Status;

pub(super) use crate::member::long_work::SMALL_RESPONSE_BYTES;

/// Upper bound of the numbers and tags of an encoded pair, in bytes.
pub(super) const PAIR_BYTES: usize = 64;

pub(super) fn pair(node: &Node) -> KeyValue {
    let Fields { create_revision, mod_revision, version, lease, .. } = node.fields();
    let (key, value) = node.to_key_and_value();
    KeyValue { key, create_revision, mod_revision, version, value, lease }
}

pub(super) fn node_bytes(node: &Node, keys_only: bool) -> usize {
    PAIR_BYTES + node.key().len() + if keys_only { 0 } else { node.value_len() }
}

pub(crate) fn listed_pair(node: &Node, keys_only: bool) -> KeyValue {
    if keys_only { KeyValue { value: Bytes::new(), ..pair(node) } } else { pair(node) }
}

pub(super) fn event(event: &Event<'_>, prev_kv: bool) -> mvccpb::Event {
    let (kind, kv) = if let Some(node) = event.after {
        (EventType::Put, pair(node))
    } else {
        let key = event.node().to_key().to_bytes();
        (EventType::Delete, KeyValue { key, mod_revision: event.revision, ..KeyValue::default() })
    };
    let prev_kv = event.before.filter(|_| prev_kv).map(pair);
    mvccpb::Event { r#type: kind.into(), kv: Some(kv), prev_kv }
}

/// Whether a result has so few keys that it can be rendered without delaying other clients.
pub(super) fn is_small(result: &TxnResult) -> bool {
    fn pairs(result: &TxnResult) -> usize {
        let count = |result: &OpResult| match result {
            OpResult::Range(range) => range.pairs.len(),
            OpResult::Put { .. } => 1,
            OpResult::Delete { deleted, .. } => deleted.len(),
            OpResult::Txn(nested) => pairs(nested),
        };
        result.results.iter().map(count).sum()
    }
    pairs(result) <= 16
}

/// Renders one response, and fails if it becomes too large. Its headers have only a revision, as
/// those inside a transaction do.
pub(super) struct Renderer {
    bytes: usize,
    bytes_max: usize,
}

impl Renderer {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes: 0, bytes_max }
    }

    pub(super) fn pairs(&mut self, nodes: &[Node], keys_only: bool) -> Result<Vec<KeyValue>> {
        self.bytes += nodes.iter().map(|node| node_bytes(node, keys_only)).sum::<usize>();
        if self.bytes > self.bytes_max {
            return Err(error::response_too_large(self.bytes_max));
        }
        Ok(nodes.iter().map(|node| listed_pair(node, keys_only)).collect())
    }

    pub(super) fn range(&mut self, result: &RangeResult, keys_only: bool) -> Result<pb::RangeResponse> {
        let kvs = self.pairs(&result.pairs, keys_only)?;
        Ok(pb::RangeResponse {
            header: Some(header(result.revision)),
            kvs,
            more: result.more,
            count: result.count,
        })
    }

    pub(super) fn txn(&mut self, request: &pb::TxnRequest, result: &TxnResult) -> Result<pb::TxnResponse> {
        let branch = if result.succeeded { &request.success } else { &request.failure };
        let requests = branch.iter().filter_map(|op| op.request.as_ref());
        let render = |(request, result)| Ok(pb::ResponseOp { response: Some(self.op(request, result)?) });
        let responses = requests.zip(&result.results).map(render).collect::<Result<_>>()?;
        Ok(pb::TxnResponse { header: Some(header(0)), succeeded: result.succeeded, responses })
    }

    fn op(&mut self, request: &Request, result: &OpResult) -> Result<Response> {
        Ok(match (request, result) {
            (Request::RequestRange(request), OpResult::Range(result)) => {
                Response::ResponseRange(self.range(result, request.keys_only)?)
            }
            (Request::RequestPut(request), OpResult::Put { revision, previous }) => {
                let previous = if request.prev_kv { previous.as_slice() } else { &[] };
                let prev_kv = self.pairs(previous, false)?.pop();
                Response::ResponsePut(pb::PutResponse { header: Some(header(*revision)), prev_kv })
            }
            (Request::RequestDeleteRange(request), OpResult::Delete { revision, deleted }) => {
                Response::ResponseDeleteRange(pb::DeleteRangeResponse {
                    header: Some(header(*revision)),
                    deleted: deleted.len().try_into().unwrap_or(i64::MAX),
                    prev_kvs: self.pairs(if request.prev_kv { deleted.pairs() } else { &[] }, false)?,
                })
            }
            (Request::RequestTxn(request), OpResult::Txn(result)) => {
                Response::ResponseTxn(self.txn(request, result)?)
            }
            _ => return Err(mismatch()),
        })
    }
}

pub(super) fn mismatch() -> Status {
    Status::internal("the result does not belong to the request")
}

fn header(revision: i64) -> pb::ResponseHeader {
    pb::ResponseHeader { revision, ..pb::ResponseHeader::default() }
}
