//! Revocation lists.
//!
//! A list revokes every certificate with one of its serial numbers, as in etcd, unless its
//! signature proves that it belongs to another authority. Names alone cannot decide this: `cfssl`
//! encodes the name of an authority differently, and drops parts of it.

use openssl::asn1::Asn1IntegerRef;
use openssl::pkey::{PKey, Public};
use openssl::x509::{X509, X509Crl, X509Ref};
use std::cmp::Ordering;
use std::collections::HashSet;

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

    /// `issuers` are the authorities in the verified chain of the certificate.
    pub(super) fn revokes(&self, certificate: &X509Ref, issuers: &[X509]) -> bool {
        if !self.serials.contains(&bytes(certificate.serial_number())) {
            return false;
        }
        // An authority may have replaced its key.
        if self.list.issuer_name().try_cmp(certificate.issuer_name()).is_ok_and(Ordering::is_eq) {
            return true;
        }
        let signer = self.signer.clone().or_else(|| signer(&self.list, issuers));
        signer.is_none_or(|key| certificate.verify(&key).unwrap_or(false))
    }
}

fn signer(list: &X509Crl, authorities: &[X509]) -> Option<PKey<Public>> {
    let mut keys = authorities.iter().filter_map(|authority| authority.public_key().ok());
    keys.find(|key| list.verify(key).unwrap_or(false))
}

fn bytes(serial: &Asn1IntegerRef) -> Vec<u8> {
    serial.to_bn().map(|number| number.to_vec()).unwrap_or_default()
}
