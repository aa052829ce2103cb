//! The list of members from which clients take their endpoints.
//!
//! A loopback URL is only valid on the machine of its member. Elsewhere it leads to nothing, or to another cluster. So for
//! a member that has only such URLs, the list has the address by which the client has come. A client in a container or
//! behind a tunnel then stays with the daemon that it has reached.

use super::app::App;
use super::state::ConnectionState;
use crate::member::Member;
use crate::net::target_member::DEAD_ADDRESS;
use crate::net::url::HttpUrl;
use hyper::HeaderMap;
use hyper::header::{CONTENT_TYPE, HOST, HeaderName};
use std::net::IpAddr;

/// A proxy sets this header to `https` if the client has connected to it with TLS.
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// How a client has reached this member.
#[derive(Debug)]
pub(crate) struct Origin {
    /// The URL that the client has used.
    url: HttpUrl,
    /// Whether the connection comes from this machine.
    is_local: bool,
}

impl Origin {
    /// `None` if a request does not show its URL, or has come through a Unix socket.
    pub(crate) fn of(headers: &HeaderMap, connection: &ConnectionState) -> Option<Self> {
        let url =
            requested_url(headers, connection.is_encrypted()).filter(|_| !connection.uses_unix_socket())?;
        Some(Self { url, is_local: connection.client_address().is_loopback() })
    }
}

fn requested_url(headers: &HeaderMap, is_encrypted: bool) -> Option<HttpUrl> {
    let host = headers.get(HOST)?.to_str().ok()?;
    let uses_tls = is_encrypted || headers.get(FORWARDED_PROTO).is_some_and(|scheme| scheme == "https");
    let (scheme, port) = if uses_tls { ("https", 443) } else { ("http", 80) };
    let url = format!("{scheme}://{host}").parse::<HttpUrl>().ok().or_else(|| {
        // HTTP omits the default port. But a gRPC client may send just the name in the certificate, `_` replaces
        // an invalid authority, and `localhost` is usual for a request that has no URL.
        let is_grpc =
            headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let url = format!("{scheme}://{host}:{port}").parse::<HttpUrl>().ok()?;
        (!is_grpc && host != "_" && !url.is_loopback()).then_some(url)
    });
    url.filter(HttpUrl::is_dialable)
}

/// How a list shows a dead voter that serves only its own machine. At the client's address, etcd's tools would take the
/// health of this daemon for that of the voter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeadVoters {
    /// For v2, whose Go client tries only one endpoint for a delete. Its `cluster-health` reports a missing URL.
    WithoutUrl,
    /// For v3, whose `endpoint health --cluster` skips a member without a URL.
    #[cfg(feature = "v3")]
    AtDeadAddress,
}

/// Returns the members with the client URLs that are valid for a client.
pub(crate) fn for_client(app: &App, origin: Option<&Origin>, dead_voters: DeadVoters) -> Vec<Member> {
    let status = app.member.status();
    let mut members = status.members_for_clients(&app.member.summary());
    if let Some(origin) = origin {
        let is_silent =
            |id| status.condition.outlook.as_ref().is_some_and(|outlook| !outlook.silence_of(id).is_zero());
        let machine = Machine {
            own: status.id,
            urls: &app.config.browsers.client_urls,
            has_address: crate::net::local_addresses::has_address,
            dead_voters,
        };
        machine.replace_loopback_urls(&mut members, origin, is_silent);
    }
    members
}

/// The machine of this member.
struct Machine<'a> {
    /// The ID of this member.
    own: u64,
    /// The client URLs in its configuration.
    urls: &'a [String],
    has_address: fn(IpAddr) -> bool,
    dead_voters: DeadVoters,
}

impl Machine<'_> {
    fn replace_loopback_urls(
        &self,
        members: &mut [Member],
        origin: &Origin,
        is_silent: impl Fn(u64) -> bool,
    ) {
        // Any other port on this machine is that of a tunnel, a container or a forwarder.
        let mut known =
            parsed(self.urls).chain(members.iter().flat_map(|member| parsed(&member.client_urls)));
        let is_direct = origin.is_local
            && origin.url.is_loopback()
            && known
                .any(|url| url.port() == origin.url.port() && (url.is_loopback() || url.is_unspecified()));
        drop(known);

        let own = members.iter().find(|member| member.id == self.own).cloned();
        for member in members.iter_mut().filter(|member| serves_only_its_machine(member)) {
            let is_own = member.id == self.own;
            if is_direct && (is_own || own.as_ref().is_some_and(|own| self.also_runs(member, own))) {
                continue;
            }
            member.client_urls = if is_own || !is_silent(member.id) {
                vec![origin.url.to_string()]
            } else if member.learner || self.dead_voters == DeadVoters::WithoutUrl {
                Vec::new()
            } else {
                // Some clients refuse a list with two schemes.
                let scheme = if origin.url.is_https() { "https" } else { "http" };
                vec![format!("{scheme}://{DEAD_ADDRESS}")]
            };
        }
    }

    /// Whether another member runs on this machine.
    fn also_runs(&self, other: &Member, own: &Member) -> bool {
        let is_here = |url: HttpUrl| {
            url.is_loopback()
                || parsed(&own.peer_urls).any(|own| own.host() == url.host())
                || url.ip().is_some_and(self.has_address)
        };
        other.client_urls != own.client_urls && parsed(&other.peer_urls).any(is_here)
    }
}

