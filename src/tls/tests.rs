//! Tests with real handshakes over TCP.

#[path = "../../tests/support/certificates.rs"]
pub(crate) mod certificates;

use super::*;
use crate::wait::{eventually, wait_for};
use certificates::Authority;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// The files `NAME.crt` and `NAME.key`, and those of an authority.
pub(crate) fn files(dir: &Path, name: &str, ca: &str) -> TlsFiles {
    let file = |name: String| Some(dir.join(name));
    let crl = dir.join(format!("{ca}.crl"));
    TlsFiles {
        cert: file(format!("{name}.crt")),
        key: file(format!("{name}.key")),
        trusted_ca: file(format!("{ca}.crt")),
        crl: crl.exists().then_some(crl),
        ..TlsFiles::default()
    }
}

fn open(files: &TlsFiles) -> Result<Arc<TlsPort>, String> {
    let port = TlsPort::open(Role::Members, files, &TlsProtocol::default(), &AllowedNames::default());
    port.map(Option::unwrap).map_err(|error| error.to_string())
}

/// Connects two ports. Both sides have exchanged a byte, because in TLS 1.3 the caller learns that the
/// other side refuses its certificate when it first reads.
async fn connect(
    caller: &TlsPort,
    host: &str,
    server: &TlsPort,
) -> std::io::Result<(SecureStream, SecureStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let socket = TcpStream::connect(listener.local_addr()?).await?;
    let accepted = async {
        let mut stream = server.accept(listener.accept().await?.0).await?;
        stream.write_u8(1).await?;
        stream.flush().await?;
        Ok(stream)
    };
    let connected = async {
        let mut stream = caller.connect(host, socket).await?;
        stream.read_u8().await?;
        Ok(stream)
    };
    tokio::try_join!(connected, accepted).inspect_err(|error: &std::io::Error| {
        assert_ne!(error.kind(), std::io::ErrorKind::TimedOut, "a timeout is not a refusal");
    })
}

#[tokio::test]
async fn invalid_files_are_named() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let ca = Authority::new(dir, "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    ca.issue("b", 2, &["127.0.0.1"]);
    fs::write(dir.join("empty"), "").unwrap();
    let good = files(dir, "a", "ca");
    assert!(open(&good).is_ok());
    let (name, path) = (|name: &str| dir.join(name).display().to_string(), |name: &str| Some(dir.join(name)));
    let cases = [
        (TlsFiles { key: path("b.key"), ..good.clone() }, name("b.key"), "it is not the key of"),
        (TlsFiles { key: path("a.crt"), ..good.clone() }, name("a.crt"), "it contains no private key"),
        (TlsFiles { cert: path("a.key"), ..good.clone() }, name("a.key"), "it contains no certificate"),
        (TlsFiles { trusted_ca: path("empty"), ..good.clone() }, name("empty"), "it contains no certificate"),
        (TlsFiles { crl: path("a.crt"), ..good.clone() }, name("a.crt"), "it contains no revocation list"),
        (TlsFiles { cert: path("none"), ..good.clone() }, name("none"), "cannot read"),
    ];
    for (files, file, reason) in cases {
        let error = open(&files).expect_err(reason);
        assert!(error.contains(&file) && error.contains(reason), "{error}");
        assert_eq!(error.lines().count(), 1);
    }
}

#[test]
fn a_damaged_block_is_skipped_unless_it_is_a_revocation_list() {
    let temp = tempfile::tempdir().unwrap();
    Authority::new(temp.path(), "ca");
    let good = fs::read_to_string(temp.path().join("ca.crt")).unwrap();
    let commented: String = good.lines().flat_map(|line| ["# ", line, "\n"]).collect();
    for (text, count, is_damaged) in [
        (good.repeat(2), 2, false),
        (good.replacen('\n', "\nComment: old\n\n", 1), 1, false),
        (format!("{commented}{good}"), 1, false),
        (format!("\u{feff}{good}\u{feff}{}", good.replace('\n', "\r\n")), 2, false),
        (format!("{good}{}", good.chars().flat_map(|c| [c, '\0']).collect::<String>()), 1, true),
        (format!("{good}{}", &good[..100]), 1, true),
        (format!("{}\n{good}", &good[..100]), 1, true),
        (format!("{}\n{good}", &good[..15]), 1, true),
        (format!("{}{good}", good.replacen("MI", "!!", 1)), 1, true),
    ] {
        assert_eq!(pem::certificates(text.as_bytes()).unwrap().len(), count, "{text}");
        assert_eq!(pem::has_damaged_block(text.as_bytes()), is_damaged, "{text}");
    }
    assert_eq!(pem::certificates(&good.as_bytes()[..100]).unwrap_err(), pem::DAMAGED_BLOCK);
    let list = pem::revocation_lists(b"-----BEGIN X509 CRL-----\nMIIB\n");
    assert!(list.is_err_and(|reason| reason.contains("damaged")));
}

