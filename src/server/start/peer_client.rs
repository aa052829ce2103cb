//! Asks the peer ports of other members, before this one has its transport.

use crate::server::StartError;
use crate::server::config::HttpUrl;
use crate::tls::{self, TlsPort};
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An HTTP client for peer ports.
pub(super) struct PeerClient {
    tls: Option<Arc<ClientConfig>>,
    tcp: reqwest::Client,
}

impl PeerClient {
    pub(super) fn new(port: Option<&TlsPort>) -> Result<Self, StartError> {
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
    pub(super) async fn get(&self, peer: &str, path: &str) -> reqwest::Result<reqwest::Response> {
        let request = match HttpUrl::socket_of(peer) {
            // A client of reqwest is bound to one socket.
            Some((socket, url)) => {
                Self::builder(self.tls.as_deref()).unix_socket(socket).build()?.get(format!("{url}{path}"))
            }
            None => self.tcp.get(format!("{}{path}", peer.trim_end_matches('/'))),
        };
        request.send().await
    }
}

pub(super) async fn read_json<T: DeserializeOwned>(mut response: reqwest::Response) -> Result<T, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| error.to_string())? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(format!("the response is longer than {RESPONSE_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&body).map_err(|error| error.to_string())
}
