//! Collects the settings of the command line and the environment, and computes the defaults that
//! depend on other settings.

use crate::discovery;
use crate::member::driver::short_history::Retention;
use crate::server::config::own_address;
use crate::server::config::peer_address::AddressSource;
use crate::server::config::{Config, HttpUrl, InitialMember, UrlError};
use crate::text::user_input;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

const NO_SOCKETS: &str = "quorate has no Unix sockets for this flag";

/// The settings that were read so far. Settings that do not depend on others are already in
/// `config`.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) config: Config,
    pub(super) name: Option<String>,
    pub(super) log_level: Option<String>,
    pub(super) debug: bool,
    pub(super) client: AddressFlags,
    pub(super) peer: AddressFlags,
    /// `-peer-addr auto`
    pub(super) finds_peer_address: bool,
    /// `-listen-client-http-urls`
    pub(super) http_urls: Vec<HttpUrl>,
    /// `-auto-compaction-retention`
    pub(super) retention: Option<AutoCompaction>,
    /// `-auto-compaction-mode revision`
    pub(super) retains_revisions: bool,
    /// The error for a way to find the cluster that Quorate lacks.
    pub(super) unsupported_discovery: Option<String>,
    pub(super) warnings: Vec<String>,
}

/// The address flags for clients, or those for peers, in the forms of etcd 0.4 and 2.x.
#[derive(Debug, Default)]
pub(super) struct AddressFlags {
    /// `-addr`
    pub(super) addr: Option<HttpUrl>,
    /// `-bind-addr`. Port 0 means the port of `-addr`.
    pub(super) bind_addr: Option<HttpUrl>,
    /// `-advertise-client-urls`
    pub(super) advertise: Option<Vec<HttpUrl>>,
    /// `-listen-client-urls`
    pub(super) listen: Option<Vec<HttpUrl>>,
}

/// The names of these flags, for messages.
struct FlagNames {
    addr: &'static str,
    bind_addr: &'static str,
    advertise: &'static str,
    listen: &'static str,
    /// Whether programs on the same machine connect to 127.0.0.1.
    serves_loopback: bool,
}

/// The URLs that result from the address flags.
struct Addresses {
    listen: Vec<HttpUrl>,
    advertise: Vec<HttpUrl>,
    /// Whether `listen` follows from `-addr` or `-peer-addr`.
    is_derived: bool,
}

const CLIENT: FlagNames = FlagNames {
    addr: "addr",
    bind_addr: "bind-addr",
    advertise: "advertise-client-urls",
    listen: "listen-client-urls",
    serves_loopback: true,
};
const PEER: FlagNames = FlagNames {
    addr: "peer-addr",
    bind_addr: "peer-bind-addr",
    advertise: "initial-advertise-peer-urls",
    listen: "listen-peer-urls",
    serves_loopback: false,
};

impl Draft {
    /// Saves an error for later, because a member that has data ignores this flag.
    pub(super) fn set_initial_cluster(&mut self, text: &str) {
        match members(text) {
            Ok(members) => self.config.initial_cluster = members,
            Err(reason) => {
                let error = format!("invalid value {text:?} for -initial-cluster: {reason}");
                self.config.initial_cluster_error = Some(error);
            }
        }
    }

    /// Reads `URL[,URL...]` without the Unix sockets, if there are other URLs.
    pub(super) fn tcp_urls(&mut self, text: &str) -> Result<Vec<HttpUrl>, String> {
        let urls = self.without_sockets(text)?;
        if urls.is_empty() {
            return Err(format!("{NO_SOCKETS}, so use an http:// or https:// URL"));
        }
        Ok(urls)
    }

    /// Reads `URL[,URL...]` for clients. Returns the URLs with `unix:` or `unixs:` separately.
    pub(super) fn client_urls(&mut self, text: &str) -> Result<(Vec<HttpUrl>, Vec<String>), String> {
        let is_socket = |url: &&str| {
            let path = url.strip_prefix("unix:").or_else(|| url.strip_prefix("unixs:"));
            path.is_some_and(|path| !path.trim_matches('/').is_empty())
        };
        let (sockets, others): (Vec<&str>, Vec<&str>) = text.split(',').map(str::trim).partition(is_socket);
        let (sockets, others) = (BTreeSet::from_iter(sockets), others.join(","));
        let urls = match (sockets.is_empty(), others.is_empty()) {
            (true, _) => self.tcp_urls(&others)?,
            (false, true) => Vec::new(),
            (false, false) => self.without_sockets(&others)?,
        };
        Ok((urls, sockets.into_iter().map(str::to_owned).collect()))
    }

