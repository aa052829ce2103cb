//! When this member campaigns after the port of its leader has closed, see `failover`.

use std::time::Duration;

/// The early campaigns of this member.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    /// The peer whose refusals are known already. They count again after a new connection.
    pub(crate) refused_by: Option<u64>,
    pub(crate) turns: Option<Turns>,
}

#[derive(Debug)]
pub(crate) struct Turns {
    /// The term of the leader that is gone.
    pub(crate) term: u64,
    pub(crate) next: Duration,
    pub(crate) interval: Duration,
    /// The normal election timeout takes over at this time.
    pub(crate) until: Duration,
}

impl Failover {
    pub(crate) fn on_connected(&mut self, peer: u64) {
        self.refused_by.take_if(|refused_by| *refused_by == peer);
    }

    pub(crate) fn wake_at(&self) -> Option<Duration> {
        self.turns.as_ref().map(|turns| turns.next)
    }
}
