//! Asks the peer ports of other members, before this one has its transport.

use crate::net::{body, http};
use crate::server::config::HttpUrl;
use crate::server::tls::TlsPorts;
use crate::text::error_chain;
use crate::tls::{self, TlsPort};
use arc_swap::ArcSwapOption;
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An HTTP client for peer ports.
pub(crate) struct PeerClient {
    tls: TlsPorts,
    /// The last client for TCP, and its TLS. A forwarder may run for years, so it must notice new certificates.
    tcp: ArcSwapOption<(Option<Arc<ClientConfig>>, reqwest::Client)>,
}

impl PeerClient {
    pub(crate) fn new(tls: &TlsPorts) -> Self {
        Self { tls: tls.clone(), tcp: ArcSwapOption::empty() }
    }

    /// Requests a path from the member with this peer URL.
    pub(crate) async fn get(&self, peer: &str, path: &str) -> reqwest::Result<reqwest::Response> {
        let (client, base) = self.for_peer(peer, None)?;
        client.get(format!("{base}{path}")).send().await
    }

    /// Returns the client and the beginning of the URLs for a member. `address` is the one to use of several
    /// that its host name has.
    pub(crate) fn for_peer(
        &self,
        peer: &str,
        address: Option<SocketAddr>,
    ) -> reqwest::Result<(reqwest::Client, String)> {
        let (socket, url) = HttpUrl::socket_of(peer).unzip();
        let base = url.map_or_else(|| peer.trim_end_matches('/').to_owned(), String::from);
        let (port, base) = match (base.strip_prefix("http:"), &self.tls.secret_for_calls) {
            (Some(rest), Some(secret)) => (Some(secret), format!("https:{rest}")),
            _ => (self.tls.members.as_ref(), base),
        };
        let tls = port.map(|port| TlsPort::client_config(port));
        let builder = || {
            let builder = http::builder(REQUEST_TIMEOUT).timeout(REQUEST_TIMEOUT);
            // Other hosts choose the URLs, and may spell the scheme differently.
            let builder = builder.https_only(self.tls.secret_for_calls.is_some());
            builder.tls_backend_preconfigured(tls.as_deref().cloned().unwrap_or_else(tls::unused_config))
        };

        // A client of reqwest is bound to one socket, and to one address of a name.
        let client = if let Some(socket) = socket {
            builder().unix_socket(socket).build()?
        } else if let Some((address, url)) = address.zip(peer.parse::<HttpUrl>().ok()) {
            builder().resolve(url.host(), address).build()?
        } else if let Some(known) = self
            .tcp
            .load_full()
            .filter(|known| known.0.as_ref().map(Arc::as_ptr) == tls.as_ref().map(Arc::as_ptr))
        {
            known.1.clone()
        } else {
            let client = builder().build()?;
            self.tcp.store(Some(Arc::new((tls, client.clone()))));
            client
        };
        Ok((client, base))
    }

    /// Says why a request has failed.
    pub(crate) fn describe(&self, error: reqwest::Error) -> String {
        let of_secret = tls::explain_secret(&error).filter(|_| self.tls.secret_for_calls.is_some());
        of_secret.map_or_else(|| error_chain(&error.without_url()), str::to_owned)
    }
}

pub(crate) async fn read_json<T: DeserializeOwned>(response: reqwest::Response) -> Result<T, String> {
    serde_json::from_slice(&read_body(response).await?).map_err(|error| error.to_string())
}

/// The timeout of the request also limits this.
pub(crate) async fn read_body(mut response: reqwest::Response) -> Result<Vec<u8>, String> {
    let body = body::read(&mut response, RESPONSE_BYTES_MAX, Duration::MAX).await;
    body.map(Vec::from).map_err(|error| error.to_string())
}
