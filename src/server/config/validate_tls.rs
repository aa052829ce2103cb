//! Checks that the TLS files and the URLs of a [`Config`] belong together.

use super::{Config, HttpUrl};
use crate::tls::{AllowedNames, TlsFiles, TlsProtocol};

/// The settings of one port, and their flags for messages.
struct Port<'a> {
    files: &'a TlsFiles,
    listen: &'a [HttpUrl],
    cert: &'static str,
    key: &'static str,
    trusted_ca: &'static str,
    crl: &'static str,
    client_cert: &'static str,
    client_key: &'static str,
    allowed: &'a AllowedNames,
    allowed_hostname: &'static str,
    listen_flag: &'static str,
}

impl Config {
    pub(super) fn check_tls(&self) -> Result<(), String> {
        let clients = Port {
            files: &self.client_tls,
            listen: &self.listen_client_urls,
            cert: "cert-file",
            key: "key-file",
            trusted_ca: "trusted-ca-file",
            crl: "client-crl-file",
            client_cert: "client-cert-file",
            client_key: "client-key-file",
            allowed: &self.client_allowed,
            allowed_hostname: "client-cert-allowed-hostname",
            listen_flag: "listen-client-urls",
        };
        let members = Port {
            files: &self.peer_tls,
            listen: &self.listen_peer_urls,
            cert: "peer-cert-file",
            key: "peer-key-file",
            trusted_ca: "peer-trusted-ca-file",
            crl: "peer-crl-file",
            client_cert: "peer-client-cert-file",
            client_key: "peer-client-key-file",
            allowed: &self.peer_allowed,
            allowed_hostname: "peer-cert-allowed-hostname",
            listen_flag: "listen-peer-urls",
        };
        if let Some(url) = self.listen_metrics_urls.iter().find(|url| url.is_https())
            && self.client_tls.cert.is_none()
        {
            return Err(format!("-listen-metrics-urls has {url}, which needs -cert-file and -key-file"));
        }
        clients.check()?;
        members.check()?;
        if self.peer_tls.cert.is_some() && self.peer_tls.trusted_ca.is_none() {
            return Err("-peer-cert-file needs -peer-trusted-ca-file, because members check each other's \
                        certificates"
                .to_owned());
        }
        if !self.peer_allowed.common_names.is_empty() && self.peer_tls.cert.is_none() {
            return Err("-peer-cert-allowed-cn needs -peer-cert-file".to_owned());
        }
        if self.peer_tls.client_cert.is_some() && self.peer_tls.cert.is_none() {
            return Err("-peer-client-cert-file needs -peer-cert-file".to_owned());
        }
        let TlsProtocol { min_version, max_version, .. } = self.tls_protocol;
        if max_version.is_some_and(|max| max < min_version) {
            return Err("-tls-max-version is lower than -tls-min-version".to_owned());
        }
        // A proxy may encrypt the connections of clients, but not those of members.
        self.check_peer_urls("initial-advertise-peer-urls", &self.initial_advertise_peer_urls)
    }

    /// Checks that this member can connect to its peers.
    pub(super) fn check_peer_urls(&self, flag: &str, urls: &[HttpUrl]) -> Result<(), String> {
        match urls.iter().find(|url| url.is_https()) {
            Some(url) if self.peer_tls.cert.is_none() => {
                Err(format!("-{flag} has {url}, which needs -peer-cert-file and -peer-key-file"))
            }
            _ => Ok(()),
        }
    }
}

impl Port<'_> {
    fn check(&self) -> Result<(), String> {
        let TlsFiles { cert, key, client_cert, client_key, trusted_ca, crl } = self.files;
        let Self { cert: cert_flag, key: key_flag, trusted_ca: ca_flag, crl: crl_flag, listen_flag, .. } =
            self;
        let https = self.listen.iter().find(|url| url.is_https());
        match (cert, key, https) {
            (Some(_), None, _) => return Err(format!("-{cert_flag} needs -{key_flag}")),
            (None, Some(_), _) => return Err(format!("-{key_flag} needs -{cert_flag}")),
            (None, None, Some(url)) => {
                return Err(format!("-{listen_flag} has {url}, which needs -{cert_flag} and -{key_flag}"));
            }
            (Some(_), Some(_), None) => {
                return Err(format!(
                    "-{cert_flag} has no effect, because -{listen_flag} has no https:// URL"
                ));
            }
            _ => {}
        }
        if cert.is_none() && trusted_ca.is_some() {
            return Err(format!("-{ca_flag} needs -{cert_flag}"));
        }
        if trusted_ca.is_none() && crl.is_some() {
            return Err(format!("-{crl_flag} needs -{ca_flag}"));
        }
        if trusted_ca.is_none() && !self.allowed.hosts.is_empty() {
            return Err(format!("-{} needs -{ca_flag}", self.allowed_hostname));
        }
        if client_cert.is_some() != client_key.is_some() {
            return Err(format!("-{} and -{} need each other", self.client_cert, self.client_key));
        }
        Ok(())
    }
}
