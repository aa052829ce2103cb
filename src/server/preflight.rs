//! Checks a configuration against the machine, and changes nothing there. The start of a member and
//! `quorate config` share these checks, so they warn and fail alike.

use super::config::{Config, ConfigError, HttpUrl};
use super::error::StartError;
#[cfg(feature = "server")]
use super::start::listen::Chosen;
use super::start::saved_data;
use super::start::way::Way;
use super::tls;
use crate::frontend::Jwt;
use crate::storage;
use crate::text::quoted;
use crate::text::setting::Setting;
use std::collections::BTreeSet;
use std::fs::Metadata;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Checks the settings, the TLS files and the data directory, and adds to `warnings`. With
/// `-strict-config`, the warnings become the error.
pub(super) fn check(config: &mut Config, warnings: &mut Vec<String>) -> Result<(), StartError> {
    match &config.peer_address_source {
        Some(Ok(source)) => {
            tracing::info!(
                urls = config.own_peer_urls().join(","),
                "-peer-addr auto: the address is from {source}"
            );
        }
        Some(Err(reason)) => {
            return Err(
                ConfigError(format!("{} finds no address: {reason}", config.name_of_auto_address())).into()
            );
        }
        None => {}
    }
    config.validate()?;
    warnings.extend(tls::inspect(config)?);
    warnings.extend(config.secret_file.as_deref().and_then(inspect_secret_file));
    let takes_over = saved_data::etcd_log_to_take_over(config).is_some();
    let is_new = !takes_over && !storage::has_member(&config.data_dir());
    if is_new {
        use_listed_urls(config);
        let joins = config.joins_listed_members() || Way::without_data(config) == Way::Join;
        saved_data::check(config, joins)?;
    }
    let inspect = if takes_over { storage::inspect_beside_etcd } else { storage::inspect };
    warnings.extend(inspect(&config.data_dir(), config.wal_dir.as_deref(), config.audience)?);
    if is_new && saved_data::backup_to_restore(config).is_none() {
        config.bootstrap().inspect_err(|error| warnings.retain(|warning| *warning != error.0))?;
        if config.force_new_cluster {
            warnings.push(format!(
                "{} has nothing to recover, because {} has no data: check {}, or remove the {}",
                config.name_of(Setting::ForceNewCluster),
                config.data_dir().display(),
                config.name_of(Setting::DataDir),
                config.audience.choose("flag", "setting")
            ));
        }
    }
    load_jwt(config)?;
    // Both ports may use the same file.
    let mut seen = BTreeSet::new();
    warnings.retain(|warning| seen.insert(warning.clone()));
    if config.strict_config && !warnings.is_empty() {
        let all = std::mem::take(warnings).join(" | ");
        let strict = config.name_of(Setting::StrictConfig);
        return Err(ConfigError(format!("{strict} allows no warnings: {all}")).into());
    }
    Ok(())
}

/// Reads the keys of `-auth-token jwt`.
pub(super) fn load_jwt(config: &Config) -> Result<Option<Jwt>, ConfigError> {
    let jwt = config.jwt_options.as_deref().map(Jwt::load).transpose();
    jwt.map_err(|error| ConfigError(format!("cannot use -auth-token jwt: {error}")))
}

/// Warns if all users of the machine can read or replace the secret. A pipe has no such users.
fn inspect_secret_file(path: &Path) -> Option<String> {
    const OTHERS_READ: u32 = 0o004;
    const OTHERS_WRITE: u32 = 0o002;
    let mode = path.metadata().ok().filter(Metadata::is_file)?.permissions().mode();
    let right = match (mode & OTHERS_READ != 0, mode & OTHERS_WRITE != 0) {
        (false, false) => return None,
        (true, false) => "read",
        (false, true) => "replace",
        (true, true) => "read and replace",
    };
    Some(format!("all users can {right} the cluster secret: run chmod o-rw {}", quoted(path)))
}

