//! The dates at which certificates and revocation lists expire.

#[cfg(feature = "certificates")]
use openssl::asn1::{Asn1Time, Asn1TimeRef};
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// When a certificate or a revocation list expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// Its file.
    pub path: PathBuf,
    /// The end of its validity, since 1970.
    pub at: Duration,
    /// How long it is valid in total.
    pub period: Duration,
}

impl Expiry {
    /// How long the file is still valid. Zero if it has expired.
    #[must_use]
    pub fn left(&self) -> Duration {
        self.at.saturating_sub(now())
    }
}

/// The time since 1970.
pub(super) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Converts a date to the time since 1970. Zero for earlier and invalid dates.
#[cfg(feature = "certificates")]
pub(super) fn since_epoch(date: &Asn1TimeRef) -> Duration {
    let since = Asn1Time::from_unix(0).and_then(|epoch| epoch.diff(date));
    let seconds = since.map_or(0, |since| i64::from(since.days) * 24 * 3600 + i64::from(since.secs));
    Duration::from_secs(seconds.try_into().unwrap_or(0))
}