    /// Reads `URL[,URL...]`, and skips Unix sockets with a warning.
    pub(super) fn without_sockets(&mut self, text: &str) -> Result<Vec<HttpUrl>, String> {
        let is_socket = |url: &&str| url.starts_with("unix:") || url.starts_with("unixs:");
        let (sockets, others): (Vec<&str>, Vec<&str>) = text.split(',').map(str::trim).partition(is_socket);
        let warning = |url| format!("{url} has no effect, because {NO_SOCKETS}: use http:// or https://");
        self.warnings.extend(sockets.into_iter().map(warning));
        if others.is_empty() { Ok(Vec::new()) } else { urls(&others.join(",")) }
    }

    /// A failure is no wrong flag, because the network may come later. So it is saved for the start.
    fn find_peer_address(&mut self) {
        if self.peer.advertise.is_some() {
            let warning =
                "-peer-addr has no effect, because -initial-advertise-peer-urls is set: remove one of them";
            return self.warnings.push(warning.to_owned());
        }
        let listen = self.peer.listen.iter().flatten().chain(&self.peer.bind_addr);
        let mut defaults = listen.chain(&self.config.listen_peer_urls);
        let default =
            defaults.find(|url| url.port() != 0 && !url.is_socket()).expect("there is a default").clone();
        self.config.name = self.name.clone().unwrap_or_else(own_address::host_name);

        let found = own_address::find(&self.config, self.name.as_deref(), &default);
        self.name = Some(self.config.name.clone());
        self.warnings
            .extend(found.as_ref().ok().and_then(|(url, _)| own_address::warning(&self.config, url)));
        self.config.peer_address_source = Some(found.map(|(url, source)| {
            self.peer.addr = Some(url);
            if let AddressSource::Entry(name) = &source {
                self.name = Some(name.clone());
            }
            source
        }));
    }

    /// Returns the configuration, and warnings for the user.
    pub(super) fn resolve(mut self) -> (Config, Vec<String>) {
        if self.finds_peer_address {
            self.find_peer_address();
        }
        let mut config = self.config;
        let is_alone = !config.has_other_bootstrap() && !config.discovery_v3.is_set();
        if is_alone && config.initial_cluster_error.is_none() {
            config.initial_cluster_error = self.unsupported_discovery;
        }
        // The list may rely on the default of etcd 3.
        let (name, of_etcd) = (self.name.as_ref().unwrap_or(&config.name), [HttpUrl::new("localhost", 2380)]);
        if config.initial_cluster.iter().any(|member| member.name == *name && member.peer_urls == of_etcd) {
            config.listen_peer_urls = of_etcd.into();
        }
        // In etcd 3, a certificate does not change the default URLs.
        let is_etcd3 = config.is_etcd3;
        if config.peer_tls.cert.is_some() || config.peer_auto_tls {
            self.peer.use_https(if is_etcd3 { &mut [] } else { &mut config.listen_peer_urls });
        }
        if config.client_tls.cert.is_some() || config.auto_tls {
            self.client.use_https(if is_etcd3 { &mut [] } else { &mut config.listen_client_urls });
        }
        let peer = self.peer.resolve(&PEER, &config.listen_peer_urls, "127.0.0.1", &mut self.warnings);
        config.listens_on_peer_addr = peer.is_derived;
        (config.listen_peer_urls, config.initial_advertise_peer_urls) = (peer.listen, peer.advertise);
        // Other machines can reach the advertised peer address, so clients probably can too.
        let host = config.initial_advertise_peer_urls.iter().find(|url| !url.is_socket());
        let host = host.map_or("127.0.0.1", HttpUrl::host);
        let client = self.client.resolve(&CLIENT, &config.listen_client_urls, host, &mut self.warnings);
        config.listens_on_addr = client.is_derived;
        (config.listen_client_urls, config.advertise_client_urls) = (client.listen, client.advertise);
        config.listen_client_urls.append(&mut self.http_urls);
        if config.advertise_client_sockets.is_empty() {
            config.advertise_client_sockets.clone_from(&config.listen_client_sockets);
        }
        if is_etcd3 {
            prefer_ipv4(&mut config.listen_client_urls);
            prefer_ipv4(&mut config.listen_peer_urls);
        }
        config.retention = match (self.retention, self.retains_revisions) {
            (Some(AutoCompaction::Number(count)), true) => (count > 0).then_some(Retention::Revisions(count)),
            (Some(AutoCompaction::Time(_)), true) => {
                self.warnings
                    .push("-auto-compaction-retention is ignored: use a number of revisions".to_owned());
                None
            }
            (Some(AutoCompaction::Number(hours)), false) => {
                Some(Retention::Time(Duration::from_secs(3600) * hours))
            }
            (Some(AutoCompaction::Time(time)), false) => Some(Retention::Time(time)),
            (None, _) => None,
        };
        config.retention.take_if(|retention| *retention == Retention::Time(Duration::ZERO));
        match (self.name, config.discovery.is_some()) {
            (Some(name), _) => config.name = name,
            (None, true) => config.name = default_name(&config.initial_advertise_peer_urls),
            (None, false) => take_listed_name(&mut config),
        }
        match (self.log_level, self.debug) {
            (Some(level), _) => config.log_level = level,
            (None, true) => "debug".clone_into(&mut config.log_level),
            (None, false) => {}
        }
        (config, self.warnings)
    }
}

