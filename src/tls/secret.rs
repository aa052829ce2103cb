//! TLS between machines that share one secret.
//!
//! ```text
//!  secret --HKDF-SHA256--> Ed25519 key of an authority --signs--> certificate of this process, with a random key
//! ```
//!
//! All machines derive the same authority, so they trust each other and nobody else. The handshake is ordinary
//! TLS 1.3 with certificates on both sides. The certificates stay in memory, are valid from 1970 to 9999, and name
//! no address. So neither a clock nor a move can lock a machine out.
//!
//! The verifiers of rustls check these certificates, so a secret needs no OpenSSL.
//!
//! Every caller sees a signature of the authority, and can test guesses of the secret against it. HKDF does not
//! slow that down, so the secret must be random and long.

use super::config::{
    AllowedNames, Role, Settings, TUNNEL_PROTOCOL, TlsFiles, TlsProtocol, TlsVersion, Verified,
};
use super::credentials::Credentials;
use super::error::TlsError;
use super::port::TlsPort;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use ring::hkdf;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::X25519;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use std::error::Error;
use std::sync::Arc;

/// The length of the shortest secret. In hexadecimal digits, these are 128 bits.
const CHARACTERS_MIN: usize = 32;

/// The line that stands for connections without TLS.
const NO_SECRET: &str = "none";

/// The inputs of HKDF besides the secret. Machines of all releases must derive the same key.
const SALT: &[u8] = b"quorate cluster secret";
const INFO: &[u8] = b"authority, Ed25519, version 1";
const FINGERPRINT_INFO: &[u8] = b"fingerprint, version 1";

/// The name of all authorities.
const AUTHORITY: &str = "quorate cluster";

/// The host in each certificate, which callers expect instead of the one that they have dialled.
const HOST: &str = "quorate";

/// The lines of a secret's file. A machine uses the first one, and accepts all, so a fleet can change its secret one
/// machine at a time.
pub(crate) struct ClusterSecret<'a> {
    lines: Vec<&'a str>,
    /// The lines other than `none`. Never empty.
    secrets: Vec<&'a str>,
}

