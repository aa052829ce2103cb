//! Decides whether a certificate is trusted. OpenSSL checks the chain, with the rules of Go: each
//! configured certificate is trusted by itself, and of the usages only the extended ones count.

use super::names::Hosts;
use super::revocation::{RevocationList, is_revoked};
use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509VerifyFlags, X509VerifyParam};
use openssl::x509::{
    X509, X509Crl, X509ExtendedKeyUsage, X509KeyUsage, X509Ref, X509StoreContext, X509VerifyResult,
};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, DistinguishedName, OtherError, RootCertStore};
use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

/// Maximum size of a certificate and those of its intermediate authorities, in bytes. They stay in
/// memory as long as the connection.
const CHAIN_BYTES_MAX: usize = 16 * 1024;

/// OpenSSL's security level that refuses what Go refuses: MD5, SHA-1, and RSA below 1024 bits.
const SECURITY_LEVEL: i32 = 1;

/// Which side of a connection has a certificate.
#[derive(Clone, Debug)]
pub(super) enum Side {
    Client,
    /// The server was called with this name.
    Server(ServerName<'static>),
}

/// The trusted certificates, and the revocation lists.
pub(super) struct Authorities {
    configured: Vec<X509>,
    /// Those of the system, if they are trusted. They are read at the first use.
    system: Option<OnceLock<Vec<X509>>>,
    lists: Vec<RevocationList>,
}

impl Authorities {
    /// Trusts only the configured certificates, or those of the system if there are none.
    pub(super) fn new(configured: Option<Vec<X509>>, lists: Vec<X509Crl>) -> Self {
        let system = configured.is_none().then(OnceLock::new);
        let mut new = Self { configured: configured.unwrap_or_default(), system, lists: Vec::new() };
        if !lists.is_empty() {
            let trusted: Vec<X509> = new.trusted().cloned().collect();
            new.lists = lists.into_iter().map(|list| RevocationList::new(list, &trusted)).collect();
        }
        new
    }

    pub(super) fn and_system(self) -> Self {
        Self { system: Some(OnceLock::new()), ..self }
    }

    fn trusted(&self) -> impl Iterator<Item = &X509> {
        self.configured.iter().chain(self.system.iter().flat_map(|system| system.get_or_init(of_system)))
    }

    /// The names by which a client chooses its certificate.
    pub(super) fn names(&self) -> Vec<DistinguishedName> {
        self.configured
            .iter()
            .filter_map(|authority| authority.subject_name().to_der().ok())
            .map(Into::into)
            .collect()
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.configured.iter().any(|authority| other.configured.contains(authority))
    }

    pub(super) fn has_foreign_list(&self) -> bool {
        !self.lists.iter().all(RevocationList::has_trusted_signer)
    }

    /// Checks the chain, the dates, the revocation lists, the usage, and the name of a server.
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        side: &Side,
    ) -> Result<(), CertificateError> {
        let presented = std::iter::once(&certificate[..]).chain(intermediates.iter().map(|der| &der[..]));
        if presented.clone().map(<[u8]>::len).sum::<usize>() > CHAIN_BYTES_MAX {
            return Err(other(format!(
                "certificates have more than {CHAIN_BYTES_MAX} bytes; remove unused ones"
            )));
        }
        let presented: Result<Vec<X509>, _> = presented.map(X509::from_der).collect();
        let presented = presented.map_err(|_| CertificateError::BadEncoding)?;
        let chain = self.find_chain(&presented, side)?;
        if self.is_revoked(&chain) {
            return Err(CertificateError::Revoked);
        }
        if !chain.iter().all(|link| allows_usage(link, side)) {
            return Err(CertificateError::InvalidPurpose);
        }
        let Side::Server(name) = side else { return Ok(()) };
        let hosts = Hosts::of(&presented[0]);
        if hosts.contains(&name.to_str()) {
            return Ok(());
        }
        Err(CertificateError::NotValidForNameContext { expected: name.clone(), presented: hosts.texts() })
    }

