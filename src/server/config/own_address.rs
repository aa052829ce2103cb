//! Makes the first choice for `-peer-addr auto`, so that all machines can have the same settings. The running daemon
//! checks and corrects it (`fleet::address_watch`).

use crate::discovery;
use crate::net::local_addresses::{address_towards, has_address, unless_temporary};
use crate::net::resolver::look_up;
use crate::server::config::peer_address::AddressSource;
use crate::server::config::{Config, HttpUrl, InitialMember};
use crate::server::start::record::last_peer_urls;
use crate::text::setting::Setting;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;

/// Begins the reason for a missing address if the network may still come up.
const NO_ROUTE: &str = "there is no route to";

/// How often an embedded member looks for a route. The packaged unit restarts the daemon as often.
const ROUTE_INTERVAL: Duration = Duration::from_secs(1);

impl Config {
    /// Makes the first choice for [`Self::auto_peer_url`], and returns the warnings about the result. Waits while
    /// there is no route, and blocks its thread for lookups.
    pub(in crate::server) async fn choose_address(
        mut self,
        phase: &watch::Sender<String>,
    ) -> (Self, Vec<String>) {
        let Some(default) = self.initial_advertise_peer_urls.first().filter(|_| self.needs_address) else {
            let warnings = self.warnings();
            return (self, warnings);
        };
        let has_tls = self.peer_tls.cert.is_some() || self.peer_auto_tls;
        let default = if has_tls { default.to_https() } else { default.clone() };
        self.listens_on_peer_addr = self.listen_peer_urls == self.initial_advertise_peer_urls;
        let (config, own) = loop {
            match find(&self, Some(&self.name), &default) {
                Ok((url, source)) => break (self.moved_to(url.clone(), source), warning(&self, &url)),
                Err(reason) if reason.starts_with(NO_ROUTE) => {
                    let text = format!("waiting for an address: {reason}");
                    if phase.send_replace(text.clone()) != text {
                        tracing::warn!("{text}");
                    }
                    tokio::time::sleep(ROUTE_INTERVAL).await;
                }
                Err(reason) => break (Self { peer_address_source: Some(Err(reason)), ..self }, None),
            }
        };
        let warnings = config.warnings().into_iter().chain(own).collect();
        (config, warnings)
    }

    /// What messages call the automatic address.
    pub(in crate::server) fn name_of_auto_address(&self) -> &'static str {
        self.audience.choose("-peer-addr auto", "`Config::auto_peer_url`")
    }
}

/// `default` has the scheme and the port for an address outside the list. `name` is the name that the operator has set.
///
/// # Errors
/// Why there is no address.
pub(super) fn find(
    config: &Config,
    name: Option<&str>,
    default: &HttpUrl,
) -> Result<(HttpUrl, AddressSource), String> {
    let last = last_peer_urls(&config.data_dir()).unwrap_or_default();
    let last: Option<HttpUrl> = last.first().and_then(|url| url.parse().ok());
    let with_ip = |ip: IpAddr| default.with_host(&ip.to_string());
    let of_entry =
        |member: &InitialMember| (member.peer_urls[0].clone(), AddressSource::Entry(member.name.clone()));

    // These steps need no name server.
    if let Some(member) = known_entry(config, name, last.as_ref())? {
        return Ok(of_entry(member));
    }
    // The machine may lack that address, because its network is not up yet.
    if let Some(ip) = last.and_then(|url| url.ip()).map(unless_temporary).filter(|ip| config.may_choose(*ip))
    {
        return Ok((with_ip(ip), AddressSource::LastStart));
    }

    let is_own =
        |url: &HttpUrl| url.addresses().into_iter().flatten().any(|address| has_address(address.ip()));
    if let Some(member) =
        only(config, config.initial_cluster.iter().filter(|it| it.peer_urls.iter().any(is_own)).collect())?
    {
        return Ok(of_entry(member));
    }
    if !config.initial_cluster.is_empty() && !config.can_join_by_itself() {
        let listed = config.name_of(Setting::InitialCluster);
        return Err(format!("no entry of {listed} has the name or an address of this machine"));
    }
    // An invalid URL explains why its host is missing or unknown.
    let invalid = config.discovery.as_deref().and_then(|url| discovery::parse_url(url).err());
    let (ip, host) =
        by_route(config).map_err(|reason| invalid.map_or(reason, |error| error.message(config.audience)))?;
    Ok((with_ip(ip), AddressSource::Route(host)))
}

