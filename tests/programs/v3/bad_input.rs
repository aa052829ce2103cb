//! Bad input gets a clear error, and changes nothing.

use super::client::{self, Client, b64, frame, list, number, prefix, revision};
use prost::Message as _;
use quorate::internals::proto::v3::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request};
use serde_json::{Value, json};

fn assert_error(response: &Value, code: i32, text: &str) {
    let has_text = response["message"].as_str().is_some_and(|message| message.contains(text));
    assert!(response["code"] == code && has_text, "expected {code} with {text:?}: {response}");
}

async fn assert_unchanged(client: &Client) {
    assert_eq!(revision(&client.ok("Range", prefix("")).await), 1);
}

fn nested_txn(depth: usize) -> Vec<u8> {
    let wrap = |inner, _| TxnRequest {
        success: vec![RequestOp { request: Some(Request::RequestTxn(inner)) }],
        ..TxnRequest::default()
    };
    let put = Request::RequestPut(PutRequest { key: "k".into(), ..PutRequest::default() });
    let innermost = TxnRequest { success: vec![RequestOp { request: Some(put) }], ..TxnRequest::default() };
    frame(&(0..depth).fold(innermost, wrap).encode_to_vec())
}

#[tokio::test]
async fn malformed_frames_are_refused() {
    let (_member, client) = client::start(&[]).await;
    let put = frame(b"\x0a\x01k");
    for (method, bytes, code, text) in [
        ("Put", vec![], 13, "the request is missing"),
        ("Put", put[..3].to_vec(), 13, "EOF"),
        ("Put", put[..7].to_vec(), 13, "EOF"),
        ("Put", put.repeat(2), 13, "only one request"),
        ("Put", [&[1], &put[1..]].concat(), 13, "compressed"),
        ("Put", frame(b"\x0a\x7fk"), 13, "error unmarshalling request"),
        ("Watch", frame(b"\xff"), 13, "error unmarshalling request"),
        ("Put", vec![0, 255, 255, 255, 255], 8, "larger than max (4294967295 vs. 2097152)"),
        ("Txn", nested_txn(40), 3, "etcdserver: too many operations in txn request"),
        // The operations are counted before the decoder finds the fault at the end.
        ("Txn", frame(&[b"\x12\0".repeat(9000), vec![255]].concat()), 3, "too many operations"),
        ("Txn", nested_txn(200), 13, "error unmarshalling request"),
        ("/etcdserverpb.KV/Other", put.clone(), 12, "unknown method Other for service etcdserverpb.KV"),
    ] {
        let mut stream = client.open(method);
        stream.send_bytes(bytes);
        stream.finish();
        assert_error(&stream.next().await, code, text);
    }
    assert_unchanged(&client).await;
}

#[tokio::test]
async fn malformed_json_is_refused() {
    let (member, client) = client::start(&[]).await;
    for (path, body, status, text) in [
        ("kv/put", String::new(), 400, "etcdserver: key is not provided"),
        ("kv/put", "{".to_owned(), 400, "EOF"),
        ("kv/put", "[]".to_owned(), 400, "invalid type"),
        ("kv/put", r#"{"key":"*"}"#.to_owned(), 400, "base64"),
        ("kv/put", r#"{"key":"YQ==","lease":"99999999999999999999"}"#.to_owned(), 400, "too large"),
        ("kv/txn", r#"{"success":[{"request_txn":"#.repeat(1000), 400, "recursion limit"),
        ("kv/txn", r#"{"compare":[{"key":"YQ==","result":9}]}"#.to_owned(), 400, "invalid comparison"),
        ("kv/txn", "{},".repeat(20_000), 400, "too many operations"),
        ("watch", "{}".repeat(1001), 400, "at most 1000 requests"),
        ("kv/other", String::new(), 404, "Not Found"),
    ] {
        let mut lines = client.post(&format!("/v3/{path}"), body).await;
        assert_error(&lines.next().await, if status == 404 { 5 } else { 3 }, text);
        assert_eq!(lines.status, status);
    }
    assert_eq!(member.connect().get("/v3/kv/range").unwrap().status, 405);
    assert_unchanged(&client).await;
}

#[tokio::test]
async fn requests_beyond_the_limits_are_refused() {
    let (_member, client) = client::start(&["--max-txn-ops=200", "--max-request-bytes=10000"]).await;
    let puts = |count: u8| {
        let puts: Vec<_> = (0..count).map(|key| json!({"request_put": {"key": b64([key])}})).collect();
        json!({"success": puts})
    };
    let ranges = vec![json!({"request_range": {"key": b64("k")}}); 100];
    let wide = json!({"success": vec![json!({"request_txn": {"success": ranges, "failure": ranges}}); 70]});
    for txn in [puts(201), json!({"failure": [{"request_txn": puts(200)}]}), wide] {
        assert_error(&client.call("Txn", txn).await, 3, "etcdserver: too many operations in txn request");
    }
    let large = json!({"key": b64("k"), "value": b64([0; 10_000])});
    assert_error(&client.call("Put", large.clone()).await, 3, "etcdserver: request is too large");
    let txn = json!({"success": [{"request_put": large}]});
    assert_error(&client.call("Txn", txn).await, 3, "etcdserver: request is too large");
    assert_unchanged(&client).await;
    client.ok("Txn", puts(200)).await;
}

#[tokio::test]
async fn a_small_request_cannot_cause_a_huge_response() {
    let (_member, client) = client::start(&[]).await;
    client.put("k", &"x".repeat(1_000_000)).await;
    let ranges = json!({"request_txn": {"success": vec![json!({"request_range": prefix("")}); 60]}});
    assert_error(
        &client.call("Txn", json!({"success": vec![ranges; 60]})).await,
        8,
        "the response is larger",
    );
}

#[tokio::test]
async fn a_client_that_does_not_read_delays_nobody_and_loses_nothing() {
    let (member, client) = client::start(&[]).await;
    let slow = Client::connect(member.address).await;
    let mut watch = slow.watch(prefix("")).await;
    // Several times the window of HTTP/2.
    let (value, mut last) = ("x".repeat(100_000), 0);
    for _ in 0..80 {
        last = client.put("k", &value).await;
    }
    watch.send(json!({"progress_request": {}}));
    let mut revisions = Vec::new();
    while let Some(events) = watch.next().await.get("events") {
        revisions.extend(list(events).iter().map(|event| number(&event["kv"]["mod_revision"])));
    }
    assert_eq!(revisions, (2..=last).collect::<Vec<_>>());
}
