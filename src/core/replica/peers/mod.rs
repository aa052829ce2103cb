//! What this member knows about the others: which of them it reaches, how fast, and how their disks work.
//!
//! `links` has the measurements, `stalls` finds links that carry no data, and `lags` members that store nothing.
//! `disk_reports` has what followers say about their disks, and `validate` checks their messages.

pub(crate) mod disk_reports;
mod lags;
pub(crate) mod links;
mod stalls;
pub(crate) mod validate;

use crate::proto::peer::Ping;
use crate::proto::peer::signal::Kind;
use crate::replica::effects::Effects;
use crate::replica::log::latency::DiskLatency;
use crate::replica::node::RaftNode;
use crate::replica::peers::disk_reports::DiskReports;
use crate::replica::peers::lags::Lags;
use crate::replica::peers::links::{Links, PING_TICKS_MAX};
use crate::replica::peers::stalls::Stalls;
use crate::replica::state::members::MEMBERS_MAX;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The connections to the other members, and their signs of life.
#[derive(Debug)]
pub(crate) struct Peers {
    /// The state of this member may not list all of them yet.
    connected: BTreeSet<u64>,
    /// The tick at which each peer last sent something.
    last_heard: BTreeMap<u64, u64>,
    /// The end of the log at each tick of the last half election timeout, oldest first.
    log_ends: VecDeque<u64>,
    links: Links,
    /// The tick of the next ping.
    next_ping: u64,
    disk_reports: DiskReports,
    stalls: Stalls,
    lags: Lags,
}

impl Peers {
    pub(crate) fn new(node: &RaftNode) -> Self {
        Self {
            connected: BTreeSet::new(),
            last_heard: BTreeMap::new(),
            log_ends: VecDeque::new(),
            links: Links::new(node.id(), node.election_ticks()),
            next_ping: 0,
            disk_reports: DiskReports::default(),
            stalls: Stalls::default(),
            lags: Lags::default(),
        }
    }

    pub(crate) fn on_connected(&mut self, peer: u64) {
        self.connected.insert(peer);
    }

    pub(crate) fn on_unreachable(&mut self, peer: u64) {
        self.connected.remove(&peer);
        self.stalls.on_connection_broken(peer);
    }

    pub(crate) fn is_connected(&self, peer: u64) -> bool {
        self.connected.contains(&peer)
    }

    pub(crate) fn on_heard(&mut self, node: &RaftNode, peer: u64) {
        self.last_heard.insert(peer, node.ticks());
    }

    /// Ticks since a peer last sent something. `None` if it has sent nothing since the start of this member.
    pub(crate) fn silent_ticks(&self, node: &RaftNode, peer: u64) -> Option<u64> {
        Some(node.ticks() - self.last_heard.get(&peer)?)
    }

    /// Whether a member is this one, or has sent something within the last election timeout. Raft's own
    /// `recent_active` cannot tell that, because it is reset once per election timeout.
    pub(crate) fn is_recently_active(&self, node: &RaftNode, member: u64) -> bool {
        member == node.id()
            || self.silent_ticks(node, member).is_some_and(|ticks| ticks <= node.election_ticks())
    }

    /// Whether the link to a peer carries no data in one direction, see `stalls`.
    pub(crate) fn is_stalled(&self, node: &RaftNode, peer: u64) -> bool {
        self.stalls.contains(node, peer) || self.links.report(peer).is_some_and(|ping| ping.data_stalls)
    }

    /// Whether this leader can commit entries, as far as the network is concerned.
    pub(crate) fn replicates_to_quorum(&self, node: &RaftNode) -> bool {
        node.has_quorum_of(|id| {
            id == node.id() || (self.is_recently_active(node, id) && !self.is_stalled(node, id))
        })
    }

    /// For how long a member has answered this leader without storing anything, see `lags`.
    pub(crate) fn lag(&self, node: &RaftNode, member: u64) -> Duration {
        node.config().tick.saturating_mul(self.lags.ticks_of(member))
    }

