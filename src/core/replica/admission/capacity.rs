//! Free space on the disks, and the quota of the keyspace.
//!
//! The leader decides when a write is proposed, never when it is applied, because members have
//! different disks and must reach the same state. The leader refuses writes that need space while
//! - its own disk is nearly full,
//! - no quorum of voters has enough space, or
//! - the keyspace has reached its quota.
//!
//! It still accepts deletes, expiries and membership changes, which use the reserve on each disk. At
//! the quota, it also accepts writes that do not make the keyspace larger, so that services can
//! renew their registrations.
//!
//! The leader reports its decision in its `LeaderStatus`, so that followers refuse such writes
//! themselves. The status also lists forwarded writes that the leader refused. If the follower sent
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

/// Whether a request may be proposed although space is low. `store` is the applied state.
pub(crate) fn is_allowed(body: &Body, low_space: LowSpace, store: &Store) -> bool {
    let write = match body {
        Body::Write(write) => write,
        Body::WriteV3(write) => {
            return codec_v3::decode(write.clone())
                .is_none_or(|write| is_allowed_v3(&write.command, low_space, store));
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
    match low_space {
        _ if RaisedAlarm::owns(command.key()) => true,
        LowSpace::Disk => matches!(write.operation(), Operation::Delete | Operation::CompareAndDelete),
        LowSpace::Quota => !store.is_increased_by(&command),
    }
}

/// A transaction counts as its worst branch.
fn is_allowed_v3(command: &Command, low_space: LowSpace, store: &Store) -> bool {
    match (low_space, command) {
        (LowSpace::Quota, _) => !store.is_increased_by_v3(command),
        (LowSpace::Disk, Command::Txn(txn)) => !txn.any(&|op| matches!(op, Op::Put(_))),
        (LowSpace::Disk, Command::Compact(_) | Command::Revoke(_)) => true,
        (LowSpace::Disk, Command::Grant { .. } | Command::KeepAlive(_)) => false,
    }
}
