//! Finds a valid chain from a certificate to a trusted one, by the rules of Go's `crypto/x509`, which etcd uses.
//!
//! No library has these rules. OpenSSL refuses chains whose key identifiers are missing or outdated, as those of `cfssl`
//! and of a CA that was extended with its old key. rustls ignores the key usage, and the path length of a trusted CA. Using
//! one after the other would let the caller choose the laxer one. So the libraries only parse and check signatures, and
//! the tests compare each verdict with that of Go.

mod general_names;
mod link;
mod name_constraints;
mod policies;
mod refusal;
#[cfg(test)]
mod tests;

use super::names::Hosts;
use link::Link;
use openssl::x509::X509;
use refusal::unacceptable;
use rustls::CertificateError;

use super::side::Side;
pub(super) use refusal::other;

/// Upper bound of the signatures that one search checks, as in Go.
const SIGNATURES_MAX: usize = 100;

/// Returns the chain from the first presented certificate to a trusted one. All certificates are in DER, and `presented`
/// must not be empty.
pub(super) fn verify(
    presented: &[&[u8]],
    trusted: &[Vec<u8>],
    side: &Side,
) -> Result<Vec<X509>, CertificateError> {
    let links = presented.iter().map(|der| Link::parse(der)).collect::<Result<Vec<_>, _>>()?;
    let (certificate, intermediates) = (&links[0], &links[1..]);
    let chain = if trusted.iter().any(|der| der == presented[0]) {
        check(&[certificate], side)?
    } else {
        let problem = CertificateError::UnknownIssuer;
        let mut search = Search { certificate, intermediates, side, signatures: 0, problem };
        let found = trusted.iter().find_map(|der| match Link::parse(der) {
            Ok(authority) => search.extend(&[&authority]),
            Err(problem) => {
                search.problem = problem;
                None
            }
        });
        found.ok_or(search.problem)?
    };

    let Side::Server(name) = side else { return Ok(chain) };
    let hosts = Hosts::of(&chain[0]);
    if hosts.contains(&name.to_str()) {
        return Ok(chain);
    }
    Err(CertificateError::NotValidForNameContext { expected: name.clone(), presented: hosts.texts() })
}

/// The search begins at the trusted end, so it never computes with a key that a stranger has chosen.
struct Search<'a> {
    certificate: &'a Link<'a>,
    intermediates: &'a [Link<'a>],
    side: &'a Side,
    signatures: usize,
    /// Why the last complete chain was refused.
    problem: CertificateError,
}

impl Search<'_> {
    /// Returns a valid chain that ends with `issuers`, in which each has signed the previous one.
    fn extend(&mut self, issuers: &[&Link<'_>]) -> Option<Vec<X509>> {
        let (certificate, intermediates) = (self.certificate, self.intermediates);
        if self.continues(certificate, issuers) {
            match check(&[&[certificate], issuers].concat(), self.side) {
                Ok(chain) => return Some(chain),
                Err(problem) => self.problem = problem,
            }
        }
        intermediates.iter().find_map(|link| {
            self.continues(link, issuers).then(|| self.extend(&[&[link], issuers].concat())).flatten()
        })
    }

    fn continues(&mut self, link: &Link<'_>, issuers: &[&Link<'_>]) -> bool {
        if !link.names_as_issuer(issuers[0]) || issuers.iter().any(|issuer| issuer.is_version_of(link)) {
            return false;
        }
        self.signatures += 1;
        self.signatures <= SIGNATURES_MAX && link.is_signed_by(issuers[0])
    }
}

/// Checks a chain whose names and signatures fit. It begins with the certificate, and ends with the trusted one.
fn check(chain: &[&Link<'_>], side: &Side) -> Result<Vec<X509>, CertificateError> {
    for (position, link) in chain.iter().enumerate() {
        let is_trusted = position + 1 == chain.len();
        link.check_alone(side)?;
        // Nobody relies on the signature of a trusted certificate.
        if !is_trusted && !link.has_supported_signature() {
            return Err(unacceptable("its signature is weak or unusual; use SHA-256"));
        }
        if position > 0 {
            link.check_as_issuer(position - 1, is_trusted)?;
            if !name_constraints::allow(link, &chain[..position]) {
                return Err(unacceptable("its authority may not issue certificates for one of its names"));
            }
        }
    }
    if !policies::are_met(&chain[..chain.len() - 1]) {
        return Err(unacceptable("it lacks a policy that its authority requires"));
    }
    Ok(chain.iter().map(|link| link.x509.clone()).collect())
}
