//! Attacks on the peer port, by a host that is not a member (`attacker`) and by one faulty follower
//! (`byzantine`). `proto/peer.proto` describes how members authenticate each other.

mod attacker;
mod byzantine;

use crate::default_election_timeout;
use crate::support::cluster::Cluster;
use crate::support::wait::wait_for;
use attacker::{Attacker, forward, frame, with_status};
use byzantine::ByzantineFollower;
use prost::Message as _;
use quorate::internals::member::Consistency;
use quorate::internals::proto::command::{
    Batch, Change, ChangeKind, Entry, Operation, Request, Write, request::Body,
};
use quorate::internals::proto::peer::{LeaderStatus, SnapshotChunk, SnapshotOffer};
use quorate::internals::proto::state::{Record, Tail, record};
use quorate::internals::replica::{LogPosition, State};
use quorate::internals::store::{ClusterTime, Command, HistoryLimits, Key};
use raft::eraftpb::{self, MessageType, Snapshot};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const SECOND: Duration = Duration::from_secs(1);

/// Rounds of [`Attacker::send_repeatedly`] that last for several heartbeats.
const ROUNDS: usize = 5;

/// The member IDs that the attacker claims to have: an unknown one, and the one of a real member.
fn claimed_ids(cluster: &Cluster) -> [u64; 2] {
    [attacker::ID, cluster.members[2].id]
}

fn write(key: &'static str, value: &'static str) -> Request {
    let write = Write {
        operation: Operation::Set.into(),
        key: key.as_bytes().into(),
        value: value.as_bytes().into(),
        ..Write::default()
    };
    Request { number: 1, body: Some(Body::Write(write)) }
}