#[tokio::test]
async fn both_sides_check_certificates() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let (ca, other) = (Authority::new(dir, "ca"), Authority::new(dir, "other"));
    ca.issue("a", 1, &["127.0.0.1", "a.example"]);
    other.issue("stranger", 1, &["127.0.0.1"]);
    let a = open(&files(dir, "a", "ca")).unwrap();
    let (connected, accepted) = connect(&a, "127.0.0.1", &a).await.unwrap();
    assert!(connected.is_http2() && accepted.is_http2());
    let certificate = accepted.certificate().unwrap();
    for (host, covered) in [("127.0.0.1", true), ("a.example", true), ("127.0.0.2", false), ("", false)] {
        assert_eq!(certificate.covers([host]), covered, "{host}");
    }
    assert!(certificate.covers(["b.example", "a.example"]) && !certificate.covers([]));

    let wrong_name = connect(&a, "localhost", &a).await.unwrap_err().to_string();
    assert!(wrong_name.contains("localhost"), "{wrong_name}");
    for (name, is_accepted) in [("a.example", true), ("example", false)] {
        let settings =
            Settings::new(Role::Members, &a.settings.files, &a.settings.protocol, &a.settings.allowed);
        let caller = TlsPort::new(Settings { server_name: name.try_into().ok(), ..settings }).unwrap();
        assert_eq!(connect(&caller, "127.0.0.1", &a).await.is_ok(), is_accepted, "{name}");
    }
    let stranger = open(&files(dir, "stranger", "ca")).unwrap();
    assert!(connect(&stranger, "127.0.0.1", &a).await.is_err(), "the server checks the caller");
    let trusting = open(&files(dir, "a", "other")).unwrap();
    assert!(connect(&trusting, "127.0.0.1", &a).await.is_err(), "the caller checks the server");
    let shares = |other: &TlsPort| a.credentials.borrow().shares_authority_with(&other.credentials.borrow());
    assert!(shares(&stranger) && !shares(&trusting));

    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    for (common_names, hosts, allowed) in [
        (names(&["b", "a"]), vec![], true),
        (names(&["b"]), vec![], false),
        (vec![], names(&["b.example", "a.example"]), true),
        (names(&["a"]), names(&["b.example"]), false),
    ] {
        let allowed_names = AllowedNames { common_names, hosts };
        let (files, protocol) = (files(dir, "a", "ca"), TlsProtocol::default());
        let port = TlsPort::open(Role::Members, &files, &protocol, &allowed_names).unwrap().unwrap();
        assert_eq!(connect(&a, "127.0.0.1", &port).await.is_ok(), allowed, "{allowed_names:?}");
    }
}

#[tokio::test]
async fn only_verified_certificates_identify_the_other_side() {
    let temp = tempfile::tempdir().unwrap();
    let port = |name: &str, verified| {
        let (cert, key) = self_signed(&temp.path().join(name), &["127.0.0.1"].into(), 1).unwrap();
        let files = TlsFiles { cert: Some(cert), key: Some(key), ..TlsFiles::default() };
        let settings =
            Settings::new(Role::Members, &files, &TlsProtocol::default(), &AllowedNames::default());
        TlsPort::new(Settings { verified, ..settings }).unwrap()
    };
    let (a, b) = (port("a", Verified::Nobody), port("b", Verified::Nobody));
    let (connected, accepted) = connect(&a, "127.0.0.1", &b).await.unwrap();
    assert!(connected.certificate().is_none() && accepted.certificate().is_none());
    let before = fs::read(temp.path().join("a/cert.pem")).unwrap();
    assert!(connect(&port("a", Verified::Servers), "127.0.0.1", &b).await.is_err());
    assert!(connect(&b, "127.0.0.1", &port("a", Verified::Everybody)).await.is_err());
    assert_eq!(fs::read(temp.path().join("a/cert.pem")).unwrap(), before, "the certificate is kept");
}

