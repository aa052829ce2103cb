//! TLS for HTTP clients: those of a member, of the tools, and of Rust programs.

use super::authorities::Authorities;
use super::config::{TlsFiles, TlsProtocol};
use super::error::TlsError;
use super::files::{File, Files, Identity};
use super::verifier::{self, Servers};
use super::{pem, signatures};
use reqwest::{Client, ClientBuilder};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::path::Path;
use std::sync::Arc;

/// Creates an HTTP client for the client port of another member or an etcd. It trusts `trusted_ca`,
/// or else the system. It has the certificate of this member, because the other side may require one.
pub(crate) fn http_client(
    files: &TlsFiles,
    configure: impl Fn(ClientBuilder) -> ClientBuilder,
) -> Result<Client, TlsError> {
    build(files, |authorities| authorities, configure(Client::builder()))
}

/// Like [`http_client`], for a discovery service. No setting names its authority, so the client
/// trusts the system, as in etcd, and also `trusted_ca`, because the service may be a member.
pub(crate) fn discovery_client(
    files: &TlsFiles,
    configure: impl Fn(ClientBuilder) -> ClientBuilder,
) -> Result<Client, TlsError> {
    build(files, Authorities::and_system, configure(Client::builder()))
}

fn build(
    paths: &TlsFiles,
    extend: fn(Authorities) -> Authorities,
    builder: ClientBuilder,
) -> Result<Client, TlsError> {
    let files = Files::read(&TlsFiles { crl: None, ..paths.clone() })?;
    let servers = Servers::Certified(Arc::new(extend(Authorities::new(files.authorities()?, Vec::new()))));
    let config = verifier::client_config(&TlsProtocol::default(), files.caller()?, servers);
    builder.tls_backend_preconfigured(config).build().map_err(TlsError::Client)
}

/// The configuration of a client that trusts `ca`, or else the system. `identity` has its certificate
/// and key. With `server_name`, servers need a certificate for this name instead of their host.
pub(crate) fn client_config(
    ca: Option<&[u8]>,
    identity: Option<&[u8]>,
    server_name: Option<&str>,
) -> Result<ClientConfig, String> {
    let ca = ca.map(pem::certificates).transpose();
    let ca = ca.map_err(|reason| format!("the certificate authority: {reason}"))?;
    let authorities = Arc::new(Authorities::new(ca, Vec::new()));
    let own = identity.map(|both| {
        signatures::certified_key(&pem::certificates(both)?, &pem::private_key(both)?, "the certificate")
    });
    let own = own.transpose().map_err(|reason| format!("the client's certificate and key: {reason}"))?;
    let servers = match server_name {
        Some(name) => {
            let parsed = ServerName::try_from(name.to_owned());
            Servers::Named(authorities, parsed.map_err(|_| format!("{name:?} is not a host name"))?)
        }
        None => Servers::Certified(authorities),
    };
    Ok(verifier::client_config(&TlsProtocol::default(), own, servers))
}

/// The configuration for a client without TLS, which reqwest requires anyway. It trusts no authority,
/// so it needs neither the certificates of the system nor a provider for the whole process.
pub(crate) fn unused_config() -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth()
}

/// Lets a client accept every certificate, for `--insecure-skip-tls-verify`.
#[cfg(feature = "v3")]
pub(crate) fn accept_any_server(config: &mut ClientConfig) {
    config.dangerous().set_certificate_verifier(Arc::new(Servers::Any));
}

/// Reads and checks a file of authorities for [`client_config`].
pub(crate) fn read_authorities(path: &Path) -> Result<Vec<u8>, TlsError> {
    let file = File::read(path)?;
    file.certificates()?;
    Ok(file.content)
}

/// Reads and checks a certificate and its key for [`client_config`].
pub(crate) fn read_identity(cert: &Path, key: &Path) -> Result<(Vec<u8>, Vec<u8>), TlsError> {
    let identity = Identity::read(cert, key)?;
    identity.certified_key()?;
    Ok((identity.cert.content, identity.key.content))
}
