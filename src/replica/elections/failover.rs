//! Elects a leader at once when the process of the last one is gone.
//!
//! A port that refuses connections is only a hint, and safety does not depend on it. The member that
//! notices it forgets its leader, as it would after an election timeout, and starts a pre-vote. Members
//! that still hear the leader ignore that, so one broken link deposes nobody.
//!
//! The voters campaign in turn, in the order of their ids. The turns repeat, because a voter may notice the
//! refusal after another one has asked it. Two turns can still coincide. Both pre-votes would succeed and
//! split the vote, so one of the two members gives way.

use crate::replica::core::Replica;
use crate::replica::elections::turns::Turns;
use raft::StateRole;
use raft::eraftpb::Message;
use std::time::Duration;

/// Number of turns in one tick.
const TURNS_PER_TICK: u32 = 4;

/// A member with an unreliable disk leaves this many ticks to the others.
const UNRELIABLE_DELAY_TICKS: u32 = 3;

impl Replica {
    /// Nothing listens at an address of this peer.
    pub(crate) fn on_port_closed(&mut self, now: Duration, peer: u64) {
        let is_leader = self.raw.raft.state == StateRole::Follower && self.raw.raft.leader_id == peer;
        if !is_leader || self.connected.contains(&peer) || self.failover.refused_by == Some(peer) {
            return;
        }
        self.failover.refused_by = Some(peer);
        self.forget_leader();
        let voters = self.state.membership.voters.iter().filter(|id| **id != peer);
        let Some(rank) = voters.clone().position(|id| *id == self.config.id) else { return };
        let (tick, turn) = (self.config.tick, self.config.tick / TURNS_PER_TICK);
        let delay = if self.pace.is_unreliable(now) { tick * UNRELIABLE_DELAY_TICKS } else { Duration::ZERO };
        self.failover.turns = Some(Turns {
            term: self.raw.raft.term,
            next: now + delay + turn * rank as u32,
            interval: turn * voters.count() as u32,
            until: now + self.config.election_timeout(),
        });
    }

    /// Decides whether this member or the sender of a pre-vote request goes first. Returns whether `raft`
    /// should answer the request.
    pub(crate) fn settle_turn(&mut self, now: Duration, request: &Message) -> bool {
        let raft = &mut self.raw.raft;
        let Some(turns) = self.failover.turns.as_mut().filter(|turns| turns.term == raft.term) else {
            return true;
        };
        let (theirs, ours) =
            ((request.log_term, request.index), (raft.raft_log.last_term(), raft.raft_log.last_index()));
        if theirs < ours {
            return true; // `raft` rejects it
        }
        if raft.state == StateRole::PreCandidate {
            if theirs == ours && request.from > self.config.id {
                // The sender may have ignored the last request, and would answer now.
                turns.next = now;
                return false;
            }
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        turns.next = now + self.config.tick;
        true
    }

    /// Campaigns if it is the turn of this member.
    pub(crate) fn campaign_in_turn(&mut self, now: Duration) {
        let raft = &self.raw.raft;
        self.failover
            .turns
            .take_if(|turns| turns.term != raft.term || raft.leader_id != 0 || now >= turns.until);
        let Some(turns) = self.failover.turns.as_mut().filter(|turns| turns.next <= now) else { return };
        turns.next = now + turns.interval;
        if raft.promotable() && self.may_campaign() && self.may_vote() && !self.removal_pending {
            // If this fails, this member campaigns after the normal timeout.
            let _ = self.raw.campaign();
        }
    }
}
