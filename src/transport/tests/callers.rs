//! Verification of callers.

use super::*;

async fn exchange(to: &Member, caller: PeerIdentity) -> Result<(), Status> {
    let connection = connect_as(caller, to).await;
    let request = connection.request(futures_util::stream::pending::<Frame>());
    PeerClient::new(connection.channel).exchange(request).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_must_be_the_process_at_the_listed_address() {
    let (a, b) = pair().await;
    // As long as no key is recorded, the one at the listed address counts.
    for incarnation in [0, a.identity().key.fingerprint()] {
        lock(&b.recorder.incarnations).insert(0xa, incarnation);
        exchange(&b, a.identity()).await.expect("a itself is accepted");
        let refused = exchange(&b, impostor(0xa)).await.unwrap_err();
        assert!(refused.message().contains("did not make this call"), "{refused}");
        let refused = exchange(&b, identity(CLUSTER, 0xa)).await.unwrap_err();
        assert!(refused.message().contains("copies of one data directory"), "{refused}");
    }
    exchange(&b, a.identity()).await.expect("a itself is still accepted");
    let refused = exchange(&b, impostor(0xe)).await.unwrap_err();
    assert!(refused.message().contains("not ready for this member"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handshake_cannot_be_used_on_another_connection() {
    let (a, b) = pair().await;
    let (recorded, other) = (connect_as(a.identity(), &b).await, connect_as(impostor(0xa), &b).await);
    let request = || recorded.request(SnapshotOffer::default());
    let refused = PeerClient::new(other.channel).offer(request()).await.unwrap_err();
    assert!(refused.message().contains("signature of member a is wrong"), "{refused}");
    PeerClient::new(recorded.channel.clone()).offer(request()).await.expect("it is valid on its connection");
}

/// A member whose key is recorded, and that has moved from a closed port.
async fn moved_member(b: &Member) -> Member {
    let a = Member::start(0xa).await;
    let vacant = free_address();
    lock(&b.recorder.incarnations).insert(0xa, a.identity().key.fingerprint());
    b.transport.set_peers(BTreeMap::from([(0xa, vec![format!("http://{vacant}")])]));
    a.set_peers(&[(0xb, b)]);
    a
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_recorded_key_can_move() {
    let mut b = Member::start(0xb).await;
    let mut a = moved_member(&b).await;
    a.expect(Event::Connected(0xb)).await;
    b.expect(Event::Connected(0xa)).await;
    assert_eq!(b.transport.peer_stats()[&0xa].url, Some(a.url()));
    b.expect(Event::Moved(0xa, vec![a.url()])).await;
    b.transport.send(0xa, raft([numbered(1)]));
    assert_eq!(a.raft(1).await.0, [numbered(1)]);
    let stranger = PeerIdentity { peer_urls: vec!["http://127.0.0.1:1".to_owned()], ..impostor(0xa) };
    exchange(&b, stranger).await.expect_err("it has another key");
    // Without a recorded key, the listed address is the only proof.
    lock(&b.recorder.incarnations).clear();
    let refused = exchange(&b, identity(CLUSTER, 0xa)).await.unwrap_err();
    assert!(refused.message().contains("does not answer at its listed address"), "{refused}");
}

/// A new member has the addresses from the time at which it joined, and no keys.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_recorded_key_is_found_where_another_member_lists_it() {
    let (a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    let moved = BTreeMap::from([(0xa, vec![a.url()])]);
    b.transport.set_peers(BTreeMap::from([(0xa, vec![format!("http://{}", free_address())])]));
    b.transport.set_hints(moved.clone());
    a.set_peers(&[(0xb, &b)]);
    let refused = exchange(&b, a.identity()).await.unwrap_err();
    assert!(refused.message().contains("nothing proves that it has moved"), "{refused}");

    b.transport.set_hints(BTreeMap::from([(0xa, Vec::new())]));
    b.transport.set_introduced(&moved);
    b.expect(Event::Connected(0xa)).await;
    exchange(&b, a.identity()).await.expect("it answers at the introduced address");
    exchange(&b, impostor(0xa)).await.expect_err("another process answers there");
}

/// Forwards connections to another address. Returns its own URL.
pub(super) async fn forward(to: SocketAddr, delay: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let Ok(mut member) = TcpStream::connect(to).await else { return };
                let _ = tokio::io::copy_bidirectional(&mut client, &mut member).await;
            });
        }
    });
    url
}

/// The host has registered its URL at the discovery service as that of the member.
#[tokio::test(flavor = "multi_thread")]
async fn another_host_cannot_forward_the_answers_of_a_member() {
    let (mut a, b) = (Member::start(0xa).await, Member::start(0xb).await);
    lock(&a.recorder.incarnations).insert(0xb, b.identity().key.fingerprint());
    let vacant = free_address();
    a.transport.set_peers(BTreeMap::from([(0xb, vec![format!("http://{vacant}")])]));
    let other_host = forward(b.address, Duration::ZERO).await;
    a.transport.set_hints(BTreeMap::from([(0xb, vec![other_host.clone()])]));
    a.expect_error(0xb, &format!("{other_host}: the member there has other peer URLs: {}", b.url())).await;
    // At its own URL, the member is accepted.
    a.transport.set_hints(BTreeMap::from([(0xb, vec![b.url()])]));
    b.set_peers(&[(0xa, &a)]);
    a.expect(Event::Connected(0xb)).await;
    assert_eq!(a.transport.peer_stats()[&0xb].url, Some(b.url()));
}

