//! Derives the TLS settings of both ports from a [`Config`], and checks that they fit its URLs.

use super::{Config, HttpUrl};
use crate::discovery::redact;
use crate::text::setting::Setting;
use crate::tls::{AllowedNames, Role, Settings, TlsError, TlsFiles, TlsProtocol, Verified};
use reqwest::Url;
use std::collections::BTreeSet;

/// The configuration of one port.
pub(in crate::server) struct Port<'a> {
    config: &'a Config,
    role: Role,
    files: &'a TlsFiles,
    allowed: &'a AllowedNames,
    auto_tls: bool,
    cert_auth: bool,
    listen: Vec<&'a HttpUrl>,
    /// The URLs of the Unix sockets to listen on.
    sockets: &'a [String],
    advertised: &'a [HttpUrl],
    /// `client` or `peer`.
    pub(in crate::server) name: &'static str,
    names: Names,
}

/// What messages call the settings of a port.
struct Names {
    listen: &'static str,
    cert: &'static str,
    key: &'static str,
    client_cert: &'static str,
    client_key: &'static str,
    trusted_ca: &'static str,
    auto_tls: &'static str,
}

impl Config {
    /// The client port and the peer port.
    pub(in crate::server) fn ports(&self) -> [Port<'_>; 2] {
        let clients = Port {
            config: self,
            role: Role::Clients,
            files: &self.client_tls,
            allowed: &self.client_allowed,
            auto_tls: self.auto_tls,
            cert_auth: self.client_cert_auth,
            listen: self.listen_client_urls.iter().chain(&self.listen_metrics_urls).collect(),
            sockets: &self.listen_client_sockets,
            advertised: &self.advertise_client_urls,
            name: "client",
            names: Names {
                listen: self.name_of(Setting::ListenClientUrls),
                cert: self.name_of(Setting::CertFile),
                key: self.name_of(Setting::KeyFile),
                client_cert: self.name_of(Setting::ClientCertFile),
                client_key: self.name_of(Setting::ClientKeyFile),
                trusted_ca: self.name_of(Setting::TrustedCaFile),
                auto_tls: self.name_of(Setting::AutoTls),
            },
        };
        let members = Port {
            config: self,
            role: Role::Members,
            files: &self.peer_tls,
            allowed: &self.peer_allowed,
            auto_tls: self.peer_auto_tls,
            cert_auth: self.peer_client_cert_auth,
            listen: self.listen_peer_urls.iter().collect(),
            sockets: &[],
            advertised: &self.initial_advertise_peer_urls,
            name: "peer",
            names: Names {
                listen: self.name_of(Setting::ListenPeerUrls),
                cert: self.name_of(Setting::PeerCertFile),
                key: self.name_of(Setting::PeerKeyFile),
                client_cert: self.name_of(Setting::PeerClientCertFile),
                client_key: self.name_of(Setting::PeerClientKeyFile),
                trusted_ca: self.name_of(Setting::PeerTrustedCaFile),
                auto_tls: self.name_of(Setting::PeerAutoTls),
            },
        };
        [clients, members]
    }

    /// Whether clients can use this URL's address with both schemes, as in etcd.
    pub(in crate::server) fn has_both_schemes(&self, url: &HttpUrl) -> bool {
        let is_twin = |other: &HttpUrl| {
            other.is_https() != url.is_https() && other.listen_address() == url.listen_address()
        };
        url.port() != 0 && self.listen_client_urls.iter().any(is_twin)
    }

    /// Returns the client URLs that need a socket, and moves them to the front of the list. An https URL
    /// also serves the http URL with the same address.
    pub(in crate::server) fn client_sockets(&mut self) -> Vec<HttpUrl> {
        let (sockets, twins): (Vec<HttpUrl>, Vec<HttpUrl>) = self
            .listen_client_urls
            .iter()
            .cloned()
            .partition(|url| url.is_https() || !self.has_both_schemes(url));
        self.listen_client_urls = [&sockets[..], &twins[..]].concat();
        sockets
    }

    /// A URL of the settings that begins with `https://`.
    fn https_url(&self) -> Option<String> {
        let own = [&self.listen_client_urls, &self.advertise_client_urls, &self.listen_metrics_urls];
        let peers = [&self.listen_peer_urls, &self.initial_advertise_peer_urls, &self.peers];
        let listed = self.initial_cluster.iter().map(|member| &member.peer_urls);
        let url = own.into_iter().chain(peers).chain(listed).flatten().find(|url| url.is_https());
        let service =
            self.discovery.as_deref().filter(|url| Url::parse(url).is_ok_and(|url| url.scheme() == "https"));
        url.map(ToString::to_string).or_else(|| service.map(redact))
    }

