//! The requests of the v3 API, and their errors.
#![allow(missing_docs)] // most names are those of the v3 API

use crate::store::key::Key;
use crate::store::key_range::KeyRange;
use crate::store::node::NODE_BYTES;
use crate::store::usage::OverQuota;
use crate::store::v2::command::{COMMAND_BYTES_MAX, DIRECTORY_BYTES_MAX};
use bytes::Bytes;

/// Maximum depth of nested transactions. Each level is two messages in a log entry, and `prost`
/// decodes at most 100.
const DEPTH_MAX: usize = 32;

/// Upper bound of an encoded operation without its keys and values, in bytes.
const OPERATION_BYTES: usize = 100;

/// Maximum memory of all directories above the keys that a transaction puts, in bytes. Otherwise, one
/// request could create a million directories.
const TXN_DIRECTORY_BYTES_MAX: usize = 16 << 20;

/// Returns a name as a path, if the v2 API could create a file with it.
#[must_use]
pub fn tree_key(name: Bytes) -> Option<Key> {
    Key::from_clean(name).filter(|key| !key.is_root() && key.ancestor_bytes() <= DIRECTORY_BYTES_MAX)
}

/// Why a request failed. It has changed nothing. Clients recognize errors by their text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "etcdserver: the v3 API is off until a majority has started and any upgrade or migration is finished: quorate ctl upgrade finish"
    )]
    NotStarted,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: permission denied")]
    PermissionDenied,
    /// The users or roles have changed since the rights were checked.
    #[error("etcdserver: revision of auth store is old")]
    RightsChanged,
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// A transaction is nested too deeply, or reads too many keys.
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    #[error("etcdserver: request is too large")]
    TooLarge,
    #[error(transparent)]
    OverQuota(Box<OverQuota>),
    /// The log entry has no valid command. All members skip it.
    #[error("etcdserver: the command in the log cannot be decoded")]
    Undecodable,
    /// Nobody waits for the result of a read any longer.
    #[error("context canceled")]
    Cancelled,
}

/// A read. For all numbers, 0 means that there is no restriction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    pub keys: KeyRange,
    pub revision: i64,
    pub limit: i64,
    pub sort_by: SortBy,
    pub descending: bool,
    pub count_only: bool,
    pub min_mod_revision: i64,
    pub max_mod_revision: i64,
    pub min_create_revision: i64,
    pub max_create_revision: i64,
}

impl Range {
    /// Whether the read takes only microseconds, however large the store is.
    #[must_use]
    pub fn is_cheap(&self) -> bool {
        self.keys.is_single() && self.revision <= 0
    }

    /// How many of the `count` keys in the range the read may have to visit.
    pub(super) fn visits(&self, count: usize) -> usize {
        let is_plain = self.sort_by == SortBy::Key && !self.descending && !self.has_filters();
        // Hidden keys may be counted one by one. The limits of a transaction assume that they are.
        if is_plain && !self.keys.may_show_hidden() { count.min(self.pairs_max()) } else { count }
    }

    pub(super) fn has_filters(&self) -> bool {
        [self.min_mod_revision, self.max_mod_revision, self.min_create_revision, self.max_create_revision]
            != [0; 4]
    }

