//! Tests with a real member of the new cluster, and an etcd that fails in chosen ways.
//! `tests/programs/migration` has tests with a real etcd.

use super::etcd::Etcd;
use super::events::follow;
use super::failure::{self, is_forced};
use super::queue::{Change, queue};
use crate::member::Consistency;
use crate::replica::{
    Migration, MigrationCutOver, MigrationFailure, MigrationPhase, MigrationSource, MigrationStep,
};
use crate::store::Key;
use crate::tls::TlsFiles;
use crate::wait::{eventually, wait_for};
use crate::{Config, Server};
use std::fmt::Write as _;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};

/// How the etcd fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    /// Watches fail.
    NoEvents,
    /// The members have no leader.
    NoQuorum,
    /// Connections are accepted, but there is no response.
    Silent,
    /// Events arrive in two parts. Simultaneous ones delay each other.
    SlowLink,
    /// Each event arrives 200 ms after the head of its response.
    LateEvents,
    /// Each request makes the etcd forget two events.
    Forgetful,
}

/// An etcd in which each change has created one key: `/1`, `/2` and so on.
#[derive(Clone)]
struct FakeEtcd {
    url: String,
    state: Arc<Mutex<FakeState>>,
}

struct FakeState {
    fault: Fault,
    /// The keys as JSON.
    nodes: Vec<String>,
    /// Number of requests since the start.
    requests: usize,
}

