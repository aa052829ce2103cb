//! Encodes v3 commands for the log, and decodes them.

use crate::proto::command::{self as log, comparison, txn_op, write_v3};
use crate::store::v3::{Command, Compare, KeyRange, Op, Put, Range, Relation, SortBy, Target, Txn, Write};

pub(crate) fn encode(write: Write) -> log::WriteV3 {
    let command = match write.command {
        Command::Txn(txn) => write_v3::Command::Txn(encode_txn(txn)),
        Command::Compact(revision) => write_v3::Command::Compact(revision),
        Command::Grant { id, ttl } => write_v3::Command::Grant(log::Grant { id, ttl }),
        Command::Revoke(id) => write_v3::Command::Revoke(id),
        Command::KeepAlive(id) => write_v3::Command::KeepAlive(id),
    };
    log::WriteV3 {
        command: Some(command),
        auth_revision: write.auth_revision,
        writable: write
            .writable
            .map(|ranges| log::KeyRanges { ranges: ranges.iter().map(encode_keys).collect() }),
        oldest_readable: write.readable.0,
        newest_readable: write.readable.1,
        puts_reserved: write.puts_reserved,
        user: write.user,
    }
}

/// Returns `None` if a part is missing. No member writes such a command.
pub(crate) fn decode(write: log::WriteV3) -> Option<Write> {
    let command = match write.command? {
        write_v3::Command::Txn(txn) => Command::Txn(decode_txn(txn)?),
        write_v3::Command::Compact(revision) => Command::Compact(revision),
        write_v3::Command::Grant(log::Grant { id, ttl }) => Command::Grant { id, ttl },
        write_v3::Command::Revoke(id) => Command::Revoke(id),
        write_v3::Command::KeepAlive(id) => Command::KeepAlive(id),
    };
    Some(Write {
        command,
        auth_revision: write.auth_revision,
        writable: write.writable.map(|list| list.ranges.into_iter().map(decode_keys).collect()),
        readable: (write.oldest_readable, write.newest_readable),
        puts_reserved: write.puts_reserved,
        user: write.user,
        needs_results: true,
    })
}

fn encode_keys(keys: &KeyRange) -> log::KeyRange {
    log::KeyRange { start: keys.start().clone(), end: keys.range_end() }
}

fn decode_keys(keys: log::KeyRange) -> KeyRange {
    KeyRange::new(keys.start, keys.end)
}

fn encode_txn(txn: Txn) -> log::Txn {
    log::Txn {
        compare: txn.compare.into_iter().map(encode_compare).collect(),
        success: txn.success.into_iter().map(encode_op).collect(),
        failure: txn.failure.into_iter().map(encode_op).collect(),
    }
}

fn decode_txn(txn: log::Txn) -> Option<Txn> {
    Some(Txn {
        compare: txn.compare.into_iter().map(decode_compare).collect::<Option<_>>()?,
        success: txn.success.into_iter().map(decode_op).collect::<Option<_>>()?,
        failure: txn.failure.into_iter().map(decode_op).collect::<Option<_>>()?,
    })
}

fn encode_compare(compare: Compare) -> log::Comparison {
    let relation = match compare.relation {
        Relation::Equal => log::Relation::Equal,
        Relation::Greater => log::Relation::Greater,
        Relation::Less => log::Relation::Less,
        Relation::NotEqual => log::Relation::NotEqual,
    };
    let target = match compare.target {
        Target::Version(version) => comparison::Target::Version(version),
        Target::Create(revision) => comparison::Target::CreateRevision(revision),
        Target::Mod(revision) => comparison::Target::ModRevision(revision),
        Target::Value(value) => comparison::Target::Value(value),
        Target::Lease(id) => comparison::Target::Lease(id),
    };
    log::Comparison {
        keys: Some(encode_keys(&compare.keys)),
        relation: relation.into(),
        target: Some(target),
    }
}

fn decode_compare(compare: log::Comparison) -> Option<Compare> {
    let relation = match compare.relation() {
        log::Relation::Equal => Relation::Equal,
        log::Relation::Greater => Relation::Greater,
        log::Relation::Less => Relation::Less,
        log::Relation::NotEqual => Relation::NotEqual,
    };
    let target = match compare.target? {
        comparison::Target::Version(version) => Target::Version(version),
        comparison::Target::CreateRevision(revision) => Target::Create(revision),
        comparison::Target::ModRevision(revision) => Target::Mod(revision),
        comparison::Target::Value(value) => Target::Value(value),
        comparison::Target::Lease(id) => Target::Lease(id),
    };
    Some(Compare { keys: decode_keys(compare.keys?), relation, target })
}

fn encode_op(op: Op) -> log::TxnOp {
    let op = match op {
        Op::Range(range) => txn_op::Op::Range(encode_range(&range)),
        Op::Put(Put { key, value, lease, ignore_value, ignore_lease }) => {
            txn_op::Op::Put(log::Put { key, value, lease, ignore_value, ignore_lease })
        }
        Op::Delete(keys) => txn_op::Op::Delete(encode_keys(&keys)),
        Op::Txn(txn) => txn_op::Op::Txn(encode_txn(txn)),
    };
    log::TxnOp { op: Some(op) }
}

fn decode_op(op: log::TxnOp) -> Option<Op> {
    Some(match op.op? {
        txn_op::Op::Range(range) => Op::Range(decode_range(range)?),
        txn_op::Op::Put(log::Put { key, value, lease, ignore_value, ignore_lease }) => {
            Op::Put(Put { key, value, lease, ignore_value, ignore_lease })
        }
        txn_op::Op::Delete(keys) => Op::Delete(decode_keys(keys)),
        txn_op::Op::Txn(txn) => Op::Txn(decode_txn(txn)?),
    })
}

fn encode_range(range: &Range) -> log::Range {
    let sort_by = match range.sort_by {
        SortBy::Key => log::SortBy::Key,
        SortBy::Version => log::SortBy::Version,
        SortBy::Create => log::SortBy::Create,
        SortBy::Mod => log::SortBy::Mod,
        SortBy::Value => log::SortBy::Value,
    };
    log::Range {
        keys: Some(encode_keys(&range.keys)),
        sort_by: sort_by.into(),
        revision: range.revision,
        limit: range.limit,
        descending: range.descending,
        count_only: range.count_only,
        min_mod_revision: range.min_mod_revision,
        max_mod_revision: range.max_mod_revision,
        min_create_revision: range.min_create_revision,
        max_create_revision: range.max_create_revision,
    }
}

fn decode_range(range: log::Range) -> Option<Range> {
    let sort_by = match range.sort_by() {
        log::SortBy::Key => SortBy::Key,
        log::SortBy::Version => SortBy::Version,
        log::SortBy::Create => SortBy::Create,
        log::SortBy::Mod => SortBy::Mod,
        log::SortBy::Value => SortBy::Value,
    };
    Some(Range {
        keys: decode_keys(range.keys?),
        sort_by,
        revision: range.revision,
        limit: range.limit,
        descending: range.descending,
        count_only: range.count_only,
        min_mod_revision: range.min_mod_revision,
        max_mod_revision: range.max_mod_revision,
        min_create_revision: range.min_create_revision,
        max_create_revision: range.max_create_revision,
    })
}