#[tokio::test]
async fn a_certificate_is_useless_without_its_key() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let ca = Authority::new(dir, "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    ca.issue("b", 2, &["127.0.0.1"]);
    let key_of = |name| files::Files::read(&files(dir, name, "ca")).unwrap().caller().unwrap().unwrap();
    let a = open(&files(dir, "a", "ca")).unwrap();
    for version in [TlsVersion::V12, TlsVersion::V13] {
        for (key, is_accepted) in [("a", true), ("b", false)] {
            let protocol = TlsProtocol { max_version: Some(version), ..TlsProtocol::default() };
            let own = rustls::sign::CertifiedKey::new(key_of("a").cert, key_of(key).key);
            let other = open(&files(dir, "a", "ca")).unwrap();
            let mut credentials = Credentials::read(&other.settings).unwrap();
            credentials.client = verifier::client_config(&protocol, Some(own), verifier::Servers::Any).into();
            other.credentials.send_replace(credentials.into());
            assert_eq!(connect(&other, "127.0.0.1", &a).await.is_ok(), is_accepted, "{version:?}");
        }
    }
}

#[tokio::test]
async fn a_list_spares_only_other_authorities_that_have_their_own_list() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    for name in ["a", "b", "foreign"] {
        let ca = Authority::new(dir, &format!("{name}-ca"));
        ca.issue(name, 7, &["127.0.0.1"]);
        ca.issue("server", 1, &["127.0.0.1"]);
        ca.revoke(if name == "b" { &[] } else { &[7] });
    }
    // Each file has a byte order mark, and lacks its last newline.
    let read = |name| format!("\u{feff}{}", fs::read_to_string(dir.join(name)).unwrap().trim_end());
    fs::write(dir.join("both.crt"), read("a-ca.crt") + &read("b-ca.crt")).unwrap();
    for (list, accepted, warnings) in [
        ("a", [false, false], 0),
        ("b", [true, true], 0),
        ("a b", [false, true], 0),
        ("b foreign", [false, false], 1),
    ] {
        let read = |name| fs::read_to_string(dir.join(format!("{name}-ca.crl"))).unwrap();
        fs::write(dir.join("lists"), list.split(' ').map(read).collect::<String>()).unwrap();
        let crl = Some(dir.join("lists"));
        let server = open(&TlsFiles { crl, ..files(dir, "server", "both") }).unwrap();
        assert_eq!(server.credentials.borrow().warnings().len(), warnings, "{list}");
        for (name, is_accepted) in ["a", "b"].into_iter().zip(accepted) {
            let caller = open(&TlsFiles { crl: None, ..files(dir, name, "foreign-ca") }).unwrap();
            assert_eq!(
                connect(&caller, "127.0.0.1", &server).await.is_ok(),
                is_accepted,
                "{name} with {list}"
            );
        }
    }
}

#[tokio::test]
async fn the_size_of_certificates_is_limited() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let ca = Authority::new(dir, "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    let a = open(&files(dir, "a", "ca")).unwrap();
    let (own, unrelated) = (fs::read(dir.join("a.crt")).unwrap(), fs::read(dir.join("ca.crt")).unwrap());
    for (more, is_accepted) in [(5, true), (80, false)] {
        fs::write(dir.join("chain.crt"), [&own[..], &unrelated.repeat(more)].concat()).unwrap();
        let files = TlsFiles { cert: Some(dir.join("chain.crt")), ..files(dir, "a", "ca") };
        let result = connect(&open(&files).unwrap(), "127.0.0.1", &a).await;
        assert_eq!(result.is_ok(), is_accepted, "{more} more certificates: {result:?}");
    }
}

