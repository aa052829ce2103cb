//! An authority, which signs certificates and revocation lists.

use super::error::CertError;
use super::records::{Record, Usage};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
};
use time::{Duration, OffsetDateTime};

/// Validity of authorities and revocation lists. Both are signed again for every new certificate.
const AUTHORITY_VALIDITY: Duration = Duration::days(3650);

/// Certificates are valid since an hour ago, because the clocks of other machines may be slow.
const CLOCK_TOLERANCE: Duration = Duration::hours(1);

/// An authority with its private key.
pub(super) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    /// `title` is the purpose of the authority. Its name also contains the beginning of the public
    /// key, so that authorities of several clusters can be in one file.
    pub(super) fn new(title: &str, key: KeyPair) -> Result<Self, CertError> {
        // The first byte is the same for all keys.
        let id = hex::encode(&key.public_key_raw()[1..5]);
        let mut params = params(&format!("{title} {id}"), AUTHORITY_VALIDITY, rand::random());
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Self { issuer: CertifiedIssuer::self_signed(params, key)? })
    }

    /// The authority's own certificate, as PEM.
    pub(super) fn certificate(&self) -> String {
        self.issuer.pem()
    }

    /// Signs a certificate, and returns it as PEM.
    pub(super) fn sign(
        &self,
        record: &Record,
        validity: Duration,
        key: &KeyPair,
    ) -> Result<String, CertError> {
        let mut params = params(&record.name, validity, record.serial);
        params.subject_alt_names = CertificateParams::new(record.hosts.clone())?.subject_alt_names;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if record.usage != Usage::Client {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }

    /// Signs the list of these revoked certificates, and returns it as DER. etcd 3.7 does not read PEM.
    pub(super) fn revocation_list(&self, revoked: &[&Record]) -> Result<Vec<u8>, CertError> {
        let revoked_certs: Vec<_> = revoked
            .iter()
            .map(|record| RevokedCertParams {
                serial_number: record.serial.into(),
                revocation_time: record
                    .revoked
                    .and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok())
                    .unwrap_or(OffsetDateTime::UNIX_EPOCH),
                reason_code: None,
                invalidity_date: None,
            })
            .collect();
        let now = OffsetDateTime::now_utc();
        let list = CertificateRevocationListParams {
            this_update: now - CLOCK_TOLERANCE,
            next_update: now + AUTHORITY_VALIDITY,
            // It must increase with each change.
            crl_number: (revoked_certs.len() as u64 + 1).into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(list.signed_by(&self.issuer)?.der().to_vec())
    }
}

fn params(common_name: &str, validity: Duration, serial: u64) -> CertificateParams {
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = now - CLOCK_TOLERANCE;
    params.not_after = now + validity;
    params.serial_number = Some(serial.into());
    params
}
