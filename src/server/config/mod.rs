//! The [`Config`] of a member. [`parse`] reads it from the command line, the environment and a
//! configuration file, with the names of etcd 0.4, 2.x and 3.x.
//!
//! [`parse`] depends only on its arguments. It never ignores a setting silently: each setting takes
//! effect, causes a warning, or is an error. An error message is one line with the flag or variable
//! and its value.
//!
//! If etcd starts with a setting, a member starts with it too, and at most warns.
//! `../README.md` lists the exceptions.
//!
//! A member that has data never fails because of the settings of the initial cluster. So
//! [`Config::validate`] does not check them, but `Config::bootstrap` does.

mod builder;
#[cfg(feature = "server")]
mod cli;
mod healing;
mod own_address;
pub(super) mod peer_address;
mod port;
mod secret;
mod validate;
mod warnings;

pub use crate::net::url::{HttpUrl, UrlError};
#[cfg(feature = "server")]
pub(crate) use cli::suggestion;
#[cfg(feature = "server")]
pub use cli::{Invocation, ReadFile, UsageError, command, parse, parse_as_etcd3, read_text};
pub(super) use port::Port;

use crate::discovery::{DiscoveryService, V3Settings, redact};
use crate::frontend::ServeConfig;
use crate::member::driver::short_history::Retention;
use crate::replica::Healing;
use crate::text::setting::{Audience, Setting};
use crate::tls::{AllowedNames, TlsFiles, TlsProtocol};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of a member.
///
/// [`Config::new`] is sufficient for a single member. The methods set what most clusters need, and
/// each setting is also a field:
///
/// ```
/// use std::time::Duration;
///
/// let mut config = quorate::Config::new("n1", "/var/lib/app").peer_url(("10.0.0.1", 7001));
/// config.election_timeout = Duration::from_secs(5);
/// ```
///
/// # Settings by topic
///
/// Call the methods first, and then assign fields, because one method may set several fields. The fields
/// for certificates and TLS need the feature `certificates`; `cluster_secret` does not.
///
/// | topic | methods | fields |
/// | --- | --- | --- |
/// | identity and storage | [`new`](Self::new()), [`for_host`](Self::for_host()) | `name`, `data_dir`, `wal_dir` |
/// | client addresses | [`client_url`](Self::client_url()), [`without_client_port`](Self::without_client_port()) | `listen_client_urls`, `advertise_client_urls`, `listen_metrics_urls` |
/// | peer addresses | [`peer_url`](Self::peer_url()), [`auto_peer_url`](Self::auto_peer_url()) | `listen_peer_urls`, `initial_advertise_peer_urls` |
/// | bootstrap | [`initial_cluster`](Self::initial_cluster()), [`discovery`](Self::discovery()), [`join`](Self::join()) | `initial_cluster`, `initial_cluster_state`, `initial_cluster_token`, `discovery`, `discovery_srv`, `discovery_srv_name`, `standby`, `peers` |
/// | self-healing | [`keep_voters`](Self::keep_voters()) | `self_healing`, `cluster_active_size`, `cluster_max_members`, `cluster_vote_delay`, `cluster_remove_delay`, `cluster_sync_interval`, `zone`, `may_vote` |
/// | peer security | [`cluster_secret`](Self::cluster_secret()) | `cluster_secret`, `peer_tls`, `peer_client_cert_auth`, `peer_allowed`, `peer_skip_client_san_verification`, `peer_auto_tls` |
/// | client security | | `client_tls`, `client_cert_auth`, `client_allowed`, `auto_tls`, `auth_guest`, `auth_token_ttl`, `cors`, `host_whitelist` |
/// | TLS on both ports | | `tls_protocol`, `self_signed_cert_validity` |
/// | Raft | | `heartbeat_interval`, `election_timeout`, `leader_handover`, `strict_reconfig_check` |
/// | memory | [`memory_bytes`](Self::memory_bytes()) | `memory_bytes`, `quota_backend_bytes`, `history_events`, `history_bytes`, `v3_history_bytes` |
/// | disk | | `disk_reserve_bytes`, `snapshot_count`, `log_bytes_min`, `log_bytes_max` |
/// | client limits | | `max_request_bytes`, `max_connections_per_address`, `max_streams`, `max_txn_ops`, `grpc_keepalive_interval`, `grpc_keepalive_timeout` |
/// | APIs | | `enable_v2`, `enable_grpc_gateway`, `report_v3`, `strict_reads`, `watch_progress_interval`, `web_editing` |
/// | recovery | [`restore`](Self::restore()) | `restore`, `force_new_cluster`, `small_revisions`, `accept_state_at` |
/// | validation | [`validate`](Self::validate()), [`warnings`](Self::warnings()) | `strict_config` |
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The name of the member, unique in its cluster.
    pub name: String,
    /// The directory for the member's data. `None`: `<name>.etcd` in the working directory.
    pub data_dir: Option<PathBuf>,
    /// A separate directory for the log of a new member, for example on another disk.
    pub wal_dir: Option<PathBuf>,
    /// Where to listen for clients.
    pub listen_client_urls: Vec<HttpUrl>,
    /// The URLs that clients use to reach this member.
    pub advertise_client_urls: Vec<HttpUrl>,
    /// Where to listen for other members.
    pub listen_peer_urls: Vec<HttpUrl>,
    /// The URLs that other members use to reach this one. The cluster notices if they differ at a later start.
    pub initial_advertise_peer_urls: Vec<HttpUrl>,
    /// See [`Config::auto_peer_url`].
    pub(crate) needs_address: bool,
    /// With `-peer-addr auto`: where the address comes from, or why there is none.
    pub(crate) peer_address_source: Option<Result<peer_address::AddressSource, String>>,
    /// Whether `listen_client_urls` follow from `-addr`.
    pub(crate) listens_on_addr: bool,
    /// Whether `listen_peer_urls` follow from `-peer-addr`.
    pub(crate) listens_on_peer_addr: bool,
    /// Certificates for `https://` URLs of clients.
    #[cfg(feature = "certificates")]
    pub client_tls: TlsFiles,
    /// Whether clients need a certificate. If its common name is the name of a user, they need no
    /// password. `client_tls.trusted_ca` alone also requires the certificate, but ignores its name.
    #[cfg(feature = "certificates")]
    pub client_cert_auth: bool,
    /// Certificates for `https://` URLs of members. Without `trusted_ca`, callers need none, and the
    /// member trusts the system's CAs when it calls others.
    #[cfg(feature = "certificates")]
    pub peer_tls: TlsFiles,
    /// Whether callers of the peer port need a certificate even without `peer_tls.trusted_ca`.
    #[cfg(feature = "certificates")]
    pub peer_client_cert_auth: bool,
    /// Whether a member may call with a certificate for other hosts than those of its peer URLs.
    #[cfg(feature = "certificates")]
    pub peer_skip_client_san_verification: bool,
    /// Create a self-signed certificate for the client port, unless `client_tls` has a certificate.
    #[cfg(feature = "certificates")]
    pub auto_tls: bool,
    /// The same for the peer port. The connections are encrypted, but no certificate is checked.
    #[cfg(feature = "certificates")]
    pub peer_auto_tls: bool,
    /// How long these certificates are valid, in years.
    #[cfg(feature = "certificates")]
    pub self_signed_cert_validity: u32,
    /// Restricts the certificates of clients.
    #[cfg(feature = "certificates")]
    pub client_allowed: AllowedNames,
    /// Restricts the certificates of members.
    #[cfg(feature = "certificates")]
    pub peer_allowed: AllowedNames,
    /// Secures the connections between the machines; see [`Config::cluster_secret()`].
    pub cluster_secret: Option<String>,
    /// Versions and cipher suites of TLS, on both ports.
    #[cfg(feature = "certificates")]
    pub tls_protocol: TlsProtocol,
    /// The initial members of the cluster, including this one. If empty, the members that register
    /// at `discovery`, or only this member.
    pub initial_cluster: Vec<InitialMember>,
    /// Why the settings do not describe the initial cluster that the operator wants. This is an error
    /// only for a member without data.
    pub(crate) initial_cluster_error: Option<String>,
    /// Whether to create the cluster or to join it.
    pub initial_cluster_state: ClusterState,
    /// Distinguishes clusters that were created with the same addresses.
    pub initial_cluster_token: String,
    /// The URL of a discovery service, with a token. The members of a new cluster find each other
    /// there.
    pub discovery: Option<String>,
    /// A discovery service with the v3 API. It counts only if there is no other way to find the cluster.
    pub(crate) discovery_v3: V3Settings,
    /// A domain whose DNS SRV records list the initial members of the cluster.
    pub discovery_srv: Option<String>,
    /// Selects one of several clusters in this domain: the records are those of the service
    /// `etcd-server-<name>` instead of `etcd-server`.
    pub discovery_srv_name: Option<String>,
    /// Whether to join a full cluster at `discovery` as a standby, which has no vote. If `false`,
    /// the start fails.
    pub standby: bool,
    /// Peer URLs of members, through which a machine joins if its discovery service or its list leads to none.
    /// A host name may stand for several members.
    pub peers: Vec<HttpUrl>,
    /// Whether votes move to live members, and dead standbys are dropped. With `None`, this is on for a
    /// new cluster that forms from a discovery token, or from a list and a secret.
    ///
    /// This field and those that begin with `cluster_` are the first settings of the cluster. They have no
    /// effect once it has some; `quorate healing` changes them then.
    pub self_healing: Option<bool>,
    /// The number of voters that self-healing keeps. With `None`, it keeps the present number.
    pub cluster_active_size: Option<u32>,
    /// The number of members with data at which a cluster that heals itself is full. At most 64.
    pub cluster_max_members: u32,
    /// How long a voter may be silent before a standby gets its vote.
    pub cluster_vote_delay: Duration,
    /// How long a standby may be silent before it is dropped.
    pub cluster_remove_delay: Duration,
    /// How often a daemon that has found the cluster full asks for a place.
    pub cluster_sync_interval: Duration,
    /// The zone, rack or room of this machine. Self-healing spreads the votes over the zones.
    pub zone: String,
    /// Whether self-healing may give this member a vote. If not, self-healing also removes the
    /// vote that it has as an initial member.
    pub may_vote: bool,
    /// Remove all other members from the cluster. The last resort after a permanent loss of quorum.
    pub force_new_cluster: bool,
    /// Whether a recovery or a restore raises the revision and the v2 index by at most 10 million, for clients
    /// that keep them in 32 bits. Clients may then see a number twice. Otherwise, both jump to 13 digits or more.
    pub small_revisions: bool,
    /// Start even though the state differs from the other members at this log index.
    pub accept_state_at: Option<u64>,
    /// Reject membership changes after which the running members would not be a quorum.
    pub strict_reconfig_check: bool,
    /// Whether the leader transfers leadership to a member with a clearly better disk or network.
    pub leader_handover: bool,
    /// Interval of the leader's heartbeats.
    pub heartbeat_interval: Duration,
    /// Time without a leader after which a member starts an election. At least five heartbeats, and
    /// at most 50 s.
    pub election_timeout: Duration,
    /// Maximum number of applied log entries between two checkpoints. A large state allows more: one
    /// for each KiB beyond `log_bytes_min`.
    pub snapshot_count: u64,
    /// The log between two checkpoints has 60 % of the size of the state, but at least this, in bytes.
    /// The log on disk is up to twice as large.
    pub log_bytes_min: u64,
    /// Upper bound of the log between two checkpoints, in bytes. `log_bytes_min` has priority.
    pub log_bytes_max: u64,
    /// Maximum number of events that are kept for watchers that reconnect.
    pub history_events: usize,
    /// Maximum size of these events, in bytes.
    pub history_bytes: usize,
    /// Maximum memory for old revisions of the v3 API, in bytes. 0 means 256 MiB, but at most a
    /// sixteenth of the memory of the machine or container.
    pub v3_history_bytes: usize,
    /// Maximum memory for the keyspace, in bytes: 200 for each key, and its name and value. 0 means
    /// up to half of the memory of the machine or container, and a negative number no limit.
    pub quota_backend_bytes: i64,
    /// Free disk space in bytes below which writes are refused. `None`: 64 MiB, but at most a tenth
    /// of the file system.
    pub disk_reserve_bytes: Option<u64>,
    /// Maximum size of the body of a client's request, in bytes.
    pub max_request_bytes: usize,
    /// Maximum number of connections from one IPv4 address or IPv6 /64 network. `None` for all that
    /// others do not need.
    pub max_connections_per_address: Option<u32>,
    /// Run the threads that serve clients with the scheduling policy `SCHED_BATCH`. Only
    /// [`serve`](crate::server::serve) uses this, because an embedding program creates these threads.
    ///
    /// These threads do not preempt others when they wake up. On an idle machine, writes were 10 %
    /// and reads 17 % faster. While other programs used all cores, a single writer was 28 %
    /// slower.
    pub(crate) batch_scheduling: bool,
    /// Origins of web pages that may use the API. `*` stands for any.
    pub cors: Vec<String>,
    /// Host names that clients may use, besides IP addresses, `localhost` and those in client URLs.
    /// `*` stands for any. If empty, this only restricts browsers.
    pub host_whitelist: Vec<String>,
    /// Whether reads without `quorum` fail if there is no leader. Otherwise, they return the state of
    /// this member.
    pub strict_reads: bool,
    /// Whether the web page offers to change keys.
    pub web_editing: bool,
    /// Whether clients without credentials get all permissions when authentication is enabled, as
    /// in etcd. By default, they get none.
    pub auth_guest: bool,
    /// Whether clients can use the keys of the v2 API and the discovery service.
    pub enable_v2: bool,
    /// Whether the client port serves the v3 API as JSON too.
    pub enable_grpc_gateway: bool,
    /// Whether `/version` names an etcd 3 to all clients. Some choose their API by it.
    pub report_v3: bool,
    /// How long a token of the v3 API is valid after its last use.
    pub auth_token_ttl: Duration,
    /// Maximum number of calls at the same time on one gRPC connection. 0 means 4,096 for each GiB of
    /// memory, but at least 10,000.
    pub max_streams: u32,
    /// How often a client with HTTP/2 gets a ping. At least a second is used, and zero means never.
    pub grpc_keepalive_interval: Duration,
    /// The connection is closed if the client sends nothing for this long after a ping. Zero turns pings off.
    pub grpc_keepalive_timeout: Duration,
    /// Maximum number of comparisons, and of operations in each branch, of a v3 transaction.
    pub max_txn_ops: usize,
    /// How often an idle v3 watch gets a progress notification, if it asks for them. At least 100 ms are used.
    pub watch_progress_interval: Duration,
    /// Where to serve only metrics and health checks. They need no user there.
    pub listen_metrics_urls: Vec<HttpUrl>,
    /// A log level, or a list such as `warn,quorate=debug`.
    pub(crate) log_level: String,
    /// Whether the log consists of JSON documents.
    pub(crate) log_json: bool,
    /// Where the log goes: `stderr`, `stdout`, or paths of files.
    pub(crate) log_outputs: Vec<String>,
    /// Whether the start fails if there are warnings about the settings, the TLS files or the data
    /// directory.
    pub strict_config: bool,
    /// Whether this is the edition for etcd 3, see `deploy/migrate.md`.
    pub(crate) is_etcd3: bool,
    /// The URLs with `unix:` or `unixs:` on which to listen for clients.
    pub(crate) listen_client_sockets: Vec<String>,
    /// Those to announce if `advertise_client_urls` is empty.
    pub(crate) advertise_client_sockets: Vec<String>,
    /// The addresses and networks of bridges whose containers are clients.
    pub(crate) container_bridges: Vec<ipnet::IpNet>,
    /// The file from which `cluster_secret` was read.
    pub(crate) secret_file: Option<PathBuf>,
    /// The options of `-auth-token jwt`.
    pub(crate) jwt_options: Option<String>,
    /// The history that the operator expects. The member warns if it keeps less.
    pub(crate) retention: Option<Retention>,
    /// Slower requests are logged. `None` if the operator has not chosen a time.
    pub(crate) slow_request: Option<Duration>,
    /// See [`Config::memory_bytes()`]. `None`: the memory of the machine or container.
    pub memory_bytes: Option<u64>,
    /// See [`Config::restore()`].
    pub restore: Option<PathBuf>,
    /// Whether empty client URLs are a mistake.
    pub(crate) needs_client_urls: bool,
    /// Decides whether errors and warnings name flags or fields.
    pub(crate) audience: Audience,

    // Without the feature, these keep their defaults, and a program that sets one does not compile.
    #[cfg(not(feature = "certificates"))]
    pub(crate) client_tls: TlsFiles,
    #[cfg(not(feature = "certificates"))]
    pub(crate) client_cert_auth: bool,
    #[cfg(not(feature = "certificates"))]
    pub(crate) peer_tls: TlsFiles,
    #[cfg(not(feature = "certificates"))]
    pub(crate) peer_client_cert_auth: bool,
    #[cfg(not(feature = "certificates"))]
    pub(crate) peer_skip_client_san_verification: bool,
    #[cfg(not(feature = "certificates"))]
    pub(crate) auto_tls: bool,
    #[cfg(not(feature = "certificates"))]
    pub(crate) peer_auto_tls: bool,
    #[cfg(not(feature = "certificates"))]
    pub(crate) self_signed_cert_validity: u32,
    #[cfg(not(feature = "certificates"))]
    pub(crate) client_allowed: AllowedNames,
    #[cfg(not(feature = "certificates"))]
    pub(crate) peer_allowed: AllowedNames,
    #[cfg(not(feature = "certificates"))]
    pub(crate) tls_protocol: TlsProtocol,
}