    /// Whether a member has lagged for longer than an election timeout.
    pub(crate) fn is_stuck(&self, node: &RaftNode, member: u64) -> bool {
        self.lag(node, member) > node.config().election_timeout()
    }

    /// Whether a follower is active, has nearly the whole log of this leader, and stores the rest.
    pub(crate) fn has_caught_up(&self, node: &RaftNode, follower: u64) -> bool {
        // A distant follower of a busy leader always lacks the entries of a round trip.
        let matched = node.matched(follower);
        self.is_recently_active(node, follower)
            && !self.is_stuck(node, follower)
            && (matched + node.thresholds().caught_up_entries >= node.last_index()
                || self.log_ends.front().is_some_and(|end| matched >= (*end).max(1)))
    }

    /// Whether a member is this leader, or is connected and has caught up.
    pub(crate) fn is_working(&self, node: &RaftNode, member: u64) -> bool {
        member == node.id() || (self.is_connected(member) && self.has_caught_up(node, member))
    }

    /// Whether the working voters are a quorum without a member, as far as this leader knows.
    pub(crate) fn has_quorum_without(&self, node: &RaftNode, member: u64) -> bool {
        !node.is_voter(member) || node.has_quorum_of(|id| id != member && self.is_working(node, id))
    }

    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    pub(crate) fn disk_reports(&self) -> &DiskReports {
        &self.disk_reports
    }

    pub(crate) fn disk_reports_mut(&mut self) -> &mut DiskReports {
        &mut self.disk_reports
    }

    pub(crate) fn tick(&mut self, node: &RaftNode, disk: &DiskLatency) {
        self.log_ends.push_back(node.last_index());
        if self.log_ends.len() as u64 > node.election_ticks().div_ceil(2) {
            self.log_ends.pop_front();
        }

        let mut lags = std::mem::take(&mut self.lags);
        let measured = node.state().members.keys().filter(|_| node.status().leads);
        let active = measured.filter(|id| self.is_recently_active(node, **id));
        lags.tick(
            active.map(|id| (*id, node.matched(*id))).filter(|(_, matched)| *matched < node.committed()),
        );
        self.lags = lags;

        // Members come and go for years.
        self.last_heard.retain(|id, _| node.is_member(*id));
        self.links.retain(|id| node.is_member(id));
        self.links.tick(node.ticks(), disk.recent_write());
    }

    /// See [`Stalls::tick`].
    pub(crate) fn tick_stalls(&mut self, node: &RaftNode, waiting: Vec<(u64, u64)>) {
        self.stalls.tick(node, &self.links, waiting);
    }

    /// The leader pings with each heartbeat. The others do it less often, and at random, so that they
    /// do not miss a regular pause.
    pub(crate) fn is_ping_due(&self, node: &RaftNode) -> bool {
        node.status().leads || node.ticks() >= self.next_ping
    }

    /// Sends a ping on each link that is measured: those between voters, and those of the leader.
    pub(crate) fn ping(&mut self, node: &RaftNode, effects: &mut Effects, rng: &mut ChaCha8Rng, ping: &Ping) {
        self.next_ping = node.ticks() + rng.random_range(2..=PING_TICKS_MAX);
        for peer in node.state().members.keys().copied().filter(|id| *id != node.id()) {
            let ends = [node.id(), peer];
            if ends.contains(&node.status().leader) || ends.iter().all(|id| node.is_voter(*id)) {
                let data_stalls = self.stalls.contains(node, peer);
                let receiver_session = self.links.session(peer);
                effects.send_signal(peer, Kind::Ping(Ping { data_stalls, receiver_session, ..ping.clone() }));
            }
        }
    }

    pub(crate) fn on_ping(&mut self, from: u64, mut ping: Ping) {
        ping.round_trips.truncate(MEMBERS_MAX);
        self.links.on_ping(from, ping);
    }

    pub(crate) fn on_pong(&mut self, from: u64, session: u64, round_trip: Duration) {
        self.links.on_pong(from, round_trip);
        self.links.set_session(from, session);
    }
}
