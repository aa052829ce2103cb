//! Asks the peer ports of other members, before this one has its transport.

use crate::server::StartError;
use crate::server::config::HttpUrl;
use crate::tls::{self, TlsPort};
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An HTTP client for peer ports.
pub(crate) struct PeerClient {
    tls: Option<Arc<ClientConfig>>,
    tcp: reqwest::Client,
}

impl PeerClient {
    pub(crate) fn new(port: Option<&TlsPort>) -> Result<Self, StartError> {
        let tls = port.map(TlsPort::client_config);
        let tcp =
            Self::builder(tls.as_deref()).build().map_err(|error| StartError::NoAnswer(error.to_string()))?;
        Ok(Self { tls, tcp })
    }

    fn builder(tls: Option<&ClientConfig>) -> reqwest::ClientBuilder {
        let builder = reqwest::Client::builder().timeout(REQUEST_TIMEOUT).no_proxy();
        builder.tls_backend_preconfigured(tls.cloned().unwrap_or_else(tls::unused_config))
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
        // A client of reqwest is bound to one socket, and to one address of a name.
        let builder = || Self::builder(self.tls.as_deref());
        if let Some((socket, url)) = HttpUrl::socket_of(peer) {
            return Ok((builder().unix_socket(socket).build()?, url.to_string()));
        }
        let client = match address.zip(peer.parse::<HttpUrl>().ok()) {
            Some((address, url)) => builder().resolve(url.host(), address).build()?,
            None => self.tcp.clone(),
        };
        Ok((client, peer.trim_end_matches('/').to_owned()))
    }
}

pub(crate) async fn read_json<T: DeserializeOwned>(response: reqwest::Response) -> Result<T, String> {
    serde_json::from_slice(&read_body(response).await?).map_err(|error| error.to_string())
}

pub(crate) async fn read_body(mut response: reqwest::Response) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| error.to_string())? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(format!("the response is longer than {RESPONSE_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}
