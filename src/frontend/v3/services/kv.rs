//! The service KV: ranges, puts, deletes, transactions and compaction.

use super::render::{self, Renderer, SMALL_RESPONSE_BYTES};
use crate::api::{Backend, Consistency, View};
use crate::auth::Access;
use crate::frontend::shared::access::Permit;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::frontend::v3::messages::{Encoded, Messages};
use crate::frontend::v3::{blocking, validate};
use crate::proto::v3::etcdserverpb as pb;
use crate::store::v3::{Command, Op, OpResult, Range, RangeResult, Txn};
use futures_util::{StreamExt as _, stream};
use pb::request_op::Request;
use prost::Message;
use std::sync::Arc;
use tonic::Status;

/// Memory for an operation of a transaction that is served: in the request, the command and its copy.
const OP_BYTES: usize = size_of::<pb::RequestOp>() + 2 * size_of::<Op>();
/// The memory of a transaction with more operations is counted.
const SMALL_TXN_OPS: usize = 16;

/// A larger response pins its connection to the workers, in bytes.
const CORE_RESPONSE_BYTES: usize = 16 << 10;

/// Renders and encodes a response. What is not cheap or not small runs on another thread.
async fn respond<B: Backend, R: Message + 'static>(
    call: Call<B>,
    is_cheap: bool,
    render: impl FnOnce(&Call<B>) -> Result<R> + Send + 'static,
) -> Result<Encoded> {
    let (address, affinity) = (call.caller.address(), call.connection.affinity());
    if !is_cheap {
        affinity.pin_to_workers_later();
        return blocking::unless(address, false, move || call.encode(render(&call)?)).await;
    }
    // Rendering shares the values, but encoding copies them.
    let response = render(&call)?;
    let bytes = response.encoded_len();
    if bytes > CORE_RESPONSE_BYTES {
        affinity.pin_to_workers_later();
    }
    blocking::unless(address, bytes <= SMALL_RESPONSE_BYTES, move || call.encode(response)).await
}

pub(crate) async fn range<B: Backend>(call: Call<B>, request: pb::RangeRequest) -> Result<Encoded> {
    let (view, range) = begin_range(&call, &request).await?;
    respond(call, range.is_cheap(), move |call| {
        let result = view.store.range(&range)?;
        drop(view);
        let response = Renderer::new(call.response_bytes_max()).range(&result, request.keys_only)?;
        Ok(pb::RangeResponse { header: call.header(result.revision), ..response })
    })
    .await
}

pub(crate) async fn range_stream<B: Backend>(
    call: Call<B>,
    request: pb::RangeRequest,
) -> Result<Messages<pb::RangeStreamResponse>> {
    let (view, range) = begin_range(&call, &request).await?;
    blocking::unless(call.caller.address(), range.is_cheap(), move || {
        let result = view.store.range(&range)?;
        drop(view);
        let memory = call.reserve(result.pairs.capacity() * size_of::<Arc<()>>())?;
        let parts = split(call.header(result.revision), result, request.keys_only).map(move |part| {
            let _ = &memory; // it counts until the stream is dropped
            Ok(pb::RangeStreamResponse { range_response: Some(part) })
        });
        Ok(stream::iter(parts).boxed())
    })
    .await
}

/// Checks a request, and returns the state to read.
async fn begin_range<B: Backend>(call: &Call<B>, request: &pb::RangeRequest) -> Result<(Arc<View>, Range)> {
    let range = validate::range(request)?;
    call.observed.key(&request.key);
    let (view, _) =
        call.read(consistency(request.serializable), &|permit| may_range(permit, request)).await?;
    Ok((view, range))
}

/// Splits a range into small responses. Only the last has more than keys.
fn split(
    header: Option<pb::ResponseHeader>,
    result: RangeResult,
    keys_only: bool,
) -> impl Iterator<Item = pb::RangeResponse> {
    let mut last =
        Some(pb::RangeResponse { header, kvs: Vec::new(), more: result.more, count: result.count });
    let mut nodes = result.pairs.into_iter();
    std::iter::from_fn(move || {
        let (mut kvs, mut bytes) = (Vec::new(), 0);
        while bytes < SMALL_RESPONSE_BYTES
            && let Some(node) = nodes.next()
        {
            bytes += render::node_bytes(&node, keys_only);
            kvs.push(render::listed_pair(&node, keys_only));
        }
        let rest = if nodes.len() == 0 { last.take()? } else { pb::RangeResponse::default() };
        Some(pb::RangeResponse { kvs, ..rest })
    })
}

