//! Checks requests without looking at the keys, and converts them to the types of the store.
//!
//! If a request has several faults, the client gets the same error as from etcd.

use super::error::{self, Result, invalid};
use crate::frontend::shared::config::ServeConfig;
use crate::proto::v3::etcdserverpb as pb;
use crate::store::v3::{Compare, Error, KeyRange, Op, Put, Range, Relation, SortBy, Target, Txn};
use bytes::Bytes;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::collections::BTreeSet;

/// A transaction with all nested ones may have this multiple of `-max-txn-ops`. An operation needs
/// far more memory than its seven bytes in a request.
const NESTED_OPS_FACTOR: usize = 64;

/// Maximum size of any request, in bytes. As in etcd, it is a little above the maximum of a write.
pub(super) fn message_bytes_max(config: &ServeConfig) -> usize {
    config.limits.max_body_bytes + 512 * 1024
}

pub(super) fn write_size(request: &impl prost::Message, config: &ServeConfig) -> Result<()> {
    if request.encoded_len() > config.limits.max_body_bytes {
        Err(error::of_store(Error::TooLarge))
    } else {
        Ok(())
    }
}

/// Counts the operations of a transaction on all levels, before decoding allocates them.
pub(super) fn encoded_txn(wire: &[u8], ops_max: usize) -> Result<()> {
    let mut ops_left = ops_max.saturating_mul(NESTED_OPS_FACTOR);
    let (mut next, mut nested) = (Some(wire), Vec::new());
    while let Some(mut txn) = next {
        // `compare` is field 1, the branches are 2 and 3, and `request_txn` is 4 in an operation.
        while let Some((list, mut op)) = next_message(&mut txn)? {
            ops_left = ops_left.checked_sub(1).ok_or_else(|| error::of_store(Error::TooManyOps))?;
            while matches!(list, 2 | 3)
                && let Some((field, inner)) = next_message(&mut op)?
            {
                nested.extend((field == 4 && !inner.is_empty()).then_some(inner));
            }
        }
        next = nested.pop();
    }
    Ok(())
}

/// The same for a transaction that was never encoded.
pub(super) fn decoded_txn(request: &pb::TxnRequest, ops_max: usize) -> Result<()> {
    let is_allowed = total_ops(request) <= ops_max.saturating_mul(NESTED_OPS_FACTOR);
    if is_allowed { Ok(()) } else { Err(error::of_store(Error::TooManyOps)) }
}

/// Takes the next field that has a length.
fn next_message<'a>(wire: &mut &'a [u8]) -> Result<Option<(u32, &'a [u8])>> {
    let malformed = || tonic::Status::internal("grpc: error unmarshalling request: invalid transaction");
    while !wire.is_empty() {
        let (field, kind) = decode_key(wire).map_err(|_| malformed())?;
        if kind == WireType::LengthDelimited {
            let length = decode_varint(wire).map_err(|_| malformed())? as usize;
            return Ok(Some((field, wire.split_off(..length).ok_or_else(malformed)?)));
        }
        skip_field(kind, field, wire, DecodeContext::default()).map_err(|_| malformed())?;
    }
    Ok(None)
}

/// The same for JSON, by its punctuation. An operation has two objects and at most 14 fields.
pub(super) fn json_size(body: &[u8], ops_max: usize) -> Result<()> {
    let ops = ops_max.max(128).saturating_mul(NESTED_OPS_FACTOR);
    let count = |mark: u8| body.iter().map(|byte| usize::from(*byte == mark)).sum::<usize>();
    if count(b'{') / 2 > ops || count(b',') / 14 > ops {
        Err(error::of_store(Error::TooManyOps))
    } else {
        Ok(())
    }
}

pub(super) fn keys(key: &Bytes, range_end: &Bytes) -> Result<KeyRange> {
    if key.is_empty() {
        return Err(error::of_store(Error::EmptyKey));
    }
    Ok(KeyRange::new(key.clone(), range_end.clone()))
}

pub(super) fn range(request: &pb::RangeRequest) -> Result<Range> {
    let keys = keys(&request.key, &request.range_end)?;
    let (Ok(order), Ok(target)) = (SortOrder::try_from(request.sort_order), request.sort_target.try_into())
    else {
        return Err(invalid("invalid sort option"));
    };
    Ok(Range {
        keys,
        revision: request.revision,
        limit: request.limit,
        sort_by: match target {
            SortTarget::Key => SortBy::Key,
            SortTarget::Version => SortBy::Version,
            SortTarget::Create => SortBy::Create,
            SortTarget::Mod => SortBy::Mod,
            SortTarget::Value => SortBy::Value,
        },
        descending: order == SortOrder::Descend,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    })
}

