//! A program recovers its cluster after the loss of the quorum.

use super::{eventually, soon, start};
use crate::support::process::free_port;
use quorate::{Config, RecoverError, Server, StopCause};

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_continues_alone_and_a_lost_member_joins_it_at_its_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let list = ["a", "b", "c"].map(|name| (name, ("127.0.0.1", free_port())));
    let [a, b, c] = list.map(|(name, address)| {
        Config::new(name, dir.path().join(name))
            .peer_url(address)
            .initial_cluster(list)
            .cluster_secret("0123456789abcdef".repeat(4))
            .without_client_port()
    });
    let (mut survivor, lost, other) = tokio::join!(start(a), start(b.clone()), start(c));
    survivor.client().set("/key", "kept").await.unwrap();
    // The lost member must have applied what it needs to believe the survivor later.
    assert_eq!(lost.client().get("/key").await.unwrap().value, "kept");
    let refusal = soon(survivor.plan_recovery()).await.unwrap_err();
    assert!(refusal.to_string().contains("has a leader"), "{refusal}");

    let (first, second) = tokio::join!(soon(lost.shutdown()), soon(other.shutdown()));
    first.and(second).unwrap();
    eventually(async || survivor.plan_recovery().await.is_ok()).await;
    let plan = survivor.plan_recovery().await.unwrap();
    assert_eq!(plan.missing().len(), 2, "{plan}");
    soon(survivor.recover(&plan)).await.unwrap();
    soon(survivor.ready()).await.unwrap();
    survivor.client().set("/later", "written").await.unwrap();
    assert!(matches!(soon(survivor.recover(&plan)).await, Err(RecoverError::Refused(_))));

    let old = soon(Server::start(b.clone())).await.unwrap();
    assert_eq!(soon(old.ended()).await.unwrap_err().cause(), StopCause::Superseded);
    soon(old.shutdown()).await.unwrap_err();
    let joined = start(b).await;
    assert_eq!(joined.client().get("/key").await.unwrap().value, "kept");
    assert_eq!(joined.client().get("/later").await.unwrap().value, "written");
    assert!(dir.path().join("b/before-recovery-1/member/identity").exists());
}
