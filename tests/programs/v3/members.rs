//! The services Cluster and Maintenance.

use super::client::{Client, b64, list, number, prefix, start};
use crate::support::cluster::{Cluster, configs};
use crate::support::wait::{eventually, wait_for};
use quorate::Server;
use quorate::config::ClusterState;
use serde_json::json;

pub async fn connect(cluster: &Cluster, at: usize) -> Client {
    Client::connect(([127, 0, 0, 1], cluster.members[at].config.listen_client_urls[0].port()).into()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_joins_is_promoted_and_replaces_the_leader() {
    let cluster = Cluster::start(1).await;
    let first = connect(&cluster, 0).await;
    let old_revision = first.put("/k", "1").await;
    let dir = tempfile::tempdir().unwrap();
    let mut config = configs(dir.path(), 2).remove(1);
    config.initial_cluster[0] = cluster.members[0].config.initial_cluster[0].clone();
    config.initial_cluster_state = ClusterState::Existing;
    let add = json!({"peerURLs": [config.listen_peer_urls[0].as_str()], "isLearner": true});
    let id = first.ok("MemberAdd", add).await["member"]["ID"].take();
    for (method, request, error) in [
        ("MemberAdd", json!({"peerURLs": [cluster.members[0].peer_url()]}), "Peer URLs already exists"),
        (
            "MemberPromote",
            json!({"ID": id}),
            "can only promote a learner member which is in sync with leader",
        ),
        ("MemberPromote", json!({"ID": cluster.members[0].id}), "can only promote a learner member"),
        ("MemberUpdate", json!({"ID": id}), "given member URLs are invalid"),
        ("MoveLeader", json!({"targetID": id}), "bad leader transferee"),
    ] {
        assert_eq!(first.call(method, request).await["message"], format!("etcdserver: {error}"));
    }
    let server = Server::start(config).await.unwrap();
    wait_for("readiness", server.ready()).await.unwrap();
    let second = Client::connect(([127, 0, 0, 1], server.client_urls()[0].port()).into()).await;
    assert_eq!(second.ok("Status", json!({})).await["isLearner"], true);
    let promoted = first.ok("MemberPromote", json!({"ID": id})).await;
    assert!(list(&promoted["members"]).iter().all(|member| member["isLearner"].is_null()), "{promoted}");

    let hash = async |client: &Client, revision| {
        client.ok("HashKV", json!({"revision": revision})).await["hash"].take()
    };
    let old_hash = hash(&first, 0).await;
    second.put("/k", "2").await;
    assert_eq!(hash(&second, old_revision).await, old_hash);
    assert_ne!(hash(&second, 0).await, old_hash);

    assert_eq!(second.call("MoveLeader", json!({"targetID": id})).await["message"], "etcdserver: not leader");
    first.ok("MoveLeader", json!({"targetID": id})).await;
    assert_eq!(first.ok("Status", json!({})).await["leader"], id);
    second.ok("MemberRemove", json!({"ID": cluster.members[0].id})).await;
    assert_eq!(list(&second.ok("MemberList", json!({"linearizable": true})).await["members"]).len(), 1);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_alarm_ends_with_its_cause() {
    let (_member, client) = start(&["-quota-backend-bytes", "100000"]).await;
    let alarm = async || client.ok("Alarm", json!({})).await["alarms"][0]["alarm"].clone();
    client.put("/large", &"x".repeat(200_000)).await;
    eventually("the alarm", async || alarm().await == "NOSPACE").await;
    let refused = client.call("Put", json!({"key": b64("/more")})).await;
    assert_eq!(refused["message"], "etcdserver: mvcc: database space exceeded");
    assert_eq!(list(&client.ok("Status", json!({})).await["errors"]).len(), 1);
    client.ok("Defragment", json!({})).await;
    assert_eq!(alarm().await, "NOSPACE", "there is nothing to defragment");
    client.ok("DeleteRange", prefix("/")).await;
    eventually("the end of the alarm", async || alarm().await.is_null()).await;
    client.put("/more", "1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_restart_a_lease() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let client = connect(&cluster, (leader + 1) % 3).await;
    client.grant(7, 600).await;
    let ttl = async || number(&client.ok("LeaseTimeToLive", json!({"ID": 7})).await["TTL"]);
    // Right after a pause, one reading can be too low.
    eventually("a lower TTL", async || ttl().await.max(ttl().await) < 596).await;
    client.put("/k", "the log records this time").await;
    cluster.stop(leader).await;
    eventually("a new leader", async || {
        client.call("Put", json!({"key": b64("/k")})).await["code"].is_null()
    })
    .await;
    assert!((1..598).contains(&ttl().await));
}
