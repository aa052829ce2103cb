//! Connects a forwarder to the client ports of the members, and finds out which of them its clients can use.
//!
//! With a cluster secret, clients without TLS go through a tunnel to the peer port instead.

use crate::fleet::{AnsweredMember, ClientPath, JoinAnswer};
use crate::net::resolver;
use crate::net::tcp::tune;
use crate::server::config::{Config, HttpUrl};
use crate::server::tls::TlsPorts;
use crate::tls::{Socket, TlsPort};
use futures_util::future::{select_all, select_ok, try_join_all};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// A port is unusable if it accepts no connection within this many election timeouts.
const CONNECT_TIMEOUTS: u32 = 2;

/// The number of attempts in that time. The kernel repeats a lost first packet only after a second, and a few lost
/// packets must not cost the clients their connections.
const ATTEMPTS: u32 = 8;

/// The number of tunnels that are opened at the same time. Each handshake takes milliseconds on both sides, and a slot of
/// the peer port. After a thousand at once, the member would answer its check too late, and count as dead.
const OPENINGS_MAX: usize = 32;

/// Whether a client uses TLS. That passes through, so the client needs a URL with its own scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scheme {
    Plain,
    Tls,
}

impl Scheme {
    pub(super) fn of(uses_tls: bool) -> Self {
        if uses_tls { Self::Tls } else { Self::Plain }
    }

    /// Those of the URLs that have this scheme.
    fn select(self, urls: &[String]) -> Vec<HttpUrl> {
        let urls = urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
        urls.filter(|url| Self::of(url.is_https()) == self).collect()
    }
}

/// Where a path leads the clients with one scheme.
enum Entrance {
    ClientPort(Vec<HttpUrl>),
    Tunnel(Vec<HttpUrl>),
}

