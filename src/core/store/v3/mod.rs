//! The v3 API of the store: ranges, transactions, leases and watches, on the same keys as v2.
//!
//! A key-value pair is a [`Node`](super::Node). The callers validate requests and check rights, but
//! the store applies any command without breaking its invariants.

mod cancellation;
mod command;
mod cost;
mod plan;
mod range_index;
mod read;
mod result;
mod small_list;
mod watch;
mod write;

pub use super::key_range::KeyRange;
pub use super::lease_tree::Lease;
pub use super::node::{Fields, is_reserved};
pub use super::removed::Removed;
pub use super::revisions::{Counters, Event, Revision, Revisions};
pub use super::state_machine::Changes;
pub use cancellation::Cancellation;
pub use command::{Command, Compare, Error, Op, Put, Range, Relation, SortBy, Target, Txn, Write, tree_key};
pub use result::{Applied, Deleted, OpResult, RangeResult, TxnResult};
pub use watch::{Batch, Next, StreamId, WatchHub, WatchItem};