pub(crate) async fn put<B: Backend>(call: Call<B>, request: pb::PutRequest) -> Result<pb::PutResponse> {
    let command = Command::Txn(Txn::of(Op::Put(validate::put(&request)?)));
    validate::write_size(&request, &call.app.config)?;
    call.observed.key(&request.key);
    let applied = call.write(command, &|permit| may_put(permit, &request)).await?;
    let [OpResult::Put { previous, .. }] = &applied.txn.results[..] else { return Err(render::mismatch()) };
    let prev_kv = previous.as_deref().filter(|_| request.prev_kv).map(render::pair);
    Ok(pb::PutResponse { header: call.header(applied.revision), prev_kv })
}

pub(crate) async fn delete_range<B: Backend>(
    call: Call<B>,
    request: pb::DeleteRangeRequest,
) -> Result<Encoded> {
    let command = Command::Txn(Txn::of(Op::Delete(validate::keys(&request.key, &request.range_end)?)));
    validate::write_size(&request, &call.app.config)?;
    call.observed.key(&request.key);
    let applied = call.write(command, &|permit| may_delete(permit, &request)).await?;
    respond(call, render::is_small(&applied.txn), move |call| {
        let [OpResult::Delete { deleted, .. }] = &applied.txn.results[..] else {
            return Err(render::mismatch());
        };
        let previous = if request.prev_kv { deleted.pairs() } else { &[] };
        let prev_kvs = Renderer::new(call.response_bytes_max()).pairs(previous, false);
        Ok(pb::DeleteRangeResponse {
            header: call.header(applied.revision),
            deleted: deleted.len().try_into().unwrap_or(i64::MAX),
            prev_kvs: prev_kvs.map_err(|status| after_write(&status))?,
        })
    })
    .await
}

pub(crate) async fn txn<B: Backend>(call: Call<B>, request: pb::TxnRequest) -> Result<Encoded> {
    let txn = validate::txn(&request, call.app.config.max_txn_ops)?;
    let ops = validate::total_ops(&request);
    let _memory = (ops > SMALL_TXN_OPS).then(|| call.reserve(ops * OP_BYTES)).transpose()?;
    call.observed.key(first_key(&request));
    if txn.is_read_only() { read_txn(call, request, txn).await } else { write_txn(call, request, txn).await }
}

async fn read_txn<B: Backend>(call: Call<B>, request: pb::TxnRequest, txn: Txn) -> Result<Encoded> {
    // Comparisons without operations are linearizable: nothing in them asks for less.
    let is_serializable = operations(&request).next().is_some()
        && operations(&request).all(|op| matches!(op, Request::RequestRange(range) if range.serializable));
    let (view, _) = call.read(consistency(is_serializable), &|permit| may_txn(permit, &request)).await?;
    respond(call, txn.is_cheap() && validate::total_ops(&request) <= SMALL_TXN_OPS, move |call| {
        let (result, header) = (view.store.read_txn(&txn)?, call.header(view.store.revision()));
        drop(view);
        let response = Renderer::new(call.response_bytes_max()).txn(&request, &result)?;
        Ok(pb::TxnResponse { header, ..response })
    })
    .await
}

async fn write_txn<B: Backend>(call: Call<B>, request: pb::TxnRequest, txn: Txn) -> Result<Encoded> {
    /// Limits the results of large ranges that wait to be rendered.
    static LARGE: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(16);
    let _turn = if txn.is_cheap() { None } else { LARGE.acquire().await.ok() };
    validate::write_size(&request, &call.app.config)?;
    let applied = call.write(Command::Txn(txn), &|permit| may_txn(permit, &request)).await?;
    respond(call, render::is_small(&applied.txn), move |call| {
        let response = Renderer::new(call.response_bytes_max()).txn(&request, &applied.txn);
        let response = response.map_err(|status| after_write(&status))?;
        Ok(pb::TxnResponse { header: call.header(applied.revision), ..response })
    })
    .await
}

pub(crate) async fn compact<B: Backend>(
    call: Call<B>,
    request: pb::CompactionRequest,
) -> Result<pb::CompactionResponse> {
    let applied = call.write(Command::Compact(request.revision), &Permit::is_root).await?;
    Ok(pb::CompactionResponse { header: call.header(applied.revision) })
}

fn after_write(status: &Status) -> Status {
    Status::new(status.code(), format!("{}; the request was applied", status.message()))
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
