//! Members that use TLS.

use super::*;
use crate::tls::tests::certificates::Authority;
use crate::tls::tests::files;
use crate::tls::{AllowedNames, Role, TlsPort, TlsProtocol};
use std::path::Path;

/// Starts a member with a certificate from the authority `ca`.
async fn start(id: u64, address: &str, dir: &Path, certificate: &str) -> Member {
    start_with(id, address, dir, certificate, long_timeouts()).await
}

async fn start_with(
    id: u64,
    address: &str,
    dir: &Path,
    certificate: &str,
    config: TransportConfig,
) -> Member {
    let tls = TlsPort::open(
        Role::Members,
        &files(dir, certificate, "ca"),
        &TlsProtocol::default(),
        &AllowedNames::default(),
    )
    .unwrap();
    Member::start_with(CLUSTER, id, address, TransportConfig { tls, ..config }).await
}

#[tokio::test]
async fn members_connect_with_tls() {
    let temp = tempfile::tempdir().unwrap();
    let ca = Authority::new(temp.path(), "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    ca.issue("b", 2, &["127.0.0.2"]);
    let mut a = start(0xa, &free_address(), temp.path(), "a").await;
    let mut b = start(0xb, "127.0.0.2:0", temp.path(), "b").await;
    connect(&mut a, &mut b).await;
    a.transport.send(0xb, raft([numbered(1)]));
    assert_eq!(b.raft(1).await.0, [numbered(1)]);
    a.transport.send_snapshot(0xb, numbered(2), source(vec![record(100_000); 30]));
    assert_eq!(b.snapshot().await.1.len(), 30);

    // A member without certificates reaches neither of them.
    let plain = Member::start(0xc).await;
    plain.set_peers(&[(0xb, &b)]);
    plain.expect_error(0xb, "-peer-cert-file").await;
    let mut caller = TcpStream::connect(b.address).await.unwrap();
    caller.write_all(b"GET /version HTTP/1.1\r\nHost: b\r\n\r\n").await.unwrap();
    let mut received = Vec::new();
    let _ = wait_for("the response", caller.read_to_end(&mut received)).await;
    assert!(received.starts_with(b"HTTP/1.0 400 "), "{received:?}");
}

#[tokio::test]
async fn a_certificate_is_only_valid_for_its_member() {
    let temp = tempfile::tempdir().unwrap();
    let ca = Authority::new(temp.path(), "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    ca.issue("b", 2, &["127.0.0.2"]);
    ca.issue("c", 3, &["127.0.0.3"]);
    let a = start(0xa, &free_address(), temp.path(), "a").await;
    // Member b has the certificate of another member.
    let mut b = start(0xb, "127.0.0.2:0", temp.path(), "c").await;
    a.set_peers(&[(0xb, &b)]);
    b.set_peers(&[(0xa, &a)]);
    b.expect_error(0xa, "its certificate is for another host").await;
    a.expect_error(0xb, "127.0.0.2").await;
    b.assert_no_events();
}

#[tokio::test]
async fn a_member_connects_although_each_handshake_exceeds_the_timeout() {
    let temp = tempfile::tempdir().unwrap();
    Authority::new(temp.path(), "ca").issue("both", 1, &["127.0.0.1"]);
    let connect_timeout = Duration::from_millis(100);
    let config = TransportConfig { connect_timeout, ..long_timeouts() };
    let mut a = start_with(0xa, &free_address(), temp.path(), "both", config).await;
    let b = start(0xb, &free_address(), temp.path(), "both").await;
    let slow_url = callers::forward(b.address, connect_timeout * 4).await.replace("http:", "https:");
    b.set_peers(&[(0xa, &a)]);
    a.transport.set_peers(BTreeMap::from([(0xb, vec![slow_url])]));
    a.expect(Event::Connected(0xb)).await;
}

/// Sends messages while the connection is replaced `count` times, and checks that none is lost.
async fn expect_renewals(a: &mut Member, b: &mut Member, count: usize) {
    let (mut sent, mut renewals) = (0, 0);
    wait_for("the renewals", async {
        while renewals < count {
            a.transport.send(0xb, raft([numbered(sent)]));
            sent += 1;
            tokio::time::sleep(Duration::from_millis(1)).await;
            while let Ok(event) = a.events.try_recv() {
                assert_eq!(event, Event::Connected(0xb));
                renewals += 1;
            }
        }
    })
    .await;
    assert_eq!(b.raft(sent as usize).await.0, (0..sent).map(numbered).collect::<Vec<_>>());
}

#[tokio::test]
async fn connections_are_renewed_without_a_lost_message() {
    let temp = tempfile::tempdir().unwrap();
    let ca = Authority::new(temp.path(), "ca");
    ca.issue("a", 1, &["127.0.0.1"]);
    ca.issue("b", 2, &["127.0.0.2"]);
    let second = Duration::from_secs(1);
    let config = TransportConfig { renewal_interval: second / 10, ..long_timeouts() };
    let mut a = start_with(0xa, &free_address(), temp.path(), "a", config).await;
    let mut b = start(0xb, "127.0.0.2:0", temp.path(), "b").await;
    connect(&mut a, &mut b).await;
    expect_renewals(&mut a, &mut b, 5).await;

    let config = TransportConfig { reload_delay: second / 10, ..long_timeouts() };
    let mut a = start_with(0xa, &free_address(), temp.path(), "a", config).await;
    connect(&mut a, &mut b).await;
    ca.issue("a", 3, &["127.0.0.1"]);
    let tls = a.transport.0.shared.config.tls.clone().unwrap();
    let following = tokio::spawn(tls.clone().follow_files());
    tls.reload();
    expect_renewals(&mut a, &mut b, 1).await;
    following.abort();
}
