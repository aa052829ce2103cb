//! The frames and trailers of gRPC. Clients that read HTTP/2 themselves depend on those of etcd.
//!
//! The same expectations must hold for Quorate and for a real etcd.

use super::client::{Client, b64, prefix, start, with};
use super::conformance::Etcd;
use crate::support::wait::wait_for;
use bytes::Buf as _;
use http_body_util::BodyExt as _;
use hyper::HeaderMap;
use hyper::body::{Body as _, Incoming};
use serde_json::{Value, json};

const HEAD: &str = "content-type: application/grpc";
const MESSAGE: &str = "a message in one frame";
const LARGE_MESSAGE: &str = "a message in several frames";
const OK: &str = "grpc-status: 0, grpc-message: ";

fn describe(fields: &HeaderMap) -> String {
    let fields = fields.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
    fields.collect::<Vec<_>>().join(", ")
}

/// Describes the next message or the trailers. Fails if a frame has bytes of two messages.
async fn next_part(body: &mut Incoming) -> Option<String> {
    let mut next_frame = async || wait_for("a frame", body.frame()).await.map(Result::unwrap);
    let first = match next_frame().await?.into_data() {
        Ok(data) => data,
        Err(frame) => return Some(describe(frame.trailers_ref().unwrap())),
    };
    let length = 5 + (&first[1..5]).get_u32() as usize;
    let mut received = first.len();
    while received < length {
        received += next_frame().await.unwrap().into_data().unwrap().len();
    }
    assert_eq!(received, length, "a frame continues after the end of its message");
    Some(if first.len() == length { MESSAGE } else { LARGE_MESSAGE }.to_owned())
}

/// Describes the whole response to these requests.
async fn response(client: &Client, method: &str, requests: &[Value]) -> Vec<String> {
    let mut call = client.open(method);
    for request in requests {
        call.send(request.clone());
    }
    call.finish();
    let (head, mut body) = call.raw().await.into_parts();
    let mut parts = vec![describe(&head.headers)];
    if !body.is_end_stream() {
        while let Some(part) = next_part(&mut body).await {
            parts.push(part);
        }
    }
    parts
}

async fn check_successes(client: &Client) {
    client.grant(7, 600).await;
    client.put("large", &"x".repeat(40_000)).await;
    for (method, request, message) in [
        ("LeaseLeases", json!({}), MESSAGE),
        ("Check", json!({}), MESSAGE),
        ("Campaign", json!({"name": b64("election"), "lease": 7}), MESSAGE),
        ("Range", json!({"key": b64("large")}), LARGE_MESSAGE),
        ("RangeStream", json!({"key": b64("none")}), MESSAGE),
    ] {
        assert_eq!(response(client, method, &[request]).await, [HEAD, message, OK], "{method}");
    }
    let renewals = response(client, "LeaseKeepAlive", &vec![json!({"ID": 7}); 100]).await;
    assert_eq!(renewals, [&[HEAD][..], &[MESSAGE; 100], &[OK]].concat());
}

/// An error before the first message has only a head.
async fn check_errors(client: &Client) {
    let future = json!({"key": b64("a"), "revision": 1000});
    for (method, requests, code, text) in [
        ("LeaseRevoke", vec![json!({"ID": 1})], 5, "etcdserver: requested lease not found"),
        ("RangeStream", vec![future], 11, "etcdserver: mvcc: required revision is a future revision"),
        ("Proclaim", vec![json!({})], 2, "\"leader\" field must be provided"),
        ("/etcdserverpb.KV/100%25", vec![], 12, "unknown method 100%2525 for service etcdserverpb.KV"),
        ("/other.Service/Get", vec![], 12, "unknown service other.Service"),
    ] {
        let expected = format!("{HEAD}, grpc-status: {code}, grpc-message: {text}");
        assert_eq!(response(client, method, &requests).await, [expected], "{method}");
    }
    // Here, etcd has another code.
    let lock = response(client, "Lock", &[json!({"name": b64("lock"), "lease": 1})]).await;
    assert!(matches!(&lock[..], [head] if head.ends_with("requested lease not found")), "{lock:?}");
}

/// Responses that are ready at the same time: those of a watch from the past, and one event for many watches.
async fn check_watches(client: &Client) {
    const WATCHES: usize = 50;
    let first = client.put("/w/a", "1").await;
    let mut call = client.open("Watch");
    call.send(json!({"create_request": with(prefix("/w/"), json!({"start_revision": first}))}));
    let (head, mut body) = call.raw().await.into_parts();
    assert_eq!(describe(&head.headers), HEAD);
    let mut expect = async |count, message| {
        for _ in 0..count {
            assert_eq!(next_part(&mut body).await.as_deref(), Some(message));
        }
    };
    expect(2, MESSAGE).await;
    for _ in 1..WATCHES {
        call.send(json!({"create_request": prefix("/w/")}));
    }
    expect(WATCHES - 1, MESSAGE).await;
    for (value_bytes, message) in [(1, MESSAGE), (1000, MESSAGE), (20_000, LARGE_MESSAGE)] {
        client.put("/w/a", &"x".repeat(value_bytes)).await;
        expect(WATCHES, message).await;
    }
}

#[tokio::test]
async fn a_successful_call_has_the_frames_of_etcd() {
    let (_member, client) = start(&[]).await;
    check_successes(&client).await;
    // etcd has no reflection.
    let services = response(&client, "ServerReflectionInfo", &vec![json!({"list_services": ""}); 2]).await;
    assert_eq!(services, [HEAD, MESSAGE, MESSAGE, OK]);
}

#[tokio::test]
async fn an_error_has_the_frames_of_etcd() {
    let (_member, client) = start(&[]).await;
    check_errors(&client).await;
}

#[tokio::test]
async fn watches_have_the_frames_of_etcd() {
    let (_member, client) = start(&[]).await;
    check_watches(&client).await;
}

#[tokio::test]
#[ignore = "needs etcd 3.7"]
async fn a_real_etcd_has_these_frames() {
    let etcd = Etcd::start().await;
    let client = Client::connect(etcd.address).await;
    check_successes(&client).await;
    check_errors(&client).await;
    check_watches(&client).await;
}
