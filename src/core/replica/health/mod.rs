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
//! - Entries and writes get through to that majority, or to and from the leader (`peers::stalls`).
//!
//! [`RaftStatus::healthy`](crate::replica::RaftStatus) also needs a disk that has not stalled, and reads
//! that do not starve. A health check also waits for the end of the `probation`.

mod lag;
pub(crate) mod probation;

use crate::proto::peer::{Outlook, Reserve, Safety};
use crate::replica::health::lag::Lag;
use crate::replica::health::probation::Probation;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::peers::links::PING_TICKS_MAX;
use raft::StateRole;
use std::sync::Arc;
use std::time::Duration;

/// A member that reaches a quorum is cut off after this many election timeouts without a leader. That is
/// enough for an election with a split vote.
const LEADERLESS_TIMEOUTS: u64 = 5;

/// The contact of this member with its leader, besides raft's state.
#[derive(Debug, Default)]
pub(crate) struct Health {
    lag: Lag,
    /// The tick and the time of the last contact with a working leader.
    last_contact: Option<(u64, Duration)>,
    /// See [`RaftStatus::can_stop`](crate::replica::RaftStatus).
    can_stop: bool,
    /// The last report of the present leader.
    reserve: Option<Reserve>,
    /// The last report on self-healing. Unlike `reserve`, it outlasts its leader.
    outlook: Option<Arc<Outlook>>,
    probation: Probation,
    /// For how many ticks the leader has seemed not to hear this member.
    unheard_ticks: u64,
    /// Whether reads get no answer, or would get none.
    reads_starve: bool,
}

impl Health {
    /// Checks the list in the documentation of this module.
    pub(crate) fn is_working(&self, node: &RaftNode, peers: &Peers, has_lost_entries: bool) -> bool {
        let raft = node.raft();
        let is_standby = || node.state().members.get(&node.id()).is_some_and(|info| info.standby);
        let has_its_role = node.is_voter(node.id()) || is_standby();
        if raft.leader_id == 0 || !has_its_role || has_lost_entries || !node.has_keys() {
            return false;
        }
        if raft.state == StateRole::Leader {
            // Before its first entry is committed, a leader serves no reads.
            return node.state().applied.term == raft.term && peers.replicates_to_quorum(node);
        }
        self.lag.is_current(node.ticks(), node.election_ticks()) && !peers.is_stalled(node, raft.leader_id)
    }

    /// Whether this member has applied what its leader had committed a moment ago, whatever its role and its disk.
    pub(crate) fn is_current(&self, node: &RaftNode) -> bool {
        let is_ready_leader =
            node.raft().state == StateRole::Leader && node.state().applied.term == node.raft().term;
        node.has_keys() && (is_ready_leader || self.lag.is_current(node.ticks(), node.election_ticks()))
    }

    pub(crate) fn reads_starve(&self) -> bool {
        self.reads_starve
    }

    /// Whether the cluster keeps its quorum if this member stops.
    pub(crate) fn can_stop(&self, node: &RaftNode, peers: &Peers) -> bool {
        // A leader that has just failed cannot correct what it has told this member.
        let leader = node.raft().leader_id;
        self.can_stop && (leader == node.id() || peers.is_connected(leader))
    }

    /// This member heard from a working leader, or is one.
    pub(crate) fn on_leader_contact(&mut self, node: &RaftNode, now: Duration, can_stop: bool) {
        self.last_contact = Some((node.ticks(), now));
        self.can_stop = can_stop;
    }

    pub(crate) fn set_reserve(&mut self, reserve: Option<Reserve>) {
        self.reserve = reserve;
    }

    /// How well the cluster is prepared for failures, if a working leader has said so recently.
    pub(crate) fn reserve(&self, node: &RaftNode) -> Option<Reserve> {
        self.reserve.filter(|_| self.leaderless_ticks(node) <= node.election_ticks())
    }

