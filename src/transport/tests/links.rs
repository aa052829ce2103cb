//! Message streams between members: order, merging, outages, shutdown.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn frames_arrive_in_order_and_unchanged() {
    let (mut a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    b.set_peers(&[(0xa, &a)]);
    a.set_peers(&[(0xa, &a), (0xb, &b)]);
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
    let stats = eventually("a round-trip time", async || {
        a.transport.peer_stats().remove(&0xb).filter(|stats| stats.round_trip.is_some())
    })
    .await;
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

/// Restarts member b after `outage`. Returns how long member a then takes to connect.
async fn reconnect_after(outage: Duration) -> Duration {
    let (mut a, b) = pair().await;
    let address = b.address.to_string();
    b.transport.shutdown().await;
    a.expect(Event::Unreachable(0xb)).await;
    tokio::time::sleep(outage).await;
    let mut b = Member::start_with(CLUSTER, 0xb, &address, long_timeouts()).await;
    b.set_peers(&[(0xa, &a)]);
    let listening = Instant::now();
    a.transport.send(0xb, raft([numbered(1)]));
    a.expect(Event::Connected(0xb)).await;
    let taken = listening.elapsed();
    a.transport.send(0xb, raft([numbered(2)]));
    while b.raft(1).await.0.last() != Some(&numbered(2)) {}
    taken
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_reconnects_to_a_restarted_peer() {
    reconnect_after(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_a_member_reconnects_at_once_after_a_long_outage() {
    // Long enough for the backoff to reach its maximum.
    let taken = reconnect_after(Duration::from_millis(1500)).await;
    assert!(taken < Duration::from_millis(400), "took {taken:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_an_incoming_stream_ends_the_backoff() {
    let config = TransportConfig { backoff_max: Duration::from_secs(60), ..long_timeouts() };
    let mut a = Member::start_with(CLUSTER, 0xa, &free_address(), config).await;
    let vacant = free_address();
    a.transport.set_peers(BTreeMap::from([(0xb, vec![format!("http://{vacant}")])]));
    // The pause after the seventh failure takes at least 1.6 s.
    eventually("seven failures", async || a.transport.peer_stats()[&0xb].failures >= 7).await;
    let b = Member::start_with(CLUSTER, 0xb, &vacant, long_timeouts()).await;
    b.set_peers(&[(0xa, &a)]);
    let start = Instant::now();
    a.expect(Event::Connected(0xb)).await;
    assert!(start.elapsed() < Duration::from_secs(1), "took {:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_are_tried_in_turn_and_can_change() {
    let (mut a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    let vacant = free_address();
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
    let config = TransportConfig { queue_bytes: 1 << 20, ..long_timeouts() };
    let mut a = Member::start_with(CLUSTER, 0xa, &free_address(), config).await;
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
    let config = TransportConfig { handshake_timeout: Duration::from_millis(100), ..long_timeouts() };
    let a = Member::start_with(CLUSTER, 0xa, &free_address(), config).await;
    let url = format!("http://{}", listener.local_addr().unwrap());
    a.transport.set_peers(BTreeMap::from([(0xb, vec![url])]));
    a.expect_error(0xb, "does not answer").await;
}

/// Forwards bytes between clients and the address `to`. After an abort of the returned task, the
/// connections carry no data, but stay open until the returned streams are dropped.
async fn relay(to: SocketAddr) -> (SocketAddr, tokio::task::JoinHandle<()>, Arc<Mutex<Vec<TcpStream>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let kept = Arc::new(Mutex::new(Vec::new()));
    let keep = kept.clone();
    let task = tokio::spawn(async move {
        let mut copies = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(to).await.unwrap();
            let (client, server) = (client.into_std().unwrap(), server.into_std().unwrap());
            for stream in [&client, &server] {
                // The second handle keeps the connection open after the copy ends.
                lock(&keep).push(TcpStream::from_std(stream.try_clone().unwrap()).unwrap());
            }
            let mut client = TcpStream::from_std(client).unwrap();
            let mut server = TcpStream::from_std(server).unwrap();
            copies.spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    (address, task, kept)
}

/// Cuts the link from member a to member b after `while_connected`. Returns how long member a takes
/// to notice.
async fn cut_link(while_connected: impl AsyncFnOnce(&mut Member)) -> Duration {
    let config = TransportConfig {
        ping_interval: Duration::from_millis(200),
        ping_timeout: Duration::from_millis(200),
        ..long_timeouts()
    };
    let mut a = Member::start_with(CLUSTER, 0xa, &free_address(), config).await;
    let b = Member::start(0xb).await;
    b.set_peers(&[(0xa, &a)]);
    let (address, relay, _kept) = relay(b.address).await;
    a.transport.set_peers(BTreeMap::from([(0xb, vec![format!("http://{address}")])]));
    a.expect(Event::Connected(0xb)).await;
    while_connected(&mut a).await;
    relay.abort();
    let cut = Instant::now();
    a.expect(Event::Unreachable(0xb)).await;
    cut.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn pings_detect_an_unreachable_peer() {
    cut_link(async |_: &mut Member| {}).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_pings_keep_a_working_link_and_soon_end_a_cut_one() {
    let taken = cut_link(async |a: &mut Member| {
        tokio::time::sleep(Duration::from_millis(600)).await;
        a.assert_no_events();
    })
    .await;
    assert!(taken < Duration::from_secs(2), "took {taken:?}");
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
    let config = TransportConfig { shutdown_deadline: HANG, ..long_timeouts() };
    shut_down(Member::start_with(CLUSTER, 0xa, &free_address(), config).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_does_not_block_the_shutdown() {
    let a = Member::start(0xa).await;
    let mut idle = TcpStream::connect(a.address).await.unwrap();
    // The port accepts connections in order, so it has the idle one after this answer.
    client(&a).await.identify(IdentifyRequest::default()).await.unwrap();
    wait_for("the shutdown", a.transport.shutdown()).await;
    assert_eq!(wait_for("the end of the connection", idle.read(&mut [0])).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_shutdown_keeps_its_deadline() {
    let a = Member::start(0xa).await;
    let _idle = TcpStream::connect(a.address).await.unwrap();
    let taken = shut_down(a).await;
    assert!(taken < Duration::from_millis(1500), "took {taken:?}");
}

/// Returns the duration of the shutdown.
async fn shut_down(mut a: Member) -> Duration {
    let mut b = Member::start(0xb).await;
    connect(&mut a, &mut b).await;
    let kept = a.transport.clone();
    // An endless snapshot does not delay the shutdown.
    a.transport.send_snapshot(
        0xb,
        Bytes::from_static(b"m"),
        Box::new(|| Box::new(std::iter::repeat_with(|| record(9999)))),
    );
    a.transport.send(0xb, raft((0..5000).map(numbered)));
    let start = Instant::now();
    a.transport.shutdown().await;
    let taken = start.elapsed();
    assert_eq!(b.raft(5000).await.0, (0..5000).map(numbered).collect::<Vec<_>>());
    b.expect(Event::Unreachable(0xa)).await;

    TcpListener::bind(a.address).await.expect("the port is free");
    // Later calls do nothing.
    kept.send(0xb, raft([numbered(1)]));
    kept.set_peers(BTreeMap::from([(0xb, vec![b.url()])]));
    kept.send_snapshot(0xb, Bytes::from_static(b"m"), source(Vec::new()));
    assert!(kept.peer_stats().is_empty());
    kept.shutdown().await;
    taken
}
