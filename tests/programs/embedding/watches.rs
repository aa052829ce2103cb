//! Watches that are ahead of their member.

use super::{config, start};
use crate::client::patient;
use crate::support::process::Process;
use crate::support::single::{Product, Single};
use crate::support::wait::{eventually, wait_for};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate::Error;
use std::future::ready;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

async fn assert_gone_back(mut v2: quorate::Watch, mut v3: quorate::v3::Watch) {
    let (v2, v3) = tokio::join!(wait_for("an error", v2.next()), wait_for("an error", v3.next()));
    for error in [v2.unwrap().unwrap_err(), v3.unwrap().unwrap_err()] {
        assert!(matches!(&error, Error::EventsLost(text) if text.contains("is back at")), "{error}");
    }
}

#[tokio::test]
async fn watches_end_when_their_cluster_has_gone_back() {
    let mut server = Single::start(Product::Quorate, &[]);
    let client = patient().build([&server.client_url]).unwrap();
    let (mut v2, mut v3) = (client.watch("/k").await.unwrap(), client.v3().watch("/k").await.unwrap());
    client.set("/k", "").await.unwrap();
    wait_for("an event", v2.next()).await.unwrap().unwrap();
    wait_for("an event", v3.next()).await.unwrap().unwrap();

    server.process.kill();
    std::fs::remove_dir_all(&server.data_dir).unwrap();
    server.restart();
    eventually("a new connection", async || client.members().await).await;
    assert_gone_back(v2, v3).await;
}

#[tokio::test]
async fn watches_end_when_a_new_bootstrap_has_passed_their_position() {
    let mut server = Single::start(Product::Quorate, &[]);
    let client = patient().build([&server.client_url]).unwrap();
    let (mut v2, mut v3) = (client.watch("/k").await.unwrap(), client.v3().watch("/k").await.unwrap());

    // Nothing is awaited here, so the watches cannot see the lower positions in between.
    server.process.kill();
    std::fs::remove_dir_all(&server.data_dir).unwrap();
    server.restart();
    for _ in 0..3 {
        assert!(server.connect().put("/v2/keys/k", "value=1").unwrap().is_written());
    }
    eventually("a new connection", async || client.members().await).await;
    let (v2, v3) = tokio::join!(wait_for("an error", v2.next()), wait_for("an error", v3.next()));
    for error in [v2.unwrap().unwrap_err(), v3.unwrap().unwrap_err()] {
        assert!(matches!(&error, Error::EventsLost(text) if text.contains("bootstrapped again")), "{error}");
    }
}

#[tokio::test]
async fn a_watch_waits_for_the_near_future_but_not_for_a_position_of_a_lost_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    for client in [server.client(), patient().build(server.client_urls()).unwrap()] {
        let (v2, v3) = (client.watch("/k"), client.v3().watch("/k"));
        let far = (v2.clone().after(1 << 42).await.unwrap(), v3.clone().after(1 << 42).await.unwrap());
        assert_gone_back(far.0, far.1).await;

        let index = client.set("/k", "").await.unwrap().modified_index;
        let revision = client.v3().range("/k").await.unwrap().revision;
        let (mut v2, mut v3) = (v2.after(index + 1).await.unwrap(), v3.after(revision + 1).await.unwrap());
        let write = async {
            client.set("/k", "skipped").await.unwrap();
            client.set("/k", "awaited").await.unwrap();
        };
        let (v2, v3, ()) =
            tokio::join!(wait_for("an event", v2.next()), wait_for("an event", v3.next()), write);
        assert_eq!(v2.unwrap().unwrap().node.value, "awaited");
        assert_eq!(v3.unwrap().unwrap().kv.value, "awaited");
    }
}

/// A cluster at revision 50, whose first watch breaks. Later watches reach a member at revision 7, which then
/// catches up. A real member with a leader lags too briefly for a test.
async fn serve_lagging_member(listener: TcpListener, calls: Arc<Mutex<Vec<String>>>) {
    // The encoded fields `header.revision`, `created`, and `events` with the key "late" at revision 51.
    const CREATED: &[u8] = b"\x18\x01";
    const EVENT: &[u8] = b"\x5a\x0a\x12\x08\x0a\x04late\x18\x33";
    let message = |revision: u8, rest: &[u8]| {
        [&[0, 0, 0, 0, u8::try_from(4 + rest.len()).unwrap(), 0x0a, 2, 0x18, revision], rest].concat()
    };
    let respond = move |request: Request<Incoming>| {
        let (method, mut calls) = (request.uri().path().rsplit('/').next().unwrap(), calls.lock().unwrap());
        let body = match (method, calls.iter().filter(|call| *call == method).count()) {
            ("Watch", 0) => message(50, CREATED),
            ("Watch", _) => [message(7, CREATED), message(51, EVENT)].concat(),
            _ => message(50, b""),
        };
        if matches!(method, "Watch" | "Range") {
            calls.push(method.to_owned());
        }
        ready(
            Response::builder().header("content-type", "application/grpc").body(Full::new(Bytes::from(body))),
        )
    };
    loop {
        let stream = TokioIo::new(listener.accept().await.unwrap().0);
        tokio::spawn(
            Builder::new(TokioExecutor::new()).serve_connection(stream, service_fn(respond.clone())),
        );
    }
}

#[tokio::test]
async fn v3_watches_continue_at_a_member_that_lags() {
    let (listener, calls) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::default());
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(serve_lagging_member(listener, Arc::clone(&calls)));
    let assert_checked =
        || assert_eq!(std::mem::take(&mut *calls.lock().unwrap())[..3], ["Watch", "Watch", "Range"]);

    let mut watch = patient().build([&url]).unwrap().v3().watch("late").after(50).await.unwrap();
    assert_eq!(wait_for("an event", watch.next()).await.unwrap().unwrap().kv.mod_revision, 51);
    assert_checked();

    let dir = tempfile::tempdir().unwrap();
    let command = [env!("CARGO_BIN_EXE_quorate"), "ctl", "--endpoints", &url, "watch", "late"];
    let mut tool = Process::new(command, dir.path().join("log"));
    tool.start().unwrap();
    eventually("an event", async || tool.log_tail().contains("PUT")).await;
    assert_checked();
}