    /// The maximum number of pairs in the result.
    pub(super) fn pairs_max(&self) -> usize {
        match usize::try_from(self.limit) {
            _ if self.count_only => 0,
            Ok(limit @ 1..) => limit,
            _ => usize::MAX,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortBy {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: i64,
    pub ignore_value: bool,
    /// Keeps the lease, or the deadline that v2 has set.
    pub ignore_lease: bool,
}

impl Put {
    /// [`Command::memory_bytes`] of this put alone.
    #[must_use]
    pub fn memory_bytes(key: &[u8], value: &[u8]) -> usize {
        OPERATION_BYTES + key.len() + value.len() + levels(key) * NODE_BYTES as usize
    }
}

fn levels(key: &[u8]) -> usize {
    key.split(|byte| *byte == b'/').count() - 1
}

/// A condition that each key of a range must meet. An empty range counts as one missing key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub keys: KeyRange,
    pub relation: Relation,
    pub target: Target,
}

/// How the stored field relates to the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Equal,
    Greater,
    Less,
    NotEqual,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Version(i64),
    Create(i64),
    Mod(i64),
    Value(Bytes),
    Lease(i64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Range(Range),
    Put(Put),
    Delete(KeyRange),
    Txn(Txn),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<Op>,
    pub failure: Vec<Op>,
}

impl Txn {
    /// A transaction with one operation and no condition.
    #[must_use]
    pub fn of(op: Op) -> Self {
        Self { success: vec![op], ..Self::default() }
    }

    pub(super) fn ops(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure)
    }

    /// Whether an operation in any branch, at any depth, passes the test.
    pub fn any(&self, test: &impl Fn(&Op) -> bool) -> bool {
        self.ops().any(|op| test(op) || matches!(op, Op::Txn(txn) if txn.any(test)))
    }

    #[must_use]
    pub fn is_read_only(&self) -> bool {
        !self.any(&|op| matches!(op, Op::Put(_) | Op::Delete(_)))
    }

    /// Whether all comparisons and reads are cheap; see [`Range::is_cheap`].
    #[must_use]
    pub fn is_cheap(&self) -> bool {
        self.compare.iter().all(|compare| compare.keys.is_single())
            && self.ops().all(|op| match op {
                Op::Range(range) => range.is_cheap(),
                Op::Txn(txn) => txn.is_cheap(),
                Op::Put(_) | Op::Delete(_) => true,
            })
    }

    fn directory_bytes(&self) -> usize {
        let above = |key: Key| key.ancestor_bytes() + key.depth() * NODE_BYTES as usize;
        let ops = self.ops().map(|op| match op {
            Op::Put(put) => tree_key(put.key.clone()).map_or(0, above),
            Op::Txn(txn) => txn.directory_bytes(),
            Op::Range(_) | Op::Delete(_) => 0,
        });
        ops.sum()
    }

    /// The number of directories above the keys that the transaction changes, or more.
    fn levels(&self) -> usize {
        let ops = self.ops().map(|op| match op {
            Op::Put(put) => levels(&put.key),
            Op::Delete(keys) => levels(keys.start()),
            Op::Txn(txn) => txn.levels(),
            Op::Range(_) => 0,
        });
        ops.sum()
    }

    fn is_deeper_than(&self, depth: usize) -> bool {
        depth == 0 || self.ops().any(|op| matches!(op, Op::Txn(txn) if txn.is_deeper_than(depth - 1)))
    }

    /// Adds up the puts of all branches, at any depth.
    pub fn sum_of_puts(&self, size: &impl Fn(&Put) -> usize) -> usize {
        let sizes = self.ops().map(|op| match op {
            Op::Put(put) => size(put),
            Op::Txn(nested) => nested.sum_of_puts(size),
            Op::Range(_) | Op::Delete(_) => 0,
        });
        sizes.sum()
    }

    /// About the size in the log, in bytes, or more.
    pub fn bytes(&self) -> usize {
        let compared = self.compare.iter().map(|compare| match &compare.target {
            Target::Value(value) => range_bytes(&compare.keys) + value.len(),
            _ => range_bytes(&compare.keys),
        });
        let ops = self.ops().map(|op| match op {
            Op::Range(Range { keys, .. }) | Op::Delete(keys) => range_bytes(keys),
            Op::Put(put) => OPERATION_BYTES + put.key.len() + put.value.len(),
            Op::Txn(txn) => OPERATION_BYTES + txn.bytes(),
        });
        compared.chain(ops).sum()
    }
}

fn range_bytes(keys: &KeyRange) -> usize {
    OPERATION_BYTES + keys.start().len() + keys.end().map_or(0, Bytes::len)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Txn(Txn),
    Compact(i64),
    /// `ttl` is in seconds.
    Grant {
        id: i64,
        ttl: i64,
    },
    Revoke(i64),
    KeepAlive(i64),
}

impl Command {
    /// The size of the keys and values that all branches put, in bytes.
    #[must_use]
    pub fn put_bytes(&self) -> usize {
        let size = |put: &Put| put.key.len() + put.value.len();
        if let Self::Txn(txn) = self { txn.sum_of_puts(&size) } else { 0 }
    }

