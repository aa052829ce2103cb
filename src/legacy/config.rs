//! A configuration that a struct expression can create.

use crate::server::config::{self, Bootstrap, ClusterState, ConfigError, HttpUrl, UrlError};
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of a [`Node`](super::Node). [`crate::Config`] describes the fields.
#[derive(Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "see `crate::Config`")]
pub struct Config {
    pub name: String,
    pub data_dir: Option<PathBuf>,
    pub listen_client_urls: Vec<HttpUrl>,
    pub advertise_client_urls: Vec<HttpUrl>,
    pub listen_peer_urls: Vec<HttpUrl>,
    pub initial_advertise_peer_urls: Vec<HttpUrl>,
    pub initial_cluster: Vec<InitialMember>,
    pub initial_cluster_state: ClusterState,
    pub initial_cluster_token: String,
    pub discovery: Option<String>,
    pub standby: bool,
    pub force_new_cluster: bool,
    pub strict_reconfig_check: bool,
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    pub snapshot_count: u64,
    pub log_bytes_min: u64,
    pub log_bytes_max: u64,
    pub history_events: usize,
    pub history_bytes: usize,
    /// Maximum memory for the keyspace, in bytes. 0 means no limit.
    pub quota_backend_bytes: u64,
    pub disk_reserve_bytes: Option<u64>,
    pub max_request_bytes: usize,
    pub cors: Vec<String>,
    /// Has no effect, because the program sets up its own log.
    pub log_level: String,
}

/// An initial member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    /// Its name.
    pub name: String,
    /// The URLs that other members use to reach it.
    pub peer_urls: Vec<HttpUrl>,
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        crate::Config::from(self.clone()).fmt(f)
    }
}

impl Config {
    /// Listens at these two `HOST:PORT`, for clients and for other members, and announces them.
    pub fn set_addresses(&mut self, client: &str, peer: &str) -> Result<(), UrlError> {
        let (client, peer) = (format!("http://{client}").parse()?, format!("http://{peer}").parse()?);
        self.listen_client_urls = vec![client];
        self.advertise_client_urls.clone_from(&self.listen_client_urls);
        self.listen_peer_urls = vec![peer];
        self.initial_advertise_peer_urls.clone_from(&self.listen_peer_urls);
        Ok(())
    }

    /// The data directory, or its default.
    pub fn data_dir(&self) -> PathBuf {
        config::Config::from(self.clone()).data_dir()
    }

    /// Checks the settings, and returns how a member without data finds its cluster.
    pub fn validate(&self) -> Result<Bootstrap, ConfigError> {
        let current = config::Config::from(self.clone());
        current.validate()?;
        current.bootstrap()
    }

    /// Returns warnings about settings that are valid, but probably a mistake.
    pub fn warnings(&self) -> Vec<String> {
        config::Config::from(self.clone()).warnings()
    }
}

impl Default for Config {
    fn default() -> Self {
        let current = config::Config::default();
        Self {
            name: current.name,
            data_dir: current.data_dir,
            listen_client_urls: current.listen_client_urls,
            advertise_client_urls: current.advertise_client_urls,
            listen_peer_urls: current.listen_peer_urls,
            initial_advertise_peer_urls: current.initial_advertise_peer_urls,
            initial_cluster_state: current.initial_cluster_state,
            initial_cluster_token: current.initial_cluster_token,
            discovery: current.discovery,
            standby: current.standby,
            force_new_cluster: current.force_new_cluster,
            strict_reconfig_check: current.strict_reconfig_check,
            heartbeat_interval: current.heartbeat_interval,
            election_timeout: current.election_timeout,
            snapshot_count: current.snapshot_count,
            log_bytes_min: current.log_bytes_min,
            log_bytes_max: current.log_bytes_max,
            history_events: current.history_events,
            history_bytes: current.history_bytes,
            disk_reserve_bytes: current.disk_reserve_bytes,
            max_request_bytes: current.max_request_bytes,
            cors: current.cors,
            initial_cluster: Vec::new(),
            quota_backend_bytes: 0,
            log_level: "info".to_owned(),
        }
    }
}

impl From<Config> for config::Config {
    fn from(old: Config) -> Self {
        let member = |member: InitialMember| config::InitialMember::new(member.name, member.peer_urls);
        Self {
            name: old.name,
            data_dir: old.data_dir,
            listen_client_urls: old.listen_client_urls,
            advertise_client_urls: old.advertise_client_urls,
            listen_peer_urls: old.listen_peer_urls,
            initial_advertise_peer_urls: old.initial_advertise_peer_urls,
            initial_cluster_state: old.initial_cluster_state,
            initial_cluster_token: old.initial_cluster_token,
            discovery: old.discovery,
            standby: old.standby,
            force_new_cluster: old.force_new_cluster,
            strict_reconfig_check: old.strict_reconfig_check,
            heartbeat_interval: old.heartbeat_interval,
            election_timeout: old.election_timeout,
            snapshot_count: old.snapshot_count,
            log_bytes_min: old.log_bytes_min,
            log_bytes_max: old.log_bytes_max,
            history_events: old.history_events,
            history_bytes: old.history_bytes,
            disk_reserve_bytes: old.disk_reserve_bytes,
            max_request_bytes: old.max_request_bytes,
            cors: old.cors,
            initial_cluster: old.initial_cluster.into_iter().map(member).collect(),
            quota_backend_bytes: i64::try_from(old.quota_backend_bytes)
                .ok()
                .filter(|&bytes| bytes > 0)
                .unwrap_or(-1),
            ..Self::default()
        }
    }
}
