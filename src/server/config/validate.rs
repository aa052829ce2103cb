//! Checks a [`Config`].

use super::{Bootstrap, ClusterState, Config, ConfigError, HttpUrl, InitialMember};
use crate::discovery::{DiscoveryService, redact};
use crate::store::COMMAND_BYTES_MAX;
use crate::text::setting::Setting;
use std::collections::BTreeSet;
use std::time::Duration;

/// The same limit as in etcd.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(50);

/// Under load, the log, the histories and a checkpoint need most of this.
const MEMORY_BYTES_MIN: u64 = 256 << 20;

impl Config {
    /// Checks the settings that every start needs.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.check().map_err(ConfigError)
    }

    /// Returns how a member without data finds its cluster. A member with data ignores these settings,
    /// even if they are invalid.
    pub(crate) fn bootstrap(&self) -> Result<Bootstrap, ConfigError> {
        self.check_bootstrap().map_err(ConfigError)
    }

    /// Whether these are the settings that `etcdctl member add` prints. They have priority over
    /// discovery, which a new machine often gets from the cloud-config of the first ones.
    pub(in crate::server) fn joins_listed_members(&self) -> bool {
        self.initial_cluster_state == ClusterState::Existing && !self.initial_cluster.is_empty()
    }

    /// A bridge gets the port of the first client URL. No other listener may serve its address there.
    fn check_bridges(&self) -> Result<(), String> {
        let Some(first) = self.listen_client_urls.first() else {
            let problem = "-container-bridges needs a port: add a URL with one to -listen-client-urls";
            return if self.container_bridges.is_empty() { Ok(()) } else { Err(problem.to_owned()) };
        };
        let covers_bridge = |url: &&HttpUrl| {
            let is_at = |ip| url.is_unspecified() || url.ip() == Some(ip);
            url.port() == first.port() && self.container_bridges.iter().any(|bridge| is_at(bridge.addr()))
        };
        self.listen_client_urls.iter().find(covers_bridge).map_or(Ok(()), |url| {
            Err(format!("-container-bridges cannot keep other hosts out while this member listens on {url}: use 127.0.0.1"))
        })
    }

    fn check(&self) -> Result<(), String> {
        self.check_name(&self.name)?;
        let needed = |sockets: &[String]| self.needs_client_urls && sockets.is_empty();
        for (setting, urls, is_needed) in [
            (Setting::ListenClientUrls, &self.listen_client_urls, needed(&self.listen_client_sockets)),
            (Setting::ListenPeerUrls, &self.listen_peer_urls, true),
            (
                Setting::AdvertiseClientUrls,
                &self.advertise_client_urls,
                needed(&self.advertise_client_sockets),
            ),
            (Setting::InitialAdvertisePeerUrls, &self.initial_advertise_peer_urls, true),
        ] {
            if !urls.is_empty() || is_needed {
                check_urls(self.name_of(setting), urls)?;
            }
        }
        for (setting, urls, listen) in [
            (Setting::AdvertiseClientUrls, &self.advertise_client_urls, &self.listen_client_urls),
            (Setting::InitialAdvertisePeerUrls, &self.initial_advertise_peer_urls, &self.listen_peer_urls),
        ] {
            // The system chooses a port for a URL with port 0 on which the member listens.
            let fixed = urls.iter().filter(|url| url.host().is_empty() || !listen.contains(url));
            check_dialable(self.name_of(setting), fixed)?;
        }
        self.check_bridges()?;
        self.check_secret()?;
        self.check_tls()?;
        let (heartbeat, election) = (self.heartbeat_interval.as_millis(), self.election_timeout.as_millis());
        let (interval, timeout) =
            (self.name_of(Setting::HeartbeatInterval), self.name_of(Setting::ElectionTimeout));
        if heartbeat == 0 {
            return Err(format!("{interval} must be at least 1 ms"));
        }
        if election < heartbeat.saturating_mul(5) {
            return Err(format!(
                "{timeout}[{election}ms] must be at least 5 times {interval}[{heartbeat}ms]"
            ));
        }
        if self.election_timeout > ELECTION_TIMEOUT_MAX {
            let most = ELECTION_TIMEOUT_MAX.as_millis();
            return Err(format!("{timeout}[{election}ms] is too long, and should be set less than {most}ms"));
        }
        for (setting, value) in [
            (Setting::HistoryEvents, self.history_events as u64),
            (Setting::HistoryBytes, self.history_bytes as u64),
            (Setting::SnapshotCount, self.snapshot_count),
            (Setting::MaxRequestBytes, self.max_request_bytes as u64),
            (Setting::MaxConnectionsPerAddress, self.max_connections_per_address.unwrap_or(1).into()),
        ] {
            if value == 0 {
                return Err(format!("{} must be at least 1", self.name_of(setting)));
            }
        }
        if self.memory_bytes.is_some_and(|bytes| bytes < MEMORY_BYTES_MIN) {
            return Err(format!("`Config::memory_bytes` must be at least {} MiB", MEMORY_BYTES_MIN >> 20));
        }
        if self.max_request_bytes > COMMAND_BYTES_MAX {
            return Err(format!(
                "{} must be at most {COMMAND_BYTES_MAX}: members cannot send larger writes to each other",
                self.name_of(Setting::MaxRequestBytes)
            ));
        }
        Ok(())
    }

    fn check_bootstrap(&self) -> Result<Bootstrap, String> {
        if let Some(error) = &self.initial_cluster_error {
            return Err(error.clone());
        }
        if self.joins_listed_members() {
            return self.listed_members();
        }
        let token = self.initial_cluster_token.clone();
        let sources =
            [!self.initial_cluster.is_empty(), self.discovery.is_some(), self.discovery_srv.is_some()];
        let [listed, discovery, srv] =
            [Setting::InitialCluster, Setting::Discovery, Setting::DiscoverySrv].map(|it| self.name_of(it));
        if sources.into_iter().filter(|is_set| *is_set).count() > 1 {
            let of_etcd = "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
                           \"discovery\" or \"discovery-srv\"";
            return Err(self
                .audience
                .choose(of_etcd.to_owned(), format!("set only one of {listed}, {discovery} and {srv}")));
        }
        if let Some(domain) = &self.discovery_srv {
            let suffix = self.discovery_srv_name.as_ref().map_or_default(|name| format!("-{name}"));
            let state = self.initial_cluster_state;
            return Ok(Bootstrap::Dns { domain: domain.clone(), suffix, state, token });
        }
        if let Some(url) = &self.discovery {
            if self.initial_cluster_state == ClusterState::Existing {
                return Err(self.creates_cluster(discovery));
            }
            if authority_of(url).is_none() {
                return Err(format!(
                    "{discovery} must be an http:// or https:// URL with a token: {}",
                    redact(url)
                ));
            }
            return Ok(Bootstrap::Discovery { service: DiscoveryService::at_url(url, &self.client_tls) });
        }
        if self.initial_cluster.is_empty() && self.discovery_v3.is_set() {
            return self.v3_discovery();
        }
        if self.initial_cluster.is_empty() {
            if self.initial_cluster_state == ClusterState::Existing {
                return Err(format!(
                    "{} is \"existing\", but {listed} is not set",
                    self.name_of(Setting::InitialClusterState)
                ));
            }
            let member = InitialMember {
                name: self.name.clone(),
                peer_urls: self.initial_advertise_peer_urls.clone(),
            };
            return Ok(Bootstrap::Single { member, token });
        }
        self.listed_members()
    }

    /// Only flags can choose a service with the v3 API.
    fn v3_discovery(&self) -> Result<Bootstrap, String> {
        if self.initial_cluster_state == ClusterState::Existing {
            return Err(self.creates_cluster("-discovery-token"));
        }
        let service =
            self.discovery_service().ok_or("-discovery-token and -discovery-endpoints need each other")?;
        Ok(Bootstrap::Discovery { service })
    }

    fn creates_cluster(&self, given: &str) -> String {
        let listed = self.name_of(Setting::InitialCluster);
        format!("{given} creates a new cluster: to join an existing one, set {listed} instead")
    }

    fn listed_members(&self) -> Result<Bootstrap, String> {
        self.check_initial_cluster()?;
        Ok(Bootstrap::Static {
            members: self.initial_cluster.clone(),
            state: self.initial_cluster_state,
            token: self.initial_cluster_token.clone(),
        })
    }

    fn check_initial_cluster(&self) -> Result<(), String> {
        let listed = self.name_of(Setting::InitialCluster);
        let mut names = BTreeSet::new();
        let mut urls = BTreeSet::new();
        for member in &self.initial_cluster {
            self.check_name(&member.name)?;
            if !names.insert(&member.name) {
                return Err(format!("initial cluster has duplicate name {:?}", member.name));
            }
            check_urls(listed, &member.peer_urls)?;
            check_dialable(listed, &member.peer_urls)?;
            if let Some(url) = member.peer_urls.iter().find(|url| !urls.insert(*url)) {
                return Err(format!(
                    "initial cluster {} has duplicate url {url}",
                    self.initial_cluster_text()
                ));
            }
        }
        let Some(own) = self.initial_cluster.iter().find(|member| member.name == self.name) else {
            // It is a further machine, which joins the founders.
            if self.has_list_for_token() {
                return Ok(());
            }
            return Err(format!(
                "couldn't find local name {:?} in the initial cluster configuration: {}",
                self.name,
                self.initial_cluster_text()
            ));
        };
        let set = |urls: &[HttpUrl]| urls.iter().cloned().collect::<BTreeSet<HttpUrl>>();
        if set(&own.peer_urls) != set(&self.initial_advertise_peer_urls) {
            return Err(format!(
                "{} has different advertised URLs in the cluster and advertised peer URLs list: {listed} \
                 has {}, {} has {}",
                self.name,
                joined(&own.peer_urls),
                self.name_of(Setting::InitialAdvertisePeerUrls),
                joined(&self.initial_advertise_peer_urls)
            ));
        }
        Ok(())
    }

    pub(in crate::server) fn initial_cluster_text(&self) -> String {
        let pairs = |member: &InitialMember| -> Vec<String> {
            member.peer_urls.iter().map(|url| format!("{}={url}", member.name)).collect()
        };
        self.initial_cluster.iter().flat_map(pairs).collect::<Vec<_>>().join(",")
    }

    fn check_name(&self, name: &str) -> Result<(), String> {
        const BYTES_MAX: usize = 255;
        let problem = if name.is_empty() {
            "must not be empty"
        } else if name.len() > BYTES_MAX {
            "must not be longer than 255 bytes"
        } else if name.contains(['=', ',']) || name.chars().any(char::is_control) {
            "must not contain \"=\", \",\" or control characters"
        } else {
            return Ok(());
        };
        Err(format!("{} {problem}: {name:?}", self.name_of(Setting::Name)))
    }
}

