//! The quota of a cluster in which some members run commit 8871b12 or an earlier one.
//!
//! Those programs hold two states when they receive a snapshot, so their default quota is half as
//! large. The quota of the leader counts, and must not let the keys outgrow their memory.
//!
//! Every member learns the programs of the others from its surveys. So a new leader also knows
//! those that are down, unless it has restarted since.

use crate::proto::peer::Report;
use crate::replica::state::State;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct OlderMembers {
    /// The quota while there is such a member, in bytes. `None` if it is the usual one.
    quota_bytes: Option<u64>,
    ids: BTreeSet<u64>,
}

impl OlderMembers {
    pub(crate) fn set_quota(&mut self, bytes: u64) {
        self.quota_bytes = Some(bytes);
    }

    pub(crate) fn on_report(&mut self, from: u64, report: &Report) {
        if report.drops_old_state {
            self.ids.remove(&from);
        } else {
            self.ids.insert(from);
        }
    }

    /// Returns the lower quota if it applies to the members of this state.
    pub(crate) fn quota_in(&self, state: &State) -> Option<u64> {
        if self.ids.iter().any(|id| state.members.contains_key(id)) { self.quota_bytes } else { None }
    }
}
