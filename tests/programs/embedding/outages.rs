//! Views, registrations and locks while members fail.

use super::{LONG, config, start, until, with_default_timeout};
use crate::client::patient;
use crate::support::cluster::configs;
use crate::support::single::{Product, Single};
use crate::support::wait::{HANG_FLAG, eventually, wait_for};
use futures_util::future::join_all;
use quorate::Error;
use quorate::v3::Keys;
use rustix::process::Signal;
use std::time::Duration;

#[tokio::test]
async fn everything_notices_the_loss_of_the_quorum_and_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let configs: Vec<_> = configs(dir.path(), 3).into_iter().map(with_default_timeout).collect();
    let mut servers = join_all(configs.iter().cloned().map(start)).await;
    // The member of this client does not return.
    let remote = patient().build(servers.iter().rev().flat_map(quorate::Server::client_urls)).unwrap();
    let (v3, ttl) = (servers[0].client().v3(), Duration::from_secs(5));
    eventually("a write", async || v3.put("/s/old", "").await).await;
    let mut views = Vec::new();
    for client in [servers[0].client(), remote] {
        views.push((
            client.follow("/s").await.unwrap(),
            client.v3().follow(Keys::prefix("/s/")).await.unwrap(),
        ));
    }
    let lock = v3.lock("job", ttl).await.unwrap();
    let waiting = tokio::spawn({
        let v3 = v3.clone();
        async move { v3.lock("job", ttl).await }
    });
    for server in servers.drain(1..) {
        server.shutdown().await.unwrap();
    }
    wait_for("the lost lock", lock.lost()).await;
    eventually("the lost quorum", async || matches!(servers[0].health(), Err(Error::NoQuorum(_)))).await;
    for (v2, v3) in &mut views {
        until(v2, |view| view.is_stale() && view.current().len() == 1).await;
        until(v3, |view| view.is_stale() && view.current().len() == 1).await;
    }
    let _second = start(configs[1].clone()).await;
    eventually("a write", async || v3.put("/s/new", "").await.is_ok()).await;
    for (v2, v3) in &mut views {
        until(v2, |view| !view.is_stale() && view.current().len() == 2).await;
        until(v3, |view| !view.is_stale() && view.current().len() == 2).await;
    }
    assert!(wait_for("the next owner", waiting).await.unwrap().unwrap().token() > lock.token());
}

#[tokio::test]
async fn views_outlast_a_compaction_a_frozen_member_and_a_wiped_cluster() {
    let mut server = Single::start(Product::Quorate, &["--history-events=2"]);
    let client = patient().build([&server.client_url]).unwrap();
    client.set("/s/old", "").await.unwrap();
    let mut v2 = client.follow("/s").await.unwrap();
    let mut v3 = client.v3().follow(Keys::prefix("/s/")).await.unwrap();
    let mut expect = async |key: &str, is_stale: bool| {
        until(&mut v2, |view| {
            view.is_stale() == is_stale && view.current().iter().map(|node| &node.key).eq([key])
        })
        .await;
        until(&mut v3, |view| {
            view.is_stale() == is_stale && view.current().iter().map(|kv| &kv.key).eq([key])
        })
        .await;
    };
    // The tasks of the views cannot run meanwhile.
    server.restart();
    for line in ["del /s/old", "put /s/new 1", "put /s/new 2", "put /s/new 3", "compaction 6"] {
        let mut ctl = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
        ctl.args(["ctl", "--dial-timeout", HANG_FLAG, "--command-timeout", HANG_FLAG]);
        let done = ctl.args(["--endpoints", &server.client_url]).args(line.split(' ')).output().unwrap();
        assert!(done.status.success(), "{done:?}");
    }
    expect("/s/new", false).await;

    server.process.signal(Signal::STOP);
    expect("/s/new", true).await;
    server.process.signal(Signal::CONT);
    expect("/s/new", false).await;

    server.process.kill();
    std::fs::remove_dir_all(&server.data_dir).unwrap();
    server.restart();
    eventually("a write", async || client.set("/s/other", "").await.is_ok()).await;
    expect("/s/other", false).await;
}

#[tokio::test]
async fn a_backup_from_a_silent_member_holds_up_only_its_own_file() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = patient()
        .follow_members(false)
        .build([format!("http://{}", listener.local_addr().unwrap())])
        .unwrap();
    let file = dir.path().join("first");
    let stuck = tokio::spawn(async move { silent.backup(file).await });
    let _connection = wait_for("a connection", listener.accept()).await.unwrap();

    let client = server.client();
    let mut same_file = Box::pin(client.backup(dir.path().join("data/../first")));
    tokio::select! {
        _ = &mut same_file => panic!("two backups write the same file"),
        other = wait_for("the other backup", client.backup(dir.path().join("second"))) => other.unwrap(),
    }
    assert!(!stuck.is_finished() && !dir.path().join("first").exists());
    stuck.abort();
    wait_for("the backup to the same file", same_file).await.unwrap();
}

#[tokio::test]
async fn keys_that_were_released_during_an_outage_are_deleted_after_it() {
    let mut server = Single::start(Product::Quorate, &[]);
    let v2 = patient().build([&server.client_url]).unwrap();
    let v3 = v2.v3();
    let (old_service, leadership, service, lock, dropped) = tokio::try_join!(
        v2.keep_alive("/a", "", LONG),
        v2.campaign("/b", "", LONG),
        v3.register("/c", "", LONG),
        v3.lock("/d", LONG),
        v3.lock("/e", LONG)
    )
    .unwrap();
    server.process.kill();
    drop(dropped);
    let released = tokio::join!(old_service.stop(), leadership.resign(), service.stop(), lock.release());
    assert!(matches!(released, (Err(_), Err(_), Err(_), Err(_))), "{released:?}");
    server.restart();
    eventually("the deletions", async || v3.range(Keys::all()).await.is_ok_and(|found| found.kvs.is_empty()))
        .await;
}
