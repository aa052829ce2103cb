//! Whether the cluster can rely on this member, for health checks.
//!
//! A health check must not wait for other members, so it uses what this member knows already. A
//! member is healthy if all of this is true:
//! - It votes, or is a standby. A learner that waits for its vote does not count towards a quorum, so
//!   an operator must not stop another member yet. Nor does a voter that has lost entries.
//! - It has not dropped its keys for a snapshot.
//! - If it is the leader, a majority of the voters has answered within the last election timeout.
//! - If it is not, it has applied everything that the leader had committed at some moment within the
//!   last election timeout. The leader reports its commit index with each heartbeat.
//!
//! [`RaftStatus::healthy`](crate::replica::RaftStatus) also needs a disk that has not stalled, and reads
//! that do not starve.

pub(crate) mod catch_up;
pub(crate) mod contact;

use crate::replica::core::Replica;
use crate::replica::peers::links::PING_TICKS_MAX;
use raft::StateRole;
use std::time::Duration;

/// A voter has caught up if it lacks at most this many entries.
const CAUGHT_UP_ENTRIES: u64 = 128;

/// A member that reaches a quorum is cut off after this many election timeouts without a leader. That is
/// enough for an election with a split vote.
const LEADERLESS_TIMEOUTS: u64 = 5;

impl Replica {
    /// See the documentation of this module.
    pub(crate) fn is_healthy(&self) -> bool {
        let (raft, own_id) = (&self.raw.raft, self.config.id);
        let voters = &self.state.membership.voters;
        let is_standby = || self.state.members.get(&own_id).is_some_and(|info| info.standby);
        let has_its_role = voters.contains(&own_id) || is_standby();
        if raft.leader_id == 0 || !has_its_role || self.rollback.lost_entries || !self.has_keys() {
            return false;
        }
        if raft.state == StateRole::Leader {
            let active = voters.iter().filter(|id| self.is_recently_active(**id)).count();
            // Before its first entry is committed, a leader serves no reads.
            return self.state.applied.term == raft.term && active * 2 > voters.len();
        }
        self.catch_up.is_current(self.changes.ticks, self.config.election_ticks as u64)
    }

    /// This member heard from a working leader, or is one.
    pub(crate) fn on_leader_contact(&mut self, now: Duration, can_stop: bool) {
        self.contact.last = Some((self.changes.ticks, now));
        self.contact.can_stop = can_stop;
    }

    /// Reads starve if one has waited for two election timeouts, or if the leader answers no pings.
    pub(crate) fn tick_contact(&mut self, now: Duration) {
        let is_unheard = self.links.is_unanswered(self.status.leader);
        self.contact.unheard_ticks = if is_unheard { self.contact.unheard_ticks + 1 } else { 0 };
        let oldest = self.reads.first_deadline().map(|end| end.saturating_sub(self.config.request_timeout));
        self.contact.reads_starve =
            self.is_unheard() || oldest.is_some_and(|began| now > began + self.config.election_timeout() * 2);
    }

    fn is_unheard(&self) -> bool {
        self.contact.unheard_ticks > (self.config.election_ticks as u64).max(2 * PING_TICKS_MAX)
    }

    /// Whether clients should go to another member. An election or a hand-over does not cause this.
    pub fn is_cut_off(&self) -> bool {
        if self.status.leader != 0 {
            return self.is_unheard();
        }
        let voters = &self.state.membership.voters;
        let silent = voters.iter().filter(|id| self.links.is_unanswered(**id)).count();
        // Only voters ping all voters.
        let lacks_quorum = voters.contains(&self.config.id) && silent * 2 >= voters.len();
        let leaderless_ticks = self.changes.ticks - self.contact.last.map_or(0, |(tick, _)| tick);
        (lacks_quorum && leaderless_ticks > self.config.election_ticks as u64)
            || leaderless_ticks > LEADERLESS_TIMEOUTS * self.config.election_ticks as u64
    }

    /// When this member last had contact with a working leader, by the clock of the caller. `None` if
    /// it had none since its start.
    pub fn last_leader_contact(&self) -> Option<Duration> {
        self.contact.last.map(|(_, time)| time)
    }

    /// Whether this member has had no contact with a working leader for two election timeouts. The
    /// other members usually elect a new leader within this time.
    ///
    /// Counts ticks, so that a pause of the process does not count.
    pub fn has_lost_leader(&self) -> bool {
        let last_tick = self.contact.last.map_or(0, |(tick, _)| tick);
        self.changes.ticks - last_tick > 2 * self.config.election_ticks as u64
    }

    /// Whether the cluster has a quorum without this member, as far as this leader knows. Counts only
    /// voters that are connected and have caught up.
    pub(crate) fn has_quorum_without(&self, id: u64) -> bool {
        let voters = &self.state.membership.voters;
        let log_end = self.raw.raft.raft_log.last_index();
        let is_working = |other: u64| {
            let matched = self.raw.raft.prs().get(other).map_or(0, |progress| progress.matched);
            other == self.config.id
                || self.connected.contains(&other)
                    && self.is_recently_active(other)
                    && matched + CAUGHT_UP_ENTRIES >= log_end
        };
        let others = voters.iter().filter(|other| **other != id && is_working(**other)).count();
        !voters.contains(&id) || others * 2 > voters.len()
    }
}
