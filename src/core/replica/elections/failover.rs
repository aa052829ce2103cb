//! Elects a leader at once when the process of the last one is gone.
//!
//! A port that refuses connections is only a hint, and safety does not depend on it. The member that
//! notices it forgets its leader, as it would after an election timeout, and starts a pre-vote. Members
//! that still hear the leader ignore that, so one broken link deposes nobody.
//!
//! The voters campaign in turn, in the order of their ids. The turns repeat, because a voter may notice the
//! refusal after another one has asked it. Two turns can still coincide. Both pre-votes would succeed and
//! split the vote, so one of the two members gives way.

use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use raft::StateRole;
use raft::eraftpb::Message;
use std::time::Duration;

/// Number of turns in one tick.
const TURNS_PER_TICK: u32 = 4;

/// A member with an unreliable disk leaves this many ticks to the others.
const UNRELIABLE_DELAY_TICKS: u32 = 3;

/// The campaigns of this member after the port of its leader has closed.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    /// The peer whose refusals are known already. They count again after a new connection.
    refused_by: Option<u64>,
    turns: Option<Turns>,
}

#[derive(Debug)]
struct Turns {
    /// The term of the leader that is gone.
    term: u64,
    next: Duration,
    interval: Duration,
    /// The normal election timeout takes over at this time.
    until: Duration,
}

impl Failover {
    pub(crate) fn on_connected(&mut self, peer: u64) {
        self.refused_by.take_if(|refused_by| *refused_by == peer);
    }

    pub(crate) fn wake_at(&self) -> Option<Duration> {
        self.turns.as_ref().map(|turns| turns.next)
    }

    /// Nothing listens at an address of this peer, and there is no connection to it.
    pub(crate) fn on_port_closed(
        &mut self,
        node: &mut RaftNode,
        participant: &Participant,
        now: Duration,
        peer: u64,
        has_unreliable_disk: bool,
    ) {
        let is_leader = node.raft().state == StateRole::Follower && node.raft().leader_id == peer;
        if !is_leader || self.refused_by == Some(peer) {
            return;
        }
        self.refused_by = Some(peer);
        participant.forget_leader(node);

        // A learner gets no turn.
        let voters = node.voters().iter().filter(|id| **id != peer);
        let Some(rank) = voters.clone().position(|id| *id == node.id()) else { return };
        let (tick, turn) = (node.config().tick, node.config().tick / TURNS_PER_TICK);
        let delay = if has_unreliable_disk { tick * UNRELIABLE_DELAY_TICKS } else { Duration::ZERO };
        self.turns = Some(Turns {
            term: node.raft().term,
            next: now + delay + turn * rank as u32,
            interval: turn * voters.count() as u32,
            until: now + node.config().election_timeout(),
        });
    }

    /// Decides whether this member or the sender of a pre-vote request goes first. Returns whether `raft`
    /// should answer the request.
    pub(crate) fn settle_turn(&mut self, node: &mut RaftNode, now: Duration, request: &Message) -> bool {
        let raft = node.raft();
        let Some(turns) = self.turns.as_mut().filter(|turns| turns.term == raft.term) else { return true };
        let theirs = (request.log_term, request.index);
        let ours = (raft.raft_log.last_term(), raft.raft_log.last_index());
        if theirs < ours {
            return true; // `raft` rejects it
        }
        if raft.state == StateRole::PreCandidate {
            if theirs == ours && request.from > node.id() {
                // The sender may have ignored the last request, and would answer now.
                turns.next = now;
                return false;
            }
            node.become_leaderless();
        }
        turns.next = now + node.config().tick;
        true
    }

    /// Returns whether it is the turn of this member to campaign, and then schedules its next turn.
    pub(crate) fn take_turn(&mut self, node: &RaftNode, now: Duration) -> bool {
        let raft = node.raft();
        self.turns.take_if(|turns| turns.term != raft.term || raft.leader_id != 0 || now >= turns.until);
        let Some(turns) = self.turns.as_mut().filter(|turns| turns.next <= now) else { return false };
        turns.next = now + turns.interval;
        true
    }
}
