//! Derives the settings of the client port and of the peer port from those of the member.

use super::config::{Config, HttpUrl};
use super::memory::{self, client_memory_bytes};
use super::running::DRAIN_TIMEOUT;
use super::tls::TlsPorts;
use crate::frontend::{self, Apis, Browsers, Limits, Listeners, Logins, Timeouts};
use crate::transport::TransportConfig;
use std::sync::Arc;
use std::time::Duration;

/// etcd's default of `--warning-unary-request-duration`.
const SLOW_CALL: Duration = Duration::from_millis(300);

/// Replaces longer times, which would overflow an `Instant`.
const FOREVER: Duration = Duration::from_hours(100 * 365 * 24);

pub(super) fn transport_config(config: &Config, tls: &TlsPorts) -> TransportConfig {
    let mut transport =
        TransportConfig::new(tls.members.clone(), tls.secret_for_calls.clone(), config.election_timeout);
    transport.snapshot_bytes = transport.snapshot_bytes.max(memory::available(config));
    let listed = config.initial_cluster.iter().flat_map(|member| member.peer_urls.clone());
    transport.configured_urls = listed.chain(config.peer_urls_to_ask()).collect();
    transport.logs_like_etcd = config.is_etcd3;
    transport
}

pub(super) fn serve_config(config: &Config, tls: &TlsPorts) -> frontend::ServeConfig {
    frontend::ServeConfig {
        limits: Limits {
            max_body_bytes: config.max_request_bytes,
            client_memory_bytes: client_memory_bytes(config),
            max_streams: config.max_streams,
            max_txn_ops: config.max_txn_ops,
            max_connections_per_address: config.max_connections_per_address,
            ..Limits::default()
        },
        browsers: Browsers {
            cors: config.cors.clone(),
            host_whitelist: config.host_whitelist.clone(),
            web_editing: config.web_editing,
            client_urls: texts(&[&config.listen_client_urls[..], &config.advertise_client_urls[..]].concat()),
        },
        apis: Apis {
            strict_reads: config.strict_reads,
            enable_v2: config.enable_v2,
            enable_gateway: config.enable_grpc_gateway,
            report_v3: config.report_v3,
            is_etcd3: config.is_etcd3,
            slow_call: config.is_etcd3.then(|| config.slow_request.unwrap_or(SLOW_CALL)),
            needs_stable_peers: config.is_etcd3 && config.strict_reconfig_check,
        },
        logins: Logins {
            auth_guest: config.auth_guest,
            auth_token_ttl: config.auth_token_ttl.min(FOREVER),
            certified_users: config.client_cert_auth,
            ..Logins::default()
        },
        timeouts: Timeouts {
            ping_interval: config.grpc_keepalive_interval.min(FOREVER),
            ping_timeout: config.grpc_keepalive_timeout.min(FOREVER),
            watch_progress_interval: config.watch_progress_interval,
            election_timeout: config.election_timeout,
            request_timeout: config.request_timeout(),
            shutdown_grace: DRAIN_TIMEOUT,
            ..Timeouts::default()
        },
        listeners: Listeners {
            tls_ports: tls.all().map(|(name, port)| (name, Arc::clone(port))).collect(),
            container_bridges: config.container_bridges.clone(),
            ..Listeners::default()
        },
        client_tls: config.client_tls.clone(),
        secret_fingerprints: config.secret_fingerprints(),
        peer_urls: config.own_peer_urls(),
        data_dir: std::path::absolute(config.data_dir()).map_or_default(|dir| dir.display().to_string()),
        announcement: Some((config.name.clone(), config.announced_client_urls())),
        ..frontend::ServeConfig::default()
    }
}

pub(super) fn texts(urls: &[HttpUrl]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}
