//! Finds the peer address of this machine for `-peer-addr auto`, so that all machines can have the same settings.

use crate::discovery;
use crate::member::notes;
use crate::net::tcp::has_address;
use crate::server::config::{Config, HttpUrl, InitialMember};
use reqwest::Url;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The address of this machine, and how it was found.
#[derive(Debug)]
pub(super) struct OwnAddress {
    pub(super) url: HttpUrl,
    pub(super) source: String,
    /// The name of its entry in the list.
    pub(super) name: Option<String>,
}

/// `default` has the scheme and the port for an address from a route. `name` is the name that the operator has set.
///
/// # Errors
/// Why there is no address.
pub(super) fn find(config: &Config, name: Option<&str>, default: &HttpUrl) -> Result<OwnAddress, String> {
    if !config.initial_cluster.is_empty() {
        let member = own_entry(&config.initial_cluster, name, is_of_this_machine)?;
        let source = format!("the entry {} of -initial-cluster", member.name);
        return Ok(OwnAddress { url: member.peer_urls[0].clone(), source, name: Some(member.name.clone()) });
    }
    let service =
        config.discovery.iter().chain(&config.discovery_v3.endpoints).find_map(|url| host_and_port(url));
    // An invalid URL explains why its host is missing or unknown.
    let invalid = config.discovery.as_deref().and_then(|url| discovery::parse_url(url).err());
    let explain = |reason: String| invalid.as_ref().map_or(reason, |error| error.message(config.audience));
    let needs_service = "it needs -discovery, -discovery-endpoints or -initial-cluster";
    let (host, port) = service.ok_or_else(|| explain(needs_service.to_owned()))?;
    match route_to(&host, port) {
        Ok(ip) => {
            let url = default.with_host(&ip.to_string());
            Ok(OwnAddress { url, source: format!("the route to {host}"), name: None })
        }
        // A member with data must start without its discovery service, and without DNS.
        Err(error) => {
            let last = notes::last_peer_urls(&config.data_dir()).unwrap_or_default();
            let url = last.iter().filter_map(|url| url.parse().ok()).find(is_of_this_machine);
            let url = url.ok_or_else(|| explain(format!("there is no route to {host}: {error}")))?;
            Ok(OwnAddress {
                url,
                source: format!("the last start, because {host} is not reachable"),
                name: None,
            })
        }
    }
}

/// The entry with this name, or else the only one with an address of this machine.
fn own_entry<'a>(
    list: &'a [InitialMember],
    name: Option<&str>,
    is_own: impl Fn(&HttpUrl) -> bool,
) -> Result<&'a InitialMember, String> {
    if let Some(member) = list.iter().find(|member| Some(member.name.as_str()) == name) {
        return Ok(member);
    }
    match list.iter().filter(|member| member.peer_urls.iter().any(&is_own)).collect::<Vec<_>>()[..] {
        [member] => Ok(member),
        [] => Err("no entry of -initial-cluster has the name or an address of this machine".to_owned()),
        _ => Err("several entries of -initial-cluster have an address of this machine, so it needs -name"
            .to_owned()),
    }
}

fn is_of_this_machine(url: &HttpUrl) -> bool {
    url.addresses().into_iter().flatten().any(|address| has_address(address.ip()))
}

/// An endpoint of v3 discovery may lack its scheme.
fn host_and_port(url: &str) -> Option<(String, u16)> {
    let url = Url::parse(&if url.contains("://") { url.to_owned() } else { format!("http://{url}") }).ok()?;
    Some((url.host_str()?.trim_matches(['[', ']']).to_owned(), url.port_or_known_default()?))
}

/// The source address of packets to a host. IPv4 comes first, so that all machines choose the same family.
fn route_to(host: &str, port: u16) -> std::io::Result<IpAddr> {
    let mut targets = crate::net::resolver::look_up(host, port)?;
    targets.sort_by_key(SocketAddr::is_ipv6);
    let source_for = |target: SocketAddr| {
        let any: IpAddr =
            if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        // This only looks up the route, and sends nothing.
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(target)?;
        Ok(socket.local_addr()?.ip())
    };
    let none = Err(std::io::ErrorKind::AddrNotAvailable.into());
    targets
        .into_iter()
        .fold(none, |found: std::io::Result<IpAddr>, target| found.or_else(|_| source_for(target)))
}

/// `is_protected` says that callers of the peer port need a secret or a certificate.
pub(super) fn warning(url: &HttpUrl, is_protected: bool) -> Option<String> {
    if url.is_loopback() {
        Some(format!("-peer-addr auto has chosen {url}, which other machines cannot reach: set the address"))
    } else if url.ip().is_some_and(is_public) && !is_protected {
        Some(format!(
            "-peer-addr auto has chosen the public address {url}, and there is no cluster secret: set \
             -cluster-secret-file, or a private address"
        ))
    } else {
        None
    }
}

fn is_public(ip: IpAddr) -> bool {
    match ip {
        // 100.64.0.0/10 is for carrier-grade NAT, and some VPNs use it.
        IpAddr::V4(ip) => !ip.is_private() && !ip.is_link_local() && ip.to_bits() >> 22 != 0x191,
        IpAddr::V6(ip) => !ip.is_unique_local() && !ip.is_unicast_link_local(),
    }
}

/// The default name with `-peer-addr auto`. Unlike the address, it is the same at each start.
pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_entry_is_found_by_name_or_by_address() {
        let entry = |name: &str, host| InitialMember {
            name: name.to_owned(),
            peer_urls: vec![HttpUrl::new(host, 1)],
        };
        let list =
            [entry("a", "10.0.0.1"), entry("b", "10.0.0.2"), entry("c", "10.0.0.2"), entry("d", "10.0.0.3")];
        for (name, host, expected) in [
            (Some("c"), "10.0.0.1", Some("c")),
            (Some("other"), "10.0.0.3", Some("d")),
            (None, "10.0.0.1", Some("a")),
            (None, "10.0.0.2", None),
            (None, "10.0.0.4", None),
        ] {
            let found = own_entry(&list, name, |url| url.host() == host);
            assert_eq!(found.ok().map(|member| member.name.as_str()), expected, "{name:?} at {host}");
        }
    }

    #[test]
    fn unreachable_and_unprotected_addresses_cause_a_warning() {
        for (host, warns_if_protected, warns_otherwise) in [
            ("127.0.0.1", true, true),
            ("10.0.0.1", false, false),
            ("100.64.0.1", false, false),
            ("100.128.0.1", false, true),
            ("fd00::1", false, false),
            ("2001:db8::1", false, true),
        ] {
            let warns =
                [true, false].map(|is_protected| warning(&HttpUrl::new(host, 1), is_protected).is_some());
            assert_eq!(warns, [warns_if_protected, warns_otherwise], "{host}");
        }
    }
}
