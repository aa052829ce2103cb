//! Transfers leadership to another member.

use crate::replica::core::Replica;

impl Replica {
    /// Transfers leadership to the best follower if this member leads.
    pub(crate) fn transfer_leadership(&mut self) {
        self.transfer_leadership_to(|_| true);
    }

    /// Transfers leadership to the most up-to-date follower for which `accept` returns true.
    /// Prefers one that can win, and then one with a reliable disk. Returns whether there is one.
    pub(crate) fn transfer_leadership_to(&mut self, accept: impl Fn(u64) -> bool) -> bool {
        if !self.status.leads {
            return false;
        }
        // Raft's own `recent_active` is not usable here, because it is reset once per election
        // timeout.
        let prs = self.raw.raft.prs();
        let best = prs
            .iter()
            .filter(|(id, _)| {
                **id != self.config.id
                    && self.is_recently_active(**id)
                    && self.state.membership.voters.contains(id)
                    && accept(**id)
            })
            .max_by_key(|(id, p)| {
                let can_win = !self.links.lacks_quorum(**id, &self.state.membership.voters);
                (can_win, !self.slow_peers.contains_key(id), p.matched, std::cmp::Reverse(**id))
            });
        let best = best.map(|(id, _)| *id);
        if let Some(id) = best {
            self.placement.wanted = None;
            self.raw.transfer_leader(id);
        }
        best.is_some()
    }
}
