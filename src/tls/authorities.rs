//! Decides whether a certificate is trusted: it has a valid chain to a configured one, and is not revoked.

use super::chain::{self, other};
use super::revocation::{RevocationList, is_revoked};
use super::side::Side;
use openssl::x509::{X509, X509Crl, X509Ref};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, DistinguishedName};
use std::cmp::Ordering;
use std::fmt;
use std::sync::OnceLock;

/// Maximum size of a certificate and those of its intermediate authorities, in bytes. They stay in
/// memory as long as the connection.
const CHAIN_BYTES_MAX: usize = 16 * 1024;

/// The trusted certificates, and the revocation lists.
pub(super) struct Authorities {
    configured: Vec<X509>,
    /// Those of the system, if they are trusted. They are read at the first use.
    system: Option<OnceLock<Vec<X509>>>,
    lists: Vec<RevocationList>,
    /// The lists of each later file that could not replace `lists`.
    added_lists: Vec<Vec<RevocationList>>,
}

impl Authorities {
    /// Trusts only the configured certificates, or those of the system if there are none.
    pub(super) fn new(configured: Option<Vec<X509>>, lists: Vec<X509Crl>) -> Self {
        let system = configured.is_none().then(OnceLock::new);
        let configured = configured.unwrap_or_default();
        let new = Self { configured, system, lists: Vec::new(), added_lists: Vec::new() };
        Self { lists: new.prepare(lists), ..new }
    }

    /// Also applies the lists of further files, which can only add revocations.
    pub(super) fn and_lists(self, files: Vec<Vec<X509Crl>>) -> Self {
        Self { added_lists: files.into_iter().map(|lists| self.prepare(lists)).collect(), ..self }
    }

    fn prepare(&self, lists: Vec<X509Crl>) -> Vec<RevocationList> {
        if lists.is_empty() {
            return Vec::new();
        }
        let trusted: Vec<X509> = self.trusted().cloned().collect();
        lists.into_iter().map(|list| RevocationList::new(list, &trusted)).collect()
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
        let presented: Vec<&[u8]> =
            std::iter::once(certificate).chain(intermediates).map(|der| &der[..]).collect();
        if presented.iter().map(|der| der.len()).sum::<usize>() > CHAIN_BYTES_MAX {
            return Err(other(format!(
                "certificates have more than {CHAIN_BYTES_MAX} bytes; remove unused ones"
            )));
        }
        // The system has more than a hundred authorities, so only those with a fitting name are parsed again.
        let is_candidate = |authority: &&X509| {
            let Ok(name) = authority.subject_name().to_der() else { return false };
            presented.iter().any(|der| memchr::memmem::find(der, &name).is_some())
        };
        let candidates: Vec<Vec<u8>> =
            self.trusted().filter(is_candidate).filter_map(|authority| authority.to_der().ok()).collect();
        let chain = chain::verify(&presented, &candidates, side)?;
        if self.is_revoked(&chain) { Err(CertificateError::Revoked) } else { Ok(()) }
    }

    fn is_revoked(&self, chain: &[X509]) -> bool {
        let Some((certificate, issuers)) = chain.split_first() else { return true };
        // A root often has the same serial number as the first certificate that it issued.
        let has_root = issuers.last().is_some_and(|last| names_as_issuer(last, last));
        let mut links = std::iter::once(certificate).chain(&issuers[..issuers.len() - usize::from(has_root)]);
        // An added list may have come with the files of another authority, whose serial numbers mean nothing here.
        let added = self
            .added_lists
            .iter()
            .map(|lists| lists.iter().filter(|list| list.is_signed(issuers)).collect());
        let files: Vec<Vec<&RevocationList>> = added.chain([self.lists.iter().collect()]).collect();
        links.any(|link| files.iter().any(|lists| is_revoked(lists, link, issuers)))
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