/// The entry with the name that the operator has set, with an IP address of this machine, with its host name, or with the
/// URL of its last start.
fn known_entry<'a>(
    config: &'a Config,
    name: Option<&str>,
    last: Option<&HttpUrl>,
) -> Result<Option<&'a InitialMember>, String> {
    let named = |name: &str| config.initial_cluster.iter().find(|member| member.name == name);
    if let Some(member) = name.and_then(named) {
        return Ok(Some(member));
    }
    let was_own = || {
        config.initial_cluster.iter().find(|member| last.is_some_and(|url| member.peer_urls.contains(url)))
    };
    Ok(only(config, config.entries_with_own_ip())?.or_else(|| named(&config.name)).or_else(was_own))
}

fn only<'a>(
    config: &Config,
    mut entries: Vec<&'a InitialMember>,
) -> Result<Option<&'a InitialMember>, String> {
    if entries.len() > 1 {
        let [listed, name] = [Setting::InitialCluster, Setting::Name].map(|it| config.name_of(it));
        return Err(format!(
            "several entries of {listed} have an address of this machine, so it needs {name}"
        ));
    }
    Ok(entries.pop())
}

/// Returns the address on the first usable route, and the host to which that leads.
fn by_route(config: &Config) -> Result<(IpAddr, String), String> {
    let sources = config.audience.choose("-discovery, -discovery-endpoints", "`Config::discovery`");
    let mut reason = format!("it needs {sources} or {}", config.name_of(Setting::InitialCluster));
    let mut refused = None;
    for (host, port) in config.named_members().into_iter().chain(config.service_targets()) {
        let mut explain = |error| reason = format!("{NO_ROUTE} {host}: {error}");
        let mut targets = look_up(&host, port).map_err(&mut explain).unwrap_or_default();
        // All machines should choose the same family.
        targets.sort_by_key(SocketAddr::is_ipv6);
        for ip in
            targets.into_iter().filter_map(|target| address_towards(target, None).map_err(&mut explain).ok())
        {
            if config.may_choose(ip) {
                return Ok((ip, host.clone()));
            }
            refused = Some(format!(
                "the route to {host} has the public address {ip}, and there is no cluster secret: set \
                 {}, or name an address in {}",
                config.name_of(Setting::ClusterSecret),
                config.name_of(Setting::PeerAddr)
            ));
        }
    }
    Err(refused.unwrap_or(reason))
}

pub(super) fn warning(config: &Config, url: &HttpUrl) -> Option<String> {
    url.is_loopback().then(|| {
        format!(
            "{} has chosen {url}, which other machines cannot reach: set the address",
            config.name_of_auto_address()
        )
    })
}

/// The default name with `-peer-addr auto`. Unlike the address, it is the same at each start.
pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
#[test]
fn the_own_entry_is_found_by_name_by_address_or_by_the_last_start() {
    for (hosts, name, host_name, last, expected) in [
        ("127.0.0.1 203.0.113.72", Some("n1"), "n1", "", Ok(Some("n1"))),
        ("127.0.0.1 203.0.113.72", Some("other"), "other", "", Ok(Some("n0"))),
        ("127.0.0.1 203.0.113.72", None, "n1", "203.0.113.72", Ok(Some("n0"))),
        ("203.0.113.71 203.0.113.72", None, "n1", "203.0.113.71", Ok(Some("n1"))),
        ("203.0.113.71 203.0.113.72", None, "other", "203.0.113.71", Ok(Some("n0"))),
        ("203.0.113.71 203.0.113.72", None, "other", "203.0.113.73", Ok(None)),
        ("127.0.0.1 127.0.0.2", None, "other", "", Err(())),
    ] {
        let entry =
            |(at, host)| InitialMember { name: format!("n{at}"), peer_urls: vec![HttpUrl::new(host, 1)] };
        let initial_cluster = hosts.split(' ').enumerate().map(entry).collect();
        let config = Config { name: host_name.to_owned(), initial_cluster, ..Config::default() };
        let found = known_entry(&config, name, Some(&HttpUrl::new(last, 1)));
        assert_eq!(
            found.map(|it| it.map(|member| &*member.name)).map_err(drop),
            expected,
            "{name:?} in {hosts}"
        );
    }
}
