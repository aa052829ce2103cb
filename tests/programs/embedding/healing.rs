//! Instances without a client port come and go.

use super::{LONG, config, start, with_default_timeout};
use crate::support::http::Connection;
use crate::support::process::free_port;
use crate::support::wait::{eventually, wait_for};
use quorate::{Config, LeaveError, Server, StartError};
use std::path::Path;

/// Returns the discovery service, and a new token there.
async fn new_token(dir: &Path, size: u32) -> (Server, String) {
    let service = start(config(dir)).await;
    let mut connection = Connection::new(service.client_urls()[0].listen_address().parse().unwrap());
    let token =
        tokio::task::spawn_blocking(move || connection.get(&format!("/new?size={size}")).unwrap().text());
    // The URL has the host that the request has named.
    let token = token.await.unwrap().replace("http://localhost", service.client_urls()[0].as_ref());
    (service, token)
}

fn instance(dir: &Path, name: &str, token: &str) -> Config {
    Config::new(name, dir.join(name))
        .peer_url(("127.0.0.1", free_port()))
        .discovery(token)
        .without_client_port()
}

/// The names of the members, with a `?` after that of a standby.
async fn members(server: &Server) -> String {
    let Ok(members) = server.client().members().await else { return String::new() };
    let mut names: Vec<_> = members
        .iter()
        .map(|member| format!("{}{}", member.name, if member.learner { "?" } else { "" }))
        .collect();
    names.sort();
    names.join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_leaves_passes_its_vote_on_and_the_last_one_cannot_leave() {
    let dir = tempfile::tempdir().unwrap();
    let (_service, token) = new_token(dir.path(), 1).await;
    let founder = start(instance(dir.path(), "a", &token)).await;
    founder.client().set("/key", "kept").await.unwrap();
    let heir = start(instance(dir.path(), "b", &token)).await;
    assert_eq!(members(&heir).await, "a b?");

    wait_for("the departure", founder.leave()).await.unwrap();
    std::fs::remove_dir_all(dir.path().join("a")).unwrap();
    eventually("a single member", async || members(&heir).await == "b").await;

    // The token now leads to the heir, and the name of the founder is free.
    let third = start(instance(dir.path(), "a", &token)).await;
    assert_eq!(third.client().get("/key").await.unwrap().value, "kept");
    wait_for("the departure", third.leave()).await.unwrap();
    eventually("a single member", async || members(&heir).await == "b").await;
    assert!(matches!(wait_for("a refusal", heir.leave()).await, Err(LeaveError::StillMember(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_beyond_the_limit_is_told_to_use_a_client() {
    let dir = tempfile::tempdir().unwrap();
    let (_service, token) = new_token(dir.path(), 1).await;
    let mut config = instance(dir.path(), "a", &token).keep_voters(1, LONG);
    config.cluster_max_members = 2;
    let _running = (start(config).await, start(instance(dir.path(), "b", &token)).await);

    let error = wait_for("a refusal", Server::start(instance(dir.path(), "c", &token))).await.unwrap_err();
    assert!(matches!(error, StartError::Full { members: 2 }), "{error}");
    assert!(error.to_string().contains("Client::new"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_must_not_be_a_standby_is_told_the_field_that_forbids_it() {
    let dir = tempfile::tempdir().unwrap();
    let founder = ("127.0.0.1", free_port());
    let replica = |name: &str, address| {
        Config::new(name, dir.path().join(name))
            .peer_url(address)
            .initial_cluster([("a", founder)])
            .cluster_secret("0123456789abcdef".repeat(4))
            .without_client_port()
    };
    let _founder = start(replica("a", founder)).await;
    let mut config = replica("b", ("127.0.0.1", free_port()));
    config.standby = false;

    let error = wait_for("a refusal", Server::start(config)).await.unwrap_err();
    assert!(error.to_string().contains("which `Config::standby = false` forbids"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_leaves_right_after_its_start_can_return_with_or_without_healing() {
    for heals in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (_service, token) = new_token(dir.path(), 1).await;
        // A cluster that has never healed admits standbys only through a client port.
        let mut first = with_default_timeout(config(&dir.path().join("a"))).discovery(&token);
        first.self_healing = Some(heals);
        let founder = start(first).await;

        let config = instance(dir.path(), "b", &token);
        let new = wait_for("the start", Server::start(config.clone())).await.unwrap();
        let left = wait_for("the departure", new.leave()).await;
        assert!(matches!((&left, heals), (Ok(()), true) | (Err(LeaveError::StillMember(_)), _)), "{left:?}");

        eventually("a write", async || founder.client().set("/key", "later").await).await;
        let returned = start(config).await;
        assert_eq!(eventually("a read", async || returned.client().get("/key").await).await.value, "later");
    }
}