#[tokio::test]
async fn calls_may_have_another_certificate() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let ca = Authority::new(dir, "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    ca.issue("client", 2, &["client.example"]);
    let (client_cert, client_key) = (Some(dir.join("client.crt")), Some(dir.join("client.key")));
    let a = open(&TlsFiles { client_cert, client_key, ..files(dir, "a", "ca") }).unwrap();
    let (connected, accepted) = connect(&a, "127.0.0.1", &a).await.unwrap();
    assert!(connected.certificate().unwrap().covers(["127.0.0.1"]));
    assert!(accepted.certificate().unwrap().covers(["client.example"]));
}

#[tokio::test]
async fn a_revoked_certificate_ends_idle_connections() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let ca = Authority::new(dir, "ca");
    ca.revoke(&[]);
    ca.issue("a", 1, &["127.0.0.1"]);
    ca.issue("b", 2, &["127.0.0.1"]);
    let (a, b) = (open(&files(dir, "a", "ca")).unwrap(), open(&files(dir, "b", "ca")).unwrap());
    let following = tokio::spawn(a.clone().follow_files());
    let (_caller, mut from_b) = connect(&b, "127.0.0.1", &a).await.unwrap();
    let (mut to_b, _server) = connect(&a, "127.0.0.1", &b).await.unwrap();
    let (_from_a, mut to_a) = connect(&a, "127.0.0.1", &a).await.unwrap();
    let reads = tokio::spawn(async move { (from_b.read_u8().await, to_b.read_u8().await) });
    tokio::task::yield_now().await;
    ca.revoke(&[2]);
    a.reload();
    let (from_b, to_b) = wait_for("the end of both connections", reads).await.unwrap();
    for error in [from_b.unwrap_err(), to_b.unwrap_err()] {
        assert!(error.to_string().contains("revoked"), "{error}");
    }
    assert!(connect(&b, "127.0.0.1", &a).await.is_err() && connect(&a, "127.0.0.1", &b).await.is_err());
    assert!(timeout(Duration::from_millis(50), to_a.read_u8()).await.is_err(), "the other one stays open");
    following.abort();
}

#[tokio::test]
async fn a_port_that_keeps_its_old_files_adds_revocations_and_lifts_none() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let (ca, other) = (Authority::new(dir, "ca"), Authority::new(dir, "other"));
    ca.revoke(&[1]);
    let callers = [1, 2, 3].map(|serial| {
        ca.issue(&serial.to_string(), serial, &["127.0.0.1"]);
        open(&TlsFiles { crl: None, ..files(dir, &serial.to_string(), "ca") }).unwrap()
    });
    ca.issue("a", 9, &["127.0.0.1"]);
    let port = open(&files(dir, "a", "ca")).unwrap();
    let following = tokio::spawn(port.clone().follow_files());
    let accepted_after = async |change: &dyn Fn()| {
        let mut credentials = port.credentials.subscribe();
        change();
        port.reload();
        wait_for("the reload", credentials.changed()).await.unwrap();
        let mut accepted = Vec::new();
        for caller in &callers {
            accepted.push(connect(caller, "127.0.0.1", &port).await.is_ok());
        }
        accepted
    };
    other.issue("a", 9, &["127.0.0.1"]);
    assert_eq!(accepted_after(&|| ca.revoke(&[2])).await, [false, false, true]);
    assert_eq!(accepted_after(&|| ca.revoke(&[])).await, [false, false, true]);
    other.revoke(&[3]);
    let copy_other_list = || _ = fs::copy(dir.join("other.crl"), dir.join("ca.crl")).unwrap();
    assert_eq!(
        accepted_after(&copy_other_list).await,
        [false, false, true],
        "the numbers of another authority"
    );
    let repair = || {
        ca.revoke(&[1]);
        ca.issue("a", 10, &["127.0.0.1"]);
    };
    accepted_after(&repair).await;
    Box::pin(eventually("the use of the valid files", async || {
        connect(&callers[1], "127.0.0.1", &port).await.is_ok()
    }))
    .await;
    assert!(connect(&callers[0], "127.0.0.1", &port).await.is_err());
    following.abort();
}

