//! There is at most one leader per term (election safety), and a leader has all entries that were
//! committed in earlier terms (leader completeness).

use super::same_state::SameState;
use quorate_core::replica::{RaftStatus, Replica};
use std::collections::HashMap;

#[derive(Default)]
pub struct Leaders {
    by_term: HashMap<u64, u64>,
}

impl Leaders {
    /// Call after each step. Returns whether the member is a new leader.
    pub fn check(&mut self, member: u64, status: RaftStatus) -> bool {
        if !status.leads {
            return false;
        }
        let known = self.by_term.insert(status.term, member);
        assert!(known.is_none_or(|known| known == member), "two leaders in term {}", status.term);
        known.is_none()
    }

    /// Checks that a new leader has all committed entries of earlier terms.
    pub fn complete(replica: &Replica, states: &SameState) {
        let entries = replica.log_entries();
        let Some(first) = entries.first().map(|e| e.index) else { return };
        // Ignore later terms. A candidate may learn that it won after a later leader committed
        // entries.
        let own = replica.status().term;
        for (index, term) in states.committed_from(first).filter(|(_, term)| *term < own) {
            let has = entries.get((index - first) as usize).map(|e| e.term);
            assert_eq!(has, Some(term), "the new leader lacks the committed entry {index} of term {term}");
        }
    }
}