// With one thread, both members get their new peers before either makes a call.
#[tokio::test]
async fn a_member_that_is_back_at_its_listed_address_is_called_there() {
    let mut b = Member::start(0xb).await;
    let a = moved_member(&b).await;
    b.expect(Event::Connected(0xa)).await;
    let original = Member::start(0xa).await;
    original.set_peers(&[(0xb, &b)]);
    b.set_peers(&[(0xa, &original)]);
    b.expect(Event::Unreachable(0xa)).await;
    b.expect(Event::Connected(0xa)).await;
    assert_eq!(b.transport.peer_stats()[&0xa].url, Some(original.url()));
    exchange(&b, original.identity()).await.expect("it answers at the listed address");
    let refused = exchange(&b, a.identity()).await.unwrap_err();
    assert!(refused.message().contains("copies of one data directory"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_does_not_talk_to_a_stranger_at_the_address_of_a_peer() {
    let a = Member::start(0xa).await;
    let mut stranger = Member::start(0xb).await;
    lock(&a.recorder.incarnations).insert(0xb, identity(CLUSTER, 0xbad).key.fingerprint());
    a.set_peers(&[(0xb, &stranger)]);
    a.transport.send(0xb, raft([numbered(1)]));
    a.expect_error(0xb, "another data directory").await;
    stranger.assert_no_events();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_is_accepted() {
    let (a, mut b) = pair().await;
    let address = a.address.to_string();
    a.transport.shutdown().await;
    b.expect(Event::Unreachable(0xa)).await;
    let mut a = Member::start_with(CLUSTER, 0xa, &address, long_timeouts()).await;
    a.set_peers(&[(0xb, &b)]);
    a.expect(Event::Connected(0xb)).await;
    a.transport.send(0xb, raft([numbered(1)]));
    assert_eq!(b.raft(1).await.0, [numbered(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn impostors_cannot_lock_out_a_member() {
    let (mut a, mut b) = (Member::start(0xa).await, Member::start(0xb).await);
    b.set_peers(&[(0xa, &a)]);
    let url = b.url();
    let impostors = tokio::spawn(async move {
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..40 {
            let url = url.clone();
            calls.spawn(async move {
                let shared = Shared::new(impostor(0xa), Arc::new(IgnoringInbox), long_timeouts());
                let connection = dial::connect(&shared, 0xb, &url, false).await.unwrap();
                for _ in 0..20 {
                    let request = connection.request(SnapshotOffer::default());
                    assert!(PeerClient::new(connection.channel.clone()).offer(request).await.is_err());
                }
            });
        }
        calls.join_all().await;
    });
    connect(&mut a, &mut b).await;
    impostors.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_verified_even_if_its_first_address_does_not_answer() {
    let (mut a, b) = (Member::start(0xa).await, Member::start(0xb).await);
    // Accepts connections, but never answers.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent_url = format!("http://{}", silent.local_addr().unwrap());
    b.transport.set_peers(BTreeMap::from([(0xa, vec![silent_url, a.url()])]));
    a.set_peers(&[(0xb, &b)]);
    a.expect(Event::Connected(0xb)).await;
}

/// Member b reaches member a only once, because of an impostor that does not wait for the result.
#[tokio::test(flavor = "multi_thread")]
async fn impostors_that_disconnect_early_cannot_lock_out_a_member() {
    let (mut a, b) = (Member::start(0xa).await, Member::start(0xb).await);
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peers = BTreeMap::from([(0xa, vec![format!("http://{}", relay.local_addr().unwrap())])]);
    b.transport.set_peers_with_optional(peers, &BTreeSet::from([0xa]));

    let connection = connect_as(impostor(0xa), &b).await;
    let mut client = PeerClient::new(connection.channel.clone());
    let mut question = tokio::select! {
        answer = client.offer(connection.request(SnapshotOffer::default())) => panic!("{answer:?}"),
        accepted = wait_for("the call to member a", relay.accept()) => accepted.unwrap().0,
    };
    // A round trip lets member b see that the impostor has cancelled its call.
    client.identify(IdentifyRequest::default()).await.unwrap();

    let mut member = TcpStream::connect(a.address).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut question, &mut member).await });
    a.set_peers(&[(0xb, &b)]);
    a.expect(Event::Connected(0xb)).await;
}

/// The impostors disconnect after 20 ms, and the real member answers only after 50 ms.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_the_default_timeouts_suffice_during_a_flood_of_impostors() {
    let start = async |id| Member::start_with(CLUSTER, id, &free_address(), TransportConfig::default()).await;
    let (mut a, b) = (start(0xa).await, start(0xb).await);
    let relay_url = forward(a.address, Duration::from_millis(50)).await;
    b.transport.set_peers(BTreeMap::from([(0xa, vec![relay_url])]));
    let mut connections = Vec::new();
    for _ in 0..8 {
        connections.push(Arc::new(connect_as(impostor(0xa), &b).await));
    }
    let mut impostors = tokio::task::JoinSet::new();
    for connection in connections {
        for _ in 0..32 {
            let connection = connection.clone();
            impostors.spawn(async move {
                let mut client = PeerClient::new(connection.channel.clone());
                loop {
                    let request = connection.request(SnapshotOffer::default());
                    let _ = timeout(Duration::from_millis(20), client.offer(request)).await;
                }
            });
        }
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    let started = Instant::now();
    a.set_peers(&[(0xb, &b)]);
    a.expect(Event::Connected(0xb)).await;
    assert!(started.elapsed() < Duration::from_secs(20), "took {:?}", started.elapsed());
}

async fn survey(by: &Member, asks_settings: bool) -> Vec<(u64, Report)> {
    let (sender, mut reports) = unbounded_channel();
    by.transport.request_reports(
        &Survey { members: (0..100).collect(), asks_settings },
        move |answers, is_last| {
            if is_last {
                sender.send(answers).unwrap();
            }
        },
    );
    wait_for("the reports", reports.recv()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_answer_with_reports() {
    let (a, _b) = pair().await;
    let reports = survey(&a, false).await;
    assert!(reports.len() == 1 && reports[0].0 == 0xb && reports[0].1.participates, "{reports:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_signed_proofs_from_listed_or_configured_addresses_count() {
    use crate::proto::peer::{Recoveries, Recovery, RecoveryProof, UNLISTED};
    use crate::proto::state;
    let c = Member::start(0xc).await;
    let (own, unsigned) = (vec![Recovery::default()], vec![RecoveryProof::default()]);
    let mut recoveries = Recoveries { own, disputed: vec![], proofs: unsigned };
    // It passes on a proof of member d, and signs one of its own.
    recovery_proofs::sign(&mut recoveries, &MemberKey::random(), 0xd, &[]);
    lock(&c.recorder.report).recoveries = Some(recoveries);
    for (own_url, id, source, expected) in [
        (c.url(), 0xc, "list", vec![(0xc, 2)]),
        // A clone advertises a URL that its own member list no longer has.
        ("http://moved:7001".to_owned(), 0xc, "list", vec![(0xc, 1)]),
        (c.url(), 0xb, "list", vec![(UNLISTED, 1)]),
        (c.url(), 0xb, "settings", vec![(UNLISTED, 1)]),
        (c.url(), 0xc, "hint", vec![(0xc, 0)]),
        (c.url(), 0xb, "hint", vec![]),
    ] {
        let members = vec![state::Member { id: 0xc, peer_urls: vec![own_url], ..Default::default() }];
        lock(&c.recorder.report).membership = Some(state::Membership { members, ..Default::default() });
        let config = TransportConfig { configured_urls: vec![c.url().parse().unwrap()], ..long_timeouts() };
        let a = Member::start_with(CLUSTER, 0xa, &free_address(), config).await;
        lock(&a.recorder.incarnations).insert(id, c.identity().key.fingerprint());
        let urls_for = |wanted| [(id, Vec::from_iter((source == wanted).then(|| c.url())))].into();
        a.transport.set_peers(urls_for("list"));
        a.transport.set_hints(urls_for("hint"));
        let reports = survey(&a, source == "settings").await.into_iter();
        let proofs: Vec<_> = reports.map(|(from, it)| (from, it.recoveries.unwrap().proofs.len())).collect();
        assert_eq!(proofs, expected, "{id:x} by {source}");
    }
}

/// Otherwise, a few large requests would fill the memory.
#[tokio::test(flavor = "multi_thread")]
async fn the_body_of_an_unverified_request_is_not_read() {
    let b = Member::start(0xb).await;
    for _ in 0..8 {
        let connection = connect_as(impostor(0xe), &b).await;
        let mut grpc = tonic::client::Grpc::new(connection.channel.clone());
        grpc.ready().await.unwrap();
        let chunk = SnapshotChunk { raft: vec![1; 60 << 20].into(), ..SnapshotChunk::default() };
        let request = connection.request(chunk);
        let codec = tonic_prost::ProstCodec::<SnapshotChunk, SnapshotProgress>::default();
        let path = "/quorate.peer.Peer/Offer".parse().unwrap();
        let answer = wait_for("the refusal", grpc.unary(request, path, codec)).await;
        assert!(answer.is_err());
    }
    // Any host can call `Identify`, so its requests must be small.
    let question = IdentifyRequest { challenge: vec![0; 100_000].into(), ..IdentifyRequest::default() };
    assert!(client(&b).await.identify(question).await.is_err());
}