    /// Takes a report on self-healing. It can end the probation only while this member `is_working`.
    pub(crate) fn on_outlook(&mut self, node: &RaftNode, outlook: Option<Outlook>, is_working: bool) {
        // A leader that misses this member cannot know that it is able to help.
        let is_missed = outlook.as_ref().is_some_and(|outlook| !outlook.silence_of(node.id()).is_zero());
        if is_working && !is_missed {
            // This process has a new session, and its first request is its announcement.
            if node.state().sessions.contains(node.config().session) {
                self.probation.begin(node.applied());
            }
            let members = node.state().members.keys().copied();
            self.probation.observe(Safety::of(node.state().healing, members, outlook.as_ref()));
        }
        self.outlook = outlook.map(Arc::new);
    }

    pub(crate) fn last_outlook(&self) -> Option<&Outlook> {
        self.outlook.as_deref()
    }

    pub(crate) fn outlook(&self, node: &RaftNode) -> Option<&Arc<Outlook>> {
        self.outlook
            .as_ref()
            .filter(|_| self.leaderless_ticks(node) <= LEADERLESS_TIMEOUTS * node.election_ticks())
    }

    pub(crate) fn is_on_probation(&self) -> bool {
        !self.probation.is_over()
    }

    /// A healthy member has the settings of its cluster, and need not wait for a report that says nothing.
    pub(crate) fn skip_needless_probation(&mut self, node: &RaftNode) {
        if !node.state().healing.is_some_and(|healing| healing.guards_updates()) {
            self.end_probation();
        }
    }

    pub(crate) fn end_probation(&mut self) {
        self.probation.end();
    }

    /// The leader has reported its commit index.
    pub(crate) fn on_leader_commit(&mut self, node: &RaftNode, commit: u64) {
        self.lag.on_report(commit, node.ticks());
    }

    pub(crate) fn on_applied(&mut self, applied: u64) {
        self.lag.on_applied(applied);
    }

    pub(crate) fn on_leader_changed(&mut self) {
        self.lag.on_leader_changed();
        self.can_stop = false;
        self.reserve = None;
        self.unheard_ticks = 0;
    }

    /// Reads starve if one has waited for two election timeouts, or if the leader answers no pings.
    /// `oldest_read` is the time at which the oldest unanswered read arrived.
    pub(crate) fn tick(
        &mut self,
        node: &RaftNode,
        peers: &Peers,
        now: Duration,
        oldest_read: Option<Duration>,
    ) {
        let is_unheard = peers.links().is_unanswered(node.status().leader);
        self.unheard_ticks = if is_unheard { self.unheard_ticks + 1 } else { 0 };
        let is_overdue = |began| now > began + node.config().election_timeout() * 2;
        self.reads_starve = self.is_unheard(node) || oldest_read.is_some_and(is_overdue);
    }

    fn is_unheard(&self, node: &RaftNode) -> bool {
        self.unheard_ticks > node.election_ticks().max(2 * PING_TICKS_MAX)
    }

    /// See [`Replica::is_cut_off`](crate::replica::Replica::is_cut_off).
    pub(crate) fn is_cut_off(&self, node: &RaftNode, peers: &Peers) -> bool {
        if node.status().leader != 0 {
            return self.is_unheard(node);
        }
        // Only voters ping all voters.
        let lacks_quorum =
            node.is_voter(node.id()) && !node.has_quorum_of(|id| !peers.links().is_unanswered(id));
        let timeouts = if lacks_quorum { 1 } else { LEADERLESS_TIMEOUTS };
        self.leaderless_ticks(node) > timeouts * node.election_ticks()
    }

    pub(crate) fn last_contact(&self) -> Option<Duration> {
        self.last_contact.map(|(_, time)| time)
    }

    /// Ticks since the last contact with a working leader, or since the start of this member.
    pub(crate) fn leaderless_ticks(&self, node: &RaftNode) -> u64 {
        node.ticks() - self.last_contact.map_or(0, |(tick, _)| tick)
    }
}
