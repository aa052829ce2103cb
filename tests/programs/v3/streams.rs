//! What the comparison with etcd does not reach: large responses, and the ends of streams.

use super::client::{self, Client, b64, list, number, prefix, revision, text, with};
use crate::support::cluster::Cluster;
use rustix::process::Signal;
use serde_json::json;

#[tokio::test]
async fn large_responses_are_split_only_on_request() {
    let (_member, client) = client::start(&["--max-request-bytes=250000"]).await;
    let keys = ["a", "b", "c", "d", "e"];
    for key in keys {
        client.put(key, &"x".repeat(100_000)).await;
    }
    let mut parts = client.begin("RangeStream", prefix(""));
    for (pairs, count, at) in [(3, 0, 0), (2, 5, 6)] {
        let part = &parts.next().await["range_response"];
        assert_eq!((list(&part["kvs"]).len(), number(&part["count"]), revision(part)), (pairs, count, at));
    }
    assert_eq!(parts.next().await["code"], 0);

    let mut whole = client.watch(with(prefix(""), json!({"prev_kv": true}))).await;
    let mut split = client.watch(with(prefix(""), json!({"prev_kv": true, "fragment": true}))).await;
    client.ok("DeleteRange", prefix("")).await;
    assert_eq!(list(&whole.next().await["events"]).len(), 5);
    for expected in keys.chunks(2) {
        let part = split.next().await;
        let keys: Vec<_> = list(&part["events"]).iter().map(|event| text(&event["prev_kv"]["key"])).collect();
        assert_eq!(keys, expected);
        assert_eq!(part["fragment"] == true, expected != ["e"]);
    }
}

#[tokio::test]
async fn renewals_are_answered_in_order() {
    let (_member, client) = client::start(&[]).await;
    assert_eq!(client.ok("LeaseGrant", json!({"TTL": -3})).await["TTL"], "2");
    client.grant(100, 600).await;
    let body: Vec<_> = (1..200).map(|id| json!({"ID": id}).to_string()).collect();
    let mut lines = client.post("/v3alpha/lease/keepalive", body.join("\n")).await;
    for id in 1..200 {
        let response = &lines.next().await["result"];
        assert_eq!(
            (number(&response["ID"]), number(&response["TTL"])),
            (id, if id == 100 { 600 } else { 0 })
        );
    }
    assert!(lines.next().await.is_null());
}

#[tokio::test]
async fn a_shutdown_sends_clients_to_another_member() {
    let (member, client) = client::start(&[]).await;
    let mut watch = client.watch(prefix("")).await;
    let mut lines = client.post("/v3beta/watch", json!({"create_request": prefix("")}).to_string()).await;
    assert_eq!(lines.next().await["result"]["created"], true);
    member.process.signal(Signal::TERM);
    assert_eq!(watch.next().await, json!({"code": 14, "message": "etcdserver: server stopped"}));
    assert_eq!(lines.next().await["error"]["grpc_code"], 14);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_calls_with_hasleader_end_without_a_leader() {
    let mut cluster = Cluster::start(2).await;
    let patient =
        Client::connect(([127, 0, 0, 1], cluster.members[0].config.listen_client_urls[0].port()).into())
            .await;
    patient.put("a", "").await;
    let mut strict = patient.clone();
    strict.metadata.push(("hasleader", "true".to_owned()));
    let (mut continues, mut ends) = (patient.watch(prefix("")).await, strict.watch(prefix("")).await);
    cluster.stop(1).await;

    let no_leader = json!({"code": 14, "message": "etcdserver: no leader"});
    assert_eq!(ends.next().await, no_leader);
    let read = json!({"key": b64("a"), "serializable": true});
    assert_eq!(strict.call("Range", read.clone()).await, no_leader);
    assert_eq!(patient.ok("Range", read).await["count"], "1");
    continues.send(json!({"progress_request": {}}));
    assert_eq!(continues.next().await["watch_id"], "-1");
}

#[tokio::test]
async fn health_and_reflection_are_served() {
    let (_member, client) = client::start(&[]).await;
    assert_eq!(client.ok("Check", json!({})).await["status"], "SERVING");
    assert_eq!(client.call("Check", json!({"service": "other"})).await["code"], 5);
    let services = client.ok("ServerReflectionInfo", json!({"list_services": ""})).await;
    assert!(
        list(&services["list_services_response"]["service"]).contains(&json!({"name": "etcdserverpb.KV"}))
    );
}
