//! How a member has got its data.

use super::start::member::RecoveredMember;
use super::start::way::Way;
use crate::replica::LogPosition;

/// How a member has got its data at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartKind {
    /// It has created an empty cluster, alone or with the other initial members.
    Bootstrapped,
    /// It has no keys of its own, and gets those of a running cluster.
    Joined,
    /// It continues with the data in its directory.
    Resumed,
    /// It has created a cluster from the backup of [`Config::restore`](crate::Config::restore()).
    Restored,
}

impl StartKind {
    /// `way` may be wrong if the disk has failed at first, so the data has priority.
    pub(super) fn of(way: &Way, member: &RecoveredMember) -> Self {
        let (applied, entries) = (member.recovered.state.applied, &member.recovered.entries);
        if applied == LogPosition::default() {
            Self::Joined
        } else if matches!(way, Way::Restore(_)) {
            Self::Restored
        } else if !way.has_data() && applied == LogPosition::FOUNDING && entries.is_empty() {
            Self::Bootstrapped
        } else {
            Self::Resumed
        }
    }
}
