//! The rules for one certificate of a chain.

use super::general_names;
use super::refusal::{other, unacceptable};
use crate::tls::expiry::{now, since_epoch};
use crate::tls::side::Side;
use openssl::nid::Nid;
use openssl::pkey::Id;
use openssl::x509::X509;
use rustls::CertificateError;
use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::oid_registry::{
    OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_NIST_HASH_SHA256,
    OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512,
};
use x509_parser::prelude::{
    FromDer as _, GeneralName, ParsedExtension, X509Certificate, X509Extension, X509Version,
};
use x509_parser::signature_algorithm::RsaSsaPssParams;

const RSA_BITS_MIN: u32 = 1024;

/// The last numbers of the extensions below 2.5.29 that must be readable: the identifiers, usages, names, constraints,
/// policies, and the places of revocation lists.
const KNOWN_EXTENSIONS: [u8; 12] = [14, 15, 17, 19, 30, 31, 32, 33, 35, 36, 37, 54];

/// Returns the first extension of a kind.
macro_rules! extension {
    ($link:expr, $kind:ident) => {
        $link.fields.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            x509_parser::extensions::ParsedExtension::$kind(value) => Some(value),
            _ => None,
        })
    };
}
pub(super) use extension;

/// A well-formed certificate.
pub(super) struct Link<'a> {
    pub(super) x509: X509,
    pub(super) fields: X509Certificate<'a>,
}

impl<'a> Link<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        let (Ok(x509), Ok(([], fields))) = (X509::from_der(der), X509Certificate::from_der(der)) else {
            return Err(CertificateError::BadEncoding);
        };
        let link = Self { x509, fields };
        link.malformation().map_or(Ok(link), |reason| Err(unacceptable(reason)))
    }

    fn malformation(&self) -> Option<&'static str> {
        let fields = &self.fields;
        let extensions = fields.extensions();
        let mut attributes = fields.subject().iter_attributes().chain(fields.issuer().iter_attributes());
        let version = fields.version();
        Some(if version != X509Version::V3 && (version.0 > X509Version::V3.0 || !extensions.is_empty()) {
            "it has the wrong version"
        } else if fields.raw_serial().first().is_none_or(|first| *first >= 0x80) {
            "its serial number is negative"
        } else if !attributes.all(|attribute| is_valid_text(attribute.attr_value())) {
            "its subject or issuer has a character that the type of string does not allow"
        } else if fields.extensions_map().is_err() || !extensions.iter().all(is_well_formed) {
            "an extension is malformed or repeated"
        } else if fields.public_key().algorithm.algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY
            && !self.has_nist_key()
        {
            "its elliptic curve is not supported"
        } else {
            return None;
        })
    }

    /// Whether the key is an uncompressed point on a named curve of the NIST.
    fn has_nist_key(&self) -> bool {
        const UNCOMPRESSED: u8 = 4;
        let key = self.fields.public_key();
        let curve = key.algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
        let known =
            [x509_parser::asn1_rs::oid!(1.3.132.0.33), OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521];
        curve.is_some_and(|curve| known.contains(&curve))
            && key.subject_public_key.data.first() == Some(&UNCOMPRESSED)
    }

    pub(super) fn alternative_names(&self) -> &[GeneralName<'a>] {
        extension!(self, SubjectAlternativeName).map_or(&[], |names| &names.general_names)
    }

    /// Compares the bytes. Key identifiers do not count.
    pub(super) fn names_as_issuer(&self, issuer: &Link<'_>) -> bool {
        self.fields.issuer().as_raw() == issuer.fields.subject().as_raw()
    }

    /// Whether both have the same names and key, so that a chain with both would be a loop.
    pub(super) fn is_version_of(&self, other: &Link<'_>) -> bool {
        self.fields.subject().as_raw() == other.fields.subject().as_raw()
            && self.fields.public_key().raw == other.fields.public_key().raw
            && self.alternative_names() == other.alternative_names()
    }

    pub(super) fn is_signed_by(&self, issuer: &Link<'_>) -> bool {
        issuer.x509.public_key().and_then(|key| self.x509.verify(&key)).unwrap_or(false)
    }

    pub(super) fn has_supported_signature(&self) -> bool {
        match self.x509.signature_algorithm().object().nid() {
            Nid::SHA256WITHRSAENCRYPTION
            | Nid::SHA384WITHRSAENCRYPTION
            | Nid::SHA512WITHRSAENCRYPTION
            | Nid::ECDSA_WITH_SHA256
            | Nid::ECDSA_WITH_SHA384
            | Nid::ECDSA_WITH_SHA512 => true,
            Nid::RSASSAPSS => self.fields.signature_algorithm.parameters.as_ref().is_some_and(is_usual_pss),
            other => other.as_raw() == Id::ED25519.as_raw(),
        }
    }

    /// Checks what does not depend on the position in the chain.
    pub(super) fn check_alone(&self, side: &Side) -> Result<(), CertificateError> {
        let now = now();
        if now < since_epoch(self.x509.not_before()) {
            return Err(CertificateError::NotValidYet);
        }
        if now > since_epoch(self.x509.not_after()) {
            return Err(CertificateError::Expired);
        }
        if self.fields.extensions().iter().any(|extension| extension.critical && !is_understood(extension)) {
            return Err(unacceptable("it has an unknown critical extension"));
        }
        let is_strong = self.x509.public_key().is_ok_and(|key| match key.id() {
            Id::RSA => key.bits() >= RSA_BITS_MIN,
            other => other == Id::EC || other == Id::ED25519,
        });
        if !is_strong {
            return Err(unacceptable("its key is weak or not supported"));
        }
        let allows_side = extension!(self, ExtendedKeyUsage).is_none_or(|usages| {
            usages.any || if matches!(side, Side::Client) { usages.client_auth } else { usages.server_auth }
        });
        if allows_side { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
    }

    /// Checks whether this certificate may issue a chain with so many further `intermediates`.
    pub(super) fn check_as_issuer(
        &self,
        intermediates: usize,
        is_trusted: bool,
    ) -> Result<(), CertificateError> {
        let constraints = extension!(self, BasicConstraints);
        // Only version 3 can say that it is an authority.
        let is_old_root = is_trusted && self.fields.version() != X509Version::V3;
        if !constraints.map_or(is_old_root, |constraints| constraints.ca) {
            let advice = "create the authority with basicConstraints=CA:TRUE";
            return Err(other(format!("certificate was issued by one that is no authority; {advice}")));
        }
        if extension!(self, KeyUsage).is_some_and(|usage| usage.flags != 0 && !usage.key_cert_sign()) {
            return Err(unacceptable("the key usage of its authority does not include certificate signing"));
        }
        let limit = constraints.and_then(|constraints| constraints.path_len_constraint);
        if limit.is_some_and(|limit| intermediates > limit as usize) {
            return Err(unacceptable("path length constraint exceeded"));
        }
        Ok(())
    }
}

