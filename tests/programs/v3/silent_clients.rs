//! The client port closes connections that are idle, or that answer no ping.

use super::client::{Client, list, prefix, start};
use super::port::{Frames, GOAWAY, PING, long_timeouts, start_port};
use crate::support::single::{Product, Single};
use quorate::internals::frontend::ServeConfig;
use quorate::internals::frontend::Timeouts;
use std::time::{Duration, Instant};

#[tokio::test]
async fn a_client_that_answers_no_ping_loses_its_connection() {
    let member =
        Single::start(Product::Quorate, &["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=1s"]);
    let started = Instant::now();
    let mut silent = Frames::connect(member.address).await;
    silent.open(1, "/etcdserverpb.Watch/Watch").await;
    silent.closed().await;
    assert!(started.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_only_a_client_that_answers_pings_keeps_its_connection() {
    let (member, client) = start(&["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=2s"]).await;
    let mut watch = client.watch(prefix("/k")).await;
    let mut silent = Frames::connect(member.address).await;
    silent.open(1, "/etcdserverpb.Watch/Watch").await;
    silent.next(PING).await.unwrap();
    silent.closed().await;
    client.put("/k", "v").await;
    assert_eq!(list(&watch.next().await["events"]).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_is_sent_away() {
    // Longer than a pause, because it also limits the time until the first byte.
    let idle_timeout = Duration::from_secs(5);
    let (_cluster, address) = start_port(ServeConfig {
        timeouts: Timeouts { idle_timeout, ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    let started = Instant::now();
    assert!(Frames::connect(address).await.next(GOAWAY).await.is_some());
    assert!(started.elapsed() >= idle_timeout);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_only_a_connection_without_streams_is_idle() {
    let second = Duration::from_secs(1);
    let (cluster, address) = start_port(ServeConfig {
        timeouts: Timeouts { idle_timeout: 2 * second, header_timeout: second, ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    let client = Client::connect(address).await;
    let mut watch = client.watch(prefix("/k")).await;
    let mut idle = Frames::connect(address).await;
    idle.send(PING, 0, 0, b"12345678").await;
    assert_eq!(idle.next(PING).await.unwrap(), b"12345678");
    assert!(idle.next(GOAWAY).await.is_some());
    idle.closed().await;
    cluster.handle(0).set("/k", "v", None).await.unwrap();
    assert_eq!(list(&watch.next().await["events"]).len(), 1);
}
