//! A summary of the committed log, with which two members find out whether they share one history.
//!
//! Along one log, terms never decrease. So two committed positions belong to different histories if
//! one of them has a higher term, but no higher index. The first and the last position of each term
//! are enough to find every such pair.

use crate::replica::log::position::LogPosition;
use std::collections::VecDeque;

/// Number of positions that are kept: two for each term.
pub(crate) const POSITIONS_MAX: usize = 256;

/// The first and the last known position of the recent terms, oldest first.
#[derive(Debug, Default)]
pub(crate) struct History(VecDeque<LogPosition>);

impl History {
    /// Adds a committed position after all known ones.
    pub(crate) fn push(&mut self, position: LogPosition) {
        if self.0.iter().nth_back(1).is_some_and(|first| first.term == position.term) {
            self.0.pop_back();
        } else if self.0.len() == POSITIONS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(position);
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = LogPosition> {
        self.0.iter().copied()
    }

    /// Whether no log can contain both this history and `other`.
    pub(crate) fn excludes(&self, other: LogPosition) -> bool {
        let after = self.0.partition_point(|known| known.index < other.index);
        let mut neighbours = self.0.range(after.saturating_sub(1)..).take(2);
        neighbours.any(|known| {
            (known.index <= other.index && known.term > other.term)
                || (known.index >= other.index && known.term < other.term)
        })
    }
}

impl FromIterator<LogPosition> for History {
    fn from_iter<I: IntoIterator<Item = LogPosition>>(positions: I) -> Self {
        let mut history = Self::default();
        for position in positions {
            history.push(position);
        }
        history
    }
}

#[cfg(test)]
#[test]
fn a_history_excludes_exactly_the_positions_that_its_log_cannot_contain() {
    let terms = [2, 2, 2, 2, 4, 5, 5];
    let history: History = (3..).zip(terms).map(|(index, term)| LogPosition { index, term }).collect();
    assert_eq!(history.positions().count(), 5);
    for (index, term) in (0..12).flat_map(|index| (0..7).map(move |term| (index, term))) {
        let fits = match index {
            ..3 => term <= 2,
            3..10 => term == terms[index as usize - 3],
            _ => term >= 5,
        };
        assert_eq!(history.excludes(LogPosition { index, term }), !fits, "{index} of term {term}");
    }
}
