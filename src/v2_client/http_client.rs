//! The underlying HTTP clients: one for http, one for https.

use std::time::Duration;

/// Interval of TCP keepalive probes. An idle watch detects a dead server after about two intervals.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A machine that is down does not refuse a connection. Less than the default timeouts, so that there is
/// time to try another one, and enough for a second attempt if a packet is lost.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Certificates for https, as PEM.
#[derive(Clone, Debug, Default)]
pub(super) struct TlsFiles {
    /// The trusted authorities; `None` for those of the system.
    pub(super) ca: Option<Vec<u8>>,
    /// The client's certificate, followed by its key.
    pub(super) identity: Option<Vec<u8>>,
    /// The name that the certificate of a server must have, instead of its host.
    pub(super) server_name: Option<String>,
}

/// Settings for all connections to a cluster.
pub(crate) fn configure(builder: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
    builder
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_keepalive(KEEPALIVE)
        .tcp_keepalive_interval(KEEPALIVE)
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
}

/// Returns a client for http.
pub(crate) fn plain_client() -> Result<reqwest::Client, String> {
    configure(reqwest::Client::builder())
        .tls_backend_preconfigured(crate::tls::unused_config())
        .build()
        .map_err(|error| error.to_string())
}

/// Returns a client for https.
pub(super) fn tls_client(files: &TlsFiles) -> Result<reqwest::Client, String> {
    let TlsFiles { ca, identity, server_name } = files;
    let tls = crate::tls::client_config(ca.as_deref(), identity.as_deref(), server_name.as_deref())?;
    configure(reqwest::Client::builder())
        .tls_backend_preconfigured(tls)
        .build()
        .map_err(|error| error.to_string())
}
