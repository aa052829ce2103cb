//! Settings of TLS.

use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::{CipherSuite, SupportedCipherSuite, SupportedProtocolVersion};
use std::path::PathBuf;
use std::sync::Arc;

/// The name of the protocol with which a forwarder passes a client to a peer port.
pub(super) const TUNNEL_PROTOCOL: &[u8] = b"quorate-client";

/// The files of one port, in the PEM format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate of this member, followed by those of intermediate CAs.
    pub cert: Option<PathBuf>,
    /// The private key of this certificate.
    pub key: Option<PathBuf>,
    /// The certificate for connections that this member opens, if it is another one.
    pub client_cert: Option<PathBuf>,
    /// The private key of the certificate for these connections.
    pub client_key: Option<PathBuf>,
    /// The CAs of the other side. If set, callers need a certificate from one of them.
    pub trusted_ca: Option<PathBuf>,
    /// Revocation lists of these CAs.
    pub crl: Option<PathBuf>,
}

/// The names that the certificate of the other side must have. An empty list allows all names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedNames {
    /// The certificate has one of these common names.
    pub common_names: Vec<String>,
    /// The certificate is for one of these hosts.
    pub hosts: Vec<String>,
}

/// Who connects to a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Clients, with HTTP/1.1 or HTTP/2.
    Clients,
    /// Other members, with HTTP/2.
    Members,
}

impl Role {
    /// The name of the port in log lines.
    pub(super) fn port(self) -> &'static str {
        match self {
            Self::Clients => "client",
            Self::Members => "peer",
        }
    }
}

/// Whose certificates a port verifies: with `trusted_ca`, or else with the authorities of the system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verified {
    /// Callers, and the servers that this member calls.
    Everybody,
    /// Callers need no certificate.
    Servers,
    /// Connections are only encrypted.
    Nobody,
}

/// All settings of one port.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) role: Role,
    pub(crate) files: TlsFiles,
    pub(crate) protocol: TlsProtocol,
    /// Restricts the certificates that are verified.
    pub(crate) allowed: AllowedNames,
    pub(crate) verified: Verified,
    /// Whether a member may call with a certificate for other hosts than its own.
    pub(crate) skips_caller_hosts: bool,
    /// The name that the certificates of servers must have, instead of their hosts.
    pub(crate) server_name: Option<ServerName<'static>>,
    /// The names by which others call this port.
    pub(crate) own_names: Vec<ServerName<'static>>,
    /// The certificates come from the cluster secret instead of `files`.
    pub(crate) is_from_secret: bool,
    /// The peer port also accepts callers without TLS, because its fleet is moving to a secret.
    pub(crate) accepts_plain: bool,
}

impl Settings {
    /// Callers need a certificate if the files include an authority.
    pub(crate) fn new(role: Role, files: &TlsFiles, protocol: &TlsProtocol, allowed: &AllowedNames) -> Self {
        Self {
            role,
            files: files.clone(),
            protocol: protocol.clone(),
            allowed: allowed.clone(),
            verified: if files.trusted_ca.is_some() { Verified::Everybody } else { Verified::Servers },
            skips_caller_hosts: false,
            server_name: None,
            own_names: Vec::new(),
            is_from_secret: false,
            accepts_plain: false,
        }
    }
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2
    #[default]
    V12,
    /// TLS 1.3
    V13,
}

/// The versions and cipher suites that a member accepts on both ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsProtocol {
    /// The lowest version.
    pub min_version: TlsVersion,
    /// The highest version. `None` for the newest.
    pub max_version: Option<TlsVersion>,
    /// The cipher suites. A version from which none is listed may use all of its suites.
    pub cipher_suites: Vec<CipherSuite>,
}

impl TlsProtocol {
    /// Reads a list of cipher suites, separated by commas, with the names that Go and etcd use.
    ///
    /// # Errors
    /// A name is unknown, or the suite is not supported.
    pub fn parse_cipher_suites(names: &str) -> Result<Vec<CipherSuite>, String> {
        let supported = super::provider().cipher_suites;
        let suite = |name: &str| {
            let found =
                supported.iter().map(SupportedCipherSuite::suite).find(|suite| is_named(*suite, name));
            found.ok_or_else(|| {
                let names: Vec<String> = supported.iter().map(|suite| name_of(suite.suite())).collect();
                format!("{name:?} is not supported, only {}", names.join(", "))
            })
        };
        names.split(',').map(|name| suite(name.trim())).collect()
    }

    pub(super) fn versions(&self) -> &'static [&'static SupportedProtocolVersion] {
        static ONLY_TLS12: &[&SupportedProtocolVersion] = &[&rustls::version::TLS12];
        static ONLY_TLS13: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];
        match (self.min_version, self.max_version) {
            (TlsVersion::V13, _) => ONLY_TLS13,
            (TlsVersion::V12, Some(TlsVersion::V12)) => ONLY_TLS12,
            (TlsVersion::V12, _) => rustls::ALL_VERSIONS,
        }
    }

    pub(super) fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = super::provider();
        let listed = |suite: &SupportedCipherSuite| self.cipher_suites.contains(&suite.suite());
        let all = provider.cipher_suites.clone();
        provider.cipher_suites.retain(|suite| {
            listed(suite) || !all.iter().any(|other| other.version() == suite.version() && listed(other))
        });
        Arc::new(provider)
    }
}

/// The name that Go uses. rustls has another one for the suites of TLS 1.3.
fn name_of(suite: CipherSuite) -> String {
    suite.as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

/// Also accepts the names of Go without the hash function: `..._CHACHA20_POLY1305`.
fn is_named(suite: CipherSuite, name: &str) -> bool {
    let full = name_of(suite);
    full == name
        || full.strip_suffix("_SHA256").is_some_and(|short| short == name && name.ends_with("POLY1305"))
}
