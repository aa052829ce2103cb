//! The HTTP server with TLS.

use super::member::Member;
use super::{long_timeouts, unchunked};
use crate::support::certificates::Authority;
use crate::support::wait::wait_for;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate::internals::frontend::{Limits, Logins};
use quorate::internals::frontend::{ServeConfig, serve};
use quorate::internals::tls::{AllowedNames, Listener, Role, TlsFiles, TlsPort, TlsProtocol};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

fn port(dir: &Path, name: &str) -> Arc<TlsPort> {
    let file = |name: String| Some(dir.join(name));
    let (cert, key) = (file(format!("{name}.crt")), file(format!("{name}.key")));
    let files = TlsFiles { cert, key, trusted_ca: file("ca.crt".to_owned()), ..TlsFiles::default() };
    TlsPort::open(Role::Clients, &files, &TlsProtocol::default(), &AllowedNames::default()).unwrap().unwrap()
}

/// A server that requires client certificates, and a client with one.
struct Secure {
    address: SocketAddr,
    member: Member,
    client: TlsConnector,
    ca: Authority,
    dir: tempfile::TempDir,
}

impl Secure {
    async fn start(config: ServeConfig) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::new(dir.path(), "ca");
        ca.issue("server", 1, &["127.0.0.1"]);
        ca.issue("client", 2, &["client"]);
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let listener = Listener { tls: Some(port(dir.path(), "server")), ..Listener::from(socket) };
        let member = Member::first_of(1, &format!("http://{address}"), |_| {}).await;
        tokio::spawn(serve(vec![listener], member.clone(), config, std::future::pending()));
        let client = port(dir.path(), "client").client_config().into();
        Self { address, member, client, ca, dir }
    }

    async fn connect(&self) -> TlsStream<TcpStream> {
        self.connect_with(&self.client).await
    }

    async fn connect_with(&self, client: &TlsConnector) -> TlsStream<TcpStream> {
        let socket = TcpStream::connect(self.address).await.unwrap();
        client.connect("127.0.0.1".try_into().unwrap(), socket).await.unwrap()
    }

    /// A client whose certificate has this common name.
    fn client_named(&self, name: &str) -> TlsConnector {
        self.ca.issue(name, 3, &["client"]);
        port(self.dir.path(), name).client_config().into()
    }
}

