//! A member whose state differs from the leader's raises an alarm, rejects all requests, and
//! refuses to start again.

use crate::default_election_timeout;
use crate::support::cluster::Cluster;
use crate::support::wait::{eventually, wait_for};
use quorate::StartError;
use quorate::internals::member::{Alarm, BackendError, Consistency, Metrics, WatchRequest};
use quorate::internals::proto::state::record::Body;
use quorate::internals::storage::{Checkpoints, DataDir};
use quorate::internals::store::Key;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Changes the state in the newest checkpoint. The checkpoint stays valid.
fn falsify_checkpoint(data_dir: &Path) {
    let dir = DataDir::open(data_dir).unwrap();
    let found = dir.open_storage(|records| records.collect::<Vec<_>>()).unwrap().1.unwrap();
    let (at, mut records) = (found.checkpoint.at, found.checkpoint.content);
    let Some(Body::Head(head)) = &mut records[0].body else { panic!("no head") };
    head.digest ^= 1;
    let state = data_dir.join("member/state");
    std::fs::remove_dir_all(&state).unwrap();
    Checkpoints::open(&state).unwrap().save(at, records.into_iter()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_different_state_raises_an_alarm_and_serves_nothing_even_after_a_restart() {
    let mut cluster = Cluster::start_with(3, default_election_timeout).await;
    cluster.handle(0).set("/k", "1", None).await.unwrap();
    cluster.members[2].stop().await;
    falsify_checkpoint(&cluster.members[2].config.data_dir());

    cluster.members[2].start().await.unwrap();
    let handle = cluster.handle(2);
    let request = WatchRequest { key: Key::root(), recursive: true, stream: true, since: 0 };
    let mut watch = handle.watch(request).unwrap();
    eventually("the alarm", async || handle.status().alarms.contains(&Alarm::Corrupt)).await;
    assert_eq!(handle.set("/k", "2", None).await.unwrap_err(), BackendError::Corrupt);
    assert_eq!(handle.read(Consistency::Local).await.unwrap_err(), BackendError::Corrupt);
    assert_eq!(handle.read(Consistency::Linearizable).await.unwrap_err(), BackendError::Corrupt);
    while wait_for("the end of the watch", watch.next()).await.is_some() {}
    let mut metrics = Metrics::default();
    handle.metrics(&mut metrics);
    let metrics = metrics.encode().unwrap();
    assert!(metrics.contains("quorate_alarm{type=\"CORRUPT\"} 1"), "{metrics}");
    let port = cluster.members[2].config.listen_client_urls[0].port();
    let mut grpc = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    grpc.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let answer = wait_for("the end of the connection", grpc.read_u8()).await;
    assert!(answer.is_err(), "the member accepts gRPC clients");
    cluster.handle(0).set("/k", "3", None).await.expect("the other members accept writes");

    // The corrupt member must not count for the quorum: without another member there is none.
    cluster.members[1].stop().await;
    let first = cluster.handle(0);
    let write = tokio::time::timeout(Duration::from_secs(2), first.set("/k", "4", None)).await;
    assert!(!matches!(write, Ok(Ok(_))), "the corrupt member's vote acknowledged a write");

    cluster.members[2].stop().await;
    let error = cluster.members[2].start().await.expect_err("it must not start again");
    assert!(matches!(error, StartError::Diverged { .. }), "{error}");
    assert!(error.to_string().contains("join again"), "{error}");
    cluster.members[0].stop().await;
}
