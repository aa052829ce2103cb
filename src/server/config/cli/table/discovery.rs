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
            if let Some(time) = positive_duration(d, "discovery-dial-timeout", v) {
                d.config.discovery_v3.dial_timeout = time;
            }
            Ok(())
        }),
    ),
    accepted(
        "discovery-request-timeout",
        "DURATION",
        "3.6",
        "Timeout of one request there. The default is 5s",
        Effect::Text(|d, v| {
            if let Some(time) = positive_duration(d, "discovery-request-timeout", v) {
                d.config.discovery_v3.request_timeout = time;
            }
            Ok(())
        }),
    ),
    accepted(
        "discovery-insecure-transport",
        "",
        "3.6",
        "With false, -discovery-endpoints without a scheme use TLS",
        Effect::Switch(|d, on| {
            d.config.discovery_v3.insecure_transport = on;
            Ok(())
        }),
    ),
    accepted(
        "discovery-insecure-skip-tls-verify",
        "",
        "3.6",
        "Accept every certificate of -discovery-endpoints",
        Effect::Switch(|d, on| {
            d.config.discovery_v3.skips_verification = on;
            Ok(())
        }),
    ),
    accepted(
        "discovery-cert",
        "FILE",
        "3.6",
        "The certificate of this member for -discovery-endpoints",
        Effect::Text(|d, v| {
            d.config.discovery_v3.cert = Some(path(v));
            Ok(())
        }),
    ),
    accepted(
        "discovery-key",
        "FILE",
        "3.6",
        "The key of this certificate",
        Effect::Text(|d, v| {
            d.config.discovery_v3.key = Some(path(v));
            Ok(())
        }),
    ),
    accepted(
        "discovery-cacert",
        "FILE",
        "3.6",
        "The authorities of -discovery-endpoints. The default is those of the system",
        Effect::Text(|d, v| {
            d.config.discovery_v3.cacert = Some(path(v));
            Ok(())
        }),
    ),
    accepted(
        "discovery-user",
        "NAME[:PASSWORD]",
        "3.6",
        "The user at -discovery-endpoints",
        Effect::Text(|d, v| {
            v.clone_into(&mut d.config.discovery_v3.user);
            Ok(())
        }),
    ),
    accepted(
        "discovery-password",
        "PASSWORD",
        "3.6",
        "The password of this user",
        Effect::Text(|d, v| {
            v.clone_into(&mut d.config.discovery_v3.password);
            Ok(())
        }),
    ),
];
