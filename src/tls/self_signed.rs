//! The certificates of `-auto-tls` and `-peer-auto-tls`.

use super::error::TlsError;
use super::files::Identity;
use openssl::asn1::Asn1Time;
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::x509::extension::{BasicConstraints, SubjectAlternativeName};
use openssl::x509::{X509, X509Name};
use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Dates in certificates have four digits for the year.
const YEARS_MAX: u32 = 1000;

/// Returns the paths of a self-signed certificate and its key in `dir`. Creates them if they are
/// missing, damaged, expired or not yet valid. Other ones stay, because clients may have a copy.
pub(crate) fn self_signed(
    dir: &Path,
    hosts: &BTreeSet<&str>,
    years: u32,
) -> Result<(PathBuf, PathBuf), TlsError> {
    let (cert, key) = (dir.join("cert.pem"), dir.join("key.pem"));
    let is_usable =
        |old: Identity| old.certified_key().is_ok() && !old.has_expired() && !old.is_from_the_future();
    if Identity::read(&cert, &key).is_ok_and(is_usable) {
        return Ok((cert, key));
    }
    let create = || -> io::Result<()> {
        let (cert_pem, key_pem) = generate(hosts, years)?;
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        for (path, content) in [(&key, key_pem), (&cert, cert_pem)] {
            let mut file = NamedTempFile::new_in(dir)?;
            file.write_all(&content)?;
            file.as_file().sync_all()?;
            file.persist(path)?;
        }
        Ok(())
    };
    create().map_err(|error| TlsError::Invalid {
        path: dir.to_owned(),
        reason: format!("{error}: the member must be able to create its certificate there"),
    })?;
    tracing::info!(file = %cert.display(), "created a self-signed certificate");
    Ok((cert, key))
}

/// Returns the certificate and the key. There is no common name, which could be taken for a user.
fn generate(hosts: &BTreeSet<&str>, years: u32) -> Result<(Vec<u8>, Vec<u8>), ErrorStack> {
    const VERSION_3: i32 = 2;
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?;
    let key = PKey::from_ec_key(EcKey::generate(&curve)?)?;
    let mut name = X509Name::builder()?;
    name.append_entry_by_nid(Nid::ORGANIZATIONNAME, "quorate")?;
    let name = name.build();
    let serial = BigNum::from_slice(&rand::random::<[u8; 16]>())?.to_asn1_integer()?;
    let (start, end) =
        (Asn1Time::days_from_now(0)?, Asn1Time::days_from_now(365 * years.clamp(1, YEARS_MAX))?);
    let mut names = SubjectAlternativeName::new();
    for host in hosts {
        if host.parse::<IpAddr>().is_ok() {
            names.ip(host)
        } else {
            names.dns(host)
        };
    }

    let mut certificate = X509::builder()?;
    certificate.set_version(VERSION_3)?;
    certificate.set_serial_number(&serial)?;
    certificate.set_subject_name(&name)?;
    certificate.set_issuer_name(&name)?;
    certificate.set_not_before(&start)?;
    certificate.set_not_after(&end)?;
    certificate.set_pubkey(&key)?;
    certificate.append_extension(BasicConstraints::new().critical().build()?)?;
    let names = names.build(&certificate.x509v3_context(None, None))?;
    certificate.append_extension(names)?;
    certificate.sign(&key, MessageDigest::sha256())?;
    Ok((certificate.build().to_pem()?, key.private_key_to_pem_pkcs8()?))
}
