//! What happens to ordinary machines before and beside their daemon: late networks, images, clones, early starts and restores.

use super::member::Data;
use super::service::Write;
use super::{Host, Rules, World, url_of};
use crate::discovery::registry::{CLUSTER_NAME, registration_value};
use crate::fleet::{AddressChoice, Check, KeyOwner, LoneStep, Path, Token, key_url, urls_of_original};
use crate::replica::MemberInfo;
use rand::RngExt as _;
use std::time::Duration;

/// Each run has at most one kind.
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
    /// Several machines are restored with the token.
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
const UNREACHABLE: u64 = 1 << 32;

/// The part of a [`Host`] that accidents concern.
#[derive(Default)]
pub(super) struct Background {
    /// When the machine has the address at which the others reach it.
    network_at: u64,
    /// The address with which it has last reached its cluster.
    pub(super) last_address: Option<u64>,
    pub(super) choice: Option<AddressChoice<u64>>,
    key_owner: Option<KeyOwner>,
    /// Its data is that of a cluster of its own, which has keys or not, and has never had the token.
    lone: Option<bool>,
}

impl World {
    /// Whether the machines have `-peer-addr auto`.
    pub(super) fn chooses_addresses(&self) -> bool {
        matches!(self.accident, Some(Accident::LateNetwork | Accident::VanishingAddress))
    }

    pub(super) fn is_online(&self, at: usize) -> bool {
        self.now >= self.hosts[at].background.network_at
    }

    pub(super) fn prepare_disks(&mut self) {
        for host in &mut self.hosts {
            let (id, url, has_keys) = match self.accident {
                Some(Accident::Image) => {
                    let builder = KeyOwner {
                        name: "builder".into(),
                        peer_urls: vec![url_of(0)],
                        ..KeyOwner::default()
                    };
                    (host.key, host.background.key_owner) = (999, Some(builder));
                    continue;
                }
                // The default settings give each machine the same ID.
                Some(Accident::EarlyStart) if self.rng.random_bool(0.7) => {
                    (1, url_of(0), self.rng.random_bool(0.3))
                }
                Some(Accident::Restore) if self.rng.random_bool(0.7) => {
                    (host.key + 500, url_of(host.address), true)
                }
                _ => continue,
            };
            let info = MemberInfo { name: host.name(), peer_urls: vec![url], ..MemberInfo::default() };
            (host.data, host.background.lone) =
                (Some(Data::founding(id, [(id, info)].into())), Some(has_keys));
        }
    }

    pub(super) fn inject_accident(&mut self, at: usize) {
        match self.accident {
            Some(Accident::VanishingAddress) => {
                self.trace(at, "loses its address");
                self.hosts[at].address = self.fresh();
                self.cut_connections(at);
            }
            Some(Accident::Clone) => self.start_clone(at),
            _ => {}
        }
    }

    /// The steps of a start before its `Machine` runs. Returns `false` if the process ends there.
    pub(super) fn prepare_start(&mut self, at: usize) -> bool {
        if self.chooses_addresses() && self.hosts[at].background.choice.is_none() {
            self.choose_first_address(at);
        }
        if self.rules != Rules::Present {
            return true;
        }
        if self.hosts[at].background.lone.is_some() && !self.check_lone(at) {
            return false;
        }
        let host = &mut self.hosts[at];
        let owner = KeyOwner { name: host.name(), peer_urls: host.peer_urls(), ..KeyOwner::default() };
        let earlier = host.background.key_owner.replace(owner.clone());
        if host.data.is_none() && earlier.is_some_and(|earlier| !owner.is_same_machine(&earlier)) {
            self.seen.insert("a machine creates a key of its own");
            self.losses.insert(host.key, self.service.index());
            self.hosts[at].key = self.fresh();
        }
        true
    }

    fn choose_first_address(&mut self, at: usize) {
        if self.accident == Some(Accident::LateNetwork) && !self.is_calm {
            self.hosts[at].background.network_at =
                self.now + self.rng.random_range(0..15_000) * self.rng.random_range(0..2);
        }
        let routed = if self.is_online(at) { self.hosts[at].address } else { UNREACHABLE };
        let (host, now) = (&mut self.hosts[at], Duration::from_millis(self.now));
        let last = host.background.last_address.filter(|_| self.rules == Rules::Present);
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
        if choice.has_worked()
            && host.member.as_ref().is_some_and(|member| member.replica.state().is_alone_by_choice())
        {
            choice = AddressChoice::new(now, host.advertised, false);
        }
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

    /// Does what `server::start::lone` and a restore do. The operator empties a machine that refuses to start.
    fn check_lone(&mut self, at: usize) -> bool {
        if !self.service.is_up() {
            return false;
        }
        let (host, token) = (&mut self.hosts[at], self.service.owner().map_or(Token::Open, Token::Owned));
        let (data, urls) =
            (host.data.as_ref().unwrap(), [host.peer_urls(), vec![key_url(host.key)]].concat());
        match token.step_for_lone(data.state.cluster_id, host.key, host.background.lone == Some(true)) {
            LoneStep::Claim => {
                self.service
                    .apply(&Write::Register(data.state.cluster_id, registration_value(CLUSTER_NAME, &urls)));
                return self.check_lone(at);
            }
            LoneStep::Continue => {
                self.seen.insert("a lone member takes the token");
                self.claimant = Some(data.id);
            }
            LoneStep::Discard | LoneStep::Refuse => {
                self.seen.insert("a lone member begins again");
                host.data = None;
            }
        }
        host.background.lone = None;
        true
    }

    /// Nothing can stop a copy whose original does not answer at the address in its data, so the accident needs that.
    fn start_clone(&mut self, at: usize) {
        let (fresh, keeps_settings, original) = (self.fresh(), self.rng.random_bool(0.5), &self.hosts[at]);
        let (Some(member), Some(data)) = (&original.member, &original.data) else { return };
        let voters = &member.replica.state().membership.voters;
        if *voters != [member.id] || data.peer_urls != [url_of(original.address)] {
            return;
        }
        let advertised = if keeps_settings { original.address } else { fresh };
        let clone = Host { advertised, data: Some(data.clone()), ..Host::new(fresh, fresh, original.key) };
        let asked = urls_of_original(member.id, voters, &clone.peer_urls(), &data.peer_urls, |url| {
            url != url_of(fresh)
        });
        if self.rules == Rules::Present && asked.iter().any(|url| self.host_at(url) == Some(at)) {
            self.seen.insert("a clone stops");
        } else {
            self.hosts.push(clone);
            self.start(self.hosts.len() - 1);
        }
    }
}
