//! Detects a split brain: two histories with the same cluster id.
//!
//! The id follows from the settings, as in etcd, so two clusters that are bootstrapped with the same settings
//! share it. Therefore the first leader writes a random value into the log, and each recovery adds another one to
//! the state. A *founding* is such a value, with the log position after which it appeared:
//!
//! ```text
//!  index   1 .. 4  5 ............ 90  91 ......
//!  A       ....... f ...........................     the cluster
//!  B       ....... f ..............   r .......      recovered from a member whose log ended at 90
//!  C       ....... f .........                       may still become A or B
//!  D       .... g ..............................     bootstrapped again with the same settings
//! ```
//!
//! A member that has passed the position of a value, but lacks the value, has another history. So A differs from B,
//! and D from all others. That also holds for data from before command version 8, which has no value at all.

use super::State;
use crate::proto::peer::Report;
use crate::proto::state::Founding;
use crate::replica::log::position::LogPosition;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The command version that records foundings.
pub(crate) const FOUNDINGS_VERSION: u32 = 8;

/// The foundings of a member, and how far it has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    foundings: Vec<Founding>,
    applied: LogPosition,
    /// The end of its log, if that is known.
    last: LogPosition,
}

impl Lineage {
    /// The lineage of a state with these foundings and this applied position.
    #[must_use]
    pub fn new(foundings: &[Founding], applied: LogPosition) -> Self {
        Self { foundings: foundings.to_vec(), applied, last: applied }
    }

    pub(crate) fn of_report(report: &Report) -> Self {
        let applied = report.committed.last().map(|at| LogPosition { index: at.index, term: at.term });
        Self {
            foundings: report.membership.as_ref().map_or_default(|it| it.foundings.clone()),
            applied: applied.unwrap_or_default(),
            last: LogPosition { index: report.last_index, term: report.last_term },
        }
    }

    /// Adds the end of the log. Entries that are not applied yet may have been acknowledged.
    #[must_use]
    pub(crate) fn ending_at(self, last: LogPosition) -> Self {
        Self { last, ..self }
    }

    /// The lineage of a member with a working leader, whose history continues even if it is idle.
    #[must_use]
    pub(crate) fn running(self) -> Self {
        self.ending_at(LogPosition { index: u64::MAX, term: u64::MAX })
    }

    /// Returns the first founding of `other` that this member has passed without having it.
    pub(crate) fn missed<'a>(&self, other: &'a Self) -> Option<&'a Founding> {
        other.foundings.iter().find(|founding| {
            let is_passed =
                |at: LogPosition| at.index > founding.after_index || at.term > founding.after_term;
            // A recovery is in no log. A longer log with an older term only has entries that were never committed.
            let has_newer_log = founding.is_recovery
                && (self.last.term, self.last.index) > (founding.after_term, founding.after_index);
            (is_passed(self.applied) || has_newer_log) && !self.foundings.contains(founding)
        })
    }

    /// Whether the two cannot belong to one history.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        self.missed(other).is_some() || other.missed(self).is_some()
    }
}

impl State {
    /// Returns what tells this history from others.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        Lineage::new(&self.foundings, self.applied)
    }

    /// The value of the last founding; 0 if there is none.
    pub(crate) fn newest_founding(&self) -> u64 {
        self.foundings.last().map_or(0, |founding| founding.value)
    }

    /// Whether the leader should choose the value of this cluster.
    pub(crate) fn awaits_founding(&self) -> bool {
        self.enabled_version >= FOUNDINGS_VERSION && self.foundings.is_empty()
    }

    /// Records the value that the leader has chosen when its state awaited one.
    ///
    /// If this state does not await it, its first entries are those of another bootstrap with the same terms.
    /// That mixture is a history of its own. It gets another value, so the leader's next append shows the conflict.
    pub(super) fn apply_founding(&mut self, value: u64) {
        let own = if self.awaits_founding() { value } else { value.checked_add(1).unwrap_or(1) };
        self.add_founding(own, false);
    }

    /// Begins a new history after the applied position.
    pub(crate) fn add_founding(&mut self, value: u64, is_recovery: bool) {
        let LogPosition { index: after_index, term: after_term } = self.applied;
        Arc::make_mut(&mut self.foundings).push(Founding { value, after_index, after_term, is_recovery });
    }
}

#[cfg(test)]
#[test]
fn histories_differ_if_one_has_passed_a_founding_of_the_other() {
    let founding =
        |value, after_index, is_recovery| Founding { value, after_index, after_term: 2, is_recovery };
    let (f, g, r, s) =
        (founding(1, 4, false), founding(2, 3, false), founding(3, 90, true), founding(4, 90, true));
    let at = |foundings: &[Founding], index, term| Lineage::new(foundings, LogPosition { index, term });
    let recovered = at(&[f, r], 100, 3);
    for (one, other, differs) in [
        (at(&[f], 100, 2), at(&[f], 50, 2), false),
        (at(&[f], 100, 2), at(&[], 4, 2), false),
        (at(&[f], 100, 2), at(&[], 0, 0), false),
        (at(&[f], 100, 2), at(&[], 5, 2), true),
        (at(&[f], 100, 2), at(&[g], 4, 2), true),
        (recovered.clone(), at(&[f], 90, 2), false),
        (recovered.clone(), at(&[f], 91, 2), true),
        (recovered.clone(), at(&[f], 80, 3), true),
        (recovered.clone(), at(&[f], 90, 2).running(), true),
        (recovered.clone(), at(&[f], 90, 2).ending_at(LogPosition { index: 91, term: 2 }), true),
        (recovered.clone(), at(&[f], 80, 1).ending_at(LogPosition { index: 95, term: 1 }), false),
        (recovered, at(&[f, s], 91, 3), true),
    ] {
        assert_eq!((one.excludes(&other), other.excludes(&one)), (differs, differs), "{one:?} {other:?}");
    }
}
