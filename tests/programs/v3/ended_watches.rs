//! What a watch is told when the member ends its stream, and whose streams stay open.

use super::client::{Client, Stream, b64, list, number, revision, start};
use super::members::connect;
use crate::client::use_default_election_timeout;
use crate::support::cluster::Cluster;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Instant;

const GO: &str = "grpc-go/1.75.0";

fn as_library(client: &Client, agent: &str) -> Client {
    let mut client = client.clone();
    client.metadata.push(("user-agent", agent.to_owned()));
    client
}

/// Opens a stream with a watch for each key and first revision. Their IDs count from 0.
async fn watch(client: &Client, watches: &[(&str, i64)]) -> Stream {
    open(client, watches, false).await
}

async fn open(client: &Client, watches: &[(&str, i64)], takes_progress: bool) -> Stream {
    let mut stream = client.open("Watch");
    for (key, first) in watches {
        let request = json!({"key": b64(key), "start_revision": first, "progress_notify": takes_progress});
        stream.send(json!({"create_request": request}));
        assert_eq!(stream.next().await["created"], true);
    }
    stream
}

/// Returns the ID and revision of each progress notification up to the end of a stream, and its error.
pub async fn last_words(stream: &mut Stream) -> (Vec<(i64, i64)>, Value) {
    let mut progress = Vec::new();
    loop {
        let response = stream.next().await;
        if !response["code"].is_null() {
            assert_eq!(response["code"], tonic::Code::Unavailable as i32, "{response}");
            return (progress, response["message"].clone());
        }
        assert!(response["events"].is_null() && response["canceled"].is_null(), "{response}");
        progress.push((number(&response["watch_id"]), revision(&response)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_cut_off_sends_progress_only_to_watches_that_expect_it() {
    let mut cluster = Cluster::start_with(2, use_default_election_timeout).await;
    let client = connect(&cluster, 0).await;
    let (go, java) = (as_library(&client, GO), as_library(&client, "grpc-java-netty/1.70.0"));
    let mut own = as_library(&client, "quorate/0.3.0");
    own.metadata.push(("hasleader", "true".to_owned()));
    let first = client.put("other", "").await;
    let watches = [("quiet", 0), ("busy", 0), ("future", 1 << 50), ("quiet", first)];
    let (mut of_go, mut plain) = (open(&go, &watches, true).await, watch(&go, &watches).await);
    let (mut of_java, mut of_own) = (watch(&java, &[("quiet", 0)]).await, watch(&own, &[("quiet", 0)]).await);
    let last = client.put("busy", "").await;
    for stream in [&mut of_go, &mut plain] {
        assert_eq!(list(&stream.next().await["events"]).len(), 1);
    }
    cluster.stop(1).await;

    let (progress, error) = last_words(&mut of_go).await;
    assert!(error.as_str().unwrap().contains("cut off"), "{error}");
    assert_eq!(progress, [(0, last), (3, last)]);
    assert_eq!(last_words(&mut plain).await, (Vec::new(), error));
    assert_eq!(last_words(&mut of_own).await, (vec![(0, last)], json!("etcdserver: no leader")));
    of_java.send(json!({"progress_request": {}}));
    assert_eq!(of_java.next().await["watch_id"], "-1", "the stream of jetcd is still open");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_go_client_is_told_to_repeat_a_login_and_only_if_it_needs_no_leader() {
    let mut cluster = Cluster::start_with(2, use_default_election_timeout).await;
    let client = connect(&cluster, 0).await;
    let (go, java) = (as_library(&client, GO), as_library(&client, "grpc-java-netty/1.70.0"));
    let mut strict = go.clone();
    strict.metadata.push(("hasleader", "true".to_owned()));
    let login = || json!({"name": "app", "password": "secret"});
    let refusal = go.call("Authenticate", login()).await;
    assert_eq!(refusal["message"], "etcdserver: authentication is not enabled");
    let mut ends = watch(&go, &[("quiet", 0)]).await;
    cluster.stop(1).await;
    last_words(&mut ends).await;

    let no_leader = json!({"code": 14, "message": "etcdserver: no leader"});
    assert_eq!(strict.call("Authenticate", login()).await, no_leader);
    let (of_go, of_java) = tokio::join!(go.call("Authenticate", login()), java.call("Authenticate", login()));
    assert_eq!(of_java, no_leader);
    assert_eq!(of_go, json!({"code": 14, "message": "etcdserver: no leader; try the login again"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_could_not_resume_stays_at_a_member_that_is_cut_off() {
    let mut cluster = Cluster::start_with(2, use_default_election_timeout).await;
    let go = as_library(&connect(&cluster, 0).await, GO);
    let outdated = watch(&go, &[("quiet", 0)]).await;
    go.put("other", "").await;
    go.ok("Compact", json!({"revision": go.put("other", "").await})).await;
    // The library would resume this watch with the put before it.
    go.put("written", "").await;
    let repeating = watch(&go, &[("written", 0)]).await;
    let mut moving = watch(&go, &[("quiet", 0)]).await;
    cluster.stop(1).await;

    // By the end of the second stream, the member has decided on all earlier ones.
    assert_eq!(last_words(&mut moving).await.0, []);
    last_words(&mut watch(&go, &[("quiet", 0)]).await).await;
    for mut stream in [outdated, repeating] {
        stream.send(json!({"progress_request": {}}));
        assert_eq!(stream.next().await["watch_id"], "-1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_comes_back_stays_twice_as_long() {
    let mut cluster = Cluster::start_with(2, use_default_election_timeout).await;
    let go = as_library(&connect(&cluster, 0).await, GO);
    go.put("other", "").await;
    let mut first = watch(&go, &[("quiet", 0)]).await;
    cluster.stop(1).await;
    last_words(&mut first).await;
    for timeouts in [1, 2] {
        let started = Instant::now();
        last_words(&mut watch(&go, &[("quiet", 0)]).await).await;
        assert!(started.elapsed() >= cluster.members[0].config.election_timeout * timeouts, "{timeouts}");
    }
}

#[tokio::test]
async fn a_shutdown_sends_progress_only_to_watches_that_expect_it() {
    let (member, client) = start(&[]).await;
    let go = as_library(&client, GO);
    let (mut stream, mut plain) = (open(&go, &[("quiet", 0)], true).await, watch(&go, &[("quiet", 0)]).await);
    client.put("other", "").await;
    let compacted = client.put("other", "").await;
    client.ok("Compact", json!({"revision": compacted})).await;
    let last = client.put("other", "").await;
    // The watches get a revision a moment after the response to its write.
    let mut bystander = watch(&client, &[("other", last)]).await;
    bystander.next().await;
    member.process.signal(Signal::TERM);
    assert_eq!(last_words(&mut stream).await, (vec![(0, last)], json!("etcdserver: server stopped")));
    assert_eq!(last_words(&mut plain).await.0, []);
}
