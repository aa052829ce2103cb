//! The signatures of handshakes, with all keys that Go supports.

use super::config::TlsVersion;
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, Id, PKey, PKeyRef, Private};
use openssl::rsa::Padding;
use openssl::sign::{self, RsaPssSaltlen};
use openssl::x509::X509;
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The sizes of RSA keys that Go accepts.
const RSA_BITS: RangeInclusive<u32> = 1024..=8192;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    Ecdsa(Nid),
    Ed25519,
    RsaPss,
    RsaPkcs1,
}

#[derive(Clone, Copy, Debug)]
struct Scheme {
    id: SignatureScheme,
    method: Method,
    digest: fn() -> MessageDigest,
}

const fn scheme(id: SignatureScheme, method: Method, digest: fn() -> MessageDigest) -> Scheme {
    Scheme { id, method, digest }
}

/// In the order of preference.
const SCHEMES: [Scheme; 10] = [
    scheme(
        SignatureScheme::ECDSA_NISTP256_SHA256,
        Method::Ecdsa(Nid::X9_62_PRIME256V1),
        MessageDigest::sha256,
    ),
    scheme(SignatureScheme::ECDSA_NISTP384_SHA384, Method::Ecdsa(Nid::SECP384R1), MessageDigest::sha384),
    scheme(SignatureScheme::ECDSA_NISTP521_SHA512, Method::Ecdsa(Nid::SECP521R1), MessageDigest::sha512),
    scheme(SignatureScheme::ED25519, Method::Ed25519, MessageDigest::null),
    scheme(SignatureScheme::RSA_PSS_SHA256, Method::RsaPss, MessageDigest::sha256),
    scheme(SignatureScheme::RSA_PSS_SHA384, Method::RsaPss, MessageDigest::sha384),
    scheme(SignatureScheme::RSA_PSS_SHA512, Method::RsaPss, MessageDigest::sha512),
    scheme(SignatureScheme::RSA_PKCS1_SHA256, Method::RsaPkcs1, MessageDigest::sha256),
    scheme(SignatureScheme::RSA_PKCS1_SHA384, Method::RsaPkcs1, MessageDigest::sha384),
    scheme(SignatureScheme::RSA_PKCS1_SHA512, Method::RsaPkcs1, MessageDigest::sha512),
];

impl Scheme {
    fn fits(&self, key: &PKeyRef<impl HasPublic>) -> bool {
        match self.method {
            Method::Ecdsa(curve) => key.ec_key().is_ok_and(|key| key.group().curve_name() == Some(curve)),
            Method::Ed25519 => key.id() == Id::ED25519,
            Method::RsaPss | Method::RsaPkcs1 => key.id() == Id::RSA && RSA_BITS.contains(&key.bits()),
        }
    }

    fn is_allowed(&self, key: &PKeyRef<impl HasPublic>, version: TlsVersion) -> bool {
        match (self.method, version) {
            (Method::RsaPkcs1, TlsVersion::V13) => false,
            // In TLS 1.2, the scheme names only the hash function, and not the curve.
            (Method::Ecdsa(_), TlsVersion::V12) => key.id() == Id::EC && is_supported(key),
            _ => self.fits(key),
        }
    }

