//! The service KV: ranges, puts, deletes, transactions and compaction.

use super::expected_response::{self, Returned};
use super::render::{self, Renderer, SMALL_RESPONSE_BYTES};
use crate::auth::Access;
use crate::frontend::shared::access::Permit;
use crate::frontend::shared::views::Abort;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result, after_write};
use crate::frontend::v3::messages::{Encoded, Messages};
use crate::frontend::v3::responder::{Responder, respond};
use crate::frontend::v3::validate;
use crate::member::long_work::Work;
use crate::member::{Consistency, View};
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::mvccpb::KeyValue;
use crate::store::Node;
use crate::store::v3::{Command, Op, OpResult, Range, RangeResult, Txn};
use futures_util::{StreamExt as _, stream};
use pb::request_op::Request;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tonic::Code;

/// Memory for an operation of a transaction that is served: in the request, the command and its copy.
const OP_BYTES: usize = size_of::<pb::RequestOp>() + 2 * size_of::<Op>();
/// The memory of a transaction with more operations is counted.
pub(crate) const SMALL_TXN_OPS: usize = 16;

pub(crate) async fn range(call: Call, request: pb::RangeRequest) -> Result<Encoded> {
    let (mut responder, keys_only) = (Responder::new(&call), request.keys_only);
    call.count_key(&request.key);
    loop {
        let (view, range) = begin_range(&call, &request).await?;
        let attempt = responder.attempt(range.is_cheap(), move |call, stop| {
            let result = view.store.range_until(&range, stop).map_err(error::of_store)?;
            drop(view);
            let response = Renderer::new(call.response_bytes_max()).range(&result, keys_only)?;
            Ok(pb::RangeResponse { header: call.header(result.revision), ..response })
        });
        if let Some(response) = attempt.await? {
            return Ok(response);
        }
    }
}

pub(crate) async fn range_stream(call: Call, request: pb::RangeRequest) -> Result<Messages<Encoded>> {
    call.count_key(&request.key);
    let (view, range) = begin_range(&call, &request).await?;
    let (replaced, read) = (view.store.replaced_bytes(), move |stop: &_| {
        view.store.range_until(&range, stop).map_err(error::of_store)
    });
    let RangeResult { revision, pairs, more, count } = call.compute(Work::Long, read).await?;
    let memory = call.reserve(pairs.capacity() * size_of::<Arc<()>>())?;
    let rest = Arc::new(UnsentPairs(Mutex::new(Some(pairs.into_iter()))));
    let response: Weak<UnsentPairs> = Arc::downgrade(&rest);
    call.app.snapshots.add_keys(replaced, response, &call.app.member);
    // Only the last part has more than keys.
    let last = pb::RangeResponse { header: call.header(revision), kvs: Vec::new(), more, count };
    let keys_only = request.keys_only;
    let parts = stream::try_unfold(Some((call, rest, last, memory)), move |state| async move {
        let Some((call, rest, last, memory)) = state else { return Ok(None) };
        let (kvs, is_last) = rest.take_part(keys_only)?;
        let others = if is_last { last.clone() } else { pb::RangeResponse::default() };
        let part = pb::RangeStreamResponse { range_response: Some(pb::RangeResponse { kvs, ..others }) };
        let part = respond(&call, true, move |_| Ok(part.clone())).await?;
        Ok(Some((part, (!is_last).then_some((call, rest, last, memory)))))
    });
    Ok(parts.boxed())
}

/// Checks a request, and returns the state to read.
async fn begin_range(call: &Call, request: &pb::RangeRequest) -> Result<(Arc<View>, Range)> {
    let range = validate::range(request)?;
    let (view, _) =
        call.read(consistency(request.serializable), &|permit| may_range(permit, request)).await?;
    Ok((view, range))
}

/// The keys that a `RangeStream` has not sent yet. `None` if too many keys have changed since the read.
#[derive(Debug)]
struct UnsentPairs(Mutex<Option<std::vec::IntoIter<Node>>>);

