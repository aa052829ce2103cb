//! Looks up SRV records, which name the hosts and ports of a service ([RFC 2782]).
//!
//! `hickory-resolver` asks one name server for one name. This module chooses the servers and the names,
//! because hickory's own choice differs from that of etcd and the C library: it does not ask the next
//! server after a refusal or an empty answer, and its search reports only the result for the last name.
//!
//! [RFC 2782]: https://www.rfc-editor.org/rfc/rfc2782

mod name_server;
#[cfg(test)]
mod tests;

use hickory_resolver::proto::rr::Name;
use hickory_resolver::proto::rr::rdata::SRV;
use name_server::{Answer, NameServer};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

const PORT: u16 = 53;

/// The limits of resolv.conf(5).
const SERVERS_MAX: usize = 3;
const TIMEOUT_SECONDS_MAX: u32 = 30;
const ATTEMPTS_MAX: u32 = 5;

/// Why a service was not found.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DnsError {
    /// The name is too long, or has an empty part.
    #[error("{0:?} is not a valid name in the DNS")]
    Name(String),
    /// The domain does not have the service.
    #[error("neither {plain} nor {encrypted} has SRV records")]
    NoRecords {
        /// The name for http.
        plain: String,
        /// The name for https.
        encrypted: String,
    },
    /// No name server gave a usable answer. The text is about the last one.
    #[error("no name server answers for {name}: {reason}")]
    NoAnswer {
        /// The name.
        name: String,
        /// The address of the last server, and its problem.
        reason: String,
    },
}

/// The servers of a service.
#[derive(Debug)]
pub(crate) struct Found {
    /// The URLs in lower case, in the order in which a client should try them. Not empty.
    pub(crate) urls: Vec<String>,
    /// Why the records of one of the two schemes are unknown.
    pub(crate) failure: Option<DnsError>,
}

/// Finds a service of etcd in a domain: `<service>-ssl<suffix>` with https, and `<service><suffix>` with http.
///
/// # Errors
/// Neither name leads to a server.
pub(crate) async fn find_urls(service: &str, suffix: &str, domain: &str) -> Result<Found, DnsError> {
    let text = tokio::fs::read("/etc/resolv.conf").await.unwrap_or_default();
    Resolver::configure(&text).await.find_urls(service, suffix, domain).await
}

/// The settings of resolv.conf(5).
struct Resolver {
    servers: Vec<SocketAddr>,
    search: Vec<String>,
    ndots: usize,
    timeout: Duration,
    attempts: u32,
}

impl Resolver {
    async fn configure(text: &[u8]) -> Self {
        // The C library also skips lines that it does not understand.
        let (config, _) = resolv_conf::Config::parse_with_errors(text);
        let mut servers = Vec::new();
        for address in config.nameservers.iter().take(SERVERS_MAX) {
            // This sends no query. It finds the interface of an address such as fe80::1%eth0.
            servers.extend(tokio::net::lookup_host((address.to_string(), PORT)).await.into_iter().flatten());
        }
        if servers.is_empty() {
            servers.push((Ipv4Addr::LOCALHOST, PORT).into());
        }
        let mut search: Vec<String> = config.get_last_search_or_domain().cloned().collect();
        if search.is_empty() {
            search.extend(config.get_system_domain());
        }
        Self {
            servers,
            search,
            ndots: config.ndots as usize,
            timeout: Duration::from_secs(config.timeout.clamp(1, TIMEOUT_SECONDS_MAX).into()),
            attempts: config.attempts.clamp(1, ATTEMPTS_MAX),
        }
    }

    async fn find_urls(&self, service: &str, suffix: &str, domain: &str) -> Result<Found, DnsError> {
        let encrypted = format!("_{service}-ssl{suffix}._tcp.{domain}");
        let plain = format!("_{service}{suffix}._tcp.{domain}");
        let (https, http) = tokio::join!(self.lookup(&encrypted), self.lookup(&plain));
        let mut found = Found { urls: Vec::new(), failure: None };
        for (scheme, records) in [("https", https), ("http", http)] {
            match records {
                Ok(records) => found.urls.extend(urls(scheme, &records, rand::random)),
                Err(error) => found.failure = Some(error),
            }
        }
        if found.urls.is_empty() {
            return Err(found.failure.unwrap_or(DnsError::NoRecords { plain, encrypted }));
        }
        Ok(found)
    }

    /// Returns the records of the first of the [candidates](Self::candidates) that has any.
    async fn lookup(&self, name: &str) -> Result<Vec<SRV>, DnsError> {
        let mut outcome = Ok(Vec::new());
        for candidate in self.candidates(name)? {
            match self.ask_all(&candidate).await {
                Ok(records) if records.is_empty() => {}
                Ok(records) => return Ok(records),
                Err(reason) => {
                    outcome = outcome.and(Err(DnsError::NoAnswer { name: host(&candidate), reason }));
                }
            }
        }
        outcome
    }

    /// Returns the absolute names that a name can stand for, in the order of the search.
    fn candidates(&self, name: &str) -> Result<Vec<Name>, DnsError> {
        let absolute = |text: &str| Name::from_ascii(text).and_then(|name| name.append_domain(&Name::root()));
        let own = absolute(name).map_err(|_| DnsError::Name(name.to_owned()))?;
        if name.ends_with('.') {
            return Ok(vec![own]);
        }
        let mut names: Vec<Name> =
            self.search.iter().filter_map(|domain| absolute(&format!("{name}.{domain}")).ok()).collect();
        names.insert(if name.matches('.').count() >= self.ndots { 0 } else { names.len() }, own);
        Ok(names)
    }

    /// Asks one server after the other. The error describes the last failure.
    async fn ask_all(&self, name: &Name) -> Result<Vec<SRV>, String> {
        let mut outcome = Ok(Vec::new());
        for _ in 0..self.attempts {
            for &address in &self.servers {
                match Box::pin(NameServer::new(address).ask(name, self.timeout)).await {
                    Ok(Answer::Records(records)) => return Ok(records),
                    Ok(Answer::Unknown) => {}
                    Err(error) => outcome = Err(format!("{address}: {error}")),
                }
            }
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }
}

/// Returns the URLs of records, by priority. Within a priority, the chance to come first is proportional to
/// the weight. `random` returns numbers between 0 and 1.
fn urls(scheme: &str, records: &[SRV], mut random: impl FnMut() -> f64) -> Vec<String> {
    // The target "." means that the domain does not offer the service.
    let offered = records.iter().filter(|record| !record.target.is_root());
    let mut drawn: Vec<_> =
        offered.map(|record| (record, -random().ln() / f64::from(record.weight))).collect();
    drawn.sort_by(|(a, a_lot), (b, b_lot)| a.priority.cmp(&b.priority).then(a_lot.total_cmp(b_lot)));
    drawn.iter().map(|(record, _)| format!("{scheme}://{}:{}", host(&record.target), record.port)).collect()
}

/// Name servers may change the case of a name, and the members derive their IDs from the URLs.
fn host(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}
