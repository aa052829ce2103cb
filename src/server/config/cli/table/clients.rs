//! The flags for requests of clients: which web pages may use the API, the page of the member itself,
//! the rights of clients without credentials, reads without a leader, and the connections of one address.

use super::flag::{Flag, Group::Clients, switch, text, valued};
use crate::server::config::cli::draft::{Draft, list, number};
use crate::text::user_input::duration;
use ipnet::IpNet;
use std::time::Duration;

fn bridge(text: &str) -> Result<IpNet, String> {
    let bridge = text
        .parse::<IpNet>()
        .ok()
        .filter(|bridge| bridge.addr() != bridge.network() && bridge.prefix_len() > 0);
    bridge.ok_or_else(|| {
        "use the address of each bridge as `ip address` shows it, such as 172.17.0.1/16".to_owned()
    })
}

pub(super) static CLIENT_FLAGS: &[Flag] = &[
    text(
        Clients,
        "cors",
        "ORIGINS",
        "none",
        "0.1",
        "Origins of web pages that may read and change all keys, such as https://ui.example.com, or *",
        |d, v| {
            d.config.cors = list(v);
            Ok(())
        },
    ),
    text(
        Clients,
        "host-whitelist",
        "HOSTS",
        "any, but known ones for browsers",
        "3.4",
        "Host names that clients may use, or *. IP addresses, localhost and the hosts in client URLs are always allowed",
        |d, v| {
            d.config.host_whitelist = list(v);
            Ok(())
        },
    ),
    switch(
        Clients,
        "strict-reads",
        |c| c.strict_reads,
        "quorate",
        "If there is no leader, v2 reads fail unless they have quorum=false. If false, they return possibly outdated data",
        |d, on| {
            d.config.strict_reads = on;
            Ok(())
        },
    ),
    switch(
        Clients,
        "web-editing",
        |c| c.web_editing,
        "quorate",
        "Let users create, change and delete keys on this member's web page",
        |d, on| {
            d.config.web_editing = on;
            Ok(())
        },
    ),
    valued(
        Clients,
        "auth-guest",
        "MODE",
        |c| if c.auth_guest { "etcd" } else { "none" }.into(),
        "quorate",
        "Permissions for clients without credentials when authentication is enabled: none, or etcd for full access",
        |d, v| {
            d.config.auth_guest = match v {
                "none" => false,
                "etcd" => true,
                _ => return Err("it must be \"none\" or \"etcd\"".to_owned()),
            };
            Ok(())
        },
    ),
    text(
        Clients,
        "max-connections-per-address",
        "NUMBER",
        "any that other addresses do not need",
        "quorate",
        "Maximum number of client connections from one address",
        |d, v| {
            d.config.max_connections_per_address = Some(number(v)?);
            Ok(())
        },
    ),
    text(
        Clients,
        "container-bridges",
        "NETWORKS",
        "none",
        "quorate",
        "Also serve the containers behind these bridges, such as 172.17.0.1/16, but no other host. A bridge may appear later",
        |d, v| {
            d.config.container_bridges = list(v).iter().map(|text| bridge(text)).collect::<Result<_, _>>()?;
            Ok(())
        },
    ),
    text(
        Clients,
        "listen-metrics-urls",
        "URLS",
        "none",
        "3.4",
        "Additional URLs that serve only metrics and health checks, without a login",
        |d, v| {
            d.config.listen_metrics_urls = d.without_sockets(v)?;
            Ok(())
        },
    ),
    switch(
        Clients,
        "enable-grpc-gateway",
        |c| c.enable_grpc_gateway,
        "3.4",
        "Serve the v3 API as JSON too",
        |d, on| {
            d.config.enable_grpc_gateway = on;
            Ok(())
        },
    ),
    switch(
        Clients,
        "enable-v2",
        |c| c.enable_v2,
        "3.4",
        "Serve the v2 keys API and the discovery service",
        |d, on| {
            d.config.enable_v2 = on;
            Ok(())
        },
    ),
    valued(
        Clients,
        "etcd-version",
        "NUMBER",
        |c| if c.report_v3 { "3" } else { "2" }.into(),
        "quorate",
        "The etcd version that /version reports: 2, or 3 for kubeadm. With 3, set etcd_api in Vault, or it may \
         switch APIs and find no data",
        |d, v| {
            d.config.report_v3 = match v {
                "2" => false,
                "3" => true,
                _ => return Err("it must be 2 or 3".to_owned()),
            };
            Ok(())
        },
    ),
    valued(
        Clients,
        "auth-token",
        "KIND",
        |_| "simple".into(),
        "3.4",
        "Type of v3 auth tokens: simple, or JWT, such as jwt,sign-method=RS256,priv-key=FILE,ttl=5m",
        |d, v| {
            match v.split_once(',').unwrap_or((v, "")) {
                ("jwt", options) => d.config.jwt_options = Some(options.to_owned()),
                ("simple", _) => {}
                _ => return Err("it must be simple or jwt".to_owned()),
            }
            Ok(())
        },
    ),
    valued(
        Clients,
        "auth-token-ttl",
        "SECONDS",
        |c| c.auth_token_ttl.as_secs().to_string(),
        "3.4",
        "How long a v3 auth token is valid after its last use",
        |d, v| {
            if let Some(seconds) = positive(v)? {
                d.config.auth_token_ttl = Duration::from_secs(seconds.into());
            }
            Ok(())
        },
    ),
    valued(
        Clients,
        "max-concurrent-streams",
        "NUMBER",
        |c| c.max_streams.to_string(),
        "3.4",
        "Maximum number of concurrent streams per HTTP/2 connection. 0 means 4096 per GiB of memory, at least 10000",
        |d, v| {
            d.config.max_streams = positive(v)?.unwrap_or(d.config.max_streams);
            Ok(())
        },
    ),
    valued(
        Clients,
        "max-txn-ops",
        "NUMBER",
        |c| c.max_txn_ops.to_string(),
        "3.4",
        "Maximum number of operations in a branch of a v3 transaction",
        |d, v| {
            if let Some(count) = positive(v)? {
                d.config.max_txn_ops = count as usize;
            }
            Ok(())
        },
    ),
    valued(
        Clients,
        "watch-progress-notify-interval",
        "DURATION",
        |c| format!("{:?}", c.watch_progress_interval),
        "3.6",
        "How often an idle v3 watch gets a progress notification, if it asks for them",
        progress_interval,
    ),
    valued(
        Clients,
        "grpc-keepalive-interval",
        "DURATION",
        |c| format!("{:?}", c.grpc_keepalive_interval),
        "3.4",
        "Interval between pings to HTTP/2 clients; 0 disables pings",
        |d, v| {
            d.config.grpc_keepalive_interval = duration(v)?;
            Ok(())
        },
    ),
    valued(
        Clients,
        "grpc-keepalive-timeout",
        "DURATION",
        |c| format!("{:?}", c.grpc_keepalive_timeout),
        "3.4",
        "Close a connection that is silent for this long after a ping; 0 disables pings",
        |d, v| {
            d.config.grpc_keepalive_timeout = duration(v)?;
            Ok(())
        },
    ),
    text(
        Clients,
        "warning-unary-request-duration",
        "DURATION",
        "1s, and 300ms for v3 calls in the etcd 3 edition",
        "3.6",
        "Requests that take longer are logged as slow",
        slow_request,
    ),
];

pub(super) fn slow_request(draft: &mut Draft, text: &str) -> Result<(), String> {
    draft.config.slow_request = positive_duration(text)?;
    Ok(())
}

pub(super) fn progress_interval(draft: &mut Draft, text: &str) -> Result<(), String> {
    if let Some(interval) = positive_duration(text)? {
        draft.config.watch_progress_interval = interval;
    }
    Ok(())
}

/// Parses a duration, of which 0 means the default.
pub(super) fn positive_duration(text: &str) -> Result<Option<Duration>, String> {
    Ok(Some(duration(text)?).filter(|time| !time.is_zero()))
}

/// Parses a number, of which 0 means the default. etcd accepts 64 bits, which users set for "no limit".
pub(super) fn positive(text: &str) -> Result<Option<u32>, String> {
    Ok(Some(number::<u64>(text)?.try_into().unwrap_or(u32::MAX)).filter(|number| *number > 0))
}
