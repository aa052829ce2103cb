//! What happens to ordinary machines before and beside their daemon: late networks, images, clones, early starts and restores.

use super::member::Data;
use super::start::first_key;
use super::{Host, Rules, World, address_of, url_of};
use crate::fleet::start::{Origin, Past, Record};
use crate::fleet::{AddressChoice, Check, KeyOwner, Path};
use crate::replica::MemberInfo;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use std::time::Duration;

/// A run can have several kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accident {
    /// The network of the cluster comes up after the daemon. Until then, the route has an address that nobody reaches.
    LateNetwork,
    /// A running machine gets another address.
    VanishingAddress,
    /// All machines have the disk of one that has waited.
    Image,
    /// The disk of the only voter is started a second time.
    Clone,
    /// Machines have run without settings, and some have stored keys.
    EarlyStart,
    /// Several machines restore one backup, with the token or before they get it.
    Restore,
}

impl Accident {
    pub(super) const ALL: [Self; 6] = [
        Self::LateNetwork,
        Self::VanishingAddress,
        Self::Image,
        Self::Clone,
        Self::EarlyStart,
        Self::Restore,
    ];
}

/// The address on the default route of any machine.
pub(super) const UNREACHABLE: u64 = 1 << 32;

/// The part of a [`Host`] that accidents concern.
#[derive(Default)]
pub(super) struct Background {
    /// When the machine has the address at which the others reach it.
    network_at: u64,
    pub(super) choice: Option<AddressChoice<u64>>,
    /// Its settings name a backup.
    pub(super) restores: bool,
}

impl World {
    /// Whether the machines have `-peer-addr auto`.
    pub(super) fn chooses_addresses(&self) -> bool {
        self.accidents.iter().any(|it| matches!(it, Accident::LateNetwork | Accident::VanishingAddress))
    }

    pub(super) fn is_online(&self, at: usize) -> bool {
        self.now >= self.hosts[at].background.network_at
    }

    pub(super) fn prepare_disks(&mut self) {
        for at in 0..self.hosts.len() {
            match self.accidents.choose(&mut self.rng).copied() {
                Some(Accident::Image) => {
                    let builder = KeyOwner {
                        name: "builder".into(),
                        peer_urls: vec![url_of(0)],
                        ..KeyOwner::default()
                    };
                    (self.hosts[at].key, self.hosts[at].record) =
                        (999, Record::Seeking(first_key(999, Some(builder))));
                }
                // The default settings give each machine the same ID.
                Some(Accident::EarlyStart) if self.rng.random_bool(0.7) => {
                    let (host, peer_urls) = (&mut self.hosts[at], vec![url_of(0)]);
                    let info = MemberInfo { name: host.name(), peer_urls, ..MemberInfo::default() };
                    let has_keys = self.rng.random_bool(0.3);
                    host.data = Some(Data { has_keys, ..Data::founding(1, [(1, info)].into()) });
                    host.record = Record::Member(Past { settings: Some(0), ..Past::default() });
                }
                Some(Accident::Restore) if self.rng.random_bool(0.4) => {
                    self.hosts[at].background.restores = true;
                }
                // 0.10.0 records no settings for a restore without a token.
                Some(Accident::Restore) if self.rng.random_bool(0.6) => {
                    let settings = self.rng.random_bool(0.5).then_some(0);
                    self.hosts[at].data = Some(self.restored(at, self.hosts[at].peer_urls()));
                    self.hosts[at].record =
                        Record::Member(Past { origin: Origin::Backup, settings, ..Past::default() });
                }
                _ => {}
            }
        }
    }

    pub(super) fn inject_accident(&mut self, at: usize) {
        match self.accidents.choose(&mut self.rng) {
            Some(Accident::VanishingAddress) => {
                self.trace(at, "loses its address");
                self.hosts[at].address = self.fresh();
                self.cut_connections(at);
            }
            Some(Accident::Clone) => self.start_clone(at),
            _ => {}
        }
    }