fn is_valid_text(text: &Any<'_>) -> bool {
    let only = |others: &[u8], is_allowed: fn(&u8) -> bool| {
        text.data.iter().all(|byte| is_allowed(byte) || others.contains(byte))
    };
    match text.tag() {
        Tag::PrintableString => only(b" '()+,-./:=?*&", u8::is_ascii_alphanumeric),
        Tag::NumericString => only(b" ", u8::is_ascii_digit),
        Tag::Ia5String => text.data.is_ascii(),
        // OpenSSL has checked the Unicode types.
        _ => true,
    }
}

fn is_well_formed(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::ParseError { .. } => {
            !matches!(extension.oid.as_bytes(), [0x55, 29, last] if KNOWN_EXTENSIONS.contains(last))
        }
        ParsedExtension::SubjectKeyIdentifier(_)
        | ParsedExtension::AuthorityKeyIdentifier(_)
        | ParsedExtension::AuthorityInfoAccess(_) => !extension.critical,
        ParsedExtension::SubjectAlternativeName(names) => {
            names.general_names.iter().all(general_names::is_well_formed_name)
        }
        ParsedExtension::NameConstraints(constraints) => general_names::are_well_formed(constraints),
        ParsedExtension::CertificatePolicies(policies) => {
            let ids: std::collections::HashSet<_> = policies.iter().map(|policy| &policy.policy_id).collect();
            ids.len() == policies.len()
        }
        _ => true,
    }
}

/// Whether the extension may be critical.
fn is_understood(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => {
            names.general_names.iter().any(general_names::is_usual)
        }
        ParsedExtension::NameConstraints(constraints) => {
            general_names::all_of(constraints).all(general_names::is_usual)
        }
        ParsedExtension::KeyUsage(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::BasicConstraints(_)
        | ParsedExtension::CRLDistributionPoints(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::PolicyMappings(_)
        | ParsedExtension::PolicyConstraints(_)
        | ParsedExtension::InhibitAnyPolicy(_) => true,
        _ => false,
    }
}

/// Whether the signature and its mask use the same SHA-2 function, and the salt is as long as the hash.
fn is_usual_pss(parameters: &Any<'_>) -> bool {
    RsaSsaPssParams::try_from(parameters).is_ok_and(|pss| {
        let hash = pss.hash_algorithm_oid();
        let usual = [(&OID_NIST_HASH_SHA256, 32), (&OID_NIST_HASH_SHA384, 48), (&OID_NIST_HASH_SHA512, 64)];
        usual.contains(&(hash, pss.salt_length()))
            && pss.mask_gen_algorithm().is_ok_and(|mask| mask.hash == *hash)
    })
}
