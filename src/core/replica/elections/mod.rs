//! Decides when this member campaigns.
//!
//! `raft` campaigns after a random time of one to two election timeouts without a leader. A member campaigns
//! earlier after its start, and when it has lost its leader (`failover`). It campaigns later if its
//! disk is slow, and not at all while it could not lead ([`may_campaign`]).

mod failover;

use crate::replica::elections::failover::Failover;
use crate::replica::log::Log;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::peers::Peers;
use raft::StateRole;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// After a start, a member without a leader campaigns within this many ticks instead of a whole
/// election timeout. Pre-vote makes this harmless if there is a leader.
const EARLY_CAMPAIGN_TICKS: u32 = 4;

/// After it has resigned, a member leaves this many election timeouts to the others. That is enough for an
/// election with a split vote.
const ABSTAIN_TIMEOUTS: u64 = 5;

/// The timers that make this member campaign.
#[derive(Debug)]
pub(crate) struct Elections {
    /// The current election timeout, in ticks.
    timeout: usize,
    /// The term, role and leader for which it was drawn.
    drawn_for: (u64, StateRole, u64),
    /// Ticks until the early campaign, see [`EARLY_CAMPAIGN_TICKS`].
    early: Option<u32>,
    /// See [`ABSTAIN_TIMEOUTS`]; in ticks.
    abstain_until: u64,
    failover: Failover,
}

impl Elections {
    /// The only member campaigns at once. A voter with standbys first asks them, because one may have been recovered.
    pub(crate) fn start(node: &mut RaftNode, rng: &mut ChaCha8Rng) -> Result<Self, raft::Error> {
        let mut early = Some(rng.random_range(1..=EARLY_CAMPAIGN_TICKS));
        if node.is_single_voter() && node.state().members.len() < 2 {
            early = None;
            node.campaign()?;
        }
        let drawn_for = (u64::MAX, StateRole::Follower, 0);
        Ok(Self {
            timeout: node.config().election_ticks,
            drawn_for,
            early,
            abstain_until: 0,
            failover: Failover::default(),
        })
    }

    pub(crate) fn failover(&mut self) -> &mut Failover {
        &mut self.failover
    }

    /// This member has resigned. It has the longest log, and would win the next election.
    pub(crate) fn abstain(&mut self, node: &RaftNode) {
        self.abstain_until = node.ticks() + ABSTAIN_TIMEOUTS * node.election_ticks();
    }

    pub(crate) fn abstains(&self, node: &RaftNode) -> bool {
        node.ticks() < self.abstain_until
    }

    /// Advances raft's timers, which may start a campaign or send heartbeats.
    pub(crate) fn tick(
        &mut self,
        node: &mut RaftNode,
        peers: &Peers,
        participant: &Participant,
        rng: &mut ChaCha8Rng,
        now: Duration,
    ) {
        self.draw_timeout(node, rng);
        node.tick();
        self.failover.tick(node, now);
        self.campaign_early(node, peers, participant);
    }

    /// `raft` draws its election timeouts from thread-local entropy, and reads them only in `tick`. This
    /// replaces them with timeouts from the seed of this member, so that a run can be repeated.
    fn draw_timeout(&mut self, node: &mut RaftNode, rng: &mut ChaCha8Rng) {
        let ticks = node.config().election_ticks;
        // The turns of `failover` come first.
        let shortest = if failover::has_leader(node) { ticks + ticks / 2 } else { ticks };
        let raft = node.raft();
        let current = (raft.term, raft.state, raft.leader_id);
        if self.drawn_for != current {
            self.drawn_for = current;
            self.timeout = rng.random_range(shortest..2 * ticks);
        }
        node.set_election_timeout(self.timeout);
    }

    fn campaign_early(&mut self, node: &mut RaftNode, peers: &Peers, participant: &Participant) {
        let Some(ticks) = self.early else { return };
        if node.raft().leader_id != 0 {
            self.early = None;
            return;
        }

        // The ticks count only while a campaign could succeed.
        let reaches_quorum = node.has_quorum_of(|id| id == node.id() || peers.is_connected(id));
        if !reaches_quorum || !node.is_voter(node.id()) || !participant.may_vote(node) {
            return;
        }
        if ticks > 1 {
            self.early = Some(ticks - 1);
            return;
        }
        self.early = None;
        // If this fails, this member campaigns after the normal timeout.
        let _ = node.campaign();
    }
}

/// Whether `raft` may campaign. A member that lacks its keys or acknowledged entries may not. Nor may one that has not
/// stored its term: with a hanging disk, it would depose one leader after the other. This also
/// excludes two cases in which `raft` would panic:
/// - after this member received a snapshot and before the snapshot is on disk, because `hup`
///   reads the log from `applied`, and the snapshot has replaced that part;
/// - if the only voter, which wins at once, does not have its whole log on disk. That includes a leader, because
///   a `MsgTimeoutNow` with a higher term makes it campaign again.
pub(crate) fn may_campaign(node: &RaftNode, log: &Log, participant: &Participant) -> bool {
    let raft = node.raft();
    let wins_at_once = raft.prs().is_singleton();
    log.writes().may_campaign()
        && raft.term <= log.writes().durable_term()
        && node.has_keys()
        && participant.may_lead(node)
        && raft.snap().is_none()
        && !(wins_at_once && raft.raft_log.persisted != node.last_index())
}

/// Replaces raft's tick while this member may not campaign.
///
/// After an election timeout without contact, the member forgets its leader. Otherwise `raft`
/// would ignore all vote requests, even those of the same leader after a restart.
pub(crate) fn tick_without_campaign(node: &mut RaftNode, participant: &Participant) {
    node.tick_election_timer();
    let raft = node.raft();
    if raft.leader_id != raft::INVALID_ID && raft.election_elapsed >= node.config().election_ticks {
        participant.forget_leader(node);
    }
}
