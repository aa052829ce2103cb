//! Revocation lists.
//!
//! A list revokes every certificate with one of its serial numbers, as in etcd. Comparing names
//! would fail open, because `cfssl` encodes the name of an authority differently.
//!
//! Authorities that count their certificates use the same numbers. So there are two exceptions, which
//! rest on signatures: a list does not revoke the authority that has signed it, and the list of one
//! authority does not apply to another one that has its own list.

use openssl::asn1::Asn1IntegerRef;
use openssl::pkey::{PKey, Public};
use openssl::x509::{X509, X509Crl};
use std::cmp::Ordering;
use std::collections::HashSet;
use std::slice;

pub(super) struct RevocationList {
    list: X509Crl,
    serials: HashSet<Vec<u8>>,
    /// The key of the trusted authority that has signed the list.
    signer: Option<PKey<Public>>,
}

impl RevocationList {
    pub(super) fn new(list: X509Crl, authorities: &[X509]) -> Self {
        let entries = list.get_revoked().into_iter().flatten();
        let serials = entries.map(|entry| bytes(entry.serial_number())).collect();
        Self { signer: signer(&list, authorities), serials, list }
    }

    pub(super) fn has_trusted_signer(&self) -> bool {
        self.signer.is_some()
    }

    /// Whether a trusted authority or one of `issuers` has signed the list.
    pub(super) fn is_signed(&self, issuers: &[X509]) -> bool {
        self.signer(issuers).is_some()
    }

    fn signer(&self, issuers: &[X509]) -> Option<PKey<Public>> {
        self.signer.clone().or_else(|| signer(&self.list, issuers))
    }

    fn is_from_issuer_of(&self, certificate: &X509, issuers: &[X509]) -> bool {
        // An authority may have replaced its key.
        self.list.issuer_name().try_cmp(certificate.issuer_name()).is_ok_and(Ordering::is_eq)
            || self.signer(issuers).is_some_and(|key| certificate.verify(&key).unwrap_or(false))
    }
}

/// `certificate` is part of a verified chain, and `issuers` are all authorities in this chain.
pub(super) fn is_revoked(lists: &[&RevocationList], certificate: &X509, issuers: &[X509]) -> bool {
    let serial = bytes(certificate.serial_number());
    let is_own = |list: &RevocationList| list.is_from_issuer_of(certificate, issuers);
    let is_exception = |list: &RevocationList| {
        let has_signed =
            issuers.contains(certificate) && signer(&list.list, slice::from_ref(certificate)).is_some();
        has_signed || !is_own(list) && list.is_signed(issuers) && lists.iter().copied().any(is_own)
    };
    lists.iter().any(|list| list.serials.contains(&serial) && !is_exception(list))
}

fn signer(list: &X509Crl, authorities: &[X509]) -> Option<PKey<Public>> {
    let mut keys = authorities.iter().filter_map(|authority| authority.public_key().ok());
    keys.find(|key| list.verify(key).unwrap_or(false))
}

fn bytes(serial: &Asn1IntegerRef) -> Vec<u8> {
    serial.to_bn().map_or_default(|number| number.to_vec())
}