impl<'a> ClusterSecret<'a> {
    /// # Errors
    /// What is wrong. The text contains no part of a secret.
    pub(crate) fn parse(text: &'a str) -> Result<Self, String> {
        let lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim());
        let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
        let secrets: Vec<&str> = lines.iter().copied().filter(|line| *line != NO_SECRET).collect();
        let is_short = |line: &&str| *line != NO_SECRET && line.chars().count() < CHARACTERS_MIN;
        // A comment would otherwise be accepted as a secret, and is easy to guess.
        let problem = if secrets.is_empty() {
            "it contains no secret".to_owned()
        } else if secrets.iter().any(|secret| secret.starts_with('#') || secret.contains(char::is_whitespace))
        {
            "each line must be one secret, without spaces or comments".to_owned()
        } else if let Some(at) = lines.iter().position(is_short) {
            let length = lines[at].chars().count();
            format!(
                "each line is one secret, and needs at least {CHARACTERS_MIN} random characters, but line {} has {length}",
                at + 1
            )
        } else {
            return Ok(Self { lines, secrets });
        };
        Err(problem)
    }

    /// Whether the peer port still accepts connections without TLS.
    pub(crate) fn accepts_plain(&self) -> bool {
        self.lines.contains(&NO_SECRET)
    }

    /// Whether this machine still calls the others without TLS.
    pub(crate) fn calls_plain(&self) -> bool {
        self.lines[0] == NO_SECRET
    }

    /// A short hash of each line, or `none`, so that an operator can compare machines. It helps less with guessing than
    /// the certificate does.
    pub(crate) fn fingerprints(secret: Option<&Self>) -> String {
        let fingerprint = |line: &&str| match derive(line, FINGERPRINT_INFO) {
            _ if *line == NO_SECRET => NO_SECRET.to_owned(),
            [a, b, c, ..] => hex::encode([a, b, c]),
        };
        secret
            .map_or(&[NO_SECRET][..], |secret| &secret.lines)
            .iter()
            .map(fingerprint)
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Issues a certificate for this process.
    pub(crate) fn open(&self) -> Result<Arc<TlsPort>, TlsError> {
        let protocol = TlsProtocol { min_version: TlsVersion::V13, ..TlsProtocol::default() };
        let credentials = self.issue(&protocol).map_err(|error| TlsError::Invalid {
            path: "(cluster secret)".into(),
            reason: error.to_string(),
        })?;
        let settings = Settings {
            verified: Verified::Everybody,
            skips_caller_hosts: true,
            server_name: Some(host()),
            is_from_secret: true,
            accepts_plain: self.accepts_plain(),
            ..Settings::new(Role::Members, &TlsFiles::default(), &protocol, &AllowedNames::default())
        };
        Ok(TlsPort::with_credentials(settings, credentials))
    }

    fn issue(&self, protocol: &TlsProtocol) -> Result<Credentials, Box<dyn Error>> {
        let authorities: Vec<_> =
            self.secrets.iter().map(|secret| authority(secret)).collect::<Result<_, _>>()?;
        let mut trusted = RootCertStore::empty();
        authorities.iter().try_for_each(|authority| trusted.add(authority.der().clone()))?;
        let (trusted, provider) = (Arc::new(trusted), protocol.provider());

        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
        let own =
            begin_certificate("quorate machine", vec![HOST.to_owned()])?.signed_by(&key, &authorities[0])?;
        let (chain, key) = (vec![own.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()));

        let callers =
            WebPkiClientVerifier::builder_with_provider(trusted.clone(), provider.clone()).build()?;
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(protocol.versions())?
            .with_client_cert_verifier(callers)
            .with_single_cert(chain.clone(), key.clone_key())?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), TUNNEL_PROTOCOL.to_vec()];

        let servers = WebPkiServerVerifier::builder_with_provider(trusted, provider.clone()).build()?;
        // The server takes P-384 if it is offered. X25519 is much faster, and as strong as the Ed25519 keys.
        let provider = CryptoProvider { kx_groups: vec![X25519], ..CryptoProvider::clone(&provider) };
        let client = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(protocol.versions())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AtAnyAddress(servers)))
            .with_client_auth_cert(chain, key)?;
        Ok(Credentials::of_secret(server, client))
    }
}

fn host() -> ServerName<'static> {
    ServerName::try_from(HOST).expect("it is a valid host name")
}

fn authority(secret: &str) -> Result<CertifiedIssuer<'static, KeyPair>, rcgen::Error> {
    /// Precedes the 32 bytes of an Ed25519 key in PKCS #8 (RFC 8410, section 10.3).
    const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let key = [PKCS8_PREFIX, &derive(secret, INFO)].concat();
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&key.into(), &rcgen::PKCS_ED25519)?;
    let mut certificate = begin_certificate(AUTHORITY, Vec::new())?;
    certificate.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    CertifiedIssuer::self_signed(certificate, key)
}

fn derive(secret: &str, info: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret.as_bytes());
    let expanded = extracted.expand(&[info], hkdf::HKDF_SHA256).and_then(|key| key.fill(&mut bytes));
    expanded.expect("SHA-256 has 32 bytes");
    bytes
}

/// The subject has no common name, which could be taken for a user.
fn begin_certificate(organization: &str, hosts: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut certificate = CertificateParams::new(hosts)?;
    certificate.distinguished_name = DistinguishedName::new();
    certificate.distinguished_name.push(DnType::OrganizationName, organization);
    certificate.not_before = rcgen::date_time_ymd(1970, 1, 1);
    certificate.not_after = rcgen::date_time_ymd(9999, 12, 31);
    Ok(certificate)
}

