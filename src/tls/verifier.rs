//! Lets rustls use our checks of certificates and signatures.

use super::authorities::Authorities;
use super::chain::other;
use super::client_files::ClientFiles;
use super::config::{AllowedNames, TlsProtocol, TlsVersion};
use super::names::{Hosts, common_name};
use super::side::Side;
use super::signatures;
use openssl::x509::X509;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use std::sync::Arc;

const HAS_SUITES: &str = "`TlsProtocol::provider` keeps a cipher suite for each version";

/// The configuration for accepted connections. With `authorities`, callers need a certificate.
pub(super) fn server_config(
    protocol: &TlsProtocol,
    own: CertifiedKey,
    authorities: Option<Arc<Authorities>>,
    allowed: &AllowedNames,
) -> ServerConfig {
    let builder = ServerConfig::builder_with_provider(protocol.provider());
    let builder = builder.with_protocol_versions(protocol.versions()).expect(HAS_SUITES);
    let builder = match authorities {
        Some(authorities) => {
            let callers = Callers { names: authorities.names(), authorities, allowed: allowed.clone() };
            builder.with_client_cert_verifier(Arc::new(callers))
        }
        None => builder.with_no_client_auth(),
    };
    builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
}

/// The configuration for opened connections.
pub(super) fn client_config(
    protocol: &TlsProtocol,
    own: Option<CertifiedKey>,
    servers: Servers,
) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(protocol.provider());
    let builder = builder.with_protocol_versions(protocol.versions()).expect(HAS_SUITES);
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(servers));
    match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => builder.with_no_client_auth(),
    }
}

/// The servers that a client accepts.
#[derive(Debug)]
pub(super) enum Servers {
    /// Those with a certificate for the called host.
    Certified(Arc<Authorities>),
    /// Those with a certificate for this name.
    Named(Arc<Authorities>, ServerName<'static>),
    /// Those with a certificate of the latest authorities of a client: for this name, or else for the host.
    Renewed(Arc<ClientFiles>, Option<ServerName<'static>>),
    /// Those of these servers that have an allowed name.
    Allowed(Box<Self>, AllowedNames),
    /// All: the connection is only encrypted.
    Any,
}

impl Servers {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        let (authorities, name) = match self {
            Self::Certified(authorities) => (authorities, host.to_owned()),
            Self::Named(authorities, name) => (authorities, name.clone()),
            Self::Renewed(files, name) => {
                (&files.authorities(), name.clone().unwrap_or_else(|| host.to_owned()))
            }
            Self::Allowed(servers, allowed) => {
                servers.verify(certificate, intermediates, host)?;
                return check_names(certificate, allowed, "server");
            }
            Self::Any => return Ok(()),
        };
        authorities.verify(certificate, intermediates, &Side::Server(name))?;
        Ok(())
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, host).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(TlsVersion::V12, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(TlsVersion::V13, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signatures::schemes()
    }
}

/// The callers that a server accepts.
#[derive(Debug)]
struct Callers {
    authorities: Arc<Authorities>,
    names: Vec<DistinguishedName>,
    allowed: AllowedNames,
}

impl ClientCertVerifier for Callers {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.authorities.verify(certificate, intermediates, &Side::Client)?;
        check_names(certificate, &self.allowed, "client")?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(TlsVersion::V12, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(TlsVersion::V13, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signatures::schemes()
    }
}

/// Runs during the handshake, so that the other side gets an alert and can log why it was refused.
pub(super) fn check_names(
    certificate: &CertificateDer<'_>,
    allowed: &AllowedNames,
    side: &str,
) -> Result<(), Error> {
    let AllowedNames { common_names, hosts } = allowed;
    if common_names.is_empty() && hosts.is_empty() {
        return Ok(());
    }
    let certificate = X509::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let covered = Hosts::of(&certificate);
    if (common_names.is_empty() || common_name(&certificate).is_some_and(|name| common_names.contains(&name)))
        && (hosts.is_empty() || hosts.iter().any(|host| covered.contains(host)))
    {
        return Ok(());
    }
    Err(other(format!("{side} certificate authentication failed: it has none of the allowed names")).into())
}

fn verify_signature(
    version: TlsVersion,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = X509::from_der(certificate).and_then(|certificate| certificate.public_key());
    let key = key.map_err(|_| CertificateError::BadEncoding)?;
    if signatures::is_valid(&key, version, signed.scheme, message, signed.signature()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}
