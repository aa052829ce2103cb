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
//! If no member can take the vote, the probation would never end. So it also ends when the leader reports that. Neither
//! time nor a missing report ends it. It never begins again, so that the machines that serve stay healthy when another
//! one dies.

use crate::proto::peer::{Outlook, Safety};
use crate::replica::state::healing::Healing;
use crate::replica::state::members::MemberInfo;
use std::collections::BTreeMap;

/// The time between the start of a machine and its first good health.
#[derive(Clone, Copy, Debug, Default)]
pub struct Probation {
    /// An entry that was written after the start.
    index: Option<u64>,
    is_over: bool,
}

impl Safety {
    /// Stands for a report that is missing. It ends no probation.
    pub const UNKNOWN: Self = Self { safe_index: 0, is_repairing: true, awaited_voter: 0, term: 0 };

    /// Returns the report by which a probation is judged, or `None` if there is nothing to wait for. The arguments
    /// are from a member that follows a working leader. `machines` are the ids of all that might take a vote, in
    /// the order of the members.
    pub(crate) fn of(
        healing: Option<Healing>,
        machines: impl Iterator<Item = u64>,
        outlook: Option<&Outlook>,
    ) -> Option<Self> {
        // A machine that the leader has not judged may be able to help.
        let is_helpless = outlook.is_some_and(|outlook| outlook.helpless.iter().copied().eq(machines));
        let must_wait = healing.is_some_and(|healing| healing.guards_updates()) && !is_helpless;
        must_wait.then(|| outlook.and_then(|outlook| outlook.safety).unwrap_or(Self::UNKNOWN))
    }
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
        let repair = safety.filter(|safety| safety.is_repairing || safety.awaited_voter != 0);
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

    /// Takes the result of [`Safety::of`]. Only a report from after the beginning counts.
    pub(crate) fn observe(&mut self, safety: Option<Safety>) {
        self.is_over |=
            self.index.is_some_and(|index| safety.is_none_or(|safety| safety.safe_index >= index));
    }

    pub(crate) fn end(&mut self) {
        self.is_over = true;
    }
}

#[cfg(test)]
#[test]
fn only_a_safe_index_or_a_helpless_leader_ends_a_probation() {
    let report = |safe_index, helpless: &[u64]| Outlook {
        safety: Some(Safety { safe_index, ..Safety::default() }),
        helpless: helpless.to_vec(),
        ..Outlook::default()
    };
    for (size, outlook, is_over, case) in [
        (3, Some(report(7, &[])), true, "the voters have the entry"),
        (3, Some(report(6, &[])), false, "they lack it"),
        (3, Some(report(0, &[1, 2, 3])), true, "nobody can help"),
        (3, Some(report(0, &[1, 2])), false, "the leader has not judged the newest member"),
        (3, Some(Outlook::default()), false, "the report says nothing"),
        (3, None, false, "there is no report"),
        (2, None, true, "two voters never survive a loss"),
    ] {
        let safety = Safety::of(Some(Healing { is_on: true, ..Healing::off(size) }), 1..=3, outlook.as_ref());
        let mut probation = Probation::default();
        probation.observe(safety);
        assert!(!probation.is_over(), "it has not begun");
        probation.begin(7);
        probation.observe(safety);
        assert_eq!(probation.is_over(), is_over, "{case}");
    }
}