    fn verify(
        &self,
        key: &PKeyRef<impl HasPublic>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<bool, ErrorStack> {
        let mut verifier = match self.method {
            Method::Ed25519 => sign::Verifier::new_without_digest(key)?,
            _ => sign::Verifier::new((self.digest)(), key)?,
        };
        if self.method == Method::RsaPss {
            verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
            verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        verifier.verify_oneshot(signature, message)
    }

    fn sign(&self, key: &PKeyRef<Private>, message: &[u8]) -> Result<Vec<u8>, ErrorStack> {
        let mut signer = match self.method {
            Method::Ed25519 => sign::Signer::new_without_digest(key)?,
            _ => sign::Signer::new((self.digest)(), key)?,
        };
        if self.method == Method::RsaPss {
            signer.set_rsa_padding(Padding::PKCS1_PSS)?;
            signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        signer.sign_oneshot_to_vec(message)
    }
}

fn is_supported(key: &PKeyRef<impl HasPublic>) -> bool {
    SCHEMES.iter().any(|scheme| scheme.fits(key))
}

/// The schemes that [`is_valid`] accepts.
pub(super) fn schemes() -> Vec<SignatureScheme> {
    SCHEMES.iter().map(|scheme| scheme.id).collect()
}

/// Returns whether the owner of `key` has signed a message of a handshake.
pub(super) fn is_valid(
    key: &PKeyRef<impl HasPublic>,
    version: TlsVersion,
    id: SignatureScheme,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let scheme = SCHEMES.iter().find(|scheme| scheme.id == id && scheme.is_allowed(key, version));
    scheme.is_some_and(|scheme| scheme.verify(key, message, signature).unwrap_or(false))
}

/// Combines a chain with its private key. An error is about the key, and calls the chain `name`.
pub(super) fn certified_key(
    chain: &[X509],
    der: &PrivateKeyDer<'_>,
    name: &str,
) -> Result<CertifiedKey, String> {
    let key = signing_key(der).ok_or(
        "the private key is damaged or not supported: use RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519",
    )?;
    let public = key.public_key().and_then(|der| PKey::public_key_from_der(&der).ok());
    let certified = chain.first().and_then(|certificate| certificate.public_key().ok());
    if !public.zip(certified).is_some_and(|(public, certified)| public.public_eq(&certified)) {
        return Err(format!("it is not the key of {name}: use the key of the first certificate there"));
    }
    let chain: Result<Vec<_>, _> =
        chain.iter().map(|certificate| certificate.to_der().map(Into::into)).collect();
    Ok(CertifiedKey::new(chain.map_err(|_| format!("{name} is damaged: copy it again"))?, key))
}

fn signing_key(der: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    if let Ok(key) = rustls::crypto::ring::sign::any_supported_type(der) {
        return Some(key);
    }
    let key = PKey::private_key_from_der(der.secret_der()).ok().filter(|key| is_supported(key))?;
    Some(Arc::new(OpensslKey(key)))
}

/// A key that ring cannot use, such as P-521, or RSA with more than 4096 bits.
#[derive(Debug)]
struct OpensslKey(PKey<Private>);

impl SigningKey for OpensslKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let scheme =
            SCHEMES.into_iter().find(|scheme| offered.contains(&scheme.id) && scheme.fits(&self.0))?;
        Some(Box::new(OpensslSigner { key: self.0.clone(), scheme }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        self.0.public_key_to_der().ok().map(Into::into)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.0.id() {
            Id::RSA => SignatureAlgorithm::RSA,
            Id::EC => SignatureAlgorithm::ECDSA,
            _ => SignatureAlgorithm::ED25519,
        }
    }
}

#[derive(Debug)]
struct OpensslSigner {
    key: PKey<Private>,
    scheme: Scheme,
}

impl Signer for OpensslSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature = self.scheme.sign(&self.key, message);
        signature.map_err(|_| rustls::Error::General("cannot sign with the private key".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme.id
    }
}

#[cfg(test)]
#[test]
fn a_signature_is_valid_only_for_its_key_message_and_scheme() {
    use openssl::ec::{EcGroup, EcKey};
    let generate = |method| match method {
        Method::Ecdsa(curve) => {
            PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap())?)
        }
        Method::Ed25519 => PKey::generate_ed25519(),
        _ => PKey::from_rsa(openssl::rsa::Rsa::generate(1280)?),
    };
    for scheme in SCHEMES {
        let (key, stranger) = (generate(scheme.method).unwrap(), generate(scheme.method).unwrap());
        let signature = scheme.sign(&key, b"hello").unwrap();
        for id in schemes() {
            assert_eq!(
                is_valid(&key, TlsVersion::V12, id, b"hello", &signature),
                id == scheme.id,
                "{scheme:?} {id:?}"
            );
        }
        assert_eq!(
            is_valid(&key, TlsVersion::V13, scheme.id, b"hello", &signature),
            scheme.method != Method::RsaPkcs1
        );
        assert!(!is_valid(&key, TlsVersion::V12, scheme.id, b"other", &signature), "{scheme:?}");
        assert!(!is_valid(&key, TlsVersion::V12, scheme.id, b"hello", b""), "{scheme:?}");
        assert!(!is_valid(&stranger, TlsVersion::V12, scheme.id, b"hello", &signature), "{scheme:?}");
    }
}
