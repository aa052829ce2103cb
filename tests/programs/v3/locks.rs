//! Locks and elections with several clients.

use super::client::{self, Client, Stream, b64, prefix, text};
use serde_json::json;

/// Asks for the lock `l` with a new lease, and waits until the client is in the queue.
async fn enqueue(client: &Client, lease: i64) -> Stream {
    client.grant(lease, 600).await;
    let mut watch = client.watch(prefix("l/")).await;
    let call = client.begin("Lock", json!({"name": b64("l"), "lease": lease}));
    watch.next().await;
    call
}

#[tokio::test]
async fn a_lock_passes_on_in_order_and_skips_clients_that_have_left() {
    let (_member, client) = client::start(&[]).await;
    let first = enqueue(&client, 9).await.next().await;
    let mut expired = enqueue(&client, 8).await;
    let cancelled = enqueue(&client, 7).await;
    let (mut second, mut third) = (enqueue(&client, 6).await, enqueue(&client, 5).await);

    client.ok("LeaseRevoke", json!({"ID": 8})).await;
    assert_eq!(expired.next().await["message"], "mutex: session is expired");
    let mut watch = client.watch(prefix("l/7")).await;
    drop(cancelled);
    assert_eq!(watch.next().await["events"][0]["type"], "DELETE");

    let unlocked = client.ok("Unlock", json!({"key": first["key"]})).await;
    assert_eq!(second.next().await, json!({"header": unlocked["header"], "key": b64("l/6")}));
    let revoked = client.ok("LeaseRevoke", json!({"ID": 6})).await;
    assert_eq!(third.next().await, json!({"header": revoked["header"], "key": b64("l/5")}));
}

#[tokio::test]
async fn a_waiter_leaves_at_its_deadline_or_with_its_connection() {
    let (member, mut client) = client::start(&[]).await;
    let request = json!({"name": b64("l")});
    client.ok("Lock", request.clone()).await;
    let mut watch = client.watch(prefix("l/")).await;
    let mut connection = member.connect();
    connection.send(&crate::support::http::Request::new("POST", "/v3/lock/lock").json(&request)).unwrap();
    watch.next().await;
    drop(connection);
    assert_eq!(watch.next().await["events"][0]["type"], "DELETE");

    client.metadata.push(("grpc-timeout", "200m".to_owned()));
    assert_eq!(client.call("Lock", request).await["code"], 4);
}

#[tokio::test]
async fn an_observer_sees_each_leader_and_its_values() {
    let (_member, client) = client::start(&[]).await;
    let candidate = |value| json!({"name": b64("e"), "value": b64(value)});
    let mut observer = client.begin("Observe", json!({"name": b64("e")}));
    let mut observed = async || text(&observer.next().await["kv"]["value"]);
    let first = client.ok("Campaign", candidate("a")).await["leader"].take();
    assert_eq!(observed().await, "a");
    let mut second = client.begin("Campaign", candidate("b"));
    for value in ["a2", "a3"] {
        client.ok("Proclaim", json!({"leader": first, "value": b64(value)})).await;
    }
    client.ok("Resign", json!({"leader": first})).await;
    assert_eq!([observed().await, observed().await, observed().await], ["a2", "a3", "b"]);
    let leader = client.ok("Leader", json!({"name": b64("e")})).await;
    assert_eq!(second.next().await["leader"]["key"], leader["kv"]["key"]);
    assert_eq!(client.call("Proclaim", json!({"leader": first})).await["message"], "election: not leader");
}