impl AddressFlags {
    /// Applies a certificate to the addresses without a scheme, as etcd 0.4 does, and to the defaults.
    fn use_https(&mut self, default: &mut [HttpUrl]) {
        for url in self.addr.iter_mut().chain(&mut self.bind_addr).chain(default) {
            *url = url.to_https();
        }
    }

    /// `host` is the host to advertise if no flag names one.
    fn resolve(
        mut self,
        names: &FlagNames,
        default: &[HttpUrl],
        host: &str,
        warnings: &mut Vec<String>,
    ) -> Addresses {
        let unused = |old, new| format!("-{old} has no effect, because -{new} is set: remove one of them");
        if self.advertise.is_some() && self.addr.take().is_some() {
            warnings.push(unused(names.addr, names.advertise));
        }
        if self.listen.is_some() && self.bind_addr.is_some() {
            warnings.push(unused(names.bind_addr, names.listen));
        }
        let default_port = default.first().map_or(0, HttpUrl::port);
        let port = self.addr.as_ref().map_or(default_port, HttpUrl::port);
        let bind = self.bind_addr.map(|bind| if bind.port() == 0 { bind.with_port(port) } else { bind });
        let listen_urls = self.listen.or_else(|| bind.map(|url| vec![url]));
        let is_derived = listen_urls.is_none() && self.addr.is_some();
        let listen = match (&listen_urls, &self.addr) {
            (Some(urls), _) => urls.clone(),
            (None, Some(addr)) => listen_for(addr, names.serves_loopback),
            (None, None) => default.to_vec(),
        };
        let is_guess = self.advertise.is_none() && self.addr.is_none();
        let advertise = match (self.advertise, self.addr) {
            (Some(urls), _) => urls,
            (None, Some(addr)) => vec![addr],
            (None, None) => dialable(&listen, host),
        };
        if is_guess && listen.iter().any(HttpUrl::is_unspecified) {
            let shown = advertise.iter().map(HttpUrl::as_str).collect::<Vec<_>>().join(",");
            warnings.push(format!(
                "neither -{} nor -{} is set, advertising {shown}: set one of them",
                names.advertise, names.addr
            ));
        }
        Addresses { listen, advertise, is_derived }
    }
}

/// Returns where to listen if only `addr` is set: on this address, and for clients on 127.0.0.1,
/// because tools on the same machine connect there.
fn listen_for(addr: &HttpUrl, serves_loopback: bool) -> Vec<HttpUrl> {
    let needs_loopback = serves_loopback && !addr.is_loopback() && !addr.is_unspecified();
    std::iter::once(addr.clone()).chain(needs_loopback.then(|| addr.with_host("127.0.0.1"))).collect()
}

/// Replaces `localhost` with 127.0.0.1, where etcd listens and `etcdctl` connects. The system may
/// prefer `::1`. A URL with port 0 must stay equal to the advertised one.
fn prefer_ipv4(listen: &mut Vec<HttpUrl>) {
    for url in
        listen.iter_mut().filter(|url| url.host() == "localhost" && url.port() != 0 && !url.is_socket())
    {
        *url = url.with_host("127.0.0.1");
    }
    let mut seen = BTreeSet::new();
    listen.retain(|url| seen.insert(url.clone()));
}

/// The value of `-auto-compaction-retention`. 0 asks for nothing.
#[derive(Clone, Copy, Debug)]
pub(super) enum AutoCompaction {
    /// Of revisions or hours, depending on `-auto-compaction-mode`.
    Number(u32),
    Time(Duration),
}

impl AutoCompaction {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text.parse::<u64>() {
            Ok(number) => Ok(Self::Number(number.try_into().unwrap_or(u32::MAX))),
            Err(_) => Ok(Self::Time(user_input::duration(text)?)),
        }
    }
}

