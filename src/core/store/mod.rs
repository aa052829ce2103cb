//! The state machine: a tree of keys with values and TTLs, its event history, and watch matching.
//!
//! [`Store::apply`] and [`Store::expire`] are deterministic: they use no clock, socket,
//! file or random number. Members that apply the same log therefore have equal stores. They compare
//! [`Store::digest`] to verify this.
//!
//! The keyspace is persistent (copy-on-write). [`Store::clone`] costs O(1), and readers,
//! checkpoints and snapshots work on a clone while writes continue.
//!
//! Invariants, checked by property tests after every command:
//! - the parent of every node exists and is a directory; the root is never removed;
//! - `created <= modified <= index` for every node;
//! - the deadline index contains exactly the nodes that have a deadline;
//! - the history contains all events in `history.first_index()..=index`, in order.
//!
//! [`v3`] offers the same keys through the v3 API; `README.md` in this folder explains how.
//!
//! The callers decide when keys expire, deliver events to watchers, and format responses.

mod btree;
mod builder;
mod byte_order;
mod digest;
mod emptied;
mod event;
mod expire;
mod free;
mod import;
mod key;
mod key_range;
mod keyspace;
mod later_changes;
mod lease_tree;
mod leases;
mod node;
mod orders;
mod origin;
mod removed;
mod restart;
mod revision_index;
mod revisions;
mod revisions_builder;
mod short_ttl;
mod state_machine;
#[cfg(test)]
mod tests;
mod time;
mod usage;
mod v2;
pub mod v3;

pub use builder::StoreBuilder;
pub use event::{Action, Event, REGISTRY, action_named};
pub use free::on_start_of_freeing;
pub use key::{Key, KeyRef, after_subtree, is_clean_path};
pub use node::NODE_BYTES;
pub use node::{Node, Parts, is_reserved};
pub use origin::Origin;
pub use short_ttl::ShortTtl;
pub(crate) use short_ttl::{RESTARTED_TTL_MAX, RESTARTS_MAX};
pub use state_machine::{Outcome, Store};
pub use time::ClusterTime;
pub use usage::{OVER_QUOTA, OverQuota, Usage, is_over_quota};
pub use v2::command::{COMMAND_BYTES_MAX, Command, Compare, HEARTBEAT_BYTES_MAX};
pub use v2::error::{ErrorCode, StoreError};
pub use v2::history::{EventHistory, HistoryLimits};
pub use v2::watch::{WatcherHub, WatcherId};
