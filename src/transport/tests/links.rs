//! Message streams between members: order, merging, outages, shutdown.

use super::*;

/// Checks that something takes less than `limit`. A busy machine may delay some of five attempts.
async fn assert_takes_less(limit: Duration, attempt: impl AsyncFn() -> Duration) {
    let mut taken = Vec::new();
    for _ in 0..5 {
        taken.push(attempt().await);
        if taken.last() < Some(&limit) {
            return;
        }
    }
    panic!("it took {taken:?}, and not less than {limit:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_arrive_in_order_and_unchanged() {
    let (mut a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    a.set_peers(&[(0xa, &a), (0xb, &b)]);
    b.set_peers(&[(0xa, &a)]);
    a.expect(Event::Connected(0xb)).await;
    b.expect(Event::Connected(0xa)).await;
    for number in 0..2000 {
        a.transport.send(0xb, raft([numbered(number)]));
        b.transport.send(0xa, raft([numbered(number)]));
        if number % 100 == 0 {
            tokio::task::yield_now().await;
        }
    }
    let expected: Vec<_> = (0..2000).map(numbered).collect();
    assert_eq!(a.raft(2000).await.0, expected);
    assert_eq!(b.raft(2000).await.0, expected);

    let batch = Batch { session: 1, floor: 2, requests: Vec::new(), version: 1 };
    let leader_status = LeaderStatus {
        reserve: Some(Reserve { failures: 1, standbys: 2 }),
        outlook: None,
        can_stop: true,
        wall_ms: 12,
        slow_disk: true,
        received_index: 11,
        received_term: 12,
        term: 3,
        time_ms: 4,
        digest_index: 5,
        digest: 6,
        low_space: true,
        refuses_writes: 1,
        session: 7,
        refused_requests: vec![8, 9],
        commit: 10,
        matched: 11,
        raised_alarm: 2,
    };
    let outgoing = Outgoing {
        raft: vec![],
        signals: vec![],
        forwarded: vec![batch.clone()],
        leader_status: Some(leader_status.clone()),
    };
    a.transport.send(0xb, outgoing);
    let Event::Frame(0xa, frame) = b.next().await else { panic!("not a frame from a") };
    assert_eq!((frame.forwarded, frame.leader_status), (vec![batch], Some(leader_status)));

    // Member a measures the round-trip time with the receipts from b.
    let measured = async {
        loop {
            let stats = a.transport.peer_stats().remove(&0xb).unwrap();
            if stats.round_trip.is_some() {
                break stats;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let stats = tokio::time::timeout(Duration::from_secs(10), measured).await.unwrap();
    assert!(stats.inbound && stats.connected_since.is_some());
    assert!(stats.bytes_out >= 20_000 && stats.bytes_in >= 20_000 && stats.frames_out >= 2);
    assert_eq!(stats.version.as_deref(), Some(env!("CARGO_PKG_VERSION")));
    assert_eq!((stats.queued_bytes, &stats.last_error), (0, &None));
}

// With one thread, all messages wait before the first is written. A writer that keeps up merges none.
#[tokio::test]
async fn many_messages_are_merged_into_few_frames() {
    let (a, mut b) = pair().await;
    let big = Bytes::from(vec![1; 3 << 20]);
    a.transport.send(0xb, raft([big.clone(), big.clone(), big.clone()]));
    for number in 0..10_000 {
        a.transport.send(0xb, raft([numbered(number)]));
    }
    let (messages, frames) = b.raft(10_003).await;
    assert_eq!(messages[..3], [big.clone(), big.clone(), big]);
    assert_eq!(messages[3..], (0..10_000).map(numbered).collect::<Vec<_>>());
    assert!(frames < 2000, "{frames} frames for 10,003 messages");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_reconnects_to_a_restarted_peer() {
    // The pause between attempts to connect is at least 50 ms.
    assert_takes_less(Duration::from_millis(400), async || {
        let (mut a, b) = pair().await;
        let address = b.address.to_string();
        b.transport.shutdown().await;
        a.expect(Event::Unreachable(0xb)).await;
        // Long enough for the backoff to reach its maximum, and for queued messages to become too old.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let mut b = Member::start_with(CLUSTER, 0xb, &address, TransportConfig::default()).await;
        b.set_peers(&[(0xa, &a)]);
        let listening = Instant::now();
        while a.events.try_recv() != Ok(Event::Connected(0xb)) {
            a.transport.send(0xb, raft([numbered(1)]));
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert!(listening.elapsed() < TIMEOUT, "member a did not reconnect");
        }
        let taken = listening.elapsed();
        a.transport.send(0xb, raft([numbered(2)]));
        while b.raft(1).await.0.last() != Some(&numbered(2)) {}
        taken
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incoming_stream_ends_the_backoff() {
    assert_takes_less(Duration::from_millis(500), async || {
        let config = TransportConfig { backoff_max: Duration::from_secs(60), ..TransportConfig::default() };
        let mut a = Member::start_with(CLUSTER, 0xa, "127.0.0.1:0", config).await;
        let vacant = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        a.transport.set_peers(BTreeMap::from([(0xb, vec![format!("http://{vacant}")])]));
        tokio::time::sleep(Duration::from_millis(800)).await;
        let b = Member::start_with(CLUSTER, 0xb, &vacant.to_string(), TransportConfig::default()).await;
        b.set_peers(&[(0xa, &a)]);
        let start = Instant::now();
        a.expect(Event::Connected(0xb)).await;
        start.elapsed()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_are_tried_in_turn_and_can_change() {
    let (mut a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    let vacant = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    b.set_peers(&[(0xa, &a)]);
    let urls =
        ["not a url".to_owned(), "https://127.0.0.1:1".to_owned(), format!("http://{vacant}"), b.url()];
    a.transport.set_peers(BTreeMap::from([(0xb, urls.to_vec())]));
    a.expect(Event::Connected(0xb)).await;
    assert_eq!(a.transport.peer_stats()[&0xb].url, Some(b.url()));

    let moved = Member::start(0xb).await;
    moved.set_peers(&[(0xa, &a)]);
    a.set_peers(&[(0xb, &moved)]);
    a.expect(Event::Unreachable(0xb)).await;
    a.expect(Event::Connected(0xb)).await;
    assert_eq!(a.transport.peer_stats()[&0xb].url, Some(moved.url()));
    while let Ok(event) = b.events.try_recv() {
        assert!(!matches!(event, Event::Frame(..)), "{event:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overflow_is_reported_once() {
    let config = TransportConfig { queue_bytes: 1 << 20, ..TransportConfig::default() };
    let mut a = Member::start_with(CLUSTER, 0xa, "127.0.0.1:0", config).await;
    let mut b = Member::start(0xb).await;
    connect(&mut a, &mut b).await;
    let message = Bytes::from(vec![1; 300 << 10]);
    // In one call, so that the queue cannot drain in between.
    a.transport.send(0xb, raft(vec![message.clone(); 4]));
    a.expect(Event::MessagesLost(0xb)).await;
    a.transport.send(0xb, raft([numbered(5)]));
    assert_eq!(b.raft(1).await.0, [numbered(5)]);
    a.assert_no_events();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_handshake_times_out_if_the_peer_does_not_answer() {
    // Accepts connections, but never answers.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config =
        TransportConfig { handshake_timeout: Duration::from_millis(100), ..TransportConfig::default() };
    let a = Member::start_with(CLUSTER, 0xa, "127.0.0.1:0", config).await;
    let url = format!("http://{}", listener.local_addr().unwrap());
    a.transport.set_peers(BTreeMap::from([(0xb, vec![url])]));
    a.expect_error(0xb, "does not answer").await;
}

/// Forwards bytes between one client and the address `to`. After an abort of the returned task, the
/// connections carry no data, but stay open until the returned streams are dropped.
async fn relay(to: SocketAddr) -> (SocketAddr, tokio::task::JoinHandle<()>, Arc<Mutex<Vec<TcpStream>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let kept = Arc::new(Mutex::new(Vec::new()));
    let keep = kept.clone();
    let task = tokio::spawn(async move {
        let (client, _) = listener.accept().await.unwrap();
        let server = TcpStream::connect(to).await.unwrap();
        let (client, server) = (client.into_std().unwrap(), server.into_std().unwrap());
        for stream in [&client, &server] {
            // The second handle keeps the connection open after the copy ends.
            lock(&keep).push(TcpStream::from_std(stream.try_clone().unwrap()).unwrap());
        }
        let mut client = TcpStream::from_std(client).unwrap();
        let mut server = TcpStream::from_std(server).unwrap();
        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
    });
    (address, task, kept)
}

#[tokio::test(flavor = "multi_thread")]
async fn pings_detect_an_unreachable_peer() {
    let config = TransportConfig {
        ping_interval: Duration::from_millis(200),
        ping_timeout: Duration::from_millis(200),
        ..TransportConfig::default()
    };
    let mut a = Member::start_with(CLUSTER, 0xa, "127.0.0.1:0", config).await;
    let mut b = Member::start(0xb).await;
    b.set_peers(&[(0xa, &a)]);
    let (address, relay, _kept) = relay(b.address).await;
    a.transport.set_peers(BTreeMap::from([(0xb, vec![format!("http://{address}")])]));
    a.expect(Event::Connected(0xb)).await;
    a.transport.send(0xb, raft([numbered(1)]));
    assert_eq!(b.raft(1).await.0, [numbered(1)]);
    tokio::time::sleep(Duration::from_millis(600)).await;
    a.assert_no_events();
    relay.abort();
    let cut = Instant::now();
    a.expect(Event::Unreachable(0xb)).await;
    assert!(cut.elapsed() < Duration::from_secs(2), "took {:?}", cut.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_peer_port_also_serves_http1() {
    let (a, mut b) = pair().await;
    let mut client = TcpStream::connect(b.address).await.unwrap();
    client.write_all(b"GET /version HTTP/1.1\r\nhost: b\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.ends_with("\r\n\r\n2"), "{answer:?}");
    a.transport.send(0xb, raft([numbered(1)]));
    assert_eq!(b.raft(1).await.0, [numbered(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_sends_the_queue_and_closes_everything() {
    assert_takes_less(Duration::from_millis(1500), shut_down).await;
}

/// Returns the duration of the shutdown.
async fn shut_down() -> Duration {
    let (a, mut b) = pair().await;
    let kept = a.transport.clone();
    // An endless snapshot does not delay the shutdown.
    a.transport.send_snapshot(
        0xb,
        Bytes::from_static(b"m"),
        Box::new(|| Box::new(std::iter::repeat_with(|| record(9999)))),
    );
    let idle = TcpStream::connect(a.address).await.unwrap();
    a.transport.send(0xb, raft((0..5000).map(numbered)));
    let start = Instant::now();
    a.transport.shutdown().await;
    let taken = start.elapsed();
    assert_eq!(b.raft(5000).await.0, (0..5000).map(numbered).collect::<Vec<_>>());
    b.expect(Event::Unreachable(0xa)).await;

    TcpListener::bind(a.address).await.expect("the port is free");
    drop(idle);
    // Later calls do nothing.
    kept.send(0xb, raft([numbered(1)]));
    kept.set_peers(BTreeMap::from([(0xb, vec![b.url()])]));
    kept.send_snapshot(0xb, Bytes::from_static(b"m"), source(Vec::new()));
    assert!(kept.peer_stats().is_empty());
    kept.shutdown().await;
    taken
}