    pub(super) fn check_tls(&self) -> Result<(), String> {
        if !cfg!(feature = "certificates")
            && let Some(url) = self.https_url()
        {
            return Err(format!("cannot use {url}: {}", TlsError::Unsupported));
        }
        let TlsProtocol { min_version, max_version, .. } = self.tls_protocol;
        if max_version.is_some_and(|max| max < min_version) {
            return Err(format!(
                "{} is lower than {}",
                self.name_of(Setting::TlsMaxVersion),
                self.name_of(Setting::TlsMinVersion)
            ));
        }
        self.ports().iter().filter(|port| port.uses_tls()).try_for_each(Port::check)?;
        self.ports().iter().find_map(Port::unmet_restriction).map_or(Ok(()), Err)
    }
}

impl Port<'_> {
    /// A URL on which this port listens with TLS.
    fn tls_listener(&self) -> Option<String> {
        let https = || self.listen.iter().find(|url| url.is_https()).map(ToString::to_string);
        self.tls_socket().cloned().or_else(https)
    }

    fn tls_socket(&self) -> Option<&String> {
        self.sockets.iter().find(|url| url.starts_with("unixs:"))
    }

    fn has_settings(&self) -> bool {
        *self.files != TlsFiles::default() || self.auto_tls || self.restricts_callers()
    }

    fn restricts_callers(&self) -> bool {
        self.cert_auth
            || self.files.trusted_ca.is_some()
            || self.files.crl.is_some()
            || *self.allowed != AllowedNames::default()
    }

    /// A member that listens without TLS may still call others with it, for example behind proxies.
    fn uses_tls(&self) -> bool {
        let listed = self.config.initial_cluster.iter().flat_map(|member| &member.peer_urls);
        let calls = self.has_settings() || listed.chain(self.advertised).any(HttpUrl::is_https);
        self.tls_listener().is_some() || self.role == Role::Members && calls
    }

    /// Whether the member creates the certificate of this port.
    pub(in crate::server) fn is_self_signed(&self) -> bool {
        self.auto_tls && self.files.cert.is_none()
    }

    /// The hosts for a self-signed certificate.
    pub(in crate::server) fn hosts(&self) -> BTreeSet<&str> {
        let urls = self.listen.iter().copied().chain(self.advertised);
        urls.map(HttpUrl::host).filter(|host| !host.is_empty()).chain(["localhost", "127.0.0.1"]).collect()
    }

    fn verified(&self) -> Verified {
        if self.role == Role::Members && self.is_self_signed() {
            Verified::Nobody
        } else if self.files.trusted_ca.is_some() || self.cert_auth {
            Verified::Everybody
        } else {
            Verified::Servers
        }
    }

    /// Returns `None` if the port does not use TLS. A self-signed certificate is still missing.
    pub(in crate::server) fn settings(&self) -> Option<Settings> {
        let mut settings = Settings::new(self.role, self.files, &self.config.tls_protocol, self.allowed);
        settings.verified = self.verified();
        settings.skips_caller_hosts = self.config.peer_skip_client_san_verification;
        settings.own_names =
            self.advertised.iter().filter_map(|url| url.host().to_owned().try_into().ok()).collect();
        // Forged SRV records could name any host that has a public certificate.
        let domain = self.config.discovery_srv.clone().filter(|_| self.files.trusted_ca.is_none());
        settings.server_name = domain.and_then(|domain| domain.try_into().ok());
        match (settings.verified, self.role) {
            (Verified::Nobody, _) => settings.files = TlsFiles::default(),
            (Verified::Servers, Role::Clients) => settings.files.crl = None,
            _ => {}
        }
        self.uses_tls().then_some(settings)
    }

    fn check(&self) -> Result<(), String> {
        let Self { name, files, names: Names { cert, key, client_cert, client_key, auto_tls, .. }, .. } =
            self;
        let is_metrics = |url: &str| self.config.listen_metrics_urls.iter().any(|it| it.as_str() == url);
        match (&files.cert, &files.key, self.tls_listener()) {
            (Some(_), None, _) => Err(format!("{cert} needs {key}")),
            (None, Some(_), _) => Err(format!("{key} needs {cert}")),
            // The first words are those of etcd.
            (None, None, Some(url)) if !self.auto_tls && is_metrics(&url) => Err(format!(
                "client TLS key/cert ({}) must be provided for metrics secure url {url}, or {auto_tls}",
                self.config.audience.choose("--cert-file, --key-file".to_owned(), format!("{cert}, {key}"))
            )),
            (None, None, Some(url)) if !self.auto_tls => {
                Err(format!("the {name} URL {url} needs {cert} and {key}, or {auto_tls}"))
            }
            _ if files.client_cert.is_some() != files.client_key.is_some() => {
                Err(format!("{client_cert} and {client_key} need each other"))
            }
            _ => Ok(()),
        }
    }

    /// Whether a caller can reach the port itself with TLS. A port for metrics does not count.
    fn listens_with_tls(&self) -> bool {
        let is_own = |url: &&HttpUrl| url.is_https() && !self.config.listen_metrics_urls.contains(url);
        self.listen.iter().any(is_own) || self.tls_socket().is_some()
    }

    /// Describes a setting that should keep callers out, but cannot.
    fn unmet_restriction(&self) -> Option<String> {
        let Self { name, files, names: Names { listen, trusted_ca, auto_tls, .. }, .. } = self;
        let has_lists = files.crl.is_some() || *self.allowed != AllowedNames::default();
        if !self.listens_with_tls() {
            // A member also applies its lists to the servers that it calls, for example behind proxies.
            let restricts = self.cert_auth || (has_lists && !self.advertised.iter().any(HttpUrl::is_https));
            let is_open = match self.role {
                Role::Clients => !self.config.listen_client_urls.is_empty() || !self.sockets.is_empty(),
                Role::Members => self.config.secret().is_none(),
            };
            return (restricts && is_open).then(|| {
                format!(
                    "the {name} port cannot check certificates without TLS, and would serve everybody: use an https:// \
                     URL in {listen}, or remove the settings that restrict its callers"
                )
            });
        }
        match self.verified() {
            Verified::Nobody if self.restricts_callers() => Some(format!(
                "{auto_tls} authenticates nobody, so the settings that restrict callers of the {name} port cannot work: \
                 create certificates with `quorate cert`, or remove these settings"
            )),
            Verified::Servers if has_lists => Some(format!(
                "the {name} port asks for no certificates, so revocation lists and allowed names cannot work: set {trusted_ca}"
            )),
            _ => None,
        }
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> + use<> {
        let Names { cert, auto_tls, .. } = self.names;
        let unused = (self.auto_tls && !self.is_self_signed())
            .then(|| format!("{auto_tls} has no effect, because {cert} is set: remove one of them"));
        unused.into_iter().chain(self.weakness())
    }

    /// Describes why the port is less protected than its settings suggest.
    fn weakness(&self) -> Option<String> {
        let Self { name, files, names: Names { listen, trusted_ca, auto_tls, .. }, .. } = self;
        if !self.listens_with_tls() {
            let expects_tls =
                files.cert.is_some() || files.key.is_some() || self.auto_tls || self.restricts_callers();
            return expects_tls.then(|| {
                format!("the TLS settings do not protect the {name} port: use an https:// URL in {listen}")
            });
        }
        let is_open = |url: &&HttpUrl| !url.is_https() && self.config.has_both_schemes(url);
        if self.role == Role::Clients
            && self.restricts_callers()
            && let Some(url) = self.config.listen_client_urls.iter().find(is_open)
        {
            return Some(format!("clients need no certificate at {url}: remove it from {listen}"));
        }
        let mut urls =
            self.sockets.iter().map(String::as_str).chain(self.listen.iter().map(|url| url.as_str()));
        if self.restricts_callers()
            && let Some(url) = urls.find(|url| url.starts_with("unix:"))
        {
            return Some(format!(
                "{name}s need no certificate at {url}: only the permissions of its directory protect it"
            ));
        }
        let problem = match (self.verified(), self.role) {
            (Verified::Nobody, _) => {
                return Some(format!(
                    "{auto_tls} encrypts, but authenticates nobody: create certificates with `quorate cert`"
                ));
            }
            (Verified::Everybody, _) if files.trusted_ca.is_none() => {
                "accepts certificates of all CAs of the system"
            }
            (Verified::Servers, Role::Members) => "accepts callers without a certificate",
            _ => return None,
        };
        Some(format!("the {name} port {problem}: set {trusted_ca}"))
    }
}
