//! Free space on the disks, and the quota of the keyspace.
//!
//! The leader decides when a write is proposed, never when it is applied, because members have
//! different disks and must reach the same state. The leader refuses writes that need space while
//! - its own disk is nearly full,
//! - no quorum of voters has enough space, or
//! - the keyspace has reached its quota.
//!
//! It still accepts renewals, deletes, expiries and membership changes, which use the reserve on each
//! disk. At the quota, it accepts all writes that do not make the keyspace larger.
//!
//! That includes a transaction whose deletes make up for its puts, such as one that moves a job of a queue.
//! Several of them can be in flight, and count on the same delete. So the leader accepts them only below
//! [`ceiling`], and followers leave them to the leader.
//!
//! Renewals must not use up the space that deletes need. So the leader refuses them too if its disk, or
//! those of a quorum, are exhausted ([`SpaceLevel`](crate::replica::SpaceLevel)). That counts as an
//! outage, in which nothing expires (`ttl::outage`).
//!
//! The leader reports its decision in its `LeaderStatus`, so that followers refuse such writes
//! themselves. They forward all writes with a TTL, because they may not have the key of a renewal yet.
//! The status also lists forwarded writes that the leader refused. If the follower sent
//! such a write only once, the write cannot be in any log, and its client gets the error at once.
//! If the follower sent it several times, another copy may be in a log, and the write stays pending
//! (`Pending::refused_by_leader`).
//!
//! A leader whose disk is nearly full transfers leadership to a voter with space, if there is one.
//! Followers with full disks fall behind, and catch up when they have space again. A follower
//! reports low space to all voters with every tick; a report is valid for an election timeout, not
//! counting elections.

use crate::proto::command::migration_step::Step;
use crate::proto::command::request::Body;
use crate::proto::command::{MigrationStep, Operation};
use crate::replica::state::alarms::RaisedAlarm;
use crate::replica::state::{codec, codec_v3};
use crate::store::Store;
use crate::store::v3::{Command, Op};

/// Why the leader refuses writes that need space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LowSpace {
    /// The leader's disk is nearly full, or no quorum of voters has enough space.
    Disk,
    /// The keyspace has reached its quota.
    Quota,
}

/// The writes that are still accepted while space is low.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// Like `NoGrowth`, and transactions that free as much as they need.
    NoNetGrowth,
    /// All writes in which no operation makes the keyspace larger.
    NoGrowth,
    RenewalsAndDeletes,
    Deletes,
}

/// The size of the keyspace at which the deletes of a transaction no longer make up for its puts, in bytes.
pub(crate) fn ceiling(quota: u64) -> u64 {
    /// Ordinary writes that are in flight exceed the quota too, each by up to the size of a request.
    const MARGIN_MIN: u64 = 8 << 20;
    quota.saturating_add(MARGIN_MIN.max(quota / 16))
}

/// Whether a request may be proposed although space is low. `store` is the applied state.
pub(crate) fn is_allowed(body: &Body, accepted: Accepted, store: &Store) -> bool {
    let write = match body {
        Body::Write(write) => write,
        Body::WriteV3(write) => {
            return codec_v3::decode(write.clone())
                .is_none_or(|write| is_allowed_v3(&write.command, accepted, store));
        }
        Body::Migration(MigrationStep { step: Some(Step::Import(_)) }) => return false,
        Body::Announce(_)
        | Body::Change(_)
        | Body::Refusal(_)
        | Body::Auth(_)
        | Body::AuthChange(_)
        | Body::Tokens(_)
        | Body::Limit(_)
        | Body::EnableVersion(_)
        | Body::Migration(_) => return true,
    };
    let Some(command) = codec::decode(write) else { return true };
    let is_delete = matches!(write.operation(), Operation::Delete | Operation::CompareAndDelete);
    match accepted {
        _ if RaisedAlarm::owns(command.key()) => true,
        Accepted::NoNetGrowth | Accepted::NoGrowth => !store.is_increased_by(&command),
        Accepted::RenewalsAndDeletes => is_delete || store.is_renewal(&command),
        Accepted::Deletes => is_delete,
    }
}

/// A transaction counts as its worst branch, unless it frees what it needs.
fn is_allowed_v3(command: &Command, accepted: Accepted, store: &Store) -> bool {
    match command {
        _ if accepted == Accepted::NoNetGrowth => {
            !store.is_increased_by_v3(command) || store.frees_what_it_needs(command)
        }
        _ if accepted == Accepted::NoGrowth => !store.is_increased_by_v3(command),
        Command::Txn(txn) => !txn.any(&|op| matches!(op, Op::Put(_))),
        Command::Compact(_) | Command::Revoke(_) => true,
        Command::KeepAlive(_) => accepted == Accepted::RenewalsAndDeletes,
        Command::Grant { .. } => false,
    }
}
