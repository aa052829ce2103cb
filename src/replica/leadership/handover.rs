//! A leader hands over when the other members have much faster disks.
//!
//! The evidence is an entry that is committed before this leader has it on its own disk: the others
//! are then a quorum that is faster without it. The leader *loses* that race if it needs more than
//! four times as long as they did. It never loses if all disks are equally slow, if the network is
//! the slow part, or if the quorum needs its disk. A new leader would gain nothing in these cases.
//!
//! | the leader has lost | it hands over to |
//! | --- | --- |
//! | each race for two election timeouts | a follower with a reliable disk |
//! | with a write that has taken half an election timeout | the same |
//! | with a write that has taken two election timeouts | any follower |
//!
//! Followers report that their disks are unreliable (`follower_status`). So a member that has handed over
//! does not get the leadership back at once.

use crate::replica::core::Replica;
use crate::replica::leadership::races::Races;
use raft::ProgressState;
use std::time::Duration;

impl Replica {
    /// Must run after each proposal and each change of the committed or the persisted index.
    pub(crate) fn update_races(&mut self, now: Duration) {
        let log = &self.raw.raft.raft_log;
        if self.status.leads {
            self.races.update(now, log.last_index(), log.committed, log.persisted);
        }
    }

    /// Applies the table in the documentation of this module.
    pub(crate) fn hand_over_if_slow(&mut self, now: Duration) {
        if !self.status.leads || self.raw.raft.lead_transferee.is_some() {
            return;
        }
        let (timeout, waited) = (self.config.election_timeout(), self.pace.waited(now));
        let has_lost_for = |time| self.races.has_lost(now) && waited >= time;
        let is_urgent = has_lost_for(timeout * 2);
        let is_slow = has_lost_for(timeout / 2) || self.races.has_lost_all_for(timeout * 2, now);
        if !is_slow {
            return;
        }
        let followers = || self.raw.raft.prs().iter();
        // The next leader would begin the snapshot again.
        if !is_urgent && followers().any(|(_, progress)| progress.state == ProgressState::Snapshot) {
            return;
        }
        let committed = self.raw.raft.raft_log.committed;
        let is_suitable = |id: &u64| {
            !self.capacity.low_peers.contains_key(id) && (is_urgent || !self.slow_peers.contains_key(id))
        };
        let suitable = followers().filter(|(id, progress)| progress.matched >= committed && is_suitable(id));
        let suitable: Vec<u64> = suitable.map(|(id, _)| *id).collect();
        if self.transfer_leadership_to(|id| suitable.contains(&id)) {
            // No writes are proposed during a transfer. If it fails, the next one needs new evidence.
            self.races = Races::default();
            self.effects.handed_over_to = self.raw.raft.lead_transferee;
        }
    }
}
