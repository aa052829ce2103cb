//! Snapshots between members.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_arrives_intact() {
    let (mut a, mut b) = pair().await;
    let records: Vec<_> = (0..400).map(|i| record(50_000 + i)).chain([record(1 << 20)]).collect();
    a.transport.send_snapshot(0xb, Bytes::from_static(b"message"), source(records.clone()));
    let (raft, received) = b.snapshot().await;
    assert_eq!(raft, Bytes::from_static(b"message"));
    assert!(received == records, "the records differ");
    a.expect(Event::SnapshotSent(0xb, true)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_snapshot_is_refused() {
    let (mut a, mut b) = pair().await;
    let tail = Record { body: Some(Body::Tail(crate::proto::state::Tail::default())) };
    let records = [record(1), tail, record(2)];
    a.transport.send_snapshot(0xb, Bytes::from_static(b"m"), source(records.to_vec()));
    a.expect(Event::SnapshotSent(0xb, false)).await;
    let panicking =
        || (0..).map(|i| if i < 20 { record(100_000) } else { panic!("this panic is part of the test") });
    a.transport.send_snapshot(0xb, Bytes::from_static(b"m"), Box::new(move || Box::new(panicking())));
    a.expect(Event::SnapshotSent(0xb, false)).await;

    let e = Member::start(0xe).await;
    b.set_peers(&[(0xa, &a), (0xe, &e)]);
    let connection = connect_as(e.identity(), &b).await;
    let chunk = SnapshotChunk { raft: Bytes::from_static(b"m"), last: true, ..SnapshotChunk::default() };
    let request = connection.request(tokio_stream::iter([chunk]));
    let status = PeerClient::new(connection.channel).install(request).await.unwrap_err();
    assert!(status.message().contains("without a tail"), "{status}");
    b.assert_no_events();
}

/// Accepts snapshots, but never reads them.
struct StalledPeer;

#[tonic::async_trait]
impl peer_server::Peer for StalledPeer {
    type ExchangeStream = futures_util::stream::Pending<Result<Receipt, Status>>;

    async fn exchange(&self, _: Request<Streaming<Frame>>) -> Result<Response<Self::ExchangeStream>, Status> {
        Ok(Response::new(futures_util::stream::pending()))
    }

    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        Ok(answer_as_b(request))
    }

    async fn offer(&self, _: Request<SnapshotOffer>) -> Result<Response<SnapshotProgress>, Status> {
        Ok(Response::new(SnapshotProgress::default()))
    }

    async fn install(
        &self,
        _: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotInstalled>, Status> {
        std::future::pending().await
    }
}

/// Starts member a, and connects it to `peer` as member b.
async fn sender_to(peer: impl peer_server::Peer, snapshot_stall: Duration) -> Member {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().route_service("/quorate.peer.Peer/{*m}", peer_server::PeerServer::new(peer));
    tokio::spawn(async move {
        let (_running, stop) = watch::channel(false);
        Port::new(router, long_timeouts(), stop).serve(listener.into()).await;
    });

    let config = TransportConfig { snapshot_stall, ..long_timeouts() };
    let mut a = Member::start_with(CLUSTER, 0xa, &free_address(), config).await;
    a.transport.set_peers(BTreeMap::from([(0xb, vec![url])]));
    a.expect(Event::Connected(0xb)).await;
    a
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sender_gives_up_if_the_receiver_stalls() {
    let mut a = sender_to(StalledPeer, Duration::from_millis(200)).await;
    a.transport.send_snapshot(0xb, Bytes::from_static(b"m"), source(vec![record(100_000); 4000]));
    a.expect(Event::SnapshotSent(0xb, false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sender_buffers_little_if_the_receiver_stalls() {
    let a = sender_to(StalledPeer, HANG).await;
    let encoded = Arc::new(AtomicUsize::new(0));
    let count = encoded.clone();
    let records = move || {
        let count = count.clone();
        (0..4000).map(move |_| {
            count.fetch_add(100_000, Ordering::Relaxed);
            record(100_000)
        })
    };
    a.transport.send_snapshot(0xb, Bytes::from_static(b"m"), Box::new(move || Box::new(records())));
    eventually("the first chunks", async || encoded.load(Ordering::Relaxed) >= 1 << 20).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    let encoded = encoded.load(Ordering::Relaxed);
    assert!(encoded < 12 << 20, "{encoded} bytes were encoded");
}

/// Forwards bytes to a member. Closes the first connection that has carried `limit` bytes, but no
/// others. Returns its address, and the bytes that each connection has carried.
async fn cutting_relay(to: SocketAddr, limit: u64) -> (SocketAddr, Arc<Mutex<Vec<u64>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let carried = Arc::new(Mutex::new(Vec::new()));
    let counts = carried.clone();
    tokio::spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut server = TcpStream::connect(to).await.unwrap();
            let counts = counts.clone();
            tokio::spawn(async move {
                let number = {
                    let mut counts = lock(&counts);
                    counts.push(0);
                    counts.len() - 1
                };
                let (mut client_reader, mut client_writer) = client.split();
                let (mut server_reader, mut server_writer) = server.split();
                let requests = async {
                    let mut buffer = vec![0; 64 << 10];
                    loop {
                        let bytes = client_reader.read(&mut buffer).await.unwrap_or(0);
                        if bytes == 0 || server_writer.write_all(&buffer[..bytes]).await.is_err() {
                            return;
                        }
                        let mut counts = lock(&counts);
                        let cut_before = counts.iter().any(|count| *count >= limit);
                        counts[number] += bytes as u64;
                        if !cut_before && counts[number] >= limit {
                            return;
                        }
                    }
                };
                tokio::select! {
                    () = requests => {}
                    _ = tokio::io::copy(&mut server_reader, &mut client_writer) => {}
                }
            });
        }
    });
    (address, carried)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_continues_after_its_connection_broke() {
    const SIZE: u64 = 24 << 20;
    const CUT: u64 = 16 << 20;
    let (mut a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    b.set_peers(&[(0xa, &a)]);
    let (relay, carried) = cutting_relay(b.address, CUT).await;
    a.transport.set_peers(BTreeMap::from([(0xb, vec![format!("http://{relay}")])]));
    a.expect(Event::Connected(0xb)).await;
    let records: Vec<_> = (0..SIZE / 60_000).map(|i| record(60_000 + i as usize)).collect();
    a.transport.send_snapshot(0xb, Bytes::from_static(b"message"), source(records.clone()));
    let (raft, received) = b.snapshot().await;
    assert_eq!(raft, Bytes::from_static(b"message"));
    assert!(received == records, "the records differ");
    a.expect(Event::SnapshotSent(0xb, true)).await;

    // There were two connections. Only data that was in flight when the first one was closed is
    // sent twice: an HTTP/2 window and a few chunks.
    let carried: Vec<_> = lock(&carried).iter().copied().filter(|bytes| *bytes > 1 << 20).collect();
    let total: u64 = carried.iter().sum();
    let resent = total - SIZE.min(total);
    assert!(carried.len() == 2 && carried[0] >= CUT, "{carried:?}");
    assert!(resent < 8 << 20, "{resent} of {SIZE} bytes were sent twice: {carried:?}");
}

/// Fails after the first chunk of every snapshot.
struct FailingPeer(Arc<AtomicUsize>);

#[tonic::async_trait]
impl peer_server::Peer for FailingPeer {
    type ExchangeStream = futures_util::stream::Pending<Result<Receipt, Status>>;

    async fn exchange(&self, _: Request<Streaming<Frame>>) -> Result<Response<Self::ExchangeStream>, Status> {
        Ok(Response::new(futures_util::stream::pending()))
    }

    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        Ok(answer_as_b(request))
    }

    async fn offer(&self, _: Request<SnapshotOffer>) -> Result<Response<SnapshotProgress>, Status> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(SnapshotProgress::default()))
    }

    async fn install(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotInstalled>, Status> {
        let _ = request.into_inner().message().await;
        Err(Status::unavailable("failed"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sender_retries_even_without_progress() {
    let offers = Arc::new(AtomicUsize::new(0));
    let a = sender_to(FailingPeer(offers.clone()), HANG).await;
    a.transport.send_snapshot(0xb, Bytes::from_static(b"m"), source(vec![record(1000); 9]));
    eventually("a second attempt", async || offers.load(Ordering::Relaxed) > 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sender_gives_up_if_the_peer_makes_no_progress() {
    let mut a = sender_to(FailingPeer(Arc::default()), Duration::from_millis(300)).await;
    a.transport.send_snapshot(0xb, Bytes::from_static(b"m"), source(vec![record(1000); 9]));
    a.expect(Event::SnapshotSent(0xb, false)).await;
}
