//! What the comparison with etcd does not reach: large responses, and the ends of streams.

use super::client::{self, Client, b64, list, number, prefix, revision, text, with};
use crate::client::{DEFAULT_ELECTION_FLAG, use_default_election_timeout};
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
async fn many_watches_of_a_stream_get_small_and_large_events_in_order() {
    const WATCHES: usize = 200;
    let (member, client) = client::start(&[]).await;
    // Only the first watch has the large event, and the third must not get the response of the second.
    let requests = (0..WATCHES).map(|id| match id {
        0 => json!({"create_request": prefix("")}),
        2 => json!({"create_request": with(prefix("s"), json!({"filters": ["NOPUT"]}))}),
        _ => json!({"create_request": prefix("s")}),
    });
    let mut stream = client.open("Watch");
    requests.clone().for_each(|request| stream.send(request));
    let mut lines = client.post("/v3/watch", requests.map(|request| request.to_string()).collect()).await;
    let mut next = async || [stream.next().await, lines.next().await["result"].take()];
    for _ in 0..WATCHES {
        assert!(next().await.iter().all(|response| response["created"] == true));
    }
    let first = client.put("small", "1").await;
    client.put("large", &"x".repeat(300_000)).await;
    client.put("small", "2").await;

    let mut expected = vec![vec![first, first + 2]; WATCHES];
    (expected[0], expected[2]) = (vec![first, first + 1, first + 2], vec![]);
    let mut received = [vec![vec![]; WATCHES], vec![vec![]; WATCHES]];
    let (mut events, mut responses) = ([0, 0], 2 * WATCHES);
    while let Some(api) = events.iter().position(|count| *count < 2 * WATCHES - 1) {
        let response = if api == 0 { stream.next().await } else { lines.next().await["result"].take() };
        let revisions = list(&response["events"]).iter().map(|event| number(&event["kv"]["mod_revision"]));
        events[api] += revisions.len();
        responses += 1;
        received[api][usize::try_from(number(&response["watch_id"])).unwrap()].extend(revisions);
    }
    assert_eq!(received, [expected.clone(), expected]);
    let metrics = member.connect().get("/metrics").unwrap().text();
    let sent = metrics.lines().find(|line| {
        line.starts_with("grpc_server_msg_sent_total") && line.contains("\"etcdserverpb.Watch\"")
    });
    assert!(sent.unwrap().ends_with(&format!(" {responses}")), "{sent:?}, not {responses}");
}

#[tokio::test]
async fn renewals_are_answered_in_order() {
    let (_member, client) = client::start(&[DEFAULT_ELECTION_FLAG]).await;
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
    let mut cluster = Cluster::start_with(2, use_default_election_timeout).await;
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
