//! What the settings say about the address of `-peer-addr auto`.

use super::{Config, HttpUrl, InitialMember};
use crate::net::local_addresses::{has_address, is_public};
use reqwest::Url;
use std::net::IpAddr;

/// Where the address of `-peer-addr auto` comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AddressSource {
    /// The entry with this name in the list. Only an operator changes it.
    Entry(String),
    /// The last start that has reached the cluster.
    LastStart,
    /// The route to this host.
    Route(String),
}

impl std::fmt::Display for AddressSource {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Entry(name) => write!(out, "the entry {name} of -initial-cluster"),
            Self::LastStart => out.write_str("the last start"),
            Self::Route(host) => write!(out, "the route to {host}"),
        }
    }
}

/// A host and a port.
pub(in crate::server) type Target = (String, u16);

impl Config {
    /// The peer address, if the daemon has chosen it and may choose another one.
    pub(in crate::server) fn chosen_address(&self) -> Option<IpAddr> {
        let is_chosen =
            matches!(self.peer_address_source, Some(Ok(AddressSource::LastStart | AddressSource::Route(_))));
        self.initial_advertise_peer_urls.first().filter(|_| is_chosen)?.ip()
    }

    /// Whether the peer port may be opened at an address. A public one needs a secret or certificates.
    pub(in crate::server) fn may_choose(&self, ip: IpAddr) -> bool {
        !is_public(ip)
            || self.cluster_secret.is_some()
            || self.secret_file.is_some()
            || self.peer_tls.trusted_ca.is_some()
    }

    /// The members that `-peers` and the list name.
    pub(in crate::server) fn named_members(&self) -> Vec<Target> {
        let listed = self.initial_cluster.iter().flat_map(|member| &member.peer_urls);
        self.peers
            .iter()
            .chain(listed)
            .filter(|url| !url.is_socket())
            .map(|url| (url.host().to_owned(), url.port()))
            .collect()
    }

    /// The endpoints of the discovery service.
    pub(in crate::server) fn service_targets(&self) -> Vec<Target> {
        self.discovery.iter().chain(&self.discovery_v3.endpoints).filter_map(|url| target_of(url)).collect()
    }

    /// The entries of the list that name an IP address of this machine.
    pub(in crate::server) fn entries_with_own_ip(&self) -> Vec<&InitialMember> {
        let is_own = |url: &HttpUrl| url.ip().is_some_and(has_address);
        self.initial_cluster.iter().filter(|member| member.peer_urls.iter().any(is_own)).collect()
    }

    /// Returns these settings with another result of `-peer-addr auto`.
    pub(in crate::server) fn moved_to(&self, url: HttpUrl, source: AddressSource) -> Self {
        let mut config = self.clone();
        // A client port on all interfaces is advertised at the peer address.
        if self.listen_client_urls.iter().any(HttpUrl::is_unspecified) {
            let old = self.initial_advertise_peer_urls[0].host();
            for client in config.advertise_client_urls.iter_mut().filter(|client| client.host() == old) {
                *client = client.with_host(url.host());
            }
        }
        if self.listens_on_peer_addr {
            config.listen_peer_urls = vec![url.clone()];
        }
        if let AddressSource::Entry(name) = &source {
            config.name.clone_from(name);
        }
        Self { initial_advertise_peer_urls: vec![url], peer_address_source: Some(Ok(source)), ..config }
    }
}

/// An endpoint of v3 discovery may lack its scheme.
pub(in crate::server) fn target_of(url: &str) -> Option<Target> {
    let url = Url::parse(&if url.contains("://") { url.to_owned() } else { format!("http://{url}") }).ok()?;
    Some((url.host_str()?.trim_matches(['[', ']']).to_owned(), url.port_or_known_default()?))
}
