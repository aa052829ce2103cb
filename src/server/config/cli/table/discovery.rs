//! How a member calls a discovery service with the v3 API. The help text only names these flags.

use super::clients::positive_duration;
use super::etcd::accepted;
use super::flag::{Effect, Flag};
use crate::server::config::cli::draft::path;

pub(super) static DISCOVERY_FLAGS: &[Flag] = &[
    accepted(
        "discovery-dial-timeout",
        "DURATION",
        "3.6",
        "Timeout for connecting to one of -discovery-endpoints. The default is 2s",
        Effect::Text(|d, v| {
            if let Some(time) = positive_duration(v)? {
                d.config.discovery_v3.dial_timeout = time;
            }
            Ok(())
        }),
    ),
    accepted(
        "discovery-request-timeout",
        "DURATION",
        "3.6",
        "Timeout for each request to -discovery-endpoints. The default is 5s",
        Effect::Text(|d, v| {
            if let Some(time) = positive_duration(v)? {
                d.config.discovery_v3.request_timeout = time;
            }
            Ok(())
        }),
    ),
    accepted(
        "discovery-insecure-transport",
        "",
        "3.6",
        "If false, -discovery-endpoints without a scheme use TLS",
        Effect::Switch(|d, on| {
            d.config.discovery_v3.insecure_transport = on;
            Ok(())
        }),
    ),
    accepted(
        "discovery-insecure-skip-tls-verify",
        "",
        "3.6",
        "Skip certificate verification for -discovery-endpoints",
        Effect::Switch(|d, on| {
            d.config.discovery_v3.skips_verification = on;
            Ok(())
        }),
    ),
    accepted(
        "discovery-cert",
        "FILE",
        "3.6",
        "Client certificate for -discovery-endpoints",
        Effect::Text(|d, v| {
            d.config.discovery_v3.cert = Some(path(v));
            Ok(())
        }),
    ),
    accepted(
        "discovery-key",
        "FILE",
        "3.6",
        "Private key for -discovery-cert",
        Effect::Text(|d, v| {
            d.config.discovery_v3.key = Some(path(v));
            Ok(())
        }),
    ),
    accepted(
        "discovery-cacert",
        "FILE",
        "3.6",
        "CA bundle for -discovery-endpoints. The default is the system's CAs",
        Effect::Text(|d, v| {
            d.config.discovery_v3.cacert = Some(path(v));
            Ok(())
        }),
    ),
    accepted(
        "discovery-user",
        "NAME[:PASSWORD]",
        "3.6",
        "User name for -discovery-endpoints",
        Effect::Text(|d, v| {
            v.clone_into(&mut d.config.discovery_v3.user);
            Ok(())
        }),
    ),
    accepted(
        "discovery-password",
        "PASSWORD",
        "3.6",
        "Password for -discovery-user",
        Effect::Text(|d, v| {
            v.clone_into(&mut d.config.discovery_v3.password);
            Ok(())
        }),
    ),
];