    /// Returns the chain from the first presented certificate to a trusted one.
    ///
    /// Tries each authority alone, because OpenSSL would try only the first of two with the same name.
    fn find_chain(&self, presented: &[X509], side: &Side) -> Result<Vec<X509>, CertificateError> {
        let certificate = &presented[0];
        let is_candidate = |authority: &&X509| {
            *authority == certificate || presented.iter().any(|link| names_as_issuer(link, authority))
        };
        let mut problem = CertificateError::UnknownIssuer;
        for authority in self.trusted().filter(is_candidate) {
            match chain_to(authority, certificate, &presented[1..]) {
                // OpenSSL lets a trusted certificate issue others if only its key usage allows that.
                Ok(_) if authority != certificate && !may_issue(authority) => {
                    problem = other(
                        "certificate was issued by a trusted one that is no authority; create the authority with \
                         basicConstraints=CA:TRUE"
                            .to_owned(),
                    );
                }
                Ok(chain) => return Ok(chain),
                Err(CertificateError::UnknownIssuer)
                    if presented.iter().any(|link| has_signed(authority, link)) =>
                {
                    match verify_without_identifiers(presented, authority, side) {
                        Ok(()) => {
                            let issuers = presented[1..].iter().filter(|link| !names_as_issuer(link, link));
                            return Ok([certificate]
                                .into_iter()
                                .chain(issuers)
                                .chain([authority])
                                .cloned()
                                .collect());
                        }
                        Err(error) => problem = error,
                    }
                }
                Err(CertificateError::UnknownIssuer) => {}
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }

    fn is_revoked(&self, chain: &[X509]) -> bool {
        let Some((certificate, issuers)) = chain.split_first() else { return true };
        // A root often has the same serial number as the first certificate that it issued.
        let has_root = issuers.last().is_some_and(|last| names_as_issuer(last, last));
        let mut links = std::iter::once(certificate).chain(&issuers[..issuers.len() - usize::from(has_root)]);
        links.any(|link| is_revoked(&self.lists, link, issuers))
    }
}

impl fmt::Debug for Authorities {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Authorities").finish_non_exhaustive()
    }
}

/// Reads the store of the system, or that of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
fn of_system() -> Vec<X509> {
    rustls_native_certs::load_native_certs().certs.iter().filter_map(|der| X509::from_der(der).ok()).collect()
}

fn names_as_issuer(certificate: &X509Ref, issuer: &X509Ref) -> bool {
    certificate.issuer_name().try_cmp(issuer.subject_name()).is_ok_and(Ordering::is_eq)
}

fn allows_usage(certificate: &X509Ref, side: &Side) -> bool {
    let needed = match side {
        Side::Client => X509ExtendedKeyUsage::SSL_CLIENT,
        Side::Server(_) => X509ExtendedKeyUsage::SSL_SERVER,
    };
    certificate
        .extended_key_usage()
        .is_none_or(|usages| usages.intersects(needed | X509ExtendedKeyUsage::ANYEKU))
}

fn chain_to(
    authority: &X509,
    certificate: &X509,
    intermediates: &[X509],
) -> Result<Vec<X509>, CertificateError> {
    let verify = || -> Result<_, ErrorStack> {
        let mut rules = X509VerifyParam::new()?;
        rules.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
        rules.set_auth_level(SECURITY_LEVEL);
        let mut store = X509StoreBuilder::new()?;
        store.set_param(&rules)?;
        store.add_cert(authority.clone())?;
        let mut untrusted = Stack::new()?;
        intermediates.iter().try_for_each(|intermediate| untrusted.push(intermediate.clone()))?;
        X509StoreContext::new()?.init(&store.build(), certificate, &untrusted, |context| {
            let is_valid = context.verify_cert()?;
            let chain = context.chain().filter(|_| is_valid).ok_or_else(|| problem(context.error()));
            Ok(chain.map(|chain| chain.iter().map(X509Ref::to_owned).collect()))
        })
    };
    verify().unwrap_or(Err(CertificateError::BadEncoding))
}

/// Whether the name and the signature fit, whatever the key identifiers say.
fn has_signed(authority: &X509, certificate: &X509) -> bool {
    names_as_issuer(certificate, authority)
        && may_issue(authority)
        && authority.key_usage().is_none_or(|usages| usages.contains(X509KeyUsage::KEY_CERT_SIGN))
        && authority.public_key().and_then(|key| certificate.verify(&key)).unwrap_or(false)
}

/// Whether a trusted certificate is an authority. The crate `openssl` offers `CA:TRUE` only as text.
fn may_issue(trusted: &X509) -> bool {
    const VERSION_1: i32 = 0;
    let text = trusted.to_text().unwrap_or_default();
    trusted.version() == VERSION_1
        || String::from_utf8_lossy(&text).lines().any(|line| line.trim_start().starts_with("CA:TRUE"))
}

/// Lets the verifier of rustls check a chain. Like Go, and unlike OpenSSL, it does not rely on key identifiers.
///
/// OpenSSL refuses an authority that was extended with its old key, if a certificate names the old serial number. And it
/// takes a certificate with the subject of its authority for self-signed, if that has no identifiers, as from `cfssl`.
fn verify_without_identifiers(
    presented: &[X509],
    authority: &X509,
    side: &Side,
) -> Result<(), CertificateError> {
    for link in [authority, &presented[0]] {
        chain_to(link, link, &[])?;
    }
    let verify = || {
        let mut roots = RootCertStore::empty();
        roots.add(authority.to_der().ok()?.into()).ok()?;
        let (roots, provider, now) = (Arc::new(roots), Arc::new(super::provider()), UnixTime::now());
        let chain: Option<Vec<CertificateDer<'_>>> =
            presented.iter().map(|link| link.to_der().ok().map(Into::into)).collect();
        let (first, rest) = chain.as_ref()?.split_first()?;
        Some(match side {
            Side::Client => {
                let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build().ok()?;
                verifier.verify_client_cert(first, rest, now).map(|_| ())
            }
            Side::Server(name) => {
                let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider).build().ok()?;
                verifier.verify_server_cert(first, rest, name, &[], now).map(|_| ())
            }
        })
    };
    match verify() {
        Some(Ok(())) => Ok(()),
        Some(Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer))) => {
            Err(CertificateError::UnknownIssuer)
        }
        _ => Err(other(
            "certificate has the subject of its authority or names an older version of it, and is not valid here; \
             issue it again, with a subject of its own"
                .to_owned(),
        )),
    }
}

/// Translates a result of OpenSSL. The numbers are those of `X509_V_ERR_*` in `x509_vfy.h`.
fn problem(result: X509VerifyResult) -> CertificateError {
    match result.as_raw() {
        // No issuer, a signature of another one, or self-signed.
        2 | 7 | 18..=21 => CertificateError::UnknownIssuer,
        9 => CertificateError::NotValidYet,
        10 => CertificateError::Expired,
        _ => other(format!("certificate is not acceptable ({}); issue a new one", result.error_string())),
    }
}

pub(super) fn other(text: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(text))))
}