/// Fails if the program would not start with this configuration, and adds to `warnings`. The member
/// may be running, so its ports and its data directory may be in use.
#[cfg(feature = "server")]
pub fn dry_run(mut config: Config, warnings: &mut Vec<String>) -> Result<(), StartError> {
    crate::logging::check_outputs(&config.log_outputs).map_err(ConfigError)?;
    check(&mut config, warnings)?;
    let mut taken: Vec<SocketAddr> = Vec::new();
    for (urls, chosen, what) in [
        (&config.client_sockets(), Chosen::for_clients(&config), "clients"),
        (&config.listen_peer_urls, Chosen::for_peers(&config), "peers"),
        (&config.listen_metrics_urls, Chosen::Directly, "metrics"),
    ] {
        for url in urls.iter().filter(|url| !url.is_socket()) {
            let (address, is_derived) = (url.listen_address(), chosen != Chosen::Directly);
            let failed = |source| StartError::Listen { address: address.clone(), what, source };
            let addresses = match url.addresses() {
                Err(error) if is_derived => {
                    warnings
                        .push(format!("cannot look up {}, so the member would wait: {error}", url.host()));
                    continue;
                }
                addresses => addresses.map_err(failed)?,
            };
            warnings.extend(chosen.warning(url, &addresses));
            let bound = match try_to_bind(&addresses) {
                Err(error) if is_derived && error.kind() == std::io::ErrorKind::AddrNotAvailable => continue,
                // A host name may have the address 127.0.0.1.
                Ok(bound) if is_derived && what == "clients" && taken.contains(&bound) => continue,
                bound => bound.map_err(failed)?,
            };
            let includes = |one: &SocketAddr, other: &SocketAddr| {
                let is_all = one.ip().is_unspecified() && (one.is_ipv6() || other.is_ipv4());
                one.port() == other.port() && (is_all || one.ip() == other.ip())
            };
            if url.port() != 0 && taken.iter().any(|other| includes(other, &bound) || includes(&bound, other))
            {
                return Err(
                    ConfigError(format!("cannot listen on {address} twice: choose another port")).into()
                );
            }
            taken.push(bound);
        }
    }
    Ok(())
}

/// Returns the first address of a host on which this user could listen, if its port was free. The socket
/// does not listen, so it does not disturb a member that starts at the same time.
#[cfg(feature = "server")]
fn try_to_bind(addresses: &[SocketAddr]) -> std::io::Result<SocketAddr> {
    use std::io::ErrorKind::{AddrInUse, AddrNotAvailable};
    let mut failure = AddrNotAvailable.into();
    for &address in addresses {
        match crate::net::tcp::bind(address) {
            Err(error) if error.kind() != AddrInUse => failure = error,
            _ => return Ok(address),
        }
    }
    Err(failure)
}

/// As in etcd, `-initial-cluster` may name the addresses of this member differently, for example
/// with a host name. The member then uses these names, because all members derive its ID from them.
pub(crate) fn use_listed_urls(config: &mut Config) {
    let Some(own) = config.initial_cluster.iter().find(|member| member.name == config.name) else { return };
    let (listed, advertised) = (&own.peer_urls, &config.initial_advertise_peer_urls);
    let covers = |all: &[HttpUrl], urls: &[HttpUrl]| {
        urls.iter().all(|url| all.iter().any(|other| is_same(url, other)))
    };
    if listed.iter().any(|url| !advertised.contains(url))
        && covers(listed, advertised)
        && covers(advertised, listed)
    {
        config.initial_advertise_peer_urls.clone_from(listed);
    }
}

fn is_same(one: &HttpUrl, other: &HttpUrl) -> bool {
    let addresses =
        |url: &HttpUrl| -> BTreeSet<SocketAddr> { url.addresses().into_iter().flatten().collect() };
    let are_ports = !one.is_socket() && !other.is_socket();
    one == other
        || are_ports && one.is_https() == other.is_https() && !addresses(one).is_disjoint(&addresses(other))
}