impl FakeEtcd {
    /// Starts an etcd with keys that have values of this length, and a TTL of 8 seconds.
    async fn start(keys: usize, value_length: usize, fault: Fault) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let value = "v".repeat(value_length);
        let node = |index| {
            format!(
                r#"{{"key":"/{index}","value":"{value}","expiration":"x","ttl":8,
                "createdIndex":{index},"modifiedIndex":{index}}}"#
            )
        };
        let nodes = (1..=keys).map(node).collect();
        let etcd = Self { url, state: Arc::new(Mutex::new(FakeState { fault, nodes, requests: 0 })) };
        let server = etcd.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let etcd = server.clone();
                // An error means that the client has closed the connection.
                tokio::spawn(async move { etcd.respond(stream).await });
            }
        });
        etcd
    }

    fn set_fault(&self, fault: Fault) {
        self.state.lock().unwrap().fault = fault;
    }

    fn count_request(&self) -> usize {
        let mut state = self.state.lock().unwrap();
        state.requests += 1;
        state.requests
    }

    /// Responds to one request, and closes the connection.
    async fn respond(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut request = vec![0; 4096];
        let length = stream.read(&mut request).await?;
        let request = String::from_utf8_lossy(&request[..length]).into_owned();
        let target = request.split(' ').nth(1).unwrap_or_default();
        let number = self.count_request();
        let (fault, nodes) = {
            let state = self.state.lock().unwrap();
            (state.fault, state.nodes.clone())
        };
        let first = target.split_once("waitIndex=").map(|(_, index)| index.parse::<usize>().unwrap());
        let kept = number * 2;
        let (status, body) = match (fault, first) {
            (Fault::Forgetful, Some(first)) if first < kept => {
                let cause = format!("the requested history has been cleared [{kept}/{first}]");
                (400, format!(r#"{{"errorCode":401,"cause":"{cause}"}}"#))
            }
            (Fault::Silent, _) => std::future::pending().await,
            (Fault::NoEvents, Some(_)) => return Ok(()),
            (Fault::NoQuorum, _) if target.contains("quorum=true") => (500, "{}".to_owned()),
            (_, Some(first)) => match nodes.get(first - 1) {
                Some(node) => (200, format!(r#"{{"action":"set","node":{node}}}"#)),
                None => (200, String::new()),
            },
            _ if target.contains("no-such-key") => (404, "{}".to_owned()),
            _ => (200, format!(r#"{{"action":"get","node":{{"dir":true,"nodes":[{}]}}}}"#, nodes.join(","))),
        };
        let mut head = format!("HTTP/1.1 {status} Status\r\nConnection: close\r\n");
        if status != 500 {
            write!(head, "X-Etcd-Index: {}\r\n", nodes.len()).unwrap();
        }
        let is_slow = fault == Fault::SlowLink && first.is_some();
        if is_slow {
            // Simultaneous requests arrive meanwhile.
            sleep(Duration::from_millis(50)).await;
        }
        stream.write_all((head + "\r\n").as_bytes()).await?;
        if body.is_empty() {
            // Until the client gives up.
            return stream.read(&mut [0]).await.map(drop);
        }
        if fault == Fault::LateEvents {
            sleep(Duration::from_millis(200)).await;
        }
        let (first_part, rest) = body.split_at(body.len() / 2);
        if is_slow {
            if self.state.lock().unwrap().requests > number {
                sleep(Duration::from_millis(700)).await;
            }
            stream.write_all(first_part.as_bytes()).await?;
            sleep(Duration::from_millis(700)).await;
            return stream.write_all(rest.as_bytes()).await;
        }
        stream.write_all(body.as_bytes()).await
    }
}

/// A new cluster with one member.
struct Cluster {
    server: Server,
    _dir: TempDir,
}

impl Cluster {
    async fn start(quota_bytes: i64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new("m1", dir.path()).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
        // The timeout of requests grows with the election timeout.
        let config =
            Config { quota_backend_bytes: quota_bytes, election_timeout: Duration::from_secs(30), ..config };
        let server = Server::start(config).await.unwrap();
        server.ready().await.unwrap();
        Self { server, _dir: dir }
    }

    async fn step(&self, step: MigrationStep) {
        self.server.handle().migrate(step).await.unwrap();
    }

    /// Begins to copy the keys of an etcd that has this URL `members` times.
    async fn copy(&self, etcd: &FakeEtcd, members: usize) {
        let urls = vec![etcd.url.clone(); members];
        self.step(MigrationStep::Begin(MigrationSource { urls, ..MigrationSource::default() })).await;
    }

    async fn cut_over(&self, force: bool) {
        self.step(MigrationStep::CutOver(MigrationCutOver { force })).await;
    }

    async fn wait_until(&self, is_reached: impl Fn(&Migration) -> bool) -> Arc<Migration> {
        eventually("a state of the migration", async || {
            let migration = self.server.handle().summary().migration.clone().unwrap();
            if is_reached(&migration) { Ok(migration) } else { Err(migration) }
        })
        .await
    }
}

#[tokio::test]
async fn a_slow_link_hides_no_event() {
    expect_all_events(Fault::SlowLink).await;
}

/// The copier takes half a second of silence after the head for "no event"; see `../README.md`.
#[tokio::test]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_a_late_event_is_not_skipped() {
    expect_all_events(Fault::LateEvents).await;
}

async fn expect_all_events(fault: Fault) {
    let etcd = FakeEtcd::start(4, 10, fault).await;
    let etcd = Etcd::new(&[etcd.url], "", &TlsFiles::default()).unwrap();
    let (sender, mut changes) = queue(1 << 20);
    let follower = tokio::spawn(async move { follow(&etcd, 1, None, &sender).await });
    for expected in 1..=4 {
        let change = wait_for("a change", changes.recv()).await.unwrap();
        assert!(
            matches!(&change, Change::Event(event) if event.node.modified_index == expected),
            "{change:?}"
        );
    }
    follower.abort();
}

#[tokio::test]
async fn a_busy_etcd_is_caught_up_with() {
    let etcd = FakeEtcd::start(1000, 10, Fault::Forgetful).await;
    let etcd = Etcd::new(&[etcd.url], "", &TlsFiles::default()).unwrap();
    let (sender, mut changes) = queue(1 << 20);
    let follower = tokio::spawn(async move { follow(&etcd, 1, None, &sender).await });
    let mut restarts = 0;
    while let Change::Restart(_) = wait_for("a change", changes.recv()).await.unwrap() {
        restarts += 1;
    }
    assert_eq!(restarts, 2);
    follower.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_over_without_space_releases_the_clients() {
    let etcd = FakeEtcd::start(1, 300_000, Fault::None).await;
    let cluster = Cluster::start(200_000).await;
    cluster.copy(&etcd, 1).await;
    cluster.wait_until(|migration| migration.report.contains("space exceeded")).await;
    cluster.cut_over(false).await;
    let failed = |migration: &Migration| migration.phase() == MigrationPhase::Copying;
    let migration = cluster.wait_until(failed).await;
    assert!(migration.report.contains("space exceeded"), "{migration:?}");
}

/// Aborts the migration from an etcd that sends no events. Returns how long the next copy takes.
async fn copy_after_a_lost_etcd() -> Duration {
    let etcd = FakeEtcd::start(3, 10, Fault::NoEvents).await;
    let cluster = Cluster::start(0).await;
    cluster.copy(&etcd, 1).await;
    cluster.wait_until(|migration| migration.report.contains("does not arrive")).await;
    // The next copier waits, too.
    sleep(Duration::from_secs(2)).await;
    cluster.step(MigrationStep::Abort(true)).await;
    let other = FakeEtcd::start(2, 10, Fault::None).await;
    cluster.copy(&other, 1).await;
    let started = Instant::now();
    cluster.wait_until(|migration| migration.is_complete).await;
    started.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copier_does_not_wait_for_a_lost_etcd() {
    copy_after_a_lost_etcd().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_an_aborted_migration_does_not_delay_the_next_one() {
    let taken = copy_after_a_lost_etcd().await;
    assert!(taken < Duration::from_secs(8), "took {taken:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_that_elects_a_leader_is_not_lost() {
    let etcd = FakeEtcd::start(3, 10, Fault::None).await;
    let cluster = Cluster::start(0).await;
    cluster.copy(&etcd, 1).await;
    cluster.wait_until(|migration| migration.is_complete).await;
    etcd.set_fault(Fault::NoQuorum);
    cluster.cut_over(true).await;
    sleep(Duration::from_secs(2)).await;
    etcd.set_fault(Fault::None);
    let migration = cluster.wait_until(Migration::is_finished).await;
    assert!(migration.report.starts_with("3 TTLs were updated"), "{migration:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_that_never_answers_is_lost() {
    let etcd = FakeEtcd::start(3, 10, Fault::None).await;
    let cluster = Cluster::start(0).await;
    cluster.copy(&etcd, 3).await;
    cluster.wait_until(|migration| migration.is_complete).await;
    etcd.set_fault(Fault::Silent);
    let handle = cluster.server.handle();
    let before = handle.clock().cluster;
    cluster.cut_over(true).await;
    let migration = cluster.wait_until(Migration::is_finished).await;
    assert!(migration.report.contains("Later changes are lost"), "{migration:?}");
    let view = handle.read(Consistency::Local).await.unwrap();
    let deadline = view.store.get(&Key::parse(b"/1")).unwrap().deadline().unwrap();
    // The cut-over itself waits 20 s for the etcd.
    let lifetime_ms = deadline.0 - before.0;
    assert!(lifetime_ms > 50_000, "the key expires before its client can refresh it: {lifetime_ms} ms");
}

/// Waits for the end of a forced cut-over, as `quorate import` does.
async fn end_of_forced(cluster: &Cluster) -> Arc<Migration> {
    cluster.wait_until(|migration| !is_forced(migration)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copier_that_waits_for_the_etcd_cancels_no_forced_cut_over() {
    let etcd = FakeEtcd::start(3, 10, Fault::Silent).await;
    let cluster = Cluster::start(0).await;
    cluster.copy(&etcd, 1).await;
    // One request each comes from the copier, its two tasks, and the forwarder.
    eventually("the requests", async || etcd.state.lock().unwrap().requests >= 4).await;
    cluster.cut_over(true).await;
    let migration = end_of_forced(&cluster).await;
    assert!(migration.is_finished() && migration.report.contains("not complete"), "{migration:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_that_overtakes_a_forced_cut_over_does_not_cancel_it() {
    let etcd = FakeEtcd::start(3, 10, Fault::None).await;
    let cluster = Cluster::start(0).await;
    cluster.copy(&etcd, 1).await;
    let seen = cluster.wait_until(|migration| migration.is_complete).await;
    let reason = failure::reason(&seen, "no member answers", false).unwrap();
    etcd.set_fault(Fault::NoQuorum);
    cluster.cut_over(true).await;
    cluster.step(MigrationStep::Fail(MigrationFailure { copier: seen.copier, reason })).await;
    etcd.set_fault(Fault::None);
    let migration = end_of_forced(&cluster).await;
    assert!(migration.is_finished(), "{migration:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_cut_over_that_cannot_succeed_ends() {
    let etcd = FakeEtcd::start(1, 300_000, Fault::None).await;
    let cluster = Cluster::start(200_000).await;
    cluster.copy(&etcd, 1).await;
    cluster.wait_until(|migration| migration.report.contains("space exceeded")).await;
    cluster.cut_over(true).await;
    let migration = end_of_forced(&cluster).await;
    assert!(!migration.is_finished() && migration.report.contains("space exceeded"), "{migration:?}");
}