#[tokio::test]
async fn an_expired_certificate_ends_connections() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let ca = Authority::new(dir, "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    let expiry = SystemTime::now() + Duration::from_secs(3);
    ca.issue_until(expiry, "b", 2, &["127.0.0.1"]);
    let (a, b) = (open(&files(dir, "a", "ca")).unwrap(), open(&files(dir, "b", "ca")).unwrap());
    let error = match connect(&b, "127.0.0.1", &a).await {
        Ok((_caller, mut stream)) => wait_for("the expiry", stream.read_u8()).await.unwrap_err(),
        // On a slow machine, the certificate expires before the handshake ends.
        Err(error) => error,
    };
    // A certificate counts whole seconds.
    assert!(SystemTime::now() + Duration::from_secs(1) >= expiry, "too early: {error}");
    assert!(error.to_string().contains("expired"), "{error}");
    assert!(connect(&b, "127.0.0.1", &a).await.is_err());
}

/// After an authority was renewed with the same key, files often still contain the old one.
#[tokio::test]
async fn an_expired_certificate_that_nobody_needs_does_no_harm() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let (ca, other) = (Authority::new(dir, "ca"), Authority::new(dir, "other"));
    ca.issue("a", 1, &["127.0.0.1"]);
    ca.issue("b", 2, &["127.0.0.1"]);
    other.issue_until(SystemTime::now() - Duration::from_secs(60), "old", 3, &[]);
    let chain = ["b.crt", "old.crt"].map(|name| fs::read_to_string(dir.join(name)).unwrap()).concat();
    fs::write(dir.join("b.crt"), chain).unwrap();
    let (a, b) = (open(&files(dir, "a", "ca")).unwrap(), open(&files(dir, "b", "ca")).unwrap());
    let (mut caller, mut stream) = connect(&b, "127.0.0.1", &a).await.unwrap();
    caller.write_u8(7).await.unwrap();
    caller.flush().await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), 7);
}

#[tokio::test]
async fn invalid_new_files_are_not_used() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let ca = Authority::new(dir, "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    let port = open(&files(dir, "a", "ca")).unwrap();
    let following = tokio::spawn(port.clone().follow_files());
    let reload_fails = || {
        port.reload();
        port.has_invalid_files()
    };
    let old_key = fs::read(dir.join("a.key")).unwrap();
    ca.issue("a", 2, &["127.0.0.1", "new.example"]);
    let new_key = fs::read(dir.join("a.key")).unwrap();
    fs::write(dir.join("a.key"), old_key).unwrap();
    eventually("the refusal of the wrong key", async || reload_fails()).await;
    assert!(connect(&port, "127.0.0.1", &port).await.is_ok(), "the old files are still in use");
    let changes = port.credentials.subscribe();
    fs::write(dir.join("a.key"), new_key).unwrap();
    eventually("the use of the new files", async || !reload_fails() && changes.has_changed().unwrap()).await;
    assert!(connect(&port, "new.example", &port).await.is_ok());
    let authority = fs::read_to_string(dir.join("ca.crt")).unwrap();
    fs::write(dir.join("ca.crt"), format!("{authority}{}", &authority[..100])).unwrap();
    eventually("the refusal of a half-written file", async || reload_fails()).await;
    following.abort();
}

#[test]
fn cipher_suites_have_the_names_of_go() {
    let parse = TlsProtocol::parse_cipher_suites;
    let names = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305";
    let protocol = TlsProtocol { cipher_suites: parse(names).unwrap(), ..TlsProtocol::default() };
    assert_eq!(protocol.cipher_suites.len(), 2);
    let all = TlsProtocol::default().provider().cipher_suites.len();
    let used = protocol.provider().cipher_suites.len();
    assert_eq!((all, used), (9, 5), "TLS 1.3 keeps its three suites");
    assert_eq!(parse("TLS_AES_128_GCM_SHA256").unwrap().len(), 1);
    let error = parse("TLS_RSA_WITH_AES_128_CBC_SHA").unwrap_err();
    assert!(error.starts_with("\"TLS_RSA_WITH_AES_128_CBC_SHA\" is not supported, only TLS_"), "{error}");
}
