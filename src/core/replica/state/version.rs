//! Command versions: which members can apply which entries.
//!
//! Each new kind of command gets a new version. Members announce the newest version that they
//! support. The operator can enable a version when all members have announced it, including members
//! that are down. Until then, nobody can use its commands, and all members can go back to the older
//! program. A new cluster enables the newest version that all its members support.
//!
//! The enabled version is part of the replicated state. An older program refuses a data directory, a
//! snapshot and the connections of members with a newer state. Each entry also contains the version that
//! it needs. An older member rejects the entry, because its state would diverge if it skipped it.
//!
//! To add a command, increase [`COMMAND_VERSION`], and return the new version for it from
//! [`CommandVersions::needed_by`].

use super::healing::HEALING_VERSION;
use super::limits::LIMITS_VERSION;
use super::v3::V3_VERSION;
use super::{State, conf_change};
use crate::proto::command::limit_change::Limit;
use crate::proto::command::request::Body;
use crate::proto::command::{ChangeKind, Entry, LimitChange, Request};
use crate::replica::fatal::FatalError;
use prost::Message as _;
use raft::eraftpb;
use raft::eraftpb::EntryType;

/// The newest command version that this program supports.
pub const COMMAND_VERSION: u32 = 8;

/// The command version that records the user and the time of each change. It also brings limits for the
/// leases and bytes of a user, and the renumbering of restored clusters.
pub const ORIGINS_VERSION: u32 = 4;

/// The command version whose log contains only the users and roles that have changed.
pub const AUTH_CHANGES_VERSION: u32 = 5;

/// The command version in which keys remember a short TTL, so that it can begin again after an outage.
pub(crate) const RESTARTS_VERSION: u32 = 6;

/// The command versions of a program.
#[derive(Clone, Copy, Debug)]
pub struct CommandVersions {
    /// The newest supported version.
    pub newest: u32,
    /// The version that a request needs.
    pub needed_by: fn(&Body) -> u32,
}

impl Default for CommandVersions {
    fn default() -> Self {
        Self { newest: COMMAND_VERSION, needed_by }
    }
}

impl CommandVersions {
    pub(crate) fn needed_by_all(&self, requests: &[Request]) -> u32 {
        requests.iter().filter_map(|request| request.body.as_ref()).map(self.needed_by).max().unwrap_or(1)
    }

    /// Checks that this program can use a recovered state and the log after it.
    ///
    /// # Errors
    /// A newer program wrote them, or an entry is invalid.
    pub fn check_all(&self, state: &State, entries: &[eraftpb::Entry]) -> Result<(), FatalError> {
        if let Some(Unreadable { index, reason, .. }) =
            entries.iter().find_map(|entry| self.check(entry).err())
        {
            return Err(FatalError::UnreadableEntry { index, reason });
        }
        if state.command_version > self.newest {
            return Err(FatalError::NewerState { needs: state.command_version, supported: self.newest });
        }
        Ok(())
    }

    /// Checks that this program can apply an entry.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub fn check(&self, entry: &eraftpb::Entry) -> Result<(), Unreadable> {
        let invalid = |reason: String| Unreadable { index: entry.index, needs: 0, reason };
        let decoded = match entry.get_entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => return Ok(()),
            EntryType::EntryNormal => {
                Entry::decode(entry.data.clone()).map_err(|error| invalid(error.to_string()))?
            }
            _ => conf_change::decode(entry).map_err(invalid)?.1,
        };
        if decoded.version > self.newest {
            let reason =
                format!("it needs command version {}, this program has {}", decoded.version, self.newest);
            return Err(Unreadable { index: entry.index, needs: decoded.version, reason });
        }
        Ok(())
    }
}

/// Returns the version that a request of this program needs.
fn needed_by(body: &Body) -> u32 {
    match body {
        Body::Write(write) if !write.user.is_empty() => ORIGINS_VERSION,
        Body::WriteV3(write) if !write.user.is_empty() => ORIGINS_VERSION,
        Body::Limit(LimitChange { limit: Some(Limit::Rate(rate)) })
            if rate.bytes_per_second > 0 || rate.leases > 0 =>
        {
            ORIGINS_VERSION
        }
        Body::Change(change) if change.kind >= ChangeKind::Join as i32 || change.reason != 0 => {
            HEALING_VERSION
        }
        Body::Limit(_) => LIMITS_VERSION,
        Body::WriteV3(write) if write.puts_reserved => LIMITS_VERSION,
        Body::Auth(auth) if auth.has_added_root => LIMITS_VERSION,
        Body::AuthChange(_) => AUTH_CHANGES_VERSION,
        Body::Tokens(_) => 2,
        Body::Auth(auth) if auth.roles.iter().any(|role| !role.ranges.is_empty()) => 2,
        Body::Write(_)
        | Body::Announce(_)
        | Body::Change(_)
        | Body::Refusal(_)
        | Body::Auth(_)
        | Body::EnableVersion(_)
        | Body::Migration(_) => 1,
        Body::WriteV3(_) => V3_VERSION,
    }
}

/// A log entry that this member cannot apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// Its log index.
    pub index: u64,
    /// The version that it needs; 0 if it is not a valid entry of any version.
    pub needs: u32,
    /// Why it cannot be applied.
    pub reason: String,
}

#[cfg(test)]
#[test]
fn what_an_older_version_would_apply_differently_needs_a_newer_one() {
    use crate::proto::command::{Auth, AuthChange, Rate, Write, WriteV3};
    for (body, version) in [
        (Body::Write(Write { user: "u".into(), ..Write::default() }), 4),
        (Body::WriteV3(WriteV3 { user: "u".into(), ..WriteV3::default() }), 4),
        (Body::Limit(LimitChange { limit: Some(Limit::Rate(Rate { leases: 1, ..Rate::default() })) }), 4),
        (Body::Limit(LimitChange::default()), 3),
        (Body::WriteV3(WriteV3 { puts_reserved: true, ..WriteV3::default() }), 3),
        (Body::WriteV3(WriteV3::default()), 2),
        (Body::Auth(Auth { has_added_root: true, ..Auth::default() }), 3),
        (Body::Auth(Auth::default()), 1),
        (Body::AuthChange(AuthChange::default()), 5),
    ] {
        assert_eq!(needed_by(&body), version, "{body:?}");
    }
}