/// Sends a form, with more headers if there are any.
async fn send(stream: &mut TlsStream<TcpStream>, head: &str, body: &str, more: &str) {
    let form = "Content-Type: application/x-www-form-urlencoded";
    let head = format!(
        "{head} HTTP/1.1\r\nHost: 127.0.0.1:4001\r\n{form}\r\n{more}Content-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

/// Reads until the response ends with `end`.
async fn read_until(stream: &mut TlsStream<TcpStream>, end: &str) -> String {
    let mut received = Vec::new();
    while !received.ends_with(end.as_bytes()) {
        let read = wait_for("the response", stream.read_buf(&mut received)).await;
        let received = String::from_utf8_lossy(&received);
        assert!(matches!(read, Ok(1..)), "{read:?} after {received}");
    }
    String::from_utf8(received).unwrap()
}

#[tokio::test]
async fn requests_and_watches_are_encrypted() {
    let server = Secure::start(long_timeouts()).await;
    let (mut watcher, mut writer) = (server.connect().await, server.connect().await);
    let value = "x".repeat(1_000_000);
    for _ in 0..3 {
        send(&mut watcher, "GET /v2/keys/k?wait=true", "", "").await;
        server.member.wait_for_watchers(1).await;
        send(&mut writer, "PUT /v2/keys/k", &format!("value={value}"), "").await;
        // The ends of the chunked responses arrive although the server then waits for the next requests.
        for client in [&mut writer, &mut watcher] {
            assert!(unchunked(&read_until(client, "\r\n0\r\n\r\n").await).contains(&value));
        }
    }
    send(&mut writer, "GET /new?size=1", "", "").await;
    wait_for("the response", writer.read_u8()).await.unwrap();
    let mut rest = [0; 1000];
    let length = writer.read(&mut rest).await.unwrap();
    let text = String::from_utf8_lossy(&rest[..length]);
    assert!(text.contains("\r\n\r\nhttps://127.0.0.1:4001/"), "{text}");
}

#[tokio::test]
async fn plain_connections_and_clients_without_certificates_are_refused() {
    let server = Secure::start(long_timeouts()).await;
    let dir = tempfile::tempdir().unwrap();
    let other = Authority::new(dir.path(), "ca");
    other.issue("client", 2, &["client"]);
    let mut plain = TcpStream::connect(server.address).await.unwrap();
    plain.write_all(b"GET /version HTTP/1.1\r\nHost: m\r\n\r\n").await.unwrap();
    let mut received = Vec::new();
    _ = wait_for("the refusal", plain.read_to_end(&mut received)).await;
    let received = String::from_utf8_lossy(&received);
    assert!(received.starts_with("HTTP/1.0 400 ") && received.contains("to an HTTPS server"), "{received}");

    let mut config = (**server.client.config()).clone();
    config.client_auth_cert_resolver =
        port(dir.path(), "client").client_config().client_auth_cert_resolver.clone();
    let socket = TcpStream::connect(server.address).await.unwrap();
    let exchange = async {
        let mut stream =
            TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into().unwrap(), socket).await?;
        stream.write_all(b"GET /version HTTP/1.1\r\nHost: m\r\n\r\n").await?;
        stream.read_u8().await
    };
    let result: io::Result<u8> = wait_for("the refusal", exchange).await;
    assert!(result.is_err(), "{result:?}");
}

/// Waits until the server closes the connection without a response.
async fn closed(stream: &mut TcpStream) {
    wait_for("the end of the connection", stream.read_u8()).await.unwrap_err();
}

async fn is_open(stream: &mut TcpStream) -> bool {
    timeout(Duration::from_millis(100), closed(stream)).await.is_err()
}

#[tokio::test]
async fn a_slow_handshake_is_ended() {
    let server = Secure::start(long_timeouts()).await;
    let started = Instant::now();
    let mut slow = TcpStream::connect(server.address).await.unwrap();
    slow.write_all(&[22, 3, 1]).await.unwrap();
    server.connect().await;
    assert!(is_open(&mut slow).await, "others do not wait for its end");
    closed(&mut slow).await;
    assert!(started.elapsed() >= Duration::from_secs(4));
}

#[tokio::test]
async fn unfinished_handshakes_need_limited_memory() {
    let config = ServeConfig {
        limits: Limits { client_memory_bytes: 100_000, ..Limits::default() },
        ..long_timeouts()
    };
    let server = Secure::start(config).await;
    let begin = async || {
        let mut slow = TcpStream::connect(server.address).await.unwrap();
        slow.write_all(&[22, 3, 1]).await.unwrap();
        slow
    };
    let (mut first, mut second) = (begin().await, begin().await);
    tokio::select! {
        () = closed(&mut first) => {}
        () = closed(&mut second) => {}
    }
    assert!(is_open(&mut first).await || is_open(&mut second).await, "the memory suffices for one");
    server.connect().await;
}

/// The responses are those of etcd 3.4 with `--client-cert-auth`.
#[tokio::test]
async fn the_common_name_of_a_certificate_is_a_user() {
    const PASSWORD: &str = "correct_horse";
    let put_key = async |server: &Secure, name: &str, key: &str, more: &str| {
        let mut stream = server.connect_with(&server.client_named(name)).await;
        send(&mut stream, &format!("PUT /v2/keys{key}"), "value=1", more).await;
        read_until(&mut stream, "}\n").await.split(' ').nth(1).unwrap().to_owned()
    };
    for certified_users in [true, false] {
        let server = Secure::start(ServeConfig {
            logins: Logins { certified_users, ..Logins::default() },
            ..long_timeouts()
        })
        .await;
        let mut stream = server.connect().await;
        for (path, json) in [
            ("users/root", format!(r#"{{"user":"root","password":"{PASSWORD}"}}"#)),
            ("roles/a", r#"{"role":"a","permissions":{"kv":{"read":[],"write":["/a"]}}}"#.to_owned()),
            ("users/ann", format!(r#"{{"user":"ann","password":"{PASSWORD}","roles":["a"]}}"#)),
            ("enable", String::new()),
        ] {
            send(&mut stream, &format!("PUT /v2/auth/{path}"), &json, "").await;
            let end = if json.is_empty() { "\r\n\r\n" } else { "}\n" };
            assert!(read_until(&mut stream, end).await.starts_with("HTTP/1.1 20"), "{path}");
        }
        let ann = format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("ann:{PASSWORD}")));
        let wrong = format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode("ann:wrong"));
        let expected = |status| if certified_users { status } else { "401" };
        for (name, key, more, expected) in [
            ("ann", "/a", "", expected("201")),
            ("ann", "/b", "", "401"),
            ("root", "/b", "", expected("201")),
            ("nobody", "/a", "", "401"),
            // A password takes precedence over the certificate.
            ("root", "/c", ann.as_str(), "401"),
            ("root", "/a", ann.as_str(), if certified_users { "200" } else { "201" }),
            ("root", "/c", wrong.as_str(), "401"),
        ] {
            assert_eq!(
                put_key(&server, name, key, more).await,
                expected,
                "{certified_users} {name} {key} {more}"
            );
        }
    }
}