fn serves_only_its_machine(member: &Member) -> bool {
    let is_loopback = |url: &String| url.parse::<HttpUrl>().is_ok_and(|url| url.is_loopback());
    !member.client_urls.is_empty() && member.client_urls.iter().all(is_loopback)
}

fn parsed(urls: &[String]) -> impl Iterator<Item = HttpUrl> {
    urls.iter().filter_map(|url| HttpUrl::parse_peer(url).ok())
}

#[cfg(test)]
#[test]
fn a_host_without_a_port_means_the_default_port() {
    for (host, is_encrypted, content_type, expected) in [
        ("a", false, "", Some("http://a:80")),
        ("[fd00::1]", true, "application/json", Some("https://[fd00::1]:443")),
        ("a:1", false, "application/grpc", Some("http://a:1")),
        ("a", true, "application/grpc", None),
        ("a:0", false, "", None),
        ("localhost", false, "", None),
        ("_", false, "", None),
        ("", false, "", None),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, host.parse().unwrap());
        headers.insert(CONTENT_TYPE, content_type.parse().unwrap());
        assert_eq!(requested_url(&headers, is_encrypted).as_ref().map(HttpUrl::as_str), expected, "{host}");
    }
}

#[cfg(test)]
#[test]
fn a_loopback_url_is_only_listed_where_it_is_valid() {
    // Each member is `CLIENT/PEER`. The first one answers, on a machine with 10.0.0.1 and 10.0.0.2. The fourth is silent.
    const FLEET: &str = "127.0.0.1:1/10.0.0.1:9 127.0.0.1:1/10.0.0.7:9";
    const ONE_MACHINE: &str = "127.0.0.1:1/10.0.0.1:9 127.0.0.1:2/10.0.0.2:9 127.0.0.1:3/127.0.0.1:9";
    for (members, origin, is_local, expected) in [
        (FLEET, "127.0.0.1:1", true, "127.0.0.1:1 127.0.0.1:1"),
        (FLEET, "localhost:1", true, "127.0.0.1:1 localhost:1"),
        (FLEET, "127.0.0.1:5", true, "127.0.0.1:5 127.0.0.1:5"),
        (FLEET, "172.17.0.1:1", false, "172.17.0.1:1 172.17.0.1:1"),
        ("127.0.0.1:1/10.0.0.1:9 127.0.0.1:2/10.0.0.7:9", "127.0.0.1:1", true, "127.0.0.1:1 127.0.0.1:1"),
        (ONE_MACHINE, "127.0.0.1:1", true, "127.0.0.1:1 127.0.0.1:2 127.0.0.1:3"),
        // etcd's Go client names its first endpoint to all of them.
        (ONE_MACHINE, "127.0.0.1:2", true, "127.0.0.1:1 127.0.0.1:2 127.0.0.1:3"),
        (ONE_MACHINE, "127.0.0.1:5", true, "127.0.0.1:5 127.0.0.1:5 127.0.0.1:5"),
        // The client of a forwarder on another machine.
        (ONE_MACHINE, "127.0.0.1:1", false, "127.0.0.1:1 127.0.0.1:1 127.0.0.1:1"),
        ("a:1/a:9 b:1/b:9", "127.0.0.1:5", true, "a:1 b:1"),
        ("a:1/a:9 b:1/b:9 127.0.0.1:1/c:9 127.0.0.1:1/d:9", "a:1", false, "a:1 b:1 a:1"),
    ] {
        let member = |(id, text): (u64, &str)| {
            let urls: Vec<_> = text.split('/').map(|address| vec![format!("http://{address}")]).collect();
            Member {
                id,
                name: String::new(),
                client_urls: urls[0].clone(),
                peer_urls: urls[1].clone(),
                learner: false,
            }
        };
        let mut listed: Vec<Member> = (1..).zip(members.split(' ')).map(member).collect();
        let machine = Machine {
            own: 1,
            urls: &[],
            has_address: |ip| ["10.0.0.1", "10.0.0.2"].contains(&&*ip.to_string()),
            dead_voters: DeadVoters::WithoutUrl,
        };
        let url = format!("http://{origin}").parse().unwrap();
        machine.replace_loopback_urls(&mut listed, &Origin { url, is_local }, |id| id == 4);
        let urls: Vec<_> = listed.into_iter().flat_map(|member| member.client_urls).collect();
        assert_eq!(urls.join(" ").replace("http://", ""), expected, "{members} through {origin}");
    }
}
