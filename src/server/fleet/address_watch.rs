//! Tries the paths to the members and to the discovery service, for the [`AddressChoice`] of `-peer-addr auto`.

use super::shared_machine::SharedMachine;
use crate::fleet::{AddressChoice, Check, Path};
use crate::member::handle::Handle;
use crate::net::local_addresses::{address_towards, are_neighbours, has_address};
use crate::net::{resolver, tcp};
use crate::server::config::Config;
use crate::server::config::peer_address::{AddressSource, Target, target_of};
use crate::storage;
use futures_util::future::join_all;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often the daemon looks at its address.
const INTERVAL: Duration = Duration::from_millis(500);

/// After this many surveys without a result, only one of [`SLOW_SURVEYS`] is made. A single member is never called.
const QUICK_SURVEYS: u32 = 120;
const SLOW_SURVEYS: u32 = 20;

const LOOKUP_PATIENCE: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a founder leaves to the watch for a change of its address.
const CHANGE_WAIT: Duration = Duration::from_secs(5);

/// Watches the address through all members that a daemon starts.
pub(in crate::server) struct AddressWatch {
    /// `None` if the settings name the address.
    choice: Option<AddressChoice<IpAddr>>,
    machine: SharedMachine,
}

impl AddressWatch {
    pub(in crate::server) fn new(config: &Config, machine: &SharedMachine) -> Self {
        let is_last = config.peer_address_source == Some(Ok(AddressSource::LastStart));
        let choice = config
            .chosen_address()
            .map(|ip| AddressChoice::new(machine.now(), ip, is_last && !ip.is_loopback()));
        Self { choice, machine: machine.clone() }
    }

    /// Returns the settings with a better address, when there is one. `member` is `None` while it starts.
    pub(in crate::server) async fn await_change(
        &mut self,
        config: &Config,
        member: Option<&Handle>,
    ) -> Config {
        let (Some(choice), Some(current)) = (&mut self.choice, config.chosen_address()) else {
            return std::future::pending().await;
        };
        let mut surveys = 0_u32;
        let (ip, source) = loop {
            sleep(INTERVAL).await;
            if let Some(listed) = with_own_entry(config) {
                return listed;
            }
            let is_alone = member.is_some_and(|member| member.summary().is_alone_by_choice);
            choice.doubt_if_alone(self.machine.now(), is_alone);
            let forwards = self.machine.lock().route().is_some_and(|route| route.path.is_usable());
            let is_called =
                member.is_some_and(|member| member.traffic().peers.values().any(|peer| peer.is_calling));
            let asks_service = match choice.check(self.machine.now(), is_called || forwards, has_address) {
                Check::Keep => {
                    surveys = 0;
                    continue;
                }
                Check::Return(ip) => break (ip, AddressSource::LastStart),
                Check::Survey { asks_service } => asks_service,
            };
            surveys = surveys.wrapping_add(1);
            if surveys > QUICK_SURVEYS && !surveys.is_multiple_of(SLOW_SURVEYS) {
                continue;
            }
            let members = known_members(config, &self.machine, member);
            let services = if asks_service { config.service_targets() } else { Vec::new() };
            let (hosts, paths) = survey(config, current, members, services, !choice.has_worked()).await;
            if let Some(ip) = choice.choose(self.machine.now(), &paths) {
                let at = paths
                    .iter()
                    .position(|path| path.is_open && path.source == ip)
                    .expect("it has chosen a path");
                break (ip, AddressSource::Route(hosts[at].clone()));
            }
        };
        tracing::warn!(old = %current, new = %ip, "-peer-addr auto: starting again with the address from {source}");
        config.moved_to(config.initial_advertise_peer_urls[0].with_host(&ip.to_string()), source)
    }
}

/// Gives the watch time to replace an address that does not lead to the discovery service. Some services keep the
/// address of a registration for ever.
pub(super) async fn await_right_address(config: &Config) {
    let Some(current) = config.chosen_address() else { return };
    let (_, paths) = survey(config, current, Vec::new(), config.service_targets(), false).await;
    if AddressChoice::new(Duration::ZERO, current, false).choose(Duration::ZERO, &paths).is_some() {
        sleep(CHANGE_WAIT).await;
    }
}

/// The settings for the entry of the list whose address the machine has got late.
fn with_own_entry(config: &Config) -> Option<Config> {
    let [entry] = config.entries_with_own_ip()[..] else { return None };
    // The default directory follows from the name.
    let keeps_data = config.data_dir.is_some() || !storage::has_member(&config.data_dir());
    keeps_data.then(|| config.moved_to(entry.peer_urls[0].clone(), AddressSource::Entry(entry.name.clone())))
}

fn known_members(config: &Config, machine: &SharedMachine, member: Option<&Handle>) -> Vec<Target> {
    let mut urls = machine.lock().known_urls();
    urls.extend(member.iter().flat_map(|member| {
        member.summary().members.values().flat_map(|it| it.peer_urls.clone()).collect::<Vec<_>>()
    }));
    let mut targets: Vec<Target> =
        urls.iter().filter_map(|url| target_of(url)).chain(config.named_members()).collect();
    targets.sort_unstable();
    targets.dedup();
    targets
}

/// Returns the paths to these targets, and the host of each. It tries to connect only if some path has another source than
/// `current`, or if it `needs_proof` that a member can be reached.
async fn survey(
    config: &Config,
    current: IpAddr,
    members: Vec<Target>,
    services: Vec<Target>,
    needs_proof: bool,
) -> (Vec<String>, Vec<Path<IpAddr>>) {
    let targets = members.into_iter().map(|it| (it, true)).chain(services.into_iter().map(|it| (it, false)));
    let routes = join_all(targets.map(|(target, is_member)| routes_to(target, is_member, current))).await;
    let mut routes: Vec<Route> =
        routes.into_iter().flatten().filter(|route| config.may_choose(route.source)).collect();
    routes.sort_by_key(|route| (!route.is_member, route.target.is_ipv6()));
    if !routes.iter().any(|route| route.source != current || (needs_proof && route.is_member)) {
        return Default::default();
    }
    let try_route = async |Route { host, target, source, is_member }: Route| {
        let is_open = matches!(timeout(CONNECT_TIMEOUT, tcp::connect(&[target])).await, Ok(Ok(_)));
        (
            host,
            Path {
                source,
                leads_to_member: is_member,
                is_open,
                is_same_network: are_neighbours(current, source),
            },
        )
    };
    join_all(routes.into_iter().map(try_route)).await.into_iter().unzip()
}

struct Route {
    host: String,
    target: SocketAddr,
    source: IpAddr,
    is_member: bool,
}

async fn routes_to((host, port): Target, is_member: bool, current: IpAddr) -> Vec<Route> {
    let targets = resolver::resolve(&host, port, LOOKUP_PATIENCE).await.unwrap_or_default();
    // The lists of members also have the present and earlier addresses of this machine.
    let others = targets.into_iter().filter(|target| !(is_member && has_address(target.ip())));
    let route = |target| {
        Some(Route {
            host: host.clone(),
            target,
            source: address_towards(target, Some(current)).ok()?,
            is_member,
        })
    };
    others.filter_map(route).collect()
}
