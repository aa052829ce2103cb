//! Watches that are ahead of their member.

use super::{config, start, with_default_timeout};
use crate::client::patient;
use crate::support::cluster::configs;
use crate::support::single::{Product, Single};
use crate::support::wait::{eventually, wait_for};
use futures_util::future::join_all;
use quorate::{Error, Server};
use std::time::Duration;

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

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_continues_at_a_member_that_lags() {
    let dir = tempfile::tempdir().unwrap();
    let configs: Vec<_> = configs(dir.path(), 3).into_iter().map(with_default_timeout).collect();
    let mut servers = join_all(configs.iter().cloned().map(start)).await;
    let client = patient().build(servers.iter().flat_map(Server::client_urls)).unwrap();
    eventually("a write", async || servers[2].client().v3().put("/k", "").await).await;
    servers.pop().unwrap().shutdown().await.unwrap();
    eventually("a write", async || client.v3().put("/missed", "").await).await;
    let mut watch = eventually("a watch", async || client.v3().watch("/later").await).await;
    for server in servers {
        server.shutdown().await.unwrap();
    }

    let behind = Server::start(configs[2].clone()).await.unwrap();
    let early = tokio::time::timeout(Duration::from_secs(1), watch.next()).await;
    assert!(early.is_err(), "{early:?}");
    let write = async {
        let second = start(configs[0].clone()).await;
        eventually("a write", async || behind.client().v3().put("/later", "v").await).await;
        second
    };
    let (event, _second) = tokio::join!(wait_for("an event", watch.next()), write);
    assert_eq!(event.unwrap().unwrap().kv.value, "v");
}