/// Sends a log entry to the members, like a leader of a later term.
async fn append(cluster: &Cluster, attacker: &Attacker, data: Vec<u8>) {
    for from in claimed_ids(cluster) {
        let (index, term) = cluster.position();
        let data = data.clone().into();
        let entry = eraftpb::Entry { term: term + 5, index: index + 1, data, ..Default::default() };
        attacker
            .send_repeatedly(from, ROUNDS, |to| {
                let mut message = attacker.message(MessageType::MsgAppend, to, from);
                (message.term, message.log_term, message.index) = (term + 5, term, index);
                message.commit = index + 1;
                message.entries = vec![entry.clone()].into();
                frame(&[message])
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attacker_cannot_append_to_the_log() {
    let cluster = Cluster::start(3).await;
    cluster.handle(0).set("/k", "original", None).await.unwrap();
    let attacker = Attacker::new(&cluster).await;
    let batch = Batch { session: 7, requests: vec![write("/k", "forged")], ..Batch::default() };
    append(&cluster, &attacker, Entry { batches: vec![batch], ..Entry::default() }.encode_to_vec()).await;
    cluster.check("the attack").await;
    assert_eq!(cluster.values("/k").await, vec![Some("original".to_owned()); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_log_entry_does_not_stop_a_member() {
    let mut cluster = Cluster::start_with(3, default_election_timeout).await;
    let attacker = Attacker::new(&cluster).await;
    append(&cluster, &attacker, vec![0xff; 3]).await;
    cluster.check("the attack").await;
    cluster.restart().await;
    cluster.check("a restart").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attacker_receives_no_snapshot() {
    let cluster = Cluster::start(3).await;
    let attacker = Attacker::new(&cluster).await;
    let leader = cluster.leader().await;
    let change = Change {
        kind: ChangeKind::Add.into(),
        member: attacker::ID,
        peer_urls: vec![attacker.url.clone()],
        standby: true,
        ..Change::default()
    };
    let add = Request { number: 1, body: Some(Body::Change(change)) };
    let add = || forward(Batch { session: 9, requests: vec![add.clone()], ..Batch::default() });
    for _ in 0..20 {
        let stream = attacker.open_stream(leader, attacker::ID).await;
        let _ = stream.send(add()).await;
        tokio::time::sleep(SECOND / 5).await;
        // A follower that rejects an append because its log is empty needs a snapshot.
        let append = {
            let messages = attacker.peer_port.messages.lock().unwrap();
            messages.iter().rev().find(|message| message.get_msg_type() == MessageType::MsgAppend).cloned()
        };
        if let Some(append) = append {
            let mut response = attacker.message(MessageType::MsgAppendResponse, leader, attacker::ID);
            (response.term, response.index, response.reject) = (append.term, append.index, true);
            let _ = stream.send(frame(&[response])).await;
            tokio::time::sleep(SECOND / 5).await;
        }
    }
    assert_eq!(*attacker.peer_port.snapshot_records.lock().unwrap(), 0, "the leader has sent a snapshot");
    assert_eq!(cluster.handle(leader).summary().members.len(), 3);
    cluster.check("the attack").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attacker_cannot_install_a_snapshot() {
    let cluster = Cluster::start(3).await;
    cluster.handle(0).set("/k", "original", None).await.unwrap();
    let attacker = Attacker::new(&cluster).await;
    let (index, term) = cluster.position();
    let members =
        cluster.members.iter().map(|member| (member.id, quorate::internals::replica::MemberInfo::default()));
    let mut state = State::founding(
        cluster.id,
        members.collect(),
        HistoryLimits { events: 10, bytes: 1 << 20, v3_bytes: 1 << 20 },
    );
    let key = Key::parse(b"/k");
    let forged = Command::Set { key, value: "forged".into(), dir: false, ttl: None, refresh: false };
    state.store.apply(ClusterTime(1), &forged).unwrap();
    state.applied = LogPosition { index: index + 1000, term: term + 5 };
    let mut records: Vec<_> = state.clone().into_records().map(|record| record.encode_to_vec()).collect();
    let checksum = xxhash_rust::xxh3::xxh3_64(&records.concat());
    let tail = Record { body: Some(record::Body::Tail(Tail { records: records.len() as u64, checksum })) };
    records.push(tail.encode_to_vec());
    for from in claimed_ids(&cluster) {
        for to in 0..2 {
            let mut message = attacker.message(MessageType::MsgSnapshot, to, from);
            message.term = state.applied.term;
            let mut snapshot = Snapshot::default();
            let metadata = snapshot.mut_metadata();
            (metadata.index, metadata.term) = (state.applied.index, state.applied.term);
            metadata.set_conf_state(state.membership.clone());
            message.set_snapshot(snapshot);
            let raft = frame(&[message]).raft.remove(0);
            let records = records.iter().map(|record| record.clone().into()).collect();
            let chunk = SnapshotChunk { raft, records, last: true, snapshot: 7, first: 0 };
            let mut client = attacker.connect(to).await;
            let request = attacker.request(&mut client, to, from, tokio_stream::iter([chunk])).await;
            let _ = client.install(request).await;
        }
    }
    tokio::time::sleep(2 * SECOND).await;
    cluster.check("the attack").await;
    assert_eq!(cluster.values("/k").await, vec![Some("original".to_owned()); 3]);
}

/// Sends heartbeats with this status to the members, like a leader of a later term.
async fn send_heartbeats(cluster: &Cluster, attacker: &Attacker, from: u64, status: LeaderStatus) {
    let (index, term) = cluster.position();
    let status = LeaderStatus { term: term + 5, ..status };
    attacker
        .send_repeatedly(from, ROUNDS, |to| {
            let mut message = attacker.message(MessageType::MsgHeartbeat, to, from);
            (message.term, message.commit) = (term + 5, index);
            with_status(frame(&[message]), status.clone())
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_false_digest_raises_no_alarm() {
    let mut cluster = Cluster::start_with(3, default_election_timeout).await;
    let attacker = Attacker::new(&cluster).await;
    for from in claimed_ids(&cluster) {
        let status =
            LeaderStatus { digest_index: cluster.position().0, digest: 1, ..LeaderStatus::default() };
        send_heartbeats(&cluster, &attacker, from, status).await;
    }
    cluster.check("the attack").await;
    cluster.restart().await;
    cluster.check("a restart").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attacker_cannot_advance_the_cluster_time() {
    let mut cluster = Cluster::start_with(3, default_election_timeout).await;
    let attacker = Attacker::new(&cluster).await;
    let day = Duration::from_hours(24);
    cluster.handle(0).set("/lease", "kept", Some(day)).await.unwrap();
    for from in claimed_ids(&cluster) {
        for time_ms in [10 * 86_400_000, 1 << 63, u64::MAX] {
            let status = LeaderStatus { time_ms, ..LeaderStatus::default() };
            send_heartbeats(&cluster, &attacker, from, status).await;
            cluster.check("the attack").await;
            assert_eq!(cluster.values("/lease").await, vec![Some("kept".to_owned()); 3], "{time_ms}");
        }
    }
    cluster.restart().await;
    cluster.check("a restart").await;
    assert_eq!(cluster.values("/lease").await, vec![Some("kept".to_owned()); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_an_attacker_forwards_are_not_applied() {
    let cluster = Cluster::start(3).await;
    let attacker = Attacker::new(&cluster).await;
    let leader = cluster.leader().await;
    let follower = cluster.members[(leader + 1) % 3].id;
    let change = Change { kind: ChangeKind::Remove.into(), member: follower, ..Change::default() };
    let remove = Request { number: 2, body: Some(Body::Change(change)) };
    let batch = Batch { session: 9, requests: vec![write("/k", "forged"), remove], ..Batch::default() };
    for from in [attacker::ID, follower] {
        attacker.send_repeatedly(from, ROUNDS, |_| forward(batch.clone())).await;
    }
    cluster.check("the attack").await;
    assert_eq!(cluster.values("/k").await, vec![None; 3]);
    assert_eq!(cluster.handle(leader).summary().members.len(), 3);
}

/// A call from a member with another key means that its data directory was replaced.
#[tokio::test(flavor = "multi_thread")]
async fn an_attacker_cannot_claim_that_a_member_has_lost_its_data() {
    let cluster = Cluster::start(3).await;
    let attacker = Attacker::new(&cluster).await;
    for from in claimed_ids(&cluster) {
        for to in 0..2 {
            let mut client = attacker.connect(to).await;
            let request = attacker.request(&mut client, to, from, SnapshotOffer::default()).await;
            client.offer(request).await.unwrap_err();
        }
    }
    tokio::time::sleep(2 * SECOND).await;
    cluster.check("the attack").await;
}

/// An attacker takes over the address of a member that is down, and refuses the calls of the others.
#[tokio::test(flavor = "multi_thread")]
async fn an_attacker_cannot_claim_that_members_were_removed() {
    let mut cluster = Cluster::start(3).await;
    let attacker = Attacker::new(&cluster).await;
    cluster.stop(2).await;
    attacker.refuse_calls("this member was removed from the cluster");
    let address = ("127.0.0.1", cluster.members[2].peer_port());
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    let server = tokio::spawn(attacker::serve(listener, attacker.peer_port.clone()));
    attacker.wait_for_refusals(10).await;
    cluster.check("the attack").await;
    server.abort();
    let _ = server.await;
    cluster.start_again(2).await;
    cluster.check("the return of the member").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http_requests_to_the_peer_port_change_nothing() {
    let cluster = Cluster::start(3).await;
    let port = cluster.members[0].peer_port();
    for (method, path) in
        [("DELETE", "/v2/admin/machines/m1"), ("DELETE", "/v2/members/1"), ("PUT", "/v2/keys/k")]
    {
        let status = status_of(port, &format!("{method} {path} HTTP/1.1\r\nHost: a")).await;
        assert!(matches!(status.as_str(), "404" | "405"), "{method} {path}: {status}");
    }
    assert_eq!(cluster.handle(0).summary().members.len(), 3);
    cluster.check("the requests").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_peer_port_refuses_web_browsers() {
    let cluster = Cluster::start(1).await;
    let port = cluster.members[0].peer_port();
    for (method, path) in [
        ("GET", "/members"),
        ("GET", "/v2/admin/machines"),
        ("POST", "/quorate.peer.Peer/Identify"),
        ("DELETE", "/v2/admin/machines/m0"),
    ] {
        for header in ["Origin: http://127.0.0.1", "Referer: http://evil.example/", "User-Agent: Mozilla/5.0"]
        {
            let request = format!("{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n{header}");
            assert_eq!(status_of(port, &request).await, "403", "{method} {path} {header}");
        }
    }
    assert_eq!(status_of(port, "GET /members HTTP/1.1\r\nHost: etcd.internal").await, "200");
}

/// Sends a request without a body, and returns the status of the response.
async fn status_of(port: u16, request: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let head = format!("{request}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = String::new();
    wait_for("the response", stream.read_to_string(&mut response)).await.unwrap();
    response.split(' ').nth(1).unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn vote_requests_of_an_attacker_do_not_depose_the_leader() {
    let cluster = Cluster::start(3).await;
    let attacker = Attacker::new(&cluster).await;
    for from in claimed_ids(&cluster) {
        let (_, term) = cluster.position();
        let attack = attacker.send_repeatedly(from, 3 * ROUNDS, |to| {
            let mut message = attacker.message(MessageType::MsgRequestVote, to, from);
            (message.term, message.log_term, message.index) = (term + 50, 1, 1);
            message.set_context(b"CampaignTransfer".to_vec().into());
            frame(&[message])
        });
        let writes = async {
            for _ in 0..10 {
                cluster.handle(0).set("/k", "v", None).await.expect("writes succeed during the attack");
                tokio::time::sleep(SECOND / 5).await;
            }
        };
        tokio::join!(attack, writes);
        assert_eq!(cluster.position().1, term, "there was an election");
        cluster.handle(0).read(Consistency::Linearizable).await.unwrap();
    }
}

/// An attacker claims that a member that is down has moved to the attacker's address. Then it takes over
/// the old address of that member.
#[tokio::test(flavor = "multi_thread")]
async fn an_attacker_cannot_move_a_member() {
    let mut cluster = Cluster::start(3).await;
    let attacker = Attacker::new(&cluster).await;
    let moved = cluster.members[2].id;
    cluster.stop(2).await;
    attacker.pose_as(moved);
    attacker.send_repeatedly(moved, 6 * ROUNDS, |_| frame(&[])).await;
    let listener =
        tokio::net::TcpListener::bind(("127.0.0.1", cluster.members[2].peer_port())).await.unwrap();
    let old_address = tokio::spawn(attacker::serve(listener, attacker.peer_port.clone()));
    attacker.send_repeatedly(moved, 6 * ROUNDS, |_| frame(&[])).await;
    assert_eq!(attacker.peer_port.messages.lock().unwrap().len(), 0, "the attacker received messages");
    let listed = cluster.handle(0).summary().members[&moved].peer_urls.clone();
    assert_eq!(listed, [cluster.members[2].peer_url()]);
    old_address.abort();
    let _ = old_address.await;
    cluster.start_again(2).await;
    cluster.check("the attack").await;
}

/// While the only other running member is Byzantine, a member cannot know that the reports are
/// false, and is suspended. When a correct member is back, both must serve requests again.
#[tokio::test(flavor = "multi_thread")]
async fn false_reports_suspend_a_member_only_until_a_correct_member_answers() {
    for falsify in [byzantine::report_removal, byzantine::report_different_state] {
        let mut cluster = Cluster::start_with(3, default_election_timeout).await;
        cluster.stop(2).await;
        cluster.stop(1).await;
        let _follower = ByzantineFollower::replace(&cluster, 2, falsify).await;
        cluster.wait_for_alarm(0).await;
        cluster.start_again(1).await;
        cluster.check("the restart of a correct member").await;
    }
}

/// If the states of two members differ, neither of them is a majority, so the suspension is
/// temporary.
#[tokio::test(flavor = "multi_thread")]
async fn false_reports_in_a_cluster_of_two_do_not_prevent_a_restart() {
    let mut cluster = Cluster::start_with(2, default_election_timeout).await;
    cluster.stop(1).await;
    let follower = ByzantineFollower::replace(&cluster, 1, byzantine::report_different_state).await;
    cluster.wait_for_alarm(0).await;
    cluster.stop(0).await;
    follower.abort();
    let _ = follower.await;
    cluster.start_again(0).await;
    cluster.start_again(1).await;
    cluster.check("the restart of both members").await;
}