/// Shows what identifies the member, and no secrets.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("name", &self.name)
            .field("data_dir", &self.data_dir)
            .field("listen_client_urls", &self.listen_client_urls)
            .field("advertise_client_urls", &self.advertise_client_urls)
            .field("listen_peer_urls", &self.listen_peer_urls)
            .field("initial_advertise_peer_urls", &self.initial_advertise_peer_urls)
            .field("initial_cluster", &self.initial_cluster)
            .field("initial_cluster_state", &self.initial_cluster_state)
            .field("discovery", &self.discovery.as_deref().map(redact))
            .finish_non_exhaustive()
    }
}

impl Default for Config {
    fn default() -> Self {
        let client = HttpUrl::new("127.0.0.1", 4001);
        let (serve, healing) = (ServeConfig::default(), Healing::off(1));
        let peer = HttpUrl::new("127.0.0.1", 7001);
        Self {
            name: "default".to_owned(),
            data_dir: None,
            wal_dir: None,
            listen_client_urls: vec![client.clone()],
            advertise_client_urls: vec![client],
            listen_peer_urls: vec![peer.clone()],
            initial_advertise_peer_urls: vec![peer],
            needs_address: false,
            peer_address_source: None,
            listens_on_addr: false,
            listens_on_peer_addr: false,
            client_tls: TlsFiles::default(),
            client_cert_auth: false,
            peer_tls: TlsFiles::default(),
            peer_client_cert_auth: false,
            peer_skip_client_san_verification: false,
            auto_tls: false,
            peer_auto_tls: false,
            self_signed_cert_validity: 1,
            client_allowed: AllowedNames::default(),
            peer_allowed: AllowedNames::default(),
            cluster_secret: None,
            tls_protocol: TlsProtocol::default(),
            initial_cluster: Vec::new(),
            initial_cluster_error: None,
            initial_cluster_state: ClusterState::New,
            initial_cluster_token: "etcd-cluster".to_owned(),
            discovery: None,
            discovery_v3: V3Settings::default(),
            discovery_srv: None,
            discovery_srv_name: None,
            standby: true,
            peers: Vec::new(),
            self_healing: None,
            cluster_active_size: None,
            cluster_max_members: healing.members_max as u32,
            cluster_vote_delay: healing.vote_delay,
            cluster_remove_delay: healing.remove_delay,
            cluster_sync_interval: healing.sync_interval,
            zone: String::new(),
            may_vote: true,
            force_new_cluster: false,
            small_revisions: false,
            accept_state_at: None,
            strict_reconfig_check: true,
            leader_handover: true,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            snapshot_count: 100_000,
            log_bytes_min: 64 << 20,
            log_bytes_max: u64::MAX,
            history_events: 100_000,
            history_bytes: 32 << 20,
            v3_history_bytes: 0,
            quota_backend_bytes: 0,
            disk_reserve_bytes: None,
            max_request_bytes: serve.limits.max_body_bytes,
            max_connections_per_address: serve.limits.max_connections_per_address,
            batch_scheduling: false,
            cors: Vec::new(),
            host_whitelist: Vec::new(),
            strict_reads: serve.apis.strict_reads,
            web_editing: serve.browsers.web_editing,
            auth_guest: serve.logins.auth_guest,
            enable_v2: serve.apis.enable_v2,
            enable_grpc_gateway: serve.apis.enable_gateway,
            report_v3: serve.apis.report_v3,
            auth_token_ttl: serve.logins.auth_token_ttl,
            max_streams: serve.limits.max_streams,
            grpc_keepalive_interval: serve.timeouts.ping_interval,
            grpc_keepalive_timeout: serve.timeouts.ping_timeout,
            max_txn_ops: serve.limits.max_txn_ops,
            watch_progress_interval: serve.timeouts.watch_progress_interval,
            listen_metrics_urls: Vec::new(),
            log_level: "info".to_owned(),
            log_json: false,
            log_outputs: vec!["stderr".to_owned()],
            strict_config: false,
            is_etcd3: false,
            listen_client_sockets: Vec::new(),
            advertise_client_sockets: Vec::new(),
            container_bridges: Vec::new(),
            secret_file: None,
            jwt_options: None,
            retention: None,
            slow_request: None,
            memory_bytes: None,
            restore: None,
            needs_client_urls: true,
            audience: Audience::Program,
        }
    }
}

