//! The settings of the client port.

use super::access::jwt::Jwt;
use super::diversion::Diversion;
use crate::tls::{TlsFiles, TlsPort};
use ipnet::IpNet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The version of etcd that a member claims to be.
#[derive(Clone, Copy, Debug)]
pub struct EtcdVersion {
    /// The version of the program.
    pub server: &'static str,
    /// The version of the cluster and of its storage, which has no patch number.
    pub cluster: &'static str,
}

impl EtcdVersion {
    /// The last one that has only the v2 API.
    pub(crate) const V2: Self = Self { server: "2.3.8", cluster: "2.3.0" };
    /// kubeadm accepts no older one.
    const V3: Self = Self { server: "3.5.24", cluster: "3.5.0" };
    /// The version in `Status`, and of the edition for etcd 3. The tests compare the v3 API with it.
    pub const EDITION: Self = Self { server: "3.7.5", cluster: "3.7.0" };
}

/// Settings of the HTTP server.
#[derive(Clone, Debug, Default)]
pub struct ServeConfig {
    /// What one client, or all together, may take.
    pub limits: Limits,
    /// How long the server waits, and how often it sends signs of life.
    pub timeouts: Timeouts,
    /// Which pages may use the API.
    pub browsers: Browsers,
    /// How clients prove who they are.
    pub logins: Logins,
    /// Which APIs are served, and how they behave.
    pub apis: Apis,
    /// What differs between the sockets.
    pub listeners: Listeners,
    /// The name and the client URLs that this member announces. It is not healthy while the cluster lists others.
    pub announcement: Option<(String, Vec<String>)>,
    /// The member starts with the data of an etcd, whose other members may still serve the clients.
    pub takes_over: bool,
    /// What the status shows of the cluster secret.
    pub secret_fingerprints: String,
    /// The peer URLs in the settings of this member. The cluster may list others.
    pub peer_urls: Vec<String>,
    /// The absolute path of the data directory, for the advice of the status.
    pub data_dir: String,
    /// The certificates for connections to an etcd whose keys this cluster takes over.
    pub client_tls: TlsFiles,
    /// Runtime of the core thread, which runs Raft. If set, this thread also serves connections
    /// while there are only a few, which saves thread switches.
    pub core_runtime: Option<Handle>,
    /// Gets the connections of clients first, if the daemon has found its cluster full.
    pub diversion: Option<Arc<dyn Diversion>>,
}

impl ServeConfig {
    /// The version that clients of the v3 API see.
    pub(crate) fn v3_version(&self) -> EtcdVersion {
        if self.apis.is_etcd3 { EtcdVersion::EDITION } else { EtcdVersion::V3 }
    }
}

/// What one client, or all together, may take.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of connections. Every watcher needs a connection. The maximum is lower if the
    /// limit of open files requires it. Further clients get status 503, unless the server can close
    /// a connection that has sent nothing for `header_timeout`.
    pub max_connections: u32,
    /// Maximum number of connections from one IPv4 address or IPv6 /64 network. `None` for all that
    /// others do not need.
    pub max_connections_per_address: Option<u32>,
    /// Maximum size of a request body, in bytes.
    pub max_body_bytes: usize,
    /// Maximum memory for unfinished requests and unread responses, in bytes. Beyond it, the slowest
    /// clients lose their connections. The same limit applies to old versions of the keys that are
    /// in memory because slow clients read them.
    pub client_memory_bytes: usize,
    /// Maximum number of requests that wait for this. Further ones get status 503.
    pub max_held_requests: usize,
    /// Maximum number of calls at the same time on one connection with HTTP/2. With 0, it follows
    /// from `client_memory_bytes`.
    pub max_streams: u32,
    /// Maximum number of comparisons, and of operations in each branch, of a v3 transaction.
    pub max_txn_ops: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 50_000,
            max_connections_per_address: None,
            max_body_bytes: 3 << 19, // 1.5 MiB, the default of etcd
            client_memory_bytes: 256 << 20,
            max_held_requests: 1_000,
            max_streams: 0,
            max_txn_ops: 128,
        }
    }
}

