//! Warns if a member advertises an address of its machine on which it does not listen.
//!
//! The usual cause is a name with only IPv6 addresses beside a listener on 0.0.0.0. An address of another machine, or
//! another port, may belong to a proxy or to NAT, so it proves nothing.

use crate::net::local_addresses::has_address;
use crate::net::resolver;
use crate::server::config::{Config, HttpUrl};
use crate::text::setting::Setting;
use futures_util::future::join_all;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The pause between look-ups. The name of a new container may appear late.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// `clients` and `peers` are the addresses of the listeners. Returns when all names have resolved.
pub(crate) async fn check(config: Config, clients: Vec<SocketAddr>, peers: Vec<SocketAddr>) {
    let for_clients =
        config.advertise_client_urls.iter().map(|url| (url, &clients, Setting::ListenClientUrls));
    let for_peers =
        config.initial_advertise_peer_urls.iter().map(|url| (url, &peers, Setting::ListenPeerUrls));
    let urls = for_clients.chain(for_peers).filter(|(url, ..)| !url.is_socket());
    let checks: Vec<_> =
        urls.map(|(url, bound, setting)| check_url(url, bound, config.name_of(setting))).collect();
    join_all(checks).await;
}

async fn check_url(url: &HttpUrl, bound: &[SocketAddr], setting: &str) {
    let addresses = loop {
        match resolver::resolve(url.host(), url.port(), RETRY_PAUSE).await {
            Ok(addresses) => break addresses,
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    };
    // Debian resolves the name of the machine to 127.0.1.1, but only on that machine.
    let is_own =
        |ip: &IpAddr| !ip.is_unspecified() && (!ip.is_loopback() || url.ip().is_some()) && has_address(*ip);
    let own: Vec<IpAddr> = addresses.iter().map(SocketAddr::ip).filter(is_own).collect();
    if let Some(missed) = missed(&own, url.port(), bound) {
        tracing::warn!(
            "this member advertises {url}, but does not listen on {missed}: add that address to {setting}. [::] stands for \
             all addresses of IPv4 and IPv6"
        );
    }
}

/// Returns an address if listeners have this port, but none of them serves one of the addresses.
fn missed(addresses: &[IpAddr], port: u16, bound: &[SocketAddr]) -> Option<IpAddr> {
    let listeners: Vec<IpAddr> =
        bound.iter().filter(|bound| bound.port() == port).map(SocketAddr::ip).collect();
    let serves = |listener: &IpAddr, ip: &IpAddr| {
        listener == ip || (listener.is_unspecified() && (listener.is_ipv6() || ip.is_ipv4()))
    };
    let is_served = listeners.iter().any(|listener| addresses.iter().any(|ip| serves(listener, ip)));
    addresses.first().copied().filter(|_| !listeners.is_empty() && !is_served)
}

#[cfg(test)]
#[test]
fn an_address_is_missed_only_if_its_port_is_open_elsewhere() {
    for (addresses, bound, is_missed) in [
        ("fd00::1", "0.0.0.0:1", true),
        ("fd00::1", "[::]:1", false),
        ("fd00::1 10.0.0.1", "0.0.0.0:1", false),
        ("10.0.0.1", "[::]:1", false),
        ("10.0.0.1", "10.0.0.2:1", true),
        ("10.0.0.1", "10.0.0.2:2", false),
        ("", "10.0.0.2:1", false),
    ] {
        let ips: Vec<IpAddr> = addresses.split_whitespace().map(|ip| ip.parse().unwrap()).collect();
        assert_eq!(
            missed(&ips, 1, &[bound.parse().unwrap()]).is_some(),
            is_missed,
            "{addresses} with {bound}"
        );
    }
}
