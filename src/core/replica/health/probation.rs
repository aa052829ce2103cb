//! Decides when a machine that has just started may call itself healthy.
//!
//! A rolling update stops its next machine as soon as the new one is healthy. So the new machine must first
//! know that the cluster survives this. Recent heartbeats do not prove that, because the update may have killed
//! a voter a moment ago. An entry that was written after the start does:
//!
//! ```text
//!  the update   kills a voter --- starts a machine ------------------------------- stops the next one
//!  the machine                    writes entry 7 ------- hears `safe_index` >= 7, is healthy
//!  the voters                                   a quorum and one more have entry 7
//! ```
//!
//! The dead voter never gets that entry, so the probation lasts until a standby has its vote. The other
//! voters must also know of that: if only the leader did, its death would leave them with two voters, one of
//! them dead.
//!
//! If nobody can take the vote, waiting is useless, and the probation ends too. It never begins again, so that
//! the machines that serve stay healthy when another one dies.

use crate::proto::peer::Safety;
use crate::replica::state::members::MemberInfo;
use std::collections::BTreeMap;
use std::time::Duration;

/// A probation ends after this many election timeouts in which the leader has had nothing to repair. The leader
/// needs one to notice a dead voter, and a machine that forwards needs two to take a free place.
const PATIENCE_TIMEOUTS: u32 = 3;

/// The time between the start of a machine and its first good health.
#[derive(Clone, Copy, Debug, Default)]
pub struct Probation {
    /// An entry that was written after the start.
    index: Option<u64>,
    /// Since when the leader has had nothing to repair.
    idle_since: Option<Duration>,
    /// The term and the awaited voter of the last report.
    situation: (u64, u64),
    is_over: bool,
}

impl Probation {
    /// Whether the machine may be healthy.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Says what a machine on probation waits for.
    #[must_use]
    pub fn describe(safety: Option<Safety>, members: &BTreeMap<u64, MemberInfo>) -> String {
        let repair = safety.filter(|safety| safety.is_repairing);
        let awaited = match repair.map(|safety| members.get(&safety.awaited_voter)) {
            Some(Some(voter)) => format!("until {:?} answers again, or a standby has its vote", voter.name),
            Some(None) => "until the cluster has all its voters".to_owned(),
            None => "until the voters have answered".to_owned(),
        };
        format!("the cluster may not survive the loss of another machine: waiting {awaited}")
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.index.is_some()
    }

    /// Names an entry that was written after the start. Only the first call counts.
    pub(crate) fn begin(&mut self, index: u64) {
        self.index.get_or_insert(index);
    }

    /// Takes a report of a working leader. It has no `safety` if the cluster promises nothing for updates.
    pub(crate) fn observe(&mut self, now: Duration, election_timeout: Duration, safety: Option<Safety>) {
        let Some(safety) = safety else { return self.end() };
        let Some(index) = self.index else { return };
        // A machine that forwards gets few reports, and may have missed a repair between two that differ.
        let situation = (safety.term, safety.awaited_voter);
        if std::mem::replace(&mut self.situation, situation) != situation {
            self.interrupt();
        }
        self.idle_since = (!safety.is_repairing).then(|| self.idle_since.unwrap_or(now));
        let is_useless =
            self.idle_since.is_some_and(|since| now >= since + election_timeout * PATIENCE_TIMEOUTS);
        self.is_over |= safety.safe_index >= index || is_useless;
    }

    /// The reports have a gap, or come from a new leader that has not measured anything yet.
    pub(crate) fn interrupt(&mut self) {
        self.idle_since = None;
    }

    pub(crate) fn end(&mut self) {
        self.is_over = true;
    }
}

#[cfg(test)]
#[test]
fn a_probation_ends_with_a_safe_index_or_when_nothing_can_be_repaired() {
    // One report per second, after entry 7. A digit is the safe index, `r` a repair, and `|` a gap. `t` is from
    // a later term, and `v` names a voter that nobody can replace.
    for (reports, is_over) in [
        ("7", true),
        ("666", false),
        ("6666", true),
        ("rrrrrrrr", false),
        ("rrr8", true),
        ("666r666", false),
        ("666|666", false),
        ("7rrr", true),
        ("66ttt", false),
        ("66tttt", true),
        ("666vvv", false),
        ("6vvvv", true),
    ] {
        let mut probation = Probation::default();
        probation.begin(7);
        for (second, report) in (0..).zip(reports.chars()) {
            let safe_index = report.to_digit(10).unwrap_or(0).into();
            let (awaited_voter, term) = ((report == 'v').into(), (report == 't').into());
            let safety = Safety { safe_index, is_repairing: report == 'r', awaited_voter, term };
            match report {
                '|' => probation.interrupt(),
                _ => probation.observe(Duration::from_secs(second), Duration::from_secs(1), Some(safety)),
            }
        }
        assert_eq!(probation.is_over(), is_over, "{reports}");
    }
}
