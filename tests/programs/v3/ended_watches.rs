//! What a watch is told when the member ends its stream, and whose streams stay open.

use super::client::{Client, Stream, b64, list, number, revision, start};
use super::members::connect;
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
    let mut stream = client.open("Watch");
    for (key, first) in watches {
        stream.send(json!({"create_request": {"key": b64(key), "start_revision": first}}));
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
async fn a_member_that_is_cut_off_tells_each_watch_where_to_resume() {
    let mut cluster = Cluster::start(2).await;
    let client = connect(&cluster, 0).await;
    let (go, java) = (as_library(&client, GO), as_library(&client, "grpc-java-netty/1.70.0"));
    let mut own = as_library(&client, "quorate/0.3.0");
    own.metadata.push(("hasleader", "true".to_owned()));
    let first = client.put("other", "").await;
    let mut of_go = watch(&go, &[("quiet", 0), ("busy", 0), ("future", 1 << 50), ("quiet", first)]).await;
    let (mut of_java, mut of_own) = (watch(&java, &[("quiet", 0)]).await, watch(&own, &[("quiet", 0)]).await);
    let last = client.put("busy", "").await;
    assert_eq!(list(&of_go.next().await["events"]).len(), 1);
    cluster.stop(1).await;

    let (progress, error) = last_words(&mut of_go).await;
    assert!(error.as_str().unwrap().contains("cut off"), "{error}");
    assert_eq!(progress, [(0, last), (3, last)]);
    assert_eq!(last_words(&mut of_own).await, (vec![(0, last)], json!("etcdserver: no leader")));
    of_java.send(json!({"progress_request": {}}));
    assert_eq!(of_java.next().await["watch_id"], "-1", "the stream of jetcd is still open");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_comes_back_stays_twice_as_long() {
    let mut cluster = Cluster::start(2).await;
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

/// etcd sends no progress before a shutdown, so only the watches get it that would be lost without it.
#[tokio::test]
async fn a_shutdown_tells_the_watches_that_could_not_resume() {
    let (member, client) = start(&[]).await;
    let mut stream = watch(&as_library(&client, GO), &[("quiet", 0), ("busy", 0)]).await;
    client.put("other", "").await;
    let compacted = client.put("busy", "").await;
    assert_eq!(list(&stream.next().await["events"]).len(), 1);
    client.ok("Compact", json!({"revision": compacted})).await;
    let last = client.put("other", "").await;
    // The watches get a revision a moment after the response to its write.
    let mut witness = watch(&client, &[("other", last)]).await;
    witness.next().await;
    member.process.signal(Signal::TERM);
    assert_eq!(last_words(&mut stream).await, (vec![(0, last)], json!("etcdserver: server stopped")));
}