/// An initial member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InitialMember {
    /// Its name.
    pub name: String,
    /// The URLs that other members use to reach it.
    pub peer_urls: Vec<HttpUrl>,
}

/// Whether the initial cluster exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    /// The initial members create a new cluster.
    #[default]
    New,
    /// The cluster is running, and this member was added to it.
    Existing,
}

/// How a member without data finds its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// It creates a cluster with a single member.
    Single {
        /// This member.
        member: InitialMember,
        /// The cluster's token.
        token: String,
    },
    /// `initial_cluster` lists the members.
    Static {
        /// All members, including this one, in the configured order.
        members: Vec<InitialMember>,
        /// Whether to create the cluster or to join it.
        state: ClusterState,
        /// The cluster's token.
        token: String,
    },
    /// DNS SRV records list the members.
    Dns {
        /// The domain of the records.
        domain: String,
        /// The end of the service's name, after `etcd-server`.
        suffix: String,
        /// Whether to create the cluster or to join it.
        state: ClusterState,
        /// The cluster's token.
        token: String,
    },
    /// The members register at a discovery service.
    Discovery {
        /// The service, and the token of the cluster.
        service: DiscoveryService,
    },
}

/// The reason why a [`Config`] is invalid. The message names the setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) String);

impl Config {
    /// The defaults of the binary `quorate`.
    #[cfg(feature = "server")]
    pub(crate) fn for_operator() -> Self {
        Self { audience: Audience::Operator, ..Self::default() }
    }