    pub(super) fn choose_first_address(&mut self, at: usize) {
        if !self.chooses_addresses() || self.hosts[at].background.choice.is_some() {
            return;
        }
        if self.accidents.contains(&Accident::LateNetwork) && !self.is_calm {
            self.hosts[at].background.network_at =
                self.now + self.rng.random_range(0..15_000) * self.rng.random_range(0..2);
        }
        let routed = if self.is_online(at) { self.hosts[at].address } else { UNREACHABLE };
        let (host, now) = (&mut self.hosts[at], Duration::from_millis(self.now));
        let last = host
            .record
            .past()
            .peer_urls
            .filter(|_| self.rules == Rules::Present)
            .map(|urls| address_of(&urls[0]));
        host.advertised = last.unwrap_or(routed);
        host.background.choice = Some(AddressChoice::new(now, host.advertised, last.is_some()));
    }

    /// Does what `server::fleet::address_watch` does.
    pub(super) fn watch_address(&mut self, at: usize) {
        let Some(mut choice) =
            self.hosts[at].background.choice.clone().filter(|_| self.rules == Rules::Present)
        else {
            return;
        };
        let (now, host, is_online) = (Duration::from_millis(self.now), &self.hosts[at], self.is_online(at));
        choice.doubt_if_alone(
            now,
            host.member.as_ref().is_some_and(|it| it.replica.state().is_alone_by_choice()),
        );
        let source = if is_online { host.address } else { UNREACHABLE };
        let calls =
            |other| host.member.as_ref().is_some_and(|member| self.connected(other, member.id).is_some());
        let is_called = (0..self.hosts.len()).any(calls);
        let next = match choice.check(now, is_called, |address| [source, UNREACHABLE].contains(&address)) {
            Check::Keep => None,
            Check::Return(former) => Some(former),
            Check::Survey { asks_service } => {
                let path = |leads_to_member, answers: bool| Path {
                    source,
                    leads_to_member,
                    is_open: is_online && answers,
                    is_same_network: false,
                };
                let listens = |other: usize| other != at && self.hosts[other].process.is_some();
                let known = self.known_urls(at);
                let members = known.iter().map(|url| path(true, self.host_at(url).is_some_and(listens)));
                let service = asks_service.then(|| path(false, self.service.is_up()));
                choice.choose(now, &members.chain(service).collect::<Vec<_>>())
            }
        };
        let Some(next) = next else { return self.hosts[at].background.choice = Some(choice) };
        if self.hosts[at].advertised == source {
            self.fail("a machine gives up its right address");
        }
        self.seen.insert("a machine corrects its address");
        self.stop(at);
        (self.hosts[at].advertised, self.hosts[at].background.choice) = (next, Some(choice));
        self.start(at);
    }

    /// Nothing can stop a copy whose original does not answer at the address in its data, so the accident needs that.
    fn start_clone(&mut self, at: usize) {
        let (fresh, keeps_settings, original) = (self.fresh(), self.rng.random_bool(0.5), &self.hosts[at]);
        let (Some(member), Some(data)) = (&original.member, &original.data) else { return };
        let last_urls = original.record.past().peer_urls.unwrap_or_else(|| data.first_urls.clone());
        let is_only_voter =
            [member.replica.state(), &data.replayed()].map(|it| it.membership.voters == [member.id]);
        if is_only_voter != [true; 2] || self.host_at(&last_urls[0]) != Some(at) {
            return;
        }
        let advertised = if keeps_settings { original.address } else { fresh };
        let (data, record) = (Some(data.clone()), original.record.clone());
        self.hosts.push(Host { advertised, record, data, ..Host::new(fresh, fresh, original.key) });
        let clone = self.hosts.len() - 1;
        self.start(clone);
        if self.hosts[clone].process.is_none() {
            self.seen.insert("a clone stops");
            self.hosts.pop();
        }
    }
}