    /// Upper bound of the memory for the command and for the directories that it changes, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        if let Self::Txn(txn) = self { txn.bytes() + txn.levels() * NODE_BYTES as usize } else { 0 }
    }
}

/// A command, and what the member of the client knew when it accepted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub command: Command,
    /// The revision of the users and roles by which the client has the right to the command. `None` if
    /// it needs no rights.
    pub auth_revision: Option<u64>,
    /// The keys that the user may write; `None` for all. To use a lease, they must include all its keys.
    pub writable: Option<Vec<KeyRange>>,
    /// The oldest and the newest revision that a range in the transaction may ask for. Members keep
    /// different histories, so the member that must answer decides for all.
    pub readable: (i64, i64),
    /// Whether puts below `/_etcd` succeed. Command version 2 refuses them.
    pub puts_reserved: bool,
    /// The name of the user; empty if there is none.
    pub user: Bytes,
    /// Whether the operations of a transaction return results. It is not in the log, and does not affect the state.
    pub needs_results: bool,
}

impl Write {
    /// A command that needs no rights.
    #[must_use]
    pub fn new(command: Command) -> Self {
        Self {
            command,
            auth_revision: None,
            writable: None,
            readable: (0, i64::MAX),
            puts_reserved: false,
            user: Bytes::new(),
            needs_results: true,
        }
    }

    /// Whether the command contains a range at a given revision.
    #[must_use]
    pub fn reads_history(&self) -> bool {
        matches!(&self.command, Command::Txn(txn) if txn.any(&|op| matches!(op, Op::Range(range) if range.revision > 0)))
    }

    /// Whether any branch puts a key that passes the test.
    pub fn puts(&self, test: impl Fn(&[u8]) -> bool) -> bool {
        matches!(&self.command, Command::Txn(txn) if txn.any(&|op| matches!(op, Op::Put(put) if test(&put.key))))
    }

    /// The key of the first operation, for logs. Empty if there is none.
    #[must_use]
    pub fn first_key(&self) -> Bytes {
        let Command::Txn(txn) = &self.command else { return Bytes::new() };
        match txn.ops().next() {
            Some(Op::Put(put)) => put.key.clone(),
            Some(Op::Range(Range { keys, .. }) | Op::Delete(keys)) => keys.start().clone(),
            Some(Op::Txn(_)) | None => Bytes::new(),
        }
    }

    /// About the size in the log, in bytes, or more.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let rights: usize = self.writable.iter().flatten().map(range_bytes).sum();
        rights + if let Command::Txn(txn) = &self.command { txn.bytes() } else { 0 }
    }

    /// Checks that members can send, decode and apply the command.
    pub fn check_size(&self) -> Result<(), Error> {
        match &self.command {
            Command::Txn(txn) if txn.is_deeper_than(DEPTH_MAX) => Err(Error::TooManyOps),
            Command::Txn(txn) if txn.directory_bytes() > TXN_DIRECTORY_BYTES_MAX => Err(Error::TooLarge),
            _ if self.bytes() > COMMAND_BYTES_MAX => Err(Error::TooLarge),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
#[test]
fn a_put_needs_as_much_memory_as_its_command() {
    let put = Put { key: "/a/b".into(), value: "value".into(), ..Put::default() };
    assert_eq!(Put::memory_bytes(&put.key, &put.value), Command::Txn(Txn::of(Op::Put(put))).memory_bytes());
}
