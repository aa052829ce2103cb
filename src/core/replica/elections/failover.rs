//! Replaces a leader without a random wait: at once if its port refuses connections, and after one
//! election timeout if it is silent.
//!
//! Both are only hints, and safety does not depend on them. The member that notices one starts a pre-vote.
//! Members that still hear the leader ignore that, so one broken link deposes nobody.
//!
//! The voters campaign in turn, in the order of their ids. The turns repeat, because a voter may notice the
//! loss after another one has asked it. Two turns can still coincide. Both pre-votes would succeed and
//! split the vote, so one of the two members withdraws.

use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use raft::StateRole;
use raft::eraftpb::Message;
use std::time::Duration;

/// Number of turns in one tick.
const TURNS_PER_TICK: u32 = 4;

/// A member with an unreliable disk leaves this many ticks to the others.
const UNRELIABLE_DELAY_TICKS: u32 = 3;

/// The campaigns of this member after it has lost its leader.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    /// The peer whose refusals are known already. They count again after a new connection.
    refused_by: Option<u64>,
    leader_heard_at: Duration,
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

impl Turns {
    /// A learner gets no turn.
    fn starting_at(node: &RaftNode, leader: u64, start: Duration) -> Option<Self> {
        let voters = node.voters().iter().filter(|id| **id != leader);
        let rank = voters.clone().position(|id| *id == node.id())?;
        let turn = node.config().tick / TURNS_PER_TICK;
        Some(Self {
            term: node.raft().term,
            next: start + turn * rank as u32,
            interval: turn * voters.count() as u32,
            until: start + node.config().election_timeout(),
        })
    }
}

/// Whether this member follows a leader.
pub(super) fn has_leader(node: &RaftNode) -> bool {
    node.raft().state == StateRole::Follower && node.raft().leader_id != 0
}

impl Failover {
    pub(crate) fn on_connected(&mut self, peer: u64) {
        self.refused_by.take_if(|refused_by| *refused_by == peer);
    }

    /// `raft` has processed the messages of a peer.
    pub(crate) fn on_heard(&mut self, node: &RaftNode, now: Duration, peer: u64) {
        if node.raft().leader_id == peer && node.raft().election_elapsed == 0 {
            self.leader_heard_at = now;
        }
    }

    /// Begins the turns if `raft` has counted an election timeout of silence. So a pause of this process, which
    /// has no ticks, deposes nobody. The count is up to one tick early, and the first turn waits for the rest.
    pub(crate) fn tick(&mut self, node: &RaftNode, now: Duration) {
        let raft = node.raft();
        if has_leader(node) && raft.election_elapsed == node.config().election_ticks {
            let timed_out_at = self.leader_heard_at + node.config().election_timeout();
            self.turns = Turns::starting_at(node, raft.leader_id, now.max(timed_out_at));
        }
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
        if !has_leader(node) || node.raft().leader_id != peer || self.refused_by == Some(peer) {
            return;
        }
        self.refused_by = Some(peer);
        participant.forget_leader(node);

        let delay = if has_unreliable_disk { UNRELIABLE_DELAY_TICKS } else { 0 };
        self.turns = Turns::starting_at(node, peer, now + node.config().tick * delay);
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
        let hears_leader = raft.leader_id != 0 && raft.election_elapsed < node.config().election_ticks;
        self.turns.take_if(|turns| turns.term != raft.term || hears_leader || now >= turns.until);
        let Some(turns) = self.turns.as_mut().filter(|turns| turns.next <= now) else { return false };
        turns.next = now + turns.interval;
        true
    }
}
