//! What a member knows about the network between the voters, and about their disks.
//!
//! Voters ping each other, and each ping reports what its sender has measured. The core answers a ping,
//! so a member that gets too little processor time has long round trips too. These estimates choose
//! leaders and windows. Safety never depends on them.

use crate::proto::peer::{Ping, RoundTrip, SpaceLevel};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Number of round trips from which the usual one is computed.
const SAMPLES: usize = 6;

/// Most ticks between two pings of a member that does not lead.
pub(crate) const PING_TICKS_MAX: u64 = 4;

#[derive(Debug, Default)]
struct Link {
    samples: VecDeque<Duration>,
    /// The tick of the last pong.
    answered: u64,
    /// The session in that pong.
    session: u64,
    /// The last ping of the peer, and its tick.
    report: Option<(Ping, u64)>,
}

impl Link {
    /// The mean without the longest sample, because one delay says little.
    fn usual_round_trip(&self) -> Option<Duration> {
        let longest = *self.samples.iter().max()?;
        let others = self.samples.iter().sum::<Duration>().saturating_sub(longest);
        Some(others.checked_div(self.samples.len() as u32 - 1).unwrap_or(longest))
    }
}

/// How well a member would serve as the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    /// Number of voters that it reaches, with itself.
    pub(crate) reach: usize,
    /// Its round trip to a quorum.
    pub(crate) round_trip: Duration,
}

#[derive(Debug)]
pub(crate) struct Links {
    own_id: u64,
    own_sync: Duration,
    ticks: u64,
    /// For how many ticks a ping or pong is valid.
    valid_ticks: u64,
    peers: BTreeMap<u64, Link>,
}

impl Links {
    pub(crate) fn new(own_id: u64, election_ticks: u64) -> Self {
        let valid_ticks = election_ticks.max(2 * PING_TICKS_MAX);
        Self { own_id, own_sync: Duration::ZERO, ticks: 0, valid_ticks, peers: BTreeMap::new() }
    }

    pub(crate) fn tick(&mut self, ticks: u64, own_sync: Duration) {
        self.ticks = ticks;
        self.own_sync = own_sync;
        for link in self.peers.values_mut() {
            if ticks - link.answered > self.valid_ticks {
                link.samples.clear();
            }
        }
    }

    pub(crate) fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        self.peers.retain(|id, _| is_member(*id));
    }

    pub(crate) fn on_ping(&mut self, from: u64, ping: Ping) {
        let link = self.peers.entry(from).or_default();
        if link.report.is_none() {
            // It could not have answered before.
            link.answered = self.ticks;
        }
        link.report = Some((ping, self.ticks));
    }

    pub(crate) fn on_pong(&mut self, from: u64, round_trip: Duration) {
        let link = self.peers.entry(from).or_default();
        if link.samples.len() == SAMPLES {
            link.samples.pop_front();
        }
        link.samples.push_back(round_trip);
        link.answered = self.ticks;
    }

    pub(crate) fn set_session(&mut self, peer: u64, session: u64) {
        self.peers.entry(peer).or_default().session = session;
    }

    /// The session in a peer's last pong, or 0.
    pub(crate) fn session(&self, peer: u64) -> u64 {
        self.peers.get(&peer).map_or(0, |link| link.session)
    }

    /// Whether a ping of this peer has ever arrived.
    pub(crate) fn has_pinged(&self, peer: u64) -> bool {
        self.peers.get(&peer).is_some_and(|link| link.report.is_some())
    }

    /// Whether a peer has sent pings, but has not answered one for a while.
    pub(crate) fn is_unanswered(&self, peer: u64) -> bool {
        self.has_pinged(peer) && self.ticks - self.peers[&peer].answered > self.valid_ticks
    }

    /// The measurements of this member, for its pings.
    pub(crate) fn own_round_trips(&self) -> Vec<RoundTrip> {
        let measured = self.peers.iter().filter_map(|(id, link)| Some((*id, link.usual_round_trip()?)));
        measured.map(|(member, time)| RoundTrip { member, micros: time.as_micros() as u64 }).collect()
    }

    /// The last ping of a peer, if it is recent.
    pub(crate) fn report(&self, peer: u64) -> Option<&Ping> {
        let (ping, tick) = self.peers.get(&peer)?.report.as_ref()?;
        (self.ticks - tick <= self.valid_ticks).then_some(ping)
    }

    /// The free space that a peer has reported recently.
    pub(crate) fn space_level(&self, peer: u64) -> Option<SpaceLevel> {
        self.report(peer).map(Ping::space_level)
    }

    fn measured_by(&self, from: u64, to: u64) -> Option<Duration> {
        if from == self.own_id {
            return self.peers.get(&to)?.usual_round_trip();
        }
        let found = self.report(from)?.round_trips.iter().find(|trip| trip.member == to)?;
        Some(Duration::from_micros(found.micros))
    }

    /// The longer of both measurements: a throttled member pings only while it runs, and notices nothing.
    pub(crate) fn round_trip(&self, from: u64, to: u64) -> Option<Duration> {
        if from == to {
            return Some(Duration::ZERO);
        }
        Some(self.measured_by(from, to)?.max(self.measured_by(to, from).unwrap_or_default()))
    }

    /// `None` if the member is not known to reach a quorum.
    pub(crate) fn standing(&self, member: u64, voters: &[u64]) -> Option<Standing> {
        let times: Vec<_> = voters.iter().filter_map(|voter| self.round_trip(member, *voter)).collect();
        Some(Standing { reach: times.len(), round_trip: of_quorum(times, voters)? })
    }

    /// Whether a peer reports that it reaches too few voters to win an election.
    pub(crate) fn lacks_quorum(&self, peer: u64, voters: &[u64]) -> bool {
        let reached = voters.iter().filter(|voter| self.round_trip(peer, **voter).is_some());
        self.report(peer).is_some() && reached.count() <= voters.len() / 2
    }

    /// How long a leader needs to commit and apply a small entry.
    pub(crate) fn commit_time(&self, leader: u64, voters: &[u64]) -> Option<Duration> {
        let acknowledged = |voter: &u64| {
            let reported = || Some(Duration::from_micros(self.report(*voter)?.sync_micros));
            let sync = if *voter == self.own_id { self.own_sync } else { reported()? };
            // A write may have to wait for the one before it.
            Some(self.round_trip(leader, *voter)? + sync * 2)
        };
        let quorum = of_quorum(voters.iter().filter_map(acknowledged).collect(), voters)?;
        Some(quorum.max(acknowledged(&leader)?))
    }
}

/// The time until a majority of the voters has answered.
fn of_quorum(mut times: Vec<Duration>, voters: &[u64]) -> Option<Duration> {
    times.sort_unstable();
    times.get(voters.len() / 2).copied()
}