impl UnsentPairs {
    /// Returns the keys for a small response, and whether they are the last ones.
    fn take_part(&self, keys_only: bool) -> Result<(Vec<KeyValue>, bool)> {
        let mut nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let too_slow = || error::etcd(Code::ResourceExhausted, "the client reads the range too slowly");
        let nodes = nodes.as_mut().ok_or_else(too_slow)?;
        let (mut kvs, mut bytes) = (Vec::new(), 0);
        while bytes < SMALL_RESPONSE_BYTES
            && let Some(node) = nodes.next()
        {
            bytes += render::node_bytes(&node, keys_only);
            kvs.push(render::listed_pair(&node, keys_only));
        }
        Ok((kvs, nodes.len() == 0))
    }
}

impl Abort for UnsentPairs {
    fn abort(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

pub(crate) async fn put(call: Call, request: pb::PutRequest) -> Result<Encoded> {
    let command = Command::Txn(Txn::of(Op::Put(validate::put(&request)?)));
    validate::write_size(&request, &call.app.config)?;
    call.count_key(&request.key);
    let applied = call.write(command, &|permit| may_put(permit, &request)).await?;
    let [OpResult::Put { previous, .. }] = &applied.txn.results[..] else { return Err(render::mismatch()) };
    let prev_kv = previous.as_ref().filter(|_| request.prev_kv).map(render::pair);
    let response = pb::PutResponse { header: call.header(applied.revision), prev_kv };
    if response.prev_kv.is_none() {
        return call.encode(response);
    }
    Box::pin(respond(&call, true, move |_| Ok(response.clone()))).await
}

pub(crate) async fn delete_range(call: Call, request: pb::DeleteRangeRequest) -> Result<Encoded> {
    let keys = validate::keys(&request.key, &request.range_end)?;
    validate::write_size(&request, &call.app.config)?;
    call.count_key(&request.key);
    let is_allowed = |permit: &Permit| may_delete(permit, &request);
    let returned = Vec::from_iter(request.prev_kv.then(|| Returned::of_delete(keys.clone())));
    let responder = expected_response::prepare(&call, returned, &is_allowed).await?;
    let applied = call.write(Command::Txn(Txn::of(Op::Delete(keys))), &is_allowed).await?;
    responder
        .respond(render::is_small(&applied.txn), move |call| {
            let [OpResult::Delete { deleted, .. }] = &applied.txn.results[..] else {
                return Err(render::mismatch());
            };
            let previous = if request.prev_kv { deleted.pairs() } else { &[] };
            let prev_kvs = Renderer::new(call.result_bytes_max()).pairs(previous, false);
            Ok(pb::DeleteRangeResponse {
                header: call.header(applied.revision),
                deleted: deleted.len().try_into().unwrap_or(i64::MAX),
                prev_kvs: prev_kvs.map_err(|status| after_write(&status))?,
            })
        })
        .await
}

pub(crate) async fn txn(call: Call, request: pb::TxnRequest) -> Result<Encoded> {
    let txn = validate::txn(&request, call.app.config.limits.max_txn_ops)?;
    let ops = validate::total_ops(&request);
    let _memory = (ops > SMALL_TXN_OPS).then(|| call.reserve(ops * OP_BYTES)).transpose()?;
    call.count_key(first_key(&request));
    if txn.is_read_only() { read_txn(call, request, txn).await } else { write_txn(call, request, txn).await }
}

async fn read_txn(call: Call, request: pb::TxnRequest, txn: Txn) -> Result<Encoded> {
    // Comparisons without operations are linearizable: nothing in them asks for less.
    let is_serializable = operations(&request).next().is_some()
        && operations(&request).all(|op| matches!(op, Request::RequestRange(range) if range.serializable));
    let is_cheap = txn.is_cheap() && validate::total_ops(&request) <= SMALL_TXN_OPS;
    let (shared, mut responder) = (Arc::new((request, txn)), Responder::new(&call));
    loop {
        let (view, _) = call.read(consistency(is_serializable), &|permit| may_txn(permit, &shared.0)).await?;
        let shared = Arc::clone(&shared);
        let attempt = responder.attempt(is_cheap, move |call, stop| {
            let (request, txn) = &*shared;
            let (result, header) = (
                view.store.read_txn_until(txn, stop).map_err(error::of_store)?,
                call.header(view.store.revision()),
            );
            drop(view);
            let response = Renderer::new(call.response_bytes_max()).txn(request, &result)?;
            Ok(pb::TxnResponse { header, ..response })
        });
        if let Some(response) = attempt.await? {
            return Ok(response);
        }
    }
}

async fn write_txn(call: Call, request: pb::TxnRequest, txn: Txn) -> Result<Encoded> {
    let _turn = if txn.is_cheap() {
        None
    } else {
        Some(Box::pin(call.app.member.long_work().large_txn(call.connection.id())).await)
    };
    validate::write_size(&request, &call.app.config)?;
    let is_allowed = |permit: &Permit| may_txn(permit, &request);
    let responder = expected_response::prepare(&call, Returned::of_txn(&request, &txn), &is_allowed).await?;
    let writes = [&txn.failure, &txn.success].map(|ops| expected_response::writes(ops));
    let applied = call.write(Command::Txn(txn), &is_allowed).await?;
    responder
        .respond(render::is_small(&applied.txn), move |call| {
            let response = if writes[usize::from(applied.txn.succeeded)] {
                let response = Renderer::new(call.result_bytes_max()).txn(&request, &applied.txn);
                response.map_err(|status| after_write(&status))?
            } else {
                Renderer::new(call.response_bytes_max()).txn(&request, &applied.txn)?
            };
            Ok(pb::TxnResponse { header: call.header(applied.revision), ..response })
        })
        .await
}

pub(crate) async fn compact(call: Call, request: pb::CompactionRequest) -> Result<pb::CompactionResponse> {
    let applied = call.write(Command::Compact(request.revision), &Permit::is_root).await?;
    Ok(pb::CompactionResponse { header: call.header(applied.revision) })
}

fn consistency(is_serializable: bool) -> Consistency {
    if is_serializable { Consistency::Local } else { Consistency::Linearizable }
}

/// The operations of both branches.
fn operations(request: &pb::TxnRequest) -> impl Iterator<Item = &Request> {
    request.success.iter().chain(&request.failure).filter_map(|op| op.request.as_ref())
}

/// The key under which a transaction appears in statistics.
fn first_key(request: &pb::TxnRequest) -> &[u8] {
    match operations(request).next() {
        Some(Request::RequestRange(request)) => &request.key,
        Some(Request::RequestPut(request)) => &request.key,
        Some(Request::RequestDeleteRange(request)) => &request.key,
        Some(Request::RequestTxn(request)) => first_key(request),
        None => &[],
    }
}

fn may_range(permit: &Permit, request: &pb::RangeRequest) -> bool {
    permit.allows_range(Access::Read, &request.key, &request.range_end)
}

fn may_put(permit: &Permit, request: &pb::PutRequest) -> bool {
    let allows = |access| permit.allows_range(access, &request.key, b"");
    allows(Access::Write) && (!request.prev_kv || allows(Access::Read))
}

fn may_delete(permit: &Permit, request: &pb::DeleteRangeRequest) -> bool {
    let allows = |access| permit.allows_range(access, &request.key, &request.range_end);
    allows(Access::Write) && (!request.prev_kv || allows(Access::Read))
}

fn may_txn(permit: &Permit, request: &pb::TxnRequest) -> bool {
    request.compare.iter().all(|compare| permit.allows_range(Access::Read, &compare.key, &compare.range_end))
        && operations(request).all(|op| match op {
            Request::RequestRange(request) => may_range(permit, request),
            Request::RequestPut(request) => may_put(permit, request),
            Request::RequestDeleteRange(request) => may_delete(permit, request),
            Request::RequestTxn(request) => may_txn(permit, request),
        })
}
