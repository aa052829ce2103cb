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
    /// The indexes of the entries that restart them. Only the unapplied ones matter.
    restarts: Vec<u64>,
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

    /// Whether a member has noted a ping that was not sent before this time, in whole microseconds.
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
    pub(crate) fn on_restart_proposed(&mut self, index: u64, applied: u64) {
        self.must_restart = false;
        self.restarts.retain(|earlier| *earlier > applied);
        self.restarts.push(index);
    }

    /// Whether a restart is due, or is not applied yet.
    pub(crate) fn is_restarting(&self, applied: u64) -> bool {
        self.must_restart || self.unapplied_restarts(applied) > 0
    }

    /// Whether the next leader can still restart a lease that has this many restarts in the applied state.
    /// That leader may first apply the restarts in this log, and they count too. One is always assumed, so
    /// that the answer does not depend on whether a stall was noticed yet.
    pub(crate) fn leaves_restart(&self, restarts: u8, applied: u64) -> bool {
        usize::from(restarts) + self.unapplied_restarts(applied).max(1) < RESTARTS_MAX.into()
    }

    fn unapplied_restarts(&self, applied: u64) -> usize {
        self.restarts.iter().filter(|index| **index > applied).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_needs_a_restart_beyond_those_in_the_log() {
        let mut report = EarlyAckReport::default();
        for index in 5..=7 {
            report.on_restart_proposed(index, 4);
        }
        for (applied, allowed) in [(4, 0), (5, 1), (6, 2), (7, 2)] {
            let found = [0, 1, 2, 3].map(|restarts| report.leaves_restart(restarts, applied));
            assert_eq!(found, [0, 1, 2, 3].map(|restarts| restarts < allowed), "applied up to {applied}");
        }
        report.on_restart_proposed(8, 6);
        assert_eq!(report.restarts, [7, 8]);
    }

    #[test]
    fn a_report_is_open_until_its_renewals_and_restarts_are_applied() {
        let mut report = EarlyAckReport::default();
        assert!(!report.is_open(0));
        report.announce(5);
        report.announce(4);
        assert!(report.is_open(4) && !report.is_open(5));
        report.require_restart();
        assert!(report.is_open(5));
        report.on_restart_proposed(6, 5);
        assert!(report.is_open(5) && !report.is_open(6));
    }

    #[test]
    fn a_pong_confirms_only_its_own_term_and_no_later_ping() {
        for (noted_term, sent_micros, is_noted) in
            [(5, 100, true), (5, 99, false), (4, 100, false), (0, 100, false)]
        {
            let mut report = EarlyAckReport::default();
            report.on_pong(5, 2, &Pong { sent_micros, noted_term, ..Pong::default() });
            let found = [2, 3].map(|member| report.is_noted_by(member, Duration::from_nanos(100_999)));
            assert_eq!(found, [is_noted, false], "term {noted_term} at {sent_micros}");
        }
    }
}
