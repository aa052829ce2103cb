//! What a leader reports in its pings, and which members have noted it; see `early_acks`.
//!
//! The model checker in `tests/model` compiles this file, so it uses no other part of the replica.

use crate::proto::peer::Pong;
use crate::store::RESTARTS_MAX;
use std::collections::BTreeMap;
use std::time::Duration;

/// The entries that a leader owes in its term. If the next leader may lack one, it must restart the TTLs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct EarlyAckReport {
    /// There may have been an outage, and this leader has not restarted the TTLs yet.
    must_restart: bool,
    /// The index of the last entry that restarts them.
    restart_index: u64,
    /// There are open early acknowledgements until this entry is applied.
    open_until: u64,
    /// The time of the last ping that each member has noted, in microseconds.
    noted: BTreeMap<u64, u64>,
}

impl EarlyAckReport {
    /// Whether the next leader would have to restart the TTLs.
    pub(crate) fn is_open(&self, applied: u64) -> bool {
        applied < self.open_until || self.is_restarting(applied)
    }

    /// The renewal at this index may be acknowledged before it is applied.
    pub(crate) fn announce(&mut self, index: u64) {
        self.open_until = self.open_until.max(index);
    }

    /// This leader of `term` has received the answer to a ping.
    pub(crate) fn on_pong(&mut self, term: u64, from: u64, pong: &Pong) {
        if pong.noted_term == term {
            self.noted.insert(from, pong.sent_micros);
        }
    }

    /// Whether a member has noted a ping that was not sent before this time.
    pub(crate) fn is_noted_by(&self, member: u64, since: Duration) -> bool {
        self.noted.get(&member).is_some_and(|sent| u128::from(*sent) >= since.as_micros())
    }

    /// There may have been an outage.
    pub(crate) fn require_restart(&mut self) {
        self.must_restart = true;
    }

    pub(crate) fn must_restart(&self) -> bool {
        self.must_restart
    }

    /// The entries up to this index contain the restart.
    pub(crate) fn on_restart_proposed(&mut self, index: u64) {
        self.must_restart = false;
        self.restart_index = index;
    }

    /// Whether a restart is due, or is not applied yet.
    pub(crate) fn is_restarting(&self, applied: u64) -> bool {
        self.must_restart || applied < self.restart_index
    }

    /// Whether the next leader can still restart a lease that has this many restarts in the applied state.
    /// The log may have one more restart than the applied state, before the renewal.
    pub(crate) fn leaves_restart(&self, restarts: u8, _applied: u64) -> bool {
        restarts < RESTARTS_MAX - 1
    }
}
