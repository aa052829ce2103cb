//! Builds the rustls configurations of one port from its files.

use super::config::{Role, Settings};
use super::error::TlsError;
use super::expiry::{Expiry, validity};
use super::files::{File, Files};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::sync::Arc;
use std::time::Duration;
use x509_cert::crl::CertificateList;
use x509_cert::der::Decode as _;

/// Which side of a connection has a certificate.
#[derive(Clone, Debug)]
pub(super) enum Side {
    Client,
    /// The server was called with this name.
    Server(ServerName<'static>),
}

/// Everything that is made from the files.
pub(super) struct Credentials {
    pub(super) files: Files,
    /// For connections that this member accepts.
    pub(super) server: Arc<ServerConfig>,
    /// For connections that this member opens, without protocols. `None` if it trusts no authority.
    pub(super) client: Option<Arc<ClientConfig>>,
    authorities: Option<Authorities>,
    pub(super) expiries: Vec<Expiry>,
}

/// Verifies the certificates of both sides.
struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    of_clients: Arc<dyn ClientCertVerifier>,
    of_servers: Arc<WebPkiServerVerifier>,
}

impl Credentials {
    /// Checks the files together, and builds the configurations.
    pub(super) fn new(files: Files, settings: &Settings) -> Result<Self, TlsError> {
        let provider = settings.protocol.provider();
        let versions = settings.protocol.versions();
        let identity = &files.identity;
        let authorities =
            files.trusted_ca.as_ref().map(|ca| Authorities::new(ca, files.crl.as_ref(), settings));
        let authorities = authorities.transpose()?;

        let of_clients = authorities.as_ref().map(|authorities| Arc::clone(&authorities.of_clients));
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)
            .map_err(|error| identity.invalid(&error))?
            .with_client_cert_verifier(of_clients.unwrap_or_else(WebPkiClientVerifier::no_client_auth))
            .with_single_cert(identity.cert.certificates()?, identity.private_key()?)
            .map_err(|error| identity.invalid(&error))?;
        server.alpn_protocols = match settings.role {
            // The first match wins. So only gRPC clients get HTTP/2, because they offer nothing else.
            Role::Clients => vec![b"http/1.1".to_vec(), b"h2".to_vec()],
            Role::Members => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        };
        let client = authorities.as_ref().map(|authorities| {
            let identity = files.client.as_ref().unwrap_or(identity);
            let config = ClientConfig::builder_with_provider(provider)
                .with_protocol_versions(versions)
                .map_err(|error| identity.invalid(&error))?
                .with_webpki_verifier(Arc::clone(&authorities.of_servers))
                .with_client_auth_cert(identity.cert.certificates()?, identity.private_key()?)
                .map_err(|error| identity.invalid(&error))?;
            Ok(Arc::new(config))
        });
        let client = client.transpose()?;
        let expiries = expiries(&files)?;
        Ok(Self { files, server: Arc::new(server), client, authorities, expiries })
    }

    /// Checks whether a certificate that was valid is still valid.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], side: &Side) -> Result<(), rustls::Error> {
        let (Some(authorities), Some((certificate, intermediates))) =
            (&self.authorities, chain.split_first())
        else {
            return Ok(());
        };
        let now = UnixTime::now();
        match side {
            Side::Client => {
                authorities.of_clients.verify_client_cert(certificate, intermediates, now).map(|_| ())
            }
            Side::Server(name) => authorities
                .of_servers
                .verify_server_cert(certificate, intermediates, name, &[], now)
                .map(|_| ()),
        }
    }

    /// Returns whether both ports trust the same authority.
    pub(super) fn shares_authority_with(&self, other: &Self) -> bool {
        let certificates =
            |of: &'_ Self| of.authorities.as_ref().map(|own| own.certificates.clone()).unwrap_or_default();
        let others = certificates(other);
        certificates(self).iter().any(|certificate| others.contains(certificate))
    }
}

impl Authorities {
    fn new(ca: &File, crl: Option<&File>, settings: &Settings) -> Result<Self, TlsError> {
        let certificates = ca.certificates()?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| ca.invalid(&error))?;
        }
        let lists = crl.map(revocation_lists).transpose()?.unwrap_or_default();
        let (roots, provider) = (Arc::new(roots), settings.protocol.provider());
        let invalid = |error| crl.unwrap_or(ca).invalid(&error);
        let of_clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .with_crls(lists.clone())
                .allow_unknown_revocation_status()
                .build()
                .map_err(invalid)?;
        let of_servers = WebPkiServerVerifier::builder_with_provider(roots, provider)
            .with_crls(lists)
            .allow_unknown_revocation_status()
            .build()
            .map_err(invalid)?;
        Ok(Self { certificates, of_clients, of_servers })
    }
}

/// Reads revocation lists. As in etcd, the file may also contain a single one in the DER format.
fn revocation_lists(file: &File) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    if file.content.starts_with(&[0x30]) {
        return Ok(vec![file.content.clone().into()]);
    }
    file.items("revocation list")
}

/// Returns when each file expires: the earliest date of its certificates or lists.
fn expiries(files: &Files) -> Result<Vec<Expiry>, TlsError> {
    let mut expiries = Vec::new();
    let mut add = |file: &File, dates: Vec<(Duration, Duration)>| {
        let first = dates.into_iter().min_by_key(|(_, end)| *end);
        expiries.extend(first.map(|(start, at)| Expiry {
            path: file.path.clone(),
            at,
            period: at.saturating_sub(start),
        }));
    };
    let client_cert = files.client.as_ref().map(|client| &client.cert);
    let with_certificates = [Some(&files.identity.cert), client_cert, files.trusted_ca.as_ref()];
    for file in with_certificates.into_iter().flatten() {
        add(file, file.certificates()?.iter().filter_map(validity).collect());
    }
    if let Some(file) = &files.crl {
        let dates = |der: &CertificateRevocationListDer<'_>| {
            let list = <CertificateList>::from_der(der).ok()?.tbs_cert_list;
            Some((list.this_update.to_unix_duration(), list.next_update?.to_unix_duration()))
        };
        add(file, revocation_lists(file)?.iter().filter_map(dates).collect());
    }
    Ok(expiries)
}