pub(super) fn put(request: &pb::PutRequest) -> Result<Put> {
    let pb::PutRequest { key, value, lease, ignore_value, ignore_lease, .. } = request.clone();
    if key.is_empty() {
        Err(error::of_store(Error::EmptyKey))
    } else if ignore_value && !value.is_empty() {
        Err(invalid("value is provided"))
    } else if ignore_lease && lease != 0 {
        Err(invalid("lease is provided"))
    } else {
        Ok(Put { key, value, lease, ignore_value, ignore_lease })
    }
}

pub(super) fn txn(request: &pb::TxnRequest, ops_max: usize) -> Result<Txn> {
    let txn = nested_txn(request, ops_max)?;
    Writes::of(&txn.success)?;
    Writes::of(&txn.failure)?;
    Ok(txn)
}

/// The number of comparisons and operations on all levels.
pub(super) fn total_ops(request: &pb::TxnRequest) -> usize {
    let count = |op: &pb::RequestOp| match &op.request {
        Some(Request::RequestTxn(nested)) => 1 + total_ops(nested),
        _ => 1,
    };
    request.compare.len() + request.success.iter().chain(&request.failure).map(count).sum::<usize>()
}

fn nested_txn(request: &pb::TxnRequest, ops_max: usize) -> Result<Txn> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let ops_left = ops_max.checked_sub(longest).ok_or_else(|| error::of_store(Error::TooManyOps))?;
    let branch =
        |ops: &[pb::RequestOp]| ops.iter().map(|request| op(request, ops_left)).collect::<Result<_>>();
    Ok(Txn {
        compare: request.compare.iter().map(compare).collect::<Result<_>>()?,
        success: branch(&request.success)?,
        failure: branch(&request.failure)?,
    })
}

fn op(request: &pb::RequestOp, ops_max: usize) -> Result<Op> {
    match request.request.as_ref().ok_or_else(|| error::of_store(Error::KeyNotFound))? {
        Request::RequestRange(request) => range(request).map(Op::Range),
        Request::RequestPut(request) => put(request).map(Op::Put),
        Request::RequestDeleteRange(request) => keys(&request.key, &request.range_end).map(Op::Delete),
        Request::RequestTxn(request) => nested_txn(request, ops_max).map(Op::Txn),
    }
}

fn compare(request: &pb::Compare) -> Result<Compare> {
    let keys = keys(&request.key, &request.range_end)?;
    let (Ok(result), Ok(target)) = (request.result.try_into(), request.target.try_into()) else {
        return Err(invalid("invalid comparison"));
    };
    let relation = match result {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    let target = match (target, request.target_union.clone()) {
        (CompareTarget::Version, Some(TargetUnion::Version(version))) => Target::Version(version),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(revision))) => Target::Create(revision),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(revision))) => Target::Mod(revision),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => Target::Value(value),
        (CompareTarget::Lease, Some(TargetUnion::Lease(id))) => Target::Lease(id),
        // The operand is missing, or belongs to another target.
        (CompareTarget::Version, _) => Target::Version(0),
        (CompareTarget::Create, _) => Target::Create(0),
        (CompareTarget::Mod, _) => Target::Mod(0),
        (CompareTarget::Value, _) => Target::Value(Bytes::new()),
        (CompareTarget::Lease, _) => Target::Lease(0),
    };
    Ok(Compare { keys, relation, target })
}

/// The keys that a branch may write.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a Bytes>,
    deletes: Vec<std::ops::Range<&'a Bytes>>,
}

impl<'a> Writes<'a> {
    /// Fails if the branch puts a key twice, or puts and deletes it.
    ///
    /// etcd overlooks a delete without an upper bound, and one in a later nested transaction than the
    /// put. Programs may rely on that, so these pass too.
    fn of(branch: &'a [Op]) -> Result<Self> {
        let mut writes = Self::default();
        let mut own_puts = BTreeSet::new();
        let mut nested = Vec::new();
        for op in branch {
            match op {
                Op::Put(put) if !own_puts.insert(&put.key) => return Err(duplicate_key()),
                Op::Delete(keys) if !keys.is_empty() => {
                    writes.deletes.extend(keys.end().map(|end| keys.start()..end));
                }
                Op::Txn(txn) => nested.push(txn),
                _ => {}
            }
        }
        for txn in nested {
            let (mut either, failure) = (Self::of(&txn.success)?, Self::of(&txn.failure)?);
            either.puts.extend(failure.puts);
            writes.add_puts(either.puts)?;
            writes.deletes.extend(either.deletes.into_iter().chain(failure.deletes));
        }
        writes.add_puts(own_puts)?;
        Ok(writes)
    }

    fn add_puts(&mut self, puts: BTreeSet<&'a Bytes>) -> Result<()> {
        let is_deleted =
            self.deletes.iter().any(|keys| puts.range::<Bytes, _>(keys.clone()).next().is_some());
        if is_deleted || !self.puts.is_disjoint(&puts) {
            return Err(duplicate_key());
        }
        self.puts.extend(puts);
        Ok(())
    }
}

fn duplicate_key() -> tonic::Status {
    invalid("duplicate key given in txn request")
}
