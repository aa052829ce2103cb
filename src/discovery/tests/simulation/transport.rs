//! Connects members by the rules of `transport::verify`, and carries their messages.
//!
//! A member is found at its listed address. It is found at another one only if it advertises that address, and if its
//! ID or the cluster's record proves its key, or another member lists it there.

use super::member::Member;
use super::{STEP_MS, World, url_of};
use crate::replica::{COMMAND_VERSION, Input, MemberChange, Outgoing, Refused, SnapshotToSend, Token};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

pub(super) struct Network {
    /// The inputs that are under way, with their receiving process, by the time of their arrival.
    under_way: BTreeMap<u64, Vec<(Peer, Input)>>,
    delay_ms: u64,
    loss_percent: u32,
}

impl Network {
    pub(super) fn new(rng: &mut ChaCha8Rng) -> Self {
        let (delay_ms, loss_percent) =
            ([0, 100][rng.random_range(0..2)], [0, 0, 5, 30][rng.random_range(0..4)]);
        Self { under_way: BTreeMap::new(), delay_ms, loss_percent }
    }
}

/// The index of a host, and the run of its member.
type Peer = (usize, u64);

#[derive(Default)]
pub(super) struct Connections {
    /// By member ID.
    open: BTreeMap<u64, Peer>,
    /// The URLs that callers have named, and at which they have answered.
    moved_to: BTreeMap<u64, Vec<String>>,
    pub(super) introduced: BTreeMap<u64, Vec<String>>,
    pub(super) hints: BTreeMap<u64, Vec<String>>,
}

impl World {
    pub(super) fn host_at(&self, url: &str) -> Option<usize> {
        self.hosts.iter().position(|host| url_of(host.address) == url).filter(|at| self.is_online(*at))
    }

    /// Ends the connections of a member in both directions.
    pub(super) fn cut_connections(&mut self, at: usize) {
        let run = self.fresh();
        if let Some(member) = &mut self.hosts[at].member {
            member.run = run;
            member.connections.open.values_mut().for_each(|peer| peer.1 = 0);
        }
    }

    pub(super) fn loses_message(&mut self) -> bool {
        !self.is_calm && self.rng.random_range(0..100) < self.network.loss_percent
    }

    fn runs(&self, (at, run): Peer) -> bool {
        self.hosts[at].member.as_ref().is_some_and(|member| member.run == run)
    }

    pub(super) fn connected(&self, at: usize, id: u64) -> Option<Peer> {
        self.hosts[at].member.as_ref()?.connections.open.get(&id).copied().filter(|peer| self.runs(*peer))
    }

    fn listed(&self, at: usize, id: u64) -> Vec<String> {
        let roster = self.hosts[at].member.as_ref().unwrap().replica.roster();
        roster.get(id).map_or_default(|info| info.peer_urls.clone())
    }

    /// The host at which the member `at` finds the member `id` at one of these URLs.
    fn find(&self, at: usize, id: u64, urls: &[String]) -> Option<usize> {
        let Member { replica, connections, .. } =
            self.hosts[at].member.as_ref().filter(|_| self.is_online(at))?;
        let known = replica.roster().get(id)?.incarnation;
        urls.iter().find_map(|url| {
            let other = self.host_at(url)?;
            let (host, member) = (&self.hosts[other], self.hosts[other].member.as_ref()?);
            let is_member =
                member.id == id && member.replica.state().cluster_id == replica.state().cluster_id;
            let is_introduced = connections.introduced.get(&id).is_some_and(|urls| urls.contains(url));
            let may_move = host.peer_urls().contains(url) && (host.key == id || known != 0 || is_introduced);
            let is_right_place = may_move || self.listed(at, id).contains(url);
            (is_member && [0, host.key].contains(&known) && is_right_place).then_some(other)
        })
    }

    fn find_anywhere(&self, at: usize, id: u64) -> Option<usize> {
        let connections = &self.hosts[at].member.as_ref()?.connections;
        let further = [&connections.moved_to, &connections.introduced, &connections.hints]
            .map(|urls| urls.get(&id).cloned().unwrap_or_default());
        self.find(at, id, &[self.listed(at, id), further.concat()].concat())
    }