/// Replaces unspecified addresses, which mean all interfaces, with `host`. Keeps Unix sockets only if
/// there is nothing else, because members on other machines cannot reach them.
fn dialable(listen: &[HttpUrl], host: &str) -> Vec<HttpUrl> {
    let mut urls: Vec<HttpUrl> = Vec::with_capacity(listen.len());
    let has_ports = listen.iter().any(|url| !url.is_socket());
    for url in listen.iter().filter(|url| !(has_ports && url.is_socket())) {
        let url = if url.is_unspecified() { url.with_host(host) } else { url.clone() };
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    urls
}

/// The default name of a member with `-discovery`: its peer address, which is unique in the cluster
/// and the same at every start.
fn default_name(peer_urls: &[HttpUrl]) -> String {
    let address = peer_urls.first().map_or_default(HttpUrl::listen_address);
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
    address.chars().map(plain).collect::<String>().trim_matches('-').to_owned()
}

/// Machines with a list and a secret need no `-name`. Each one takes the name of the entry with its address.
fn take_listed_name(config: &mut Config) {
    let has_secret = config.secret_file.is_some() || config.cluster_secret.is_some();
    let own =
        config.initial_cluster.iter().find(|member| member.peer_urls == config.initial_advertise_peer_urls);
    if let Some(name) = own.filter(|_| has_secret).map(|member| member.name.clone()) {
        // The directory must stay the same when the list changes.
        config.data_dir = Some(config.data_dir());
        config.name = name;
    }
}

/// `host:port`
pub(super) fn address(text: &str) -> Result<HttpUrl, String> {
    if text.contains("://") {
        return Err("it must be host:port, without a scheme".to_owned());
    }
    format!("http://{text}")
        .parse::<HttpUrl>()
        .ok()
        .filter(|url| !url.host().is_empty())
        .ok_or_else(|| "it does not have the form \"host:port\"".to_owned())
}

/// `host[:port]`
pub(super) fn bind_address(text: &str) -> Result<HttpUrl, String> {
    address(text).or_else(|error| {
        let bare_ipv6 = text.parse::<std::net::Ipv6Addr>().is_ok();
        if text.contains("://") {
            return Err(error);
        }
        address(&if bare_ipv6 { format!("[{text}]:0") } else { format!("{text}:0") })
            .map_err(|_| "it does not have the form \"host[:port]\"".to_owned())
    })
}

/// `URL[,URL...]`
pub(super) fn urls(text: &str) -> Result<Vec<HttpUrl>, String> {
    distinct_urls(text, str::parse)
}

/// Like [`urls`], with Unix sockets.
pub(super) fn peer_urls(text: &str) -> Result<Vec<HttpUrl>, String> {
    distinct_urls(text, HttpUrl::parse_peer)
}

fn distinct_urls(text: &str, parse: fn(&str) -> Result<HttpUrl, UrlError>) -> Result<Vec<HttpUrl>, String> {
    let mut urls = Vec::new();
    for url in text.split(',') {
        urls.push(parse(url).map_err(|error| error.to_string())?);
    }
    let mut seen = BTreeSet::new();
    urls.retain(|url| seen.insert(url.clone()));
    Ok(urls)
}

/// Texts that are separated by commas.
pub(super) fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// `name=URL[,name=URL...]`
fn members(text: &str) -> Result<Vec<InitialMember>, String> {
    let member = |(name, urls): (String, Vec<String>)| {
        let urls = urls.iter().map(|url| HttpUrl::parse_peer(url).map_err(|error| error.to_string()));
        Ok(InitialMember { name, peer_urls: urls.collect::<Result<_, String>>()? })
    };
    discovery::parse_members(text)?.into_iter().map(member).collect()
}

/// A whole number, in the spellings of Go and YAML: `4096`, `4_096`, `0x1000` or `4.096e+03`.
pub(super) fn number<N: TryFrom<i128>>(text: &str) -> Result<N, String> {
    let text = text.trim().replace('_', "").to_ascii_lowercase();
    let with_radix = |(prefix, radix)| i128::from_str_radix(text.strip_prefix(prefix)?, radix).ok();
    let integer = [("", 10), ("0x", 16), ("0o", 8), ("0b", 2)].into_iter().find_map(with_radix);
    let float = || text.parse::<f64>().ok().filter(|float| float.fract() == 0.0).map(|float| float as i128);
    let number = integer.or_else(float).and_then(|number| N::try_from(number).ok());
    number.ok_or_else(|| "it must be a whole number, and not too large".to_owned())
}

/// A whole number of milliseconds, or a duration with a unit.
pub(super) fn milliseconds(text: &str) -> Result<Duration, String> {
    number(text)
        .map(Duration::from_millis)
        .or_else(|error| user_input::duration(text).ok().filter(|time| !time.is_zero()).ok_or(error))
}

/// A number of bytes, or a size with a unit.
pub(super) fn size<N: TryFrom<i128>>(text: &str) -> Result<N, String> {
    match number(text) {
        Err(_) if text.trim().ends_with(char::is_alphabetic) => number(&user_input::size(text)?.to_string()),
        number => number,
    }
}

/// A path.
pub(super) fn path(text: &str) -> PathBuf {
    PathBuf::from(text)
}