fn check_urls(setting: &str, urls: &[HttpUrl]) -> Result<(), String> {
    if urls.is_empty() {
        return Err(format!("{setting} has no URL"));
    }
    // A program can create a URL from a host without parsing it.
    if let Some(error) =
        urls.iter().filter(|url| !url.is_socket()).find_map(|url| url.as_str().parse::<HttpUrl>().err())
    {
        return Err(format!("{setting}: {error}"));
    }
    let distinct: BTreeSet<&HttpUrl> = urls.iter().collect();
    if distinct.len() < urls.len() {
        return Err(format!("{setting} has the same URL twice: {}", joined(urls)));
    }
    Ok(())
}

fn check_dialable<'a>(setting: &str, urls: impl IntoIterator<Item = &'a HttpUrl>) -> Result<(), String> {
    match urls.into_iter().find(|url| !url.is_dialable()) {
        Some(url) => Err(format!("{setting} has {url}, which cannot be dialled")),
        None => Ok(()),
    }
}

fn joined(urls: &[HttpUrl]) -> String {
    urls.iter().map(HttpUrl::as_str).collect::<Vec<_>>().join(",")
}

/// Returns the `host[:port]` of an http or https URL that has a path.
pub(super) fn authority_of(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?;
    let (authority, token) = rest.split_once('/')?;
    (!authority.is_empty() && !token.trim_matches('/').is_empty()).then_some(authority)
}