/// Lets the verifier of rustls expect [`HOST`], instead of the host that was dialled.
#[derive(Debug)]
struct AtAnyAddress(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AtAnyAddress {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.0.verify_server_cert(certificate, intermediates, &host(), ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    /// Writes a long secret for each `A` and `B`.
    fn expand(text: &str) -> String {
        text.replace('A', &"a".repeat(CHARACTERS_MIN)).replace('B', &"b".repeat(CHARACTERS_MIN))
    }

    #[test]
    fn line_ends_and_a_byte_order_mark_do_not_matter() {
        for text in ["A", "A\n", "A\r\n", "A\r", "\u{feff}A\r\n\r\n", "\n  A\t\n"] {
            assert_eq!(ClusterSecret::parse(&expand(text)).unwrap().secrets, [expand("A")], "{text:?}");
        }
    }

    #[test]
    fn the_first_line_is_used_and_all_are_accepted() {
        for (text, expected) in
            [("A\nB", (2, false, false)), ("A\nnone", (1, true, false)), ("none\nA", (1, true, true))]
        {
            let text = expand(text);
            let parsed = ClusterSecret::parse(&text).unwrap();
            assert_eq!(
                (parsed.secrets.len(), parsed.accepts_plain(), parsed.calls_plain()),
                expected,
                "{text:?}"
            );
        }
    }

    #[test]
    fn a_weak_line_is_refused_and_not_shown() {
        for text in ["", "\n", "none", "aaaa", "A\naaaa", "#A\nB", "A aaaa"] {
            let error =
                ClusterSecret::parse(&expand(text)).err().unwrap_or_else(|| panic!("{text:?} is accepted"));
            assert!(!error.contains("aaaa"), "{error}");
        }
    }

    #[test]
    fn fingerprints_show_the_lines_in_their_order() {
        let of = |text| ClusterSecret::fingerprints(ClusterSecret::parse(&expand(text)).ok().as_ref());
        let (a, b) = (of("A"), of("B"));
        assert!(a != b && a.len() == 6, "{a} {b}");
        assert_eq!(
            [of("B\nA"), of("none\nA"), of("")],
            [format!("{b},{a}"), format!("none,{a}"), "none".to_owned()]
        );
    }

    /// The value is from another implementation of HKDF.
    #[test]
    fn all_releases_derive_the_same_authority() {
        let seed = hex::decode("55A4F2EE3E8365F67722ACA1B8AE46C434A1598BF5AF76CB77E4C6B652D5E917").unwrap();
        let expected = ring::signature::Ed25519KeyPair::from_seed_unchecked(&seed).unwrap();
        let derived = authority(&expand("A")).unwrap();
        assert_eq!(derived.key().public_key_raw(), ring::signature::KeyPair::public_key(&expected).as_ref());
    }

    #[tokio::test]
    async fn both_sides_must_accept_the_first_secret_of_the_other() {
        for (caller, server, connects) in [
            ("A", "A", true),
            ("A", "B", false),
            ("A\nB", "A", true),
            ("A\nB", "B\nA", true),
            ("B\nA", "A", false),
            ("A", "B\nA", false),
        ] {
            let open = |text| ClusterSecret::parse(&expand(text)).unwrap().open().unwrap();
            let (calling, serving) = (open(caller), open(server));
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (called, accepted) = tokio::join!(calling.connect("any.host", socket), async {
                serving.accept(listener.accept().await.unwrap().0).await
            });
            match (called, accepted) {
                (Ok(mut called), Ok(mut accepted)) => {
                    assert!(connects, "{caller:?} reaches {server:?}");
                    called.write_u8(7).await.unwrap();
                    assert_eq!(accepted.read_u8().await.unwrap(), 7);
                    assert_eq!(accepted.certificate().unwrap().common_name(), None);
                }
                (_, accepted) => {
                    let error = accepted.unwrap_err().to_string();
                    assert!(
                        !connects && error.contains("another cluster secret"),
                        "{caller:?} to {server:?}: {error}"
                    );
                }
            }
        }
    }
}