    /// Whether the member at `at` accepts a call.
    fn accepts(&mut self, at: usize, caller: usize) -> bool {
        let (id, named) = (self.member(caller).id, self.hosts[caller].peer_urls());
        if let Err(refused) =
            self.member(at).replica.roster().admits(id, self.hosts[caller].key, COMMAND_VERSION)
        {
            self.post(at, Input::UnverifiedClaim);
            self.post(
                caller,
                if refused == Refused::Removed { Input::Refused } else { Input::UnverifiedClaim },
            );
            return false;
        }
        if let Some(found) = self.find(at, id, &self.listed(at, id)) {
            return found == caller;
        }
        let has_moved = self.find(at, id, &named) == Some(caller);
        if has_moved {
            self.seen.insert("a member is found at a new address");
            self.member(at).connections.moved_to.insert(id, named);
        }
        has_moved
    }

    pub(super) fn keep_connections(&mut self, at: usize) {
        let (own, roster) = (self.member(at).id, self.member(at).replica.roster());
        for peer in roster.members.keys().chain(roster.introduced.keys()).copied().filter(|id| *id != own) {
            if self.connected(at, peer).is_some() {
                continue;
            }
            if self.member(at).connections.open.remove(&peer).is_some() {
                self.post(at, Input::Unreachable { peer });
            }
            if let Some(other) =
                self.find_anywhere(at, peer).filter(|other| !self.loses_message() && self.accepts(*other, at))
            {
                let run = self.member(other).run;
                self.member(at).connections.open.insert(peer, (other, run));
                self.post(at, Input::Connected { peer });
            }
        }
    }

    pub(super) fn follow_moved_peers(&mut self, at: usize) {
        for (id, peer_urls) in self.member(at).connections.moved_to.clone() {
            if self.connected(at, id).is_some() && self.find(at, id, &self.listed(at, id)).is_none() {
                let token = Token(self.fresh());
                self.post(at, Input::Change { token, change: MemberChange::Move { id, peer_urls } });
            }
        }
    }

    pub(super) fn post(&mut self, at: usize, input: Input) {
        let peer = (at, self.member(at).run);
        self.network.under_way.entry(self.now + STEP_MS).or_default().push((peer, input));
    }

    /// Returns `false` if the inputs are lost.
    fn transmit(&mut self, at: usize, to: u64, inputs: impl IntoIterator<Item = Input>) -> bool {
        let Some(peer) = self.connected(at, to).filter(|_| !self.loses_message()) else { return false };
        let arrival = self.now + self.rng.random_range(0..=self.network.delay_ms);
        self.network
            .under_way
            .entry(arrival)
            .or_default()
            .extend(inputs.into_iter().map(|input| (peer, input)));
        true
    }

    pub(super) fn send(&mut self, at: usize, to: u64, outgoing: Outgoing) {
        let (from, Outgoing { messages, forwarded, leader_status, signals }) = (self.member(at).id, outgoing);
        self.transmit(
            at,
            to,
            [Input::Frame { from, messages, forwarded, leader_status }, Input::Signals { from, signals }],
        );
    }

    pub(super) fn send_snapshot(&mut self, at: usize, snapshot: SnapshotToSend) {
        let SnapshotToSend { to, message, state } = snapshot;
        let ok = self.transmit(at, to, [Input::Snapshot { message, state }]);
        self.post(at, Input::SnapshotSent { peer: to, ok });
    }

    pub(super) fn ask_members(&mut self, at: usize) {
        let surveyed = self.member(at).replica.surveyed();
        let report =
            |id| Some((id, self.hosts[self.find_anywhere(at, id)?].member.as_ref()?.replica.report()));
        let reports = surveyed.into_iter().filter_map(report).collect();
        self.post(at, Input::Reports { reports, complete: true });
    }

    pub(super) fn deliver(&mut self) {
        while let Some(due) = self.network.under_way.first_entry().filter(|entry| *entry.key() <= self.now) {
            for (peer, input) in due.remove() {
                if self.runs(peer) {
                    self.input(peer.0, input);
                }
            }
        }
    }
}