impl Entrance {
    /// `None` if the path has no URL for such clients.
    fn of(path: &ClientPath, scheme: Scheme) -> Option<Self> {
        let select = |urls| Some(scheme.select(urls)).filter(|urls| !urls.is_empty());
        match (path, scheme) {
            (ClientPath::Direct(urls), _) | (ClientPath::Tunnel { tls_urls: urls, .. }, Scheme::Tls) => {
                select(urls).map(Self::ClientPort)
            }
            (ClientPath::Tunnel { peer_urls, .. }, Scheme::Plain) => select(peer_urls).map(Self::Tunnel),
            (ClientPath::Unusable, _) => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct ClientPorts {
    /// The schemes with which this machine listens.
    schemes: BTreeSet<Scheme>,
    /// The client URLs on which this machine listens, and those that it announces.
    own_urls: Vec<HttpUrl>,
    tunnels: Option<Arc<TlsPort>>,
    /// Limits the tunnels that are being opened.
    openings: Semaphore,
    election_timeout: Duration,
    last_probe: Mutex<Option<Probe>>,
}

#[derive(Debug)]
struct Probe {
    path: ClientPath,
    /// `None` if it has failed.
    passed_at: Option<Instant>,
}

impl ClientPorts {
    pub(super) fn new(config: &Config, tls: &TlsPorts) -> Self {
        let of_sockets = config.listen_client_sockets.iter().map(|url| url.starts_with("unixs:"));
        let uses_tls = config.listen_client_urls.iter().map(HttpUrl::is_https).chain(of_sockets);
        let own_urls = [&config.listen_client_urls[..], &config.advertise_client_urls[..]].concat();
        Self {
            schemes: uses_tls.map(Scheme::of).collect(),
            own_urls,
            tunnels: tls.secret_for_calls.clone(),
            openings: Semaphore::new(OPENINGS_MAX),
            election_timeout: config.election_timeout,
            last_probe: Mutex::default(),
        }
    }

    pub(super) fn has_tls(&self) -> bool {
        self.schemes.contains(&Scheme::Tls)
    }

    /// Returns the path to each member, by its id.
    ///
    /// The member at `peer_url` has just answered, and has a usable path only if that accepts connections. Its
    /// answer does not show this, because it came from another port.
    pub(super) async fn paths(&self, peer_url: &str, answer: &JoinAnswer) -> BTreeMap<u64, ClientPath> {
        // The answer says only whether its sender accepts tunnels. We assume the same of the other members,
        // because a member gets clients only after it has answered itself.
        let tunnels = self
            .tunnels
            .as_ref()
            .map(|_| if answer.accepts_tunnels { Tunnels::Accepted } else { Tunnels::Unknown });
        let members = &answer.members;
        let paths = members.iter().map(|member| (member.id, path_to(member, &self.own_urls, tunnels)));
        let mut paths = keep_best_schemes(paths.collect(), &self.schemes);

        let answering = members.iter().find(|member| member.peer_urls.iter().any(|url| url == peer_url));
        if let Some(path) = answering.and_then(|member| paths.get_mut(&member.id))
            && !self.probe(path).await
        {
            *path = ClientPath::Unusable;
        }
        paths
    }

    /// Whether the client ports of a path accept connections. The answer of the member has shown that for a tunnel.
    async fn probe(&self, path: &ClientPath) -> bool {
        let last =
            self.last_probe.lock().as_ref().filter(|probe| probe.path == *path).map(|probe| probe.passed_at);
        if last.flatten().is_some_and(|passed_at| passed_at.elapsed() < self.election_timeout / 2) {
            return true;
        }
        let is_direct =
            |scheme: &Scheme| matches!(Entrance::of(path, *scheme), Some(Entrance::ClientPort(_)));
        let direct = self.schemes.iter().copied().filter(is_direct);
        let result = try_join_all(direct.map(|scheme| self.connect(path, scheme))).await;
        if let Some(reason) = result.as_ref().err().filter(|_| last != Some(None)) {
            tracing::warn!(urls = ?path.urls(), reason, "cannot forward clients to a member");
        }
        *self.last_probe.lock() =
            Some(Probe { path: path.clone(), passed_at: result.is_ok().then(Instant::now) });
        result.is_ok()
    }

    /// Connects to a member, for a client with this scheme.
    pub(super) async fn connect(&self, path: &ClientPath, scheme: Scheme) -> Result<Socket, String> {
        match (Entrance::of(path, scheme), &self.tunnels) {
            (Some(Entrance::ClientPort(urls)), _) => Ok(Socket::Left(self.dial(&urls).await?.0)),
            (Some(Entrance::Tunnel(urls)), Some(tunnels)) => {
                let _turn = self.openings.acquire().await;
                let (socket, url) = self.dial(&urls).await?;
                let tunnel =
                    tunnels.open_tunnel(url.host(), socket).await.map_err(|error| error.to_string())?;
                Ok(Socket::Right(Box::new(tunnel)))
            }
            _ => Err("it has no URL with the scheme of the client".to_owned()),
        }
    }

    /// Connects to the URL that responds first. `urls` must not be empty.
    async fn dial<'a>(&self, urls: &'a [HttpUrl]) -> Result<(TcpStream, &'a HttpUrl), String> {
        let limit = self.election_timeout * CONNECT_TIMEOUTS;
        let attempt = |number| async move {
            if number > 0 {
                sleep(limit * number / ATTEMPTS).await;
            }
            let connect = |url| {
                Box::pin(async move {
                    io::Result::Ok((
                        resolver::connect(HttpUrl::host(url), HttpUrl::port(url), limit).await?,
                        url,
                    ))
                })
            };
            select_ok(urls.iter().map(connect)).await.map(|(connected, _)| connected)
        };
        let first = timeout(limit, select_all((0..ATTEMPTS).map(|number| Box::pin(attempt(number))))).await;
        let (result, ..) = first.map_err(|_| "its port does not answer")?;
        let (socket, url) = result.map_err(|error| error.to_string())?;
        _ = tune(&socket);
        Ok((socket, url))
    }
}

/// What a machine with a secret knows of the peer port of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tunnels {
    Accepted,
    /// The member serves only TLS, or its release does not say.
    Unknown,
}

/// The path to a member, as far as its URLs show it. `tunnels` is `None` if this machine has no secret.
fn path_to(member: &AnsweredMember, own_urls: &[HttpUrl], tunnels: Option<Tunnels>) -> ClientPath {
    let texts = |urls: &[HttpUrl]| urls.iter().map(ToString::to_string).collect::<Vec<_>>();
    let mut urls: Vec<HttpUrl> = member.client_urls.iter().filter_map(|url| url.parse().ok()).collect();
    // A member that serves only TLS closes each tunnel. One without URLs is silent, or stops.
    let is_accepted = tunnels == Some(Tunnels::Accepted) && !member.client_urls.is_empty();
    let serves_plain = is_accepted || !urls.iter().all(HttpUrl::is_https);
    urls.retain(|url| !is_own(url, own_urls));
    if tunnels.is_none() || !serves_plain {
        return ClientPath::direct(texts(&urls));
    }

    // With a secret, no client is passed on in plain text.
    urls.retain(HttpUrl::is_https);
    match &Scheme::Plain.select(&member.peer_urls)[..] {
        [] => ClientPath::direct(texts(&urls)),
        peer_urls => ClientPath::Tunnel { peer_urls: texts(peer_urls), tls_urls: texts(&urls) },
    }
}

/// Whether a connection to the client URL of a member would lead back to this machine. The member may announce a
/// loopback address, or may have had the address of this machine.
fn is_own(url: &HttpUrl, own_urls: &[HttpUrl]) -> bool {
    let is_default = |url: &HttpUrl| ["localhost", "127.0.0.1", "::1", "[::1]"].contains(&url.host());
    own_urls.iter().filter(|own| own.port() == url.port()).any(|own| {
        own.host() == url.host()
            || url.is_unspecified()
            || (url.is_loopback() && own.is_unspecified())
            || (is_default(url) && is_default(own))
    })
}

/// All clients go to one member. So only the paths that offer the most of these schemes stay usable.
fn keep_best_schemes(
    mut paths: BTreeMap<u64, ClientPath>,
    schemes: &BTreeSet<Scheme>,
) -> BTreeMap<u64, ClientPath> {
    let offered = |path: &ClientPath| schemes.iter().filter_map(|scheme| Entrance::of(path, *scheme)).count();
    let needed = paths.values().map(offered).max().unwrap_or(0).max(1);
    for path in paths.values_mut().filter(|path| offered(path) < needed) {
        *path = ClientPath::Unusable;
    }
    paths
}

#[cfg(test)]
fn urls(schemes: &str, port: u16) -> Vec<String> {
    schemes.split_whitespace().map(|scheme| format!("{scheme}://a:{port}")).collect()
}

#[cfg(test)]
#[test]
fn with_a_secret_plain_clients_go_only_through_a_tunnel() {
    let direct = |schemes| ClientPath::Direct(urls(schemes, 4001));
    let tunnel =
        |schemes| ClientPath::Tunnel { peer_urls: urls("http", 7001), tls_urls: urls(schemes, 4001) };
    let (accepted, unknown) = (Some(Tunnels::Accepted), Some(Tunnels::Unknown));
    for (tunnels, for_clients, for_peers, expected) in [
        (accepted, "https", "http", tunnel("https")),
        (accepted, "", "http", ClientPath::Unusable),
        (None, "http https", "http", direct("http https")),
        (None, "", "http", ClientPath::Unusable),
        (unknown, "", "http", ClientPath::Unusable),
        (unknown, "http", "http", tunnel("")),
        (unknown, "http https", "http https", tunnel("https")),
        (unknown, "https", "http", direct("https")),
        (unknown, "http https", "https", direct("https")),
        (unknown, "http", "https", ClientPath::Unusable),
    ] {
        let (client_urls, peer_urls) = (urls(for_clients, 4001), urls(for_peers, 7001));
        let member = AnsweredMember { id: 1, name: String::new(), peer_urls, client_urls, has_run: true };
        assert_eq!(path_to(&member, &[], tunnels), expected, "{member:?}");
    }
}

#[cfg(test)]
#[test]
fn the_members_with_most_of_the_own_schemes_are_usable() {
    use Scheme::{Plain, Tls};
    for (own, offers, usable) in [
        (&[Plain][..], ["http", "https", "http https"], [true, false, true]),
        (&[Plain, Tls], ["http", "https", "http https"], [false, false, true]),
        (&[Plain, Tls], ["http", "https", ""], [true, true, false]),
        (&[Tls], ["http", "http", "http"], [false; 3]),
    ] {
        let paths = (1..).zip(offers.map(|schemes| ClientPath::direct(urls(schemes, 4001))));
        let paths = keep_best_schemes(paths.collect(), &own.iter().copied().collect());
        assert!(paths.values().map(ClientPath::is_usable).eq(usable), "{own:?} with {offers:?}");
    }
}

#[cfg(test)]
#[test]
fn only_a_url_that_leads_to_this_machine_is_its_own() {
    for (member, own, expected) in [
        ("10.0.0.1:4001", "10.0.0.1:4001", true),
        ("10.0.0.1:4001", "10.0.0.1:4002", false),
        ("10.0.0.2:4001", "0.0.0.0:4001", false),
        ("127.0.0.2:4001", "0.0.0.0:4001", true),
        ("localhost:4001", "127.0.0.1:4001", true),
        ("0.0.0.0:4001", "127.0.0.1:4001", true),
        ("127.0.0.2:4001", "127.0.0.3:4001", false),
        ("127.0.0.1:4001", "127.0.0.3:4001", false),
    ] {
        let url = |address| format!("http://{address}").parse::<HttpUrl>().unwrap();
        assert_eq!(is_own(&url(member), &[url(own)]), expected, "{member} for {own}");
    }
}
