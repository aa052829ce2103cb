//! The underlying HTTP clients: one for http, one for https.

use crate::net::http;
use crate::tls::ClientTls;
use std::time::Duration;

/// Interval of TCP keepalive probes. An idle watch detects a dead server after about two intervals.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A machine that is down does not refuse a connection. Less than the default timeouts, so that there is
/// time to try another one, and enough for a second attempt if a packet is lost.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Settings for all connections to a cluster.
pub(crate) fn http_builder(connect_timeout: Duration) -> reqwest::ClientBuilder {
    http::builder(connect_timeout)
        .redirect(reqwest::redirect::Policy::none())
        .http1_only()
        .tcp_keepalive(KEEPALIVE)
        .tcp_keepalive_interval(KEEPALIVE)
}

/// Returns a client for http.
pub(super) fn plain_client() -> Result<reqwest::Client, String> {
    http_builder(CONNECT_TIMEOUT)
        .tls_backend_preconfigured(crate::tls::unused_config())
        .build()
        .map_err(|error| error.to_string())
}

/// Returns a client for https, whose requests may take `timeout`.
///
/// Connecting includes the TLS handshake, which is slow if either host is busy. So it may take a quarter
/// of a long timeout, which leaves time for other endpoints.
pub(super) fn tls_client(tls: &ClientTls, timeout: Option<Duration>) -> Result<reqwest::Client, String> {
    http_builder(CONNECT_TIMEOUT.max(timeout.unwrap_or_default() / 4))
        .tls_backend_preconfigured(tls.config()?)
        .build()
        .map_err(|error| error.to_string())
}
