//! Callers that are not members, and invalid data.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn refused_callers_get_the_reason() {
    let mut b = Member::start(0xb).await;
    let other_cluster = Member::start_with(0xc2, 0xa, &free_address(), long_timeouts()).await;
    other_cluster.set_peers(&[(0xb, &b)]);
    other_cluster
        .expect_error(0xb, "the address of member b of cluster c1, not of member b of cluster c2")
        .await;

    let a = Member::start(0xa).await;
    a.set_peers(&[(0xd, &b)]);
    a.expect_error(0xd, "the address of member b of cluster c1, not of member d").await;

    lock(&b.recorder.rejected).insert(0xa, "it was removed".to_owned());
    a.set_peers(&[(0xb, &b)]);
    a.transport.send(0xb, raft([numbered(1)]));
    a.expect_error(0xb, "member b does not admit member a: it was removed").await;
    a.transport.send_snapshot(0xb, Bytes::from_static(b"m"), source(Vec::new()));
    let mut a = a;
    a.expect(Event::SnapshotSent(0xb, false)).await;
    b.assert_no_events();
    assert!(!b.transport.peer_stats().contains_key(&0xa));

    // After member b admits member a, member a connects without a restart.
    b.set_peers(&[(0xa, &a)]);
    lock(&b.recorder.rejected).clear();
    a.expect(Event::Connected(0xb)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_is_disconnected() {
    let (mut a, b) = pair().await;
    lock(&b.recorder.rejected).insert(0xa, "it was removed".to_owned());
    b.transport.set_peers(BTreeMap::new());
    a.expect(Event::Unreachable(0xb)).await;
    a.expect_error(0xb, "it was removed").await;
    assert!(b.transport.peer_stats().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_data_does_not_affect_other_connections() {
    let config = TransportConfig { head_timeout: Duration::from_millis(300), ..long_timeouts() };
    let mut b = Member::start_with(CLUSTER, 0xb, &free_address(), config).await;
    let mut a = Member::start(0xa).await;
    connect(&mut a, &mut b).await;

    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let garbage: [&[u8]; 6] = [
        b"\x00\xff\x17\x03garbage\r\n\r\n",
        b"PR",
        b"",
        b"GET /version HTTP/1.1\r\nhost: b\r\nno end of the head",
        b"PRI * HTTP/2.0\r\n\r\nnot quite",
        &[preface.as_slice(), &[0xff; 4096]].concat(),
    ];
    for bytes in garbage {
        let mut client = TcpStream::connect(b.address).await.unwrap();
        client.write_all(bytes).await.unwrap();
        // A reset also ends the connection.
        let _ = wait_for(&format!("the end after {bytes:?}"), client.read_to_end(&mut Vec::new())).await;
    }

    a.transport.send(0xb, raft([numbered(1)]));
    assert_eq!(b.raft(1).await.0, [numbered(1)]);
    a.assert_no_events();
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_frames_do_not_affect_other_connections() {
    let config = TransportConfig { message_bytes: 1 << 20, ..long_timeouts() };
    let mut b = Member::start_with(CLUSTER, 0xb, &free_address(), config).await;
    let mut a = Member::start(0xa).await;
    connect(&mut a, &mut b).await;

    // A verified member sends a frame that is too large.
    let e = Member::start(0xe).await;
    b.set_peers(&[(0xa, &a), (0xe, &e)]);
    let connection = connect_as(e.identity(), &b).await;
    let large = Frame { raft: vec![vec![1; 2 << 20].into()], ..Frame::default() };
    let request = connection.request(tokio_stream::iter([large]).chain_pending());
    let mut receipts = PeerClient::new(connection.channel).exchange(request).await.unwrap().into_inner();
    let status = wait_for("the end of the stream", receipts.message()).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::OutOfRange, "{status}");

    // A message with the same field number as in a frame, but another wire type.
    let connection = connect_as(e.identity(), &b).await;
    let mut grpc = tonic::client::Grpc::new(connection.channel.clone());
    grpc.ready().await.unwrap();
    let wrong = Receipt { probe: 7 };
    let request = connection.request(tokio_stream::iter([wrong]).chain_pending());
    let codec = tonic_prost::ProstCodec::<Receipt, Receipt>::default();
    let path = "/quorate.peer.Peer/Exchange".parse().unwrap();
    let mut receipts = grpc.streaming(request, path, codec).await.unwrap().into_inner();
    let status = wait_for("the end of the stream", receipts.message()).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Internal, "{status}");

    a.transport.send(0xb, raft([numbered(1)]));
    assert_eq!(b.raft(1).await.0, [numbered(1)]);
    a.assert_no_events();
}

/// Keeps the body of a request open.
trait ChainPending: futures_util::Stream + Sized {
    fn chain_pending(self) -> futures_util::stream::Chain<Self, futures_util::stream::Pending<Self::Item>> {
        futures_util::StreamExt::chain(self, futures_util::stream::pending())
    }
}
impl<S: futures_util::Stream> ChainPending for S {}

#[tokio::test(flavor = "multi_thread")]
async fn other_hosts_cannot_lock_out_members_by_opening_connections() {
    let config = TransportConfig { connections: 4, ..long_timeouts() };
    let mut b = Member::start_with(CLUSTER, 0xb, &free_address(), config).await;
    let mut a = Member::start(0xa).await;
    connect(&mut a, &mut b).await;
    let mut other_hosts = Vec::new();
    for _ in 0..20 {
        other_hosts.push(TcpStream::connect(b.address).await.unwrap());
    }
    let closed = wait_for("the end of the oldest connection", other_hosts[0].read(&mut [0])).await;
    assert!(matches!(closed, Ok(0) | Err(_)));
    // A new member can connect, and a connected one stays connected.
    let mut e = Member::start(0xe).await;
    e.set_peers(&[(0xb, &b)]);
    b.set_peers(&[(0xa, &a), (0xe, &e)]);
    e.expect(Event::Connected(0xb)).await;
    a.transport.send(0xb, raft([numbered(1)]));
    assert_eq!(b.raft(1).await.0, [numbered(1)]);
    a.assert_no_events();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_stream_replaces_an_older_one_of_the_same_member() {
    let (b, e) = (Member::start(0xb).await, Member::start(0xe).await);
    b.set_peers(&[(0xe, &e)]);
    let connection = connect_as(e.identity(), &b).await;
    let mut streams = Vec::new();
    for _ in 0..2 {
        let request = connection.request(futures_util::stream::pending::<Frame>());
        let mut client = PeerClient::new(connection.channel.clone());
        streams.push(client.exchange(request).await.unwrap().into_inner());
    }
    let status = wait_for("the end of the stream", streams[0].message()).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Aborted);
    assert!(
        timeout(Duration::from_millis(50), streams[1].message()).await.is_err(),
        "the newer stream ended"
    );
}

/// The consensus runs on the same thread as the peer port.
#[tokio::test]
async fn requests_of_other_hosts_do_not_delay_other_tasks() {
    const CONNECTIONS: usize = 8;
    const REQUESTS: usize = 200;
    let b = Member::start(0xb).await;
    let mut requests = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let mut client = client(&b).await;
        // Now the client knows how many requests the server accepts at a time.
        client.identify(IdentifyRequest::default()).await.unwrap();
        for _ in 0..REQUESTS {
            let mut client = client.clone();
            let question = IdentifyRequest { report: true, ..IdentifyRequest::default() };
            requests.spawn(async move { client.identify(question).await.unwrap() });
        }
    }
    let served = || b.recorder.reports.load(Ordering::Relaxed);
    let (all, mut most) = (CONNECTIONS * REQUESTS, 0);
    wait_for("all requests", async {
        while served() < all {
            let before = served();
            tokio::task::yield_now().await;
            if before > all / 2 {
                most = most.max(served() - before);
            }
        }
    })
    .await;
    assert!(most <= 16, "{most} requests began between two turns of another task");
}
