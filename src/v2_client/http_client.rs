//! The underlying HTTP clients: one for http, one for https.

use crate::net::resolver::Resolver;
use crate::tls::ClientTls;
use std::time::Duration;

/// Interval of TCP keepalive probes. An idle watch detects a dead server after about two intervals.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A machine that is down does not refuse a connection. Less than the default timeouts, so that there is
/// time to try another one, and enough for a second attempt if a packet is lost.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Ends before [`CONNECT_TIMEOUT`], so that the error names the look-up.
const LOOK_UP_TIMEOUT: Duration = Duration::from_millis(1400);

/// Settings for all connections to a cluster.
pub(crate) fn configure(builder: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
    builder
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .dns_resolver(Resolver(LOOK_UP_TIMEOUT))
        .tcp_keepalive(KEEPALIVE)
        .tcp_keepalive_interval(KEEPALIVE)
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
}

/// Returns a client for http.
pub(super) fn plain_client() -> Result<reqwest::Client, String> {
    configure(reqwest::Client::builder())
        .tls_backend_preconfigured(crate::tls::unused_config())
        .build()
        .map_err(|error| error.to_string())
}

/// Returns a client for https, whose requests may take `timeout`.
///
/// Connecting includes the TLS handshake, which is slow if either host is busy. So it may take a quarter
/// of a long timeout, which leaves time for other endpoints.
pub(super) fn tls_client(tls: &ClientTls, timeout: Option<Duration>) -> Result<reqwest::Client, String> {
    configure(reqwest::Client::builder())
        .connect_timeout(CONNECT_TIMEOUT.max(timeout.unwrap_or_default() / 4))
        .tls_backend_preconfigured(tls.config()?)
        .build()
        .map_err(|error| error.to_string())
}
