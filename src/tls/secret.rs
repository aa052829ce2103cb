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
//! Every caller sees a signature of the authority, and can test guesses of the secret against it. HKDF does not
//! slow that down, so the secret must be random and long.

use super::config::{AllowedNames, Role, Settings, TlsFiles, TlsProtocol, TlsVersion, Verified};
use super::error::TlsError;
use super::files::{File, Files, Identity};
use super::port::TlsPort;
use openssl::asn1::Asn1Time;
use openssl::bn::BigNum;
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Private};
use openssl::x509::extension::{BasicConstraints, SubjectAlternativeName};
use openssl::x509::{X509, X509Builder, X509Name};
use ring::hkdf;
use rustls::pki_types::ServerName;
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
        let files = self.issue().map_err(|error| File::in_memory(Vec::new()).invalid(error.to_string()))?;
        let protocol = TlsProtocol { min_version: TlsVersion::V13, ..TlsProtocol::default() };
        let settings = Settings {
            verified: Verified::Everybody,
            skips_caller_hosts: true,
            server_name: Some(ServerName::try_from(HOST).expect("it is a valid host name")),
            is_from_secret: true,
            accepts_plain: self.accepts_plain(),
            ..Settings::new(Role::Members, &TlsFiles::default(), &protocol, &AllowedNames::default())
        };
        TlsPort::with_files(settings, files)
    }

    fn issue(&self) -> Result<Files, ErrorStack> {
        let mut authorities = Vec::new();
        for secret in &self.secrets {
            let key = authority_key(secret)?;
            let mut authority = begin_certificate(AUTHORITY, &key)?;
            authority.append_extension(BasicConstraints::new().critical().ca().pathlen(0).build()?)?;
            authorities.extend(sign(authority, &key)?);
        }

        let key = PKey::generate_ed25519()?;
        let mut own = begin_certificate("quorate machine", &key)?;
        let hosts = SubjectAlternativeName::new().dns(HOST).build(&own.x509v3_context(None, None))?;
        own.append_extension(hosts)?;
        let cert = File::in_memory(sign(own, &authority_key(self.secrets[0])?)?);
        let identity = Identity { cert, key: File::in_memory(key.private_key_to_pem_pkcs8()?) };
        Ok(Files {
            identity: Some(identity),
            client: None,
            trusted_ca: Some(File::in_memory(authorities)),
            crl: None,
        })
    }
}

fn authority_key(secret: &str) -> Result<PKey<Private>, ErrorStack> {
    PKey::private_key_from_raw_bytes(&derive(secret, INFO), Id::ED25519)
}

fn derive(secret: &str, info: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret.as_bytes());
    let expanded = extracted.expand(&[info], hkdf::HKDF_SHA256).and_then(|key| key.fill(&mut bytes));
    expanded.expect("SHA-256 has 32 bytes");
    bytes
}

/// There is no common name, which could be taken for a user.
fn name(organization: &str) -> Result<X509Name, ErrorStack> {
    let mut name = X509Name::builder()?;
    name.append_entry_by_nid(Nid::ORGANIZATIONNAME, organization)?;
    Ok(name.build())
}

fn begin_certificate(subject: &str, key: &PKey<Private>) -> Result<X509Builder, ErrorStack> {
    const VERSION_3: i32 = 2;
    // RFC 5280, 4.1.2.5, has this date for a certificate that does not expire.
    let (start, end) = (Asn1Time::from_unix(0)?, Asn1Time::from_str_x509("99991231235959Z")?);
    let serial = BigNum::from_slice(&rand::random::<[u8; 16]>())?.to_asn1_integer()?;
    let (subject, issuer) = (name(subject)?, name(AUTHORITY)?);

    let mut certificate = X509::builder()?;
    certificate.set_version(VERSION_3)?;
    certificate.set_serial_number(&serial)?;
    certificate.set_subject_name(&subject)?;
    certificate.set_issuer_name(&issuer)?;
    certificate.set_not_before(&start)?;
    certificate.set_not_after(&end)?;
    certificate.set_pubkey(key)?;
    Ok(certificate)
}

/// Returns the certificate as PEM.
fn sign(mut certificate: X509Builder, authority: &PKey<Private>) -> Result<Vec<u8>, ErrorStack> {
    // Ed25519 has its own hash function.
    certificate.sign(authority, MessageDigest::null())?;
    certificate.build().to_pem()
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
        let seed = authority_key(&expand("A")).unwrap().raw_private_key().unwrap();
        assert_eq!(
            BigNum::from_slice(&seed).unwrap().to_hex_str().unwrap().to_string(),
            "55A4F2EE3E8365F67722ACA1B8AE46C434A1598BF5AF76CB77E4C6B652D5E917"
        );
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