    /// The defaults of the edition for etcd 3.
    #[cfg(feature = "server")]
    fn etcd3() -> Self {
        let (client, peer) = (HttpUrl::new("localhost", 2379), HttpUrl::new("localhost", 2380));
        Self {
            listen_client_urls: vec![client.clone()],
            advertise_client_urls: vec![client],
            listen_peer_urls: vec![peer.clone()],
            initial_advertise_peer_urls: vec![peer],
            report_v3: true,
            log_json: true,
            small_revisions: true,
            is_etcd3: true,
            ..Self::for_operator()
        }
    }

    /// What messages call a setting.
    pub(crate) fn name_of(&self, setting: Setting) -> &'static str {
        self.audience.name(setting)
    }

    /// The data directory, or its default.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| PathBuf::from(format!("{}.etcd", self.name)))
    }

    /// The advertised peer URLs, as lists of members have them.
    pub(crate) fn own_peer_urls(&self) -> Vec<String> {
        self.initial_advertise_peer_urls.iter().map(ToString::to_string).collect()
    }

    /// The client URLs for the list of members. It has Unix sockets only if there is nothing else, because
    /// clients on other machines would try them.
    pub(super) fn announced_client_urls(&self) -> Vec<String> {
        if self.advertise_client_urls.is_empty() {
            return self.advertise_client_sockets.clone();
        }
        self.advertise_client_urls.iter().map(ToString::to_string).collect()
    }

    /// Whether a setting other than those of v3 discovery says how to find the cluster.
    fn has_other_bootstrap(&self) -> bool {
        !self.initial_cluster.is_empty() || self.discovery.is_some() || self.discovery_srv.is_some()
    }

    /// The discovery service that the settings name, if any.
    pub(super) fn discovery_service(&self) -> Option<DiscoveryService> {
        if let Some(url) = &self.discovery {
            return Some(DiscoveryService::at_url(url, &self.client_tls));
        }
        let v3 = &self.discovery_v3;
        let is_complete = !v3.token.is_empty() && !v3.endpoints.is_empty();
        (is_complete && !self.has_other_bootstrap()).then(|| DiscoveryService::V3(Box::new(v3.clone())))
    }

    /// Time after which a request of a client fails. It is long enough for two elections.
    pub(super) fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }
}
