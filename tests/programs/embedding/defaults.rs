//! Readiness, and a `Config::restore` that is left over.

use super::{config, start, with_default_timeout};
use crate::support::cluster::configs;
use crate::support::process::free_port;
use crate::support::wait::{eventually, wait_for};
use futures_util::future::join_all;
use quorate::{Config, Server, StopCause};
use std::path::{Path, PathBuf};

const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

async fn backup_of_old_value(dir: &Path) -> PathBuf {
    let (source, file) = (start(config(&dir.join("source"))).await, dir.join("backup"));
    source.client().set("/key", "old").await.unwrap();
    source.client().backup(&file).await.unwrap();
    file
}

async fn value(server: &Server) -> String {
    eventually("a read", async || server.client().get("/key").await).await.value
}

/// Starts the members from their backup, writes a new value, and gives the first one an empty disk.
async fn restore_and_wipe_first(members: &[Config]) -> Vec<Server> {
    let mut servers = join_all(members.iter().cloned().map(start)).await;
    assert_eq!(value(&servers[0]).await, "old");
    eventually("a write", async || servers[0].client().set("/key", "new").await).await;
    servers.remove(0).shutdown().await.unwrap();
    std::fs::remove_dir_all(members[0].data_dir()).unwrap();
    servers
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_ready_only_when_it_has_the_vote_that_the_cluster_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let founder = ("127.0.0.1", free_port());
    let replica = |name: &str, address| {
        let config = Config::new(name, dir.path().join(name)).peer_url(address).without_client_port();
        config.initial_cluster([("a", founder)]).cluster_secret(SECRET).keep_voters(3, super::LONG)
    };
    let first = start(replica("a", founder)).await;
    let others = join_all(["b", "c"].map(async |name| {
        let server = start(replica(name, ("127.0.0.1", free_port()))).await;
        (server.health(), server)
    }))
    .await;
    for (health, _) in &others {
        assert_eq!(*health, Ok(()));
    }
    let members = eventually("the members", async || first.client().members().await).await;
    assert!(members.len() == 3 && members.iter().all(|member| !member.learner), "{members:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_secret_joins_its_running_cluster_instead_of_restoring() {
    let dir = tempfile::tempdir().unwrap();
    let file = backup_of_old_value(dir.path()).await;
    let restoring = |config: Config| with_default_timeout(config).cluster_secret(SECRET).restore(&file);
    let members: Vec<_> = configs(dir.path(), 3).into_iter().map(restoring).collect();
    let _others = restore_and_wipe_first(&members).await;

    // It needs no file for that.
    std::fs::remove_file(&file).unwrap();
    let returned = wait_for("the start", Server::start(members[0].clone())).await.unwrap();
    assert_eq!(value(&returned).await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_token_joins_its_running_cluster_instead_of_restoring() {
    let dir = tempfile::tempdir().unwrap();
    let (file, service) = (backup_of_old_value(dir.path()).await, start(config(dir.path())).await);
    let token = service.client().new_discovery_url(1).await.unwrap();
    let replica = |name: &str| {
        let config = Config::new(name, dir.path().join(name)).peer_url(("127.0.0.1", free_port()));
        config.without_client_port().discovery(&token).restore(&file)
    };
    let first = start(replica("a")).await;
    assert_eq!(value(&first).await, "old");
    first.client().set("/key", "new").await.unwrap();
    let key = format!("/_etcd/registry/{}", token.rsplit('/').next().unwrap());
    eventually("the cluster at its token", async || {
        service.client().list(&key).await.is_ok_and(|listing| !listing.nodes.is_empty())
    })
    .await;

    assert_eq!(value(&start(replica("b")).await).await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_member_does_not_restore_beside_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let file = backup_of_old_value(dir.path()).await;
    let members: Vec<_> = configs(dir.path(), 3).into_iter().map(with_default_timeout).collect();
    let running = join_all(members[1..].iter().cloned().map(start)).await;
    eventually("a write", async || running[0].client().set("/key", "new").await).await;

    let mut restoring = members[0].clone().restore(&file);
    restoring.election_timeout = crate::support::process::LONG_ELECTION_TIMEOUT;
    let error = wait_for("a refusal", Server::start(restoring)).await.unwrap_err();
    assert!(error.to_string().contains("a member of another cluster runs at"), "{error}");
    assert_eq!(value(&start(members[0].clone()).await).await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_began_empty_does_not_serve_in_place_of_the_backup() {
    let dir = tempfile::tempdir().unwrap();
    let (file, config) = (backup_of_old_value(dir.path()).await, config(dir.path()));
    start(config.clone()).await.shutdown().await.unwrap();
    let error = Server::start(config.clone().restore(&file)).await.unwrap_err().to_string();
    assert!(error.contains("has never stored a key"), "{error}");

    let own = start(config.clone()).await;
    own.client().set("/key", "own").await.unwrap();
    own.shutdown().await.unwrap();
    assert_eq!(value(&start(config.restore(&file)).await).await, "own");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_setting_may_stay_after_the_restore_of_a_backup_without_keys() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    start(config(&dir.path().join("source"))).await.client().backup(&file).await.unwrap();
    let config = config(dir.path()).restore(&file);
    start(config.clone()).await.shutdown().await.unwrap();
    std::fs::remove_file(&file).unwrap();
    assert_eq!(start(config).await.health(), Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_ignores_the_backup_only_if_its_cluster_has_stored_a_key() {
    let dir = tempfile::tempdir().unwrap();
    let file = backup_of_old_value(dir.path()).await;
    let members: Vec<_> = configs(dir.path(), 3).into_iter().map(with_default_timeout).collect();
    let mut servers = join_all(members.iter().cloned().map(start)).await;
    servers.remove(0).shutdown().await.unwrap();

    let restoring = members[0].clone().restore(&file);
    let refused = Server::start(restoring.clone()).await.unwrap();
    assert_eq!(wait_for("the refusal", refused.ready()).await.unwrap_err().cause(), StopCause::NotRestored);
    _ = refused.shutdown().await;

    // Its own data still has no key.
    eventually("a write", async || servers[0].client().set("/key", "new").await).await;
    assert_eq!(value(&start(restoring).await).await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_replicas_restore_although_one_has_done_so_before_them() {
    let dir = tempfile::tempdir().unwrap();
    let file = backup_of_old_value(dir.path()).await;
    let restoring = |config: Config| with_default_timeout(config).restore(&file);
    let members: Vec<_> = configs(dir.path(), 3).into_iter().map(restoring).collect();
    // Without a secret, it does not wait for the others.
    Server::start(members[0].clone()).await.unwrap().shutdown().await.unwrap();

    let started = members.into_iter().map(|config| start(config.cluster_secret(SECRET)));
    for server in &wait_for("the starts", join_all(started)).await {
        assert_eq!(value(server).await, "old");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_replicas_wait_while_only_one_has_the_backup() {
    let dir = tempfile::tempdir().unwrap();
    let file = backup_of_old_value(dir.path()).await;
    let with_secret = |config: Config| with_default_timeout(config).cluster_secret(SECRET);
    let members: Vec<_> = configs(dir.path(), 3).into_iter().map(with_secret).collect();
    let first = tokio::spawn(start(members[0].clone().restore(&file)));
    let others: Vec<_> =
        members[1..].iter().map(|config| tokio::spawn(Server::start(config.clone()))).collect();
    _ = quorate::internals::tls::provider().install_default();
    for config in &members[1..] {
        let readiness = format!("{}/readyz", config.advertise_client_urls[0]);
        eventually("the reason for the wait", async || {
            let Ok(response) =
                reqwest::Client::builder().no_proxy().build().unwrap().get(&readiness).send().await
            else {
                return false;
            };
            response.text().await.is_ok_and(|text| text.contains("it has `Config::restore`"))
        })
        .await;
    }
    for other in others {
        other.abort();
        assert!(other.await.unwrap_err().is_cancelled());
    }

    let restore = async |config: &Config| {
        eventually("the free directory", async || Server::start(config.clone().restore(&file)).await).await
    };
    let _others = join_all(members[1..].iter().map(restore)).await;
    assert_eq!(value(&first.await.unwrap()).await, "old");
}
