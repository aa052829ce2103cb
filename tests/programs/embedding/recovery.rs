//! A program recovers its cluster after the loss of the quorum.

use super::start;
use crate::support::process::free_port;
use crate::support::wait::{eventually, wait_for};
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
    eventually("a write", async || survivor.client().set("/key", "kept").await).await;
    // The lost member must have applied what it needs to believe the survivor later.
    assert_eq!(lost.client().get("/key").await.unwrap().value, "kept");
    let refusal = wait_for("a refusal", survivor.plan_recovery()).await.unwrap_err();
    assert!(refusal.to_string().contains("has a leader"), "{refusal}");

    let (first, second) =
        tokio::join!(wait_for("a shutdown", lost.shutdown()), wait_for("a shutdown", other.shutdown()));
    first.and(second).unwrap();
    let plan = eventually("a plan", async || survivor.plan_recovery().await).await;
    assert_eq!(plan.missing().len(), 2, "{plan}");
    let earlier = survivor.client();
    assert!(!earlier.is_stopped() && !earlier.v3().is_stopped(), "a lost quorum is no stop");
    wait_for("the recovery", survivor.recover(&plan)).await.unwrap();
    assert!(earlier.is_stopped() && earlier.v3().is_stopped() && !survivor.client().is_stopped());
    wait_for("readiness", survivor.ready()).await.unwrap();
    survivor.client().set("/later", "written").await.unwrap();
    assert!(matches!(wait_for("a refusal", survivor.recover(&plan)).await, Err(RecoverError::Refused(_))));

    let old = wait_for("the start", Server::start(b.clone())).await.unwrap();
    assert_eq!(
        wait_for("the end of the member", old.ended()).await.unwrap_err().cause(),
        StopCause::Superseded
    );
    assert!(old.client().is_stopped());
    wait_for("the shutdown", old.shutdown()).await.unwrap_err();
    let joined = start(b).await;
    assert_eq!(joined.client().get("/key").await.unwrap().value, "kept");
    assert_eq!(joined.client().get("/later").await.unwrap().value, "written");
    assert!(dir.path().join("b/before-recovery-1/member/identity").exists());
}