/// How long the server waits, and how often it sends signs of life.
#[derive(Clone, Debug)]
pub struct Timeouts {
    /// Timeout for receiving the head of a request. The time starts with the first byte of the
    /// request. There is no timeout for the first request of a connection to begin.
    pub header_timeout: Duration,
    /// Timeout for receiving the body of a request.
    pub body_timeout: Duration,
    /// How long a connection may be idle between requests. The default is long, because a client
    /// gets an error if it sends a request while the server closes the connection.
    pub idle_timeout: Duration,
    /// Timeout for a write that makes no progress because the client does not read the response.
    pub write_stall_timeout: Duration,
    /// How long a request waits for a new member to announce its client URLs.
    pub request_timeout: Duration,
    /// Interval of keep-alive comments in a stream of server-sent events. Must be shorter than the
    /// idle timeout of proxies.
    pub keep_alive: Duration,
    /// How long the server waits for requests in flight when it shuts down.
    pub shutdown_grace: Duration,
    /// How often a client with HTTP/2 gets a ping. At least a second is used, and zero means never.
    pub ping_interval: Duration,
    /// The connection is closed if the client sends nothing for this long after a ping. Zero turns pings off.
    pub ping_timeout: Duration,
    /// How often an idle v3 watch gets a progress notification, if it asks for them. At least 100 ms are used.
    pub watch_progress_interval: Duration,
    /// It determines the shortest lease, and how long a call with `hasleader` lasts without a leader.
    pub election_timeout: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            header_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(300),
            write_stall_timeout: Duration::from_secs(60),
            request_timeout: Duration::from_secs(7),
            keep_alive: Duration::from_secs(15),
            shutdown_grace: Duration::from_secs(3),
            ping_interval: Duration::from_hours(2), // the defaults of etcd
            ping_timeout: Duration::from_secs(20),
            watch_progress_interval: Duration::from_secs(600),
            election_timeout: Duration::from_secs(1),
        }
    }
}

/// Which pages may use the API.
#[derive(Clone, Debug, Default)]
pub struct Browsers {
    /// Origins (`https://host:port`, or `*`) whose pages may use the API from a browser.
    pub cors: Vec<String>,
    /// Host names that clients may use, besides IP addresses, `localhost` and those in the client
    /// URLs of the members. `*` stands for any. If empty, this only restricts browsers.
    pub host_whitelist: Vec<String>,
    /// The client URLs in the configuration of this member.
    pub client_urls: Vec<String>,
    /// Whether the web page offers to change keys.
    pub web_editing: bool,
}

/// How clients prove who they are.
#[derive(Clone, Debug)]
pub struct Logins {
    /// Whether the role `guest` gets all rights when authentication is enabled, as in etcd.
    pub auth_guest: bool,
    /// How long a token of the v3 API is valid after its last use.
    pub auth_token_ttl: Duration,
    /// The keys for signed tokens. Their lifetime replaces `auth_token_ttl`.
    pub jwt: Option<Arc<Jwt>>,
    /// Whether a client needs no password if the common name of its certificate is the name of a user.
    pub certified_users: bool,
}

impl Default for Logins {
    fn default() -> Self {
        Self {
            auth_guest: false,
            auth_token_ttl: Duration::from_secs(300),
            jwt: None,
            certified_users: false,
        }
    }
}

/// Which APIs are served, and how they behave.
#[derive(Clone, Debug)]
pub struct Apis {
    /// Whether reads without `quorum` fail if there is no leader. Otherwise, they return the state of
    /// this member.
    pub strict_reads: bool,
    /// Whether clients can use the keys of the v2 API and the discovery service.
    pub enable_v2: bool,
    /// Serve the v3 API as JSON too.
    pub enable_gateway: bool,
    /// Whether `/version` names an etcd 3 to all clients. Some choose their API by it.
    pub report_v3: bool,
    /// Whether this is the edition for etcd 3. It has etcd's version, and etcd's rules for who may read
    /// the metrics, the members and the alarms.
    pub is_etcd3: bool,
    /// Slower v3 calls with one response are logged with the words of etcd. `None` logs none.
    pub slow_call: Option<Duration>,
    /// Whether the v3 API refuses changes of the members like etcd's `--strict-reconfig-check`.
    pub needs_stable_peers: bool,
}

impl Default for Apis {
    fn default() -> Self {
        Self {
            strict_reads: true,
            enable_v2: true,
            enable_gateway: true,
            report_v3: false,
            is_etcd3: false,
            slow_call: None,
            needs_stable_peers: false,
        }
    }
}

/// What differs between the sockets.
#[derive(Clone, Debug, Default)]
pub struct Listeners {
    /// The addresses of the listeners that only serve metrics and health checks.
    pub metrics_addresses: Vec<SocketAddr>,
    /// A listener at the address of one of these networks serves only these networks.
    pub container_bridges: Vec<IpNet>,
    /// The addresses of the listeners with TLS that also serve clients without it.
    pub optional_tls_addresses: Vec<SocketAddr>,
    /// The ports of the member that use TLS, with their names in the metrics.
    pub tls_ports: Vec<(&'static str, Arc<TlsPort>)>,
}
