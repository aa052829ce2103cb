//! The certificate of the other side of a connection.

use super::config::Settings;
use super::credentials::Credentials;
use super::expiry::{now, since_epoch};
use super::names::{Hosts, common_name};
use super::side::Side;
use openssl::x509::X509;
use rustls::pki_types::CertificateDer;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The longest time between two looks at the clock, which may be adjusted at any time.
const CLOCK_INTERVAL: Duration = Duration::from_secs(600);

/// When a certificate is surely refused. Its dates have whole seconds.
const AFTER_EXPIRY: Duration = Duration::from_secs(2);

const LAST_HOUR: Duration = Duration::from_secs(3600);

/// The certificate of the other side of a connection. It was verified during the handshake.
#[derive(Clone)]
pub struct RemoteCertificate {
    content: Arc<Content>,
    side: Side,
    credentials: watch::Receiver<Arc<Credentials>>,
}

/// What a connection keeps of a chain. The parsed certificates would need much more memory.
struct Content {
    /// The certificate, followed by those of intermediate authorities. Never empty.
    chain: Vec<CertificateDer<'static>>,
    /// The last valid second of each of them.
    expiries: Vec<Duration>,
    common_name: Option<String>,
    hosts: Hosts,
    /// See [`Settings::skips_caller_hosts`].
    skips_caller_hosts: bool,
}

impl RemoteCertificate {
    /// Returns `None` if the other side has no certificate. The last value that `credentials` has
    /// returned must be that of the handshake.
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        side: Side,
        settings: &Settings,
        credentials: watch::Receiver<Arc<Credentials>>,
    ) -> Option<Self> {
        let parsed: Vec<X509> = chain.iter().map(|der| X509::from_der(der).ok()).collect::<Option<_>>()?;
        let certificate = parsed.first()?;
        let content = Content {
            chain: chain.to_vec(),
            expiries: parsed.iter().map(|link| since_epoch(link.not_after())).collect(),
            common_name: common_name(certificate),
            hosts: Hosts::of(certificate),
            skips_caller_hosts: settings.skips_caller_hosts,
        };
        Some(Self { content: Arc::new(content), side, credentials })
    }

    /// Returns whether the certificate is for one of these hosts: DNS names, or IP addresses without
    /// brackets.
    pub fn covers<'a>(&self, hosts: impl IntoIterator<Item = &'a str>) -> bool {
        hosts.into_iter().any(|host| self.content.hosts.contains(host))
    }

    /// Returns whether a member at one of these hosts may call with this certificate. As in etcd, a
    /// certificate without hosts fits every member.
    pub fn fits_caller<'a>(&self, hosts: impl IntoIterator<Item = &'a str>) -> bool {
        self.content.skips_caller_hosts || self.content.hosts.is_empty() || self.covers(hosts)
    }

    /// The common name. `None` if the certificate has several, because programs differ in which one they
    /// use.
    pub fn common_name(&self) -> Option<String> {
        self.content.common_name.clone()
    }

    /// Waits until the certificate is no longer valid: it has expired, was revoked, or its authority
    /// is not trusted any more. Returns the reason. See [`end_of_use`] for the exact time.
    pub(super) async fn invalid(mut self) -> String {
        let end = end_of_use(self.content.expiries[0], now(), rand::random());
        let mut intermediates: Vec<Duration> =
            self.content.expiries[1..].iter().map(|last| *last + AFTER_EXPIRY).collect();
        loop {
            let now = now();
            if now >= end {
                return "the certificate of the other side has expired or is about to expire".to_owned();
            }
            if intermediates.iter().any(|expiry| *expiry <= now) {
                intermediates.retain(|expiry| *expiry > now);
                // The chain may contain certificates that nobody needs, such as an old authority.
                let credentials = Arc::clone(&self.credentials.borrow());
                if let Err(error) = credentials.verify(&self.content.chain, &self.side) {
                    return error;
                }
            }
            let next = intermediates.iter().copied().fold(end, Duration::min);
            tokio::select! {
                () = tokio::time::sleep(next.saturating_sub(now).min(CLOCK_INTERVAL)) => {}
                changed = self.credentials.changed() => {
                    if changed.is_err() {
                        return std::future::pending().await; // the member is shutting down
                    }
                    let credentials = Arc::clone(&self.credentials.borrow_and_update());
                    if let Err(error) = credentials.verify(&self.content.chain, &self.side) {
                        return error;
                    }
                }
            }
        }
    }
}

/// Returns when a connection must end whose certificate expires at `expiry`. `random` is between 0 and 1.
///
/// The certificates of a cluster often expire in the same second. So that not all connections break
/// at once, each ends at some time in the last hour. The next one uses the renewed certificate.
fn end_of_use(expiry: Duration, now: Duration, random: f64) -> Duration {
    let is_renewable = expiry.saturating_sub(now) > 2 * LAST_HOUR;
    if is_renewable { expiry.saturating_sub(LAST_HOUR.mul_f64(random)) } else { expiry }
}

impl fmt::Debug for RemoteCertificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("RemoteCertificate").field("side", &self.side).finish_non_exhaustive()
    }
}

#[cfg(test)]
#[test]
fn connections_end_at_different_times_before_the_certificate_expires() {
    let hours = |count: u64| Duration::from_secs(count * 3600);
    assert_eq!(end_of_use(hours(100), hours(1), 0.0), hours(100));
    assert_eq!(end_of_use(hours(100), hours(1), 1.0), hours(99));
    assert_eq!(end_of_use(hours(100), hours(99), 1.0), hours(100), "the certificate was not renewed");
}
