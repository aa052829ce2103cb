//! Views of a cluster that is replaced, compacted, or without a quorum.

use super::{config, start, until, with_default_timeout};
use crate::client::patient;
use crate::support::cluster::configs;
use crate::support::http::Request;
use crate::support::process::Process;
use crate::support::single::{Product, Single};
use crate::support::wait::{eventually, wait_for, wait_until};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use quorate::Server;
use quorate::v3::Keys;
use std::time::{Duration, Instant};

#[tokio::test]
async fn views_notice_a_wiped_cluster_that_has_reached_or_passed_their_position() {
    for keys in [&["/s/a"][..], &["/s/a", "/s/b"]] {
        let mut server = Single::start(Product::Quorate, &[]);
        let client = patient().build([&server.client_url]).unwrap();
        let mut v2 = client.follow("/s").await.unwrap();
        let mut v3 = client.v3().follow(Keys::prefix("/s/")).await.unwrap();
        client.set("/s/gone", "").await.unwrap();
        until(&mut v2, |view| !view.current().is_empty()).await;
        until(&mut v3, |view| !view.current().is_empty()).await;

        // Nothing is awaited here, so the views cannot see the lower positions in between.
        let paused = Instant::now();
        server.process.kill();
        std::fs::remove_dir_all(&server.data_dir).unwrap();
        server.restart();
        for key in keys {
            let put = Request::new("PUT", format!("/v2/keys{key}?value=1"));
            assert_eq!(server.connect().request(&put).unwrap().status, 201);
        }
        wait_until("stale views", || {
            paused.elapsed() >= Duration::from_secs(3) && v2.is_stale() && v3.is_stale()
        });

        tokio::join!(until(&mut v2, |view| !view.is_stale()), until(&mut v3, |view| !view.is_stale()));
        assert_eq!(v3.current().iter().map(|kv| &kv.key).collect::<Vec<_>>(), keys);
        assert_eq!(v2.current().iter().map(|node| &node.key).collect::<Vec<_>>(), keys);
    }
}

#[tokio::test]
async fn a_view_starts_although_compactions_come_between_its_pages() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path())).await;
    let v3 = server.client().v3();
    for at in 0..100 {
        v3.put(format!("/s/{at}"), "").await.unwrap();
    }
    let mut following = Box::pin(v3.follow(Keys::prefix("/s/")));
    let view = wait_for("the view", async {
        loop {
            // Each poll gets at most one page.
            if let Some(view) = (&mut following).now_or_never() {
                return view.unwrap();
            }
            v3.compact(v3.put("/other", "").await.unwrap().revision).await.unwrap();
        }
    });
    assert_eq!(view.await.current().len(), 100);
}

#[tokio::test]
async fn a_view_can_start_stale_after_a_restart_without_a_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let configs: Vec<_> = configs(dir.path(), 2).into_iter().map(with_default_timeout).collect();
    let servers = join_all(configs.iter().cloned().map(start)).await;
    eventually("a write", async || servers[0].client().v3().put("/s/old", "").await.is_ok()).await;
    for server in servers.into_iter().rev() {
        server.shutdown().await.unwrap();
    }

    let alone = Server::start(configs[0].clone()).await.unwrap();
    let mut views = Vec::new();
    for client in [alone.client(), patient().build(alone.client_urls()).unwrap()] {
        let v2 = client.follow_allow_stale("/s").await.unwrap();
        let v3 = client.v3().follow_allow_stale(Keys::prefix("/s/")).await.unwrap();
        assert!(v2.is_stale() && v2.current().get("/s/old").is_some());
        assert!(v3.is_stale() && v3.current().get("/s/old").is_some());
        views.push((v2, v3));
    }

    let second = start(configs[1].clone()).await;
    eventually("a write", async || second.client().v3().put("/s/new", "").await.is_ok()).await;
    for (v2, v3) in &mut views {
        until(v2, |view| !view.is_stale() && view.current().len() == 2).await;
        until(v3, |view| !view.is_stale() && view.current().len() == 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn views_and_mirrors_read_large_values_that_follow_small_ones() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(config(dir.path()).memory_bytes(256 << 20)).await;
    let v3 = server.client().v3();
    for at in 0..28 {
        v3.put(format!("/s/{at:02}"), "v".repeat(if at < 16 { 100 } else { 1_450_000 })).await.unwrap();
    }
    let refusal = v3.range(Keys::prefix("/s/")).await.map(drop).unwrap_err();
    assert!(refusal.to_string().contains("the response is larger"), "{refusal}");

    for client in [server.client(), patient().build(server.client_urls()).unwrap()] {
        assert_eq!(client.v3().follow(Keys::prefix("/s/")).await.unwrap().current().len(), 28);
        assert_eq!(client.follow("/s").await.unwrap().current().len(), 28);
    }

    let copy = start(config(&dir.path().join("copy"))).await;
    let [from, to] = [&server, &copy].map(|server| server.client_urls()[0].to_string());
    let command = [env!("CARGO_BIN_EXE_quorate"), "ctl", "--endpoints", &from, "make-mirror", &to];
    let mut mirror = Process::new(command, dir.path().join("log"));
    mirror.start().unwrap();
    eventually("all copies", async || {
        assert!(mirror.is_running(), "{}", mirror.log_tail());
        copy.client().v3().range(Keys::prefix("/s/")).count_only().await.unwrap().count == 28
    })
    .await;
}
