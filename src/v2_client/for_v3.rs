//! The endpoints and settings that the v3 client shares with this one.

use super::builder::Client;
use super::http_client::TlsFiles;
use super::transport::parse_endpoint;
use reqwest::Url;
use std::sync::Arc;
use std::time::Duration;

impl Client {
    pub(crate) fn endpoint_urls(&self) -> Arc<[Url]> {
        self.transport.endpoints()
    }

    /// The timeouts for one endpoint and for a whole call.
    pub(crate) fn timeouts(&self) -> (Duration, Duration) {
        let settings = &self.transport.settings;
        (settings.timeout.unwrap_or(Duration::MAX), settings.total_timeout.unwrap_or(Duration::MAX))
    }

    /// The user and the password.
    pub(crate) fn credentials(&self) -> Option<&(String, String)> {
        self.transport.settings.credentials.as_ref()
    }

    pub(crate) fn tls_config(&self) -> Result<rustls::ClientConfig, String> {
        let TlsFiles { ca, identity, server_name } = &self.transport.settings.tls;
        crate::tls::client_config(ca.as_deref(), identity.as_deref(), server_name.as_deref())
    }

    /// Like [`Client::sync_and_keep`], with the client URLs that the endpoint `responded` has listed.
    pub(crate) fn learn_members(&self, kept: &[String], responded: Url, announced: &[String]) {
        let parse = |urls: &[String]| urls.iter().filter_map(|url| parse_endpoint(url).ok()).collect();
        self.replace_endpoints(parse(kept), responded, parse(announced));
    }
}
