//! TLS for clients: those of the tools, of Rust programs, and of a member that calls a client port.

#[cfg(feature = "certificates")]
use super::authorities::Authorities;
use super::client_files::ClientFiles;
use super::config::{TlsFiles, TlsProtocol};
use super::error::{TlsError, log_warning};
#[cfg(feature = "certificates")]
use super::verifier::{self, Servers};
#[cfg(feature = "certificates")]
use super::{pem, signatures};
use reqwest::{Client, ClientBuilder};
use rustls::ClientConfig;
use rustls::client::{ResolvesClientCert as _, Resumption};
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use std::sync::Arc;

/// The TLS settings of a client.
#[derive(Clone, Default)]
pub(crate) struct ClientTls {
    /// The trusted authorities, as PEM. Without them, and without their file, those of the system are trusted.
    pub(crate) ca: Option<Vec<u8>>,
    /// The client's certificate, followed by its key, as PEM.
    pub(crate) identity: Option<Vec<u8>>,
    /// They take precedence over `ca` and `identity`.
    pub(crate) files: Option<Arc<ClientFiles>>,
    /// The name that the certificate of a server must have, instead of its host.
    pub(crate) server_name: Option<String>,
    /// For `--insecure-skip-tls-verify`.
    pub(crate) accepts_any_server: bool,
}

impl ClientTls {
    #[cfg(not(feature = "certificates"))]
    #[expect(clippy::unused_self)]
    pub(crate) fn config(&self) -> Result<ClientConfig, String> {
        Err(TlsError::Unsupported.to_string())
    }

    #[cfg(feature = "certificates")]
    pub(crate) fn config(&self) -> Result<ClientConfig, String> {
        let ca = self.ca.as_deref().map(pem::certificates).transpose();
        let ca = ca.map_err(|reason| format!("the certificate authority: {reason}"))?;
        let own = self.identity.as_deref().map(|both| {
            signatures::certified_key(&pem::certificates(both)?, &pem::private_key(both)?, "the certificate")
        });
        let own = own.transpose().map_err(|reason| format!("the client's certificate and key: {reason}"))?;
        let name = self.server_name.as_ref().map(|name| {
            ServerName::try_from(name.clone()).map_err(|_| format!("{name:?} is not a host name"))
        });

        let ca_file = self.files.clone().filter(|files| files.paths.trusted_ca.is_some());
        let authorities = Arc::new(Authorities::new(ca, Vec::new()));
        let servers = match (ca_file, name.transpose()?) {
            _ if self.accepts_any_server => Servers::Any,
            (Some(files), name) => Servers::Renewed(files, name),
            (None, Some(name)) => Servers::Named(authorities, name),
            (None, None) => Servers::Certified(authorities),
        };
        Ok(config(own, self.files.as_ref(), servers))
    }
}

#[cfg(feature = "certificates")]
fn config(own: Option<CertifiedKey>, files: Option<&Arc<ClientFiles>>, servers: Servers) -> ClientConfig {
    let mut config = verifier::client_config(&TlsProtocol::default(), own, servers);
    if let Some(files) = files {
        // A resumed session would keep the old certificates of both sides.
        config.resumption = Resumption::disabled();
        if files.has_certs() {
            config.client_auth_cert_resolver = files.clone();
        }
    }
    config
}

/// Creates an HTTP client for the client port of another member or an etcd. It trusts `trusted_ca`,
/// or else the system. It has the certificate of this member, because the other side may require one.
pub(crate) fn http_client(files: &TlsFiles, builder: ClientBuilder) -> Result<Client, TlsError> {
    build(files, false, builder)
}

/// Like [`http_client`], for a discovery service. No setting names its authority, so the client
/// trusts the system, as in etcd, and also `trusted_ca`, because the service may be a member.
pub(crate) fn discovery_client(files: &TlsFiles, builder: ClientBuilder) -> Result<Client, TlsError> {
    build(files, true, builder)
}

/// The client trusts nobody, so a call of an `https://` URL fails.
#[cfg(not(feature = "certificates"))]
fn build(_: &TlsFiles, _: bool, builder: ClientBuilder) -> Result<Client, TlsError> {
    builder.tls_backend_preconfigured(unused_config()).build().map_err(TlsError::Client)
}

#[cfg(feature = "certificates")]
fn build(paths: &TlsFiles, adds_system: bool, builder: ClientBuilder) -> Result<Client, TlsError> {
    let files = ClientFiles::new(TlsFiles { crl: None, ..paths.clone() }, adds_system, log_warning)?;
    let config = config(None, Some(&files), Servers::Renewed(Arc::clone(&files), None));
    builder.tls_backend_preconfigured(config).build().map_err(TlsError::Client)
}

/// The configuration for a client without TLS, which reqwest requires anyway. It trusts no authority,
/// so it needs neither the certificates of the system nor a provider for the whole process.
pub(crate) fn unused_config() -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(super::provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth()
}
