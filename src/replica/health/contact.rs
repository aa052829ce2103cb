//! The last contact of this member with a working leader.

use std::time::Duration;

/// What this member knows about its leader, besides raft's state.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact {
    /// The tick and the time of the last contact.
    pub(crate) last: Option<(u64, Duration)>,
    /// See [`RaftStatus::can_stop`](crate::replica::RaftStatus).
    pub(crate) can_stop: bool,
    /// For how many ticks the leader has seemed not to hear this member.
    pub(crate) unheard_ticks: u64,
    /// Whether reads get no answer, or would get none.
    pub(crate) reads_starve: bool,
}
