//! A committed entry is on the disks of a quorum, and only committed entries are applied.

use quorate_core::replica::{LogPosition, RaftStatus, State};
use raft::eraftpb::ConfState;

pub struct Durability {
    committed: u64,
}

impl Default for Durability {
    fn default() -> Self {
        Self { committed: LogPosition::FOUNDING.index }
    }
}

impl Durability {
    pub fn committed(&self) -> u64 {
        self.committed
    }

    /// Call after each step of a member. `on_quorum` returns whether a quorum has the same entry at
    /// an index on disk. Returns the number of newly committed entries.
    pub fn check(
        &mut self,
        member: u64,
        status: RaftStatus,
        state: &State,
        on_quorum: impl Fn(u64) -> bool,
    ) -> u64 {
        let applied = state.applied.index;
        assert!(
            applied <= status.commit,
            "member {member} applied entry {applied}, but its commit index is {}",
            status.commit
        );
        if status.commit <= self.committed {
            return 0;
        }
        assert!(
            on_quorum(status.commit),
            "entry {} is committed, but not on the disks of a quorum",
            status.commit
        );
        let newly_committed = status.commit - self.committed;
        self.committed = status.commit;
        newly_committed
    }
}

/// Whether the members for which `accept` returns true are a quorum.
pub fn quorum(membership: &ConfState, accept: impl Fn(&u64) -> bool) -> bool {
    let majority = |voters: &[u64]| voters.iter().filter(|id| accept(id)).count() * 2 > voters.len();
    let joint = membership.voters_outgoing.is_empty() || majority(&membership.voters_outgoing);
    majority(&membership.voters) && joint
}
