//! Command versions: which members can apply which entries.
//!
//! Each new kind of command gets a new version. Members announce the newest version that they
//! support. The operator can enable a version when all members have announced it, including members
//! that are down. Until then, nobody can use its commands, and all members can go back to the older
//! program. A new cluster enables the newest version that all its members support.
//!
//! A running cluster has at least [`BASELINE_VERSION`]. Stored data can have less, and its entries are
//! applied by the rules of their time. The leader then raises the version, see `leader::bootstrap`.
//!
//! The enabled version is part of the replicated state. An older program refuses a data directory, a
//! snapshot and the connections of members with a newer state. Each entry also contains the version that
//! it needs. An older member rejects the entry, because its state would diverge if it skipped it.
//!
//! To add a command, increase [`COMMAND_VERSION`], and return the new version for it from
//! [`CommandVersions::needed_by`].

use super::{State, conf_change};
use crate::proto::command::request::Body;
use crate::proto::command::{Entry, Request};
use crate::replica::fatal::FatalError;
use prost::Message as _;
use raft::eraftpb;
use raft::eraftpb::EntryType;

/// The newest command version that this program supports.
pub const COMMAND_VERSION: u32 = 10;

/// The command version from which a member no longer writes the notes that 0.10.0 needs for its start. It adds no command.
pub const START_RECORD_VERSION: u32 = 10;

/// The lowest command version with which a cluster serves requests.
pub const BASELINE_VERSION: u32 = 8;

/// The command version that records the user and the time of each change, and the renumbering of a
/// restored cluster.
pub(super) const ORIGINS_VERSION: u32 = 4;

/// The command version in which keys remember a short TTL, so that it can begin again after an outage.
pub(super) const RESTARTS_VERSION: u32 = 6;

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
        // These raise a cluster to the baseline, so its leader must accept them before.
        Body::Announce(_) | Body::EnableVersion(_) => 1,
        _ => BASELINE_VERSION,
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
