//! Uses what 0.4.0 has added to the API, and has the example that its documentation has added.

use quorate::config::HttpUrl;
use quorate::v3::{KeyValue, Keys};
use quorate::{Config, LeaveError, Node, Server, ServerError, StartError, View};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn healing_locks_and_views() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let mut config = Config::new("n1", dir.path())
        .peer_url(("127.0.0.1", 0))
        .without_client_port()
        .keep_voters(1_u32, TTL);
    assert_eq!((config.self_healing, config.cluster_active_size), (Some(true), Some(1_u32)));
    assert_eq!(config.cluster_remove_delay, TTL);
    (config.cluster_max_members, config.cluster_vote_delay, config.cluster_sync_interval) = (4_u32, TTL, TTL);
    (config.zone, config.may_vote, config.small_revisions) = (String::from("a"), true, false);
    config.peers = Vec::<HttpUrl>::new();
    let server = Server::start(config).await?;
    let (client, v3) = (server.client(), server.client().v3());

    let lock = v3.try_lock("/lock", TTL).await?.expect("the lock is free");
    assert!(v3.try_lock("/lock", TTL).await?.is_none());
    lock.release().await?;
    example(v3.clone()).await?;

    client.set("/web/1", "here").await?;
    let nodes: View<Node> = client.follow_allow_stale("/web").await?;
    let pairs: View<KeyValue> = v3.follow_allow_stale(Keys::prefix("/web/")).await?;
    assert_eq!((nodes.current().len(), pairs.current().len()), (1, 1));
    assert!(matches!(server.leave().await, Err(LeaveError::StillMember(_))), "it is the last voter");
    Ok(())
}

#[allow(clippy::unused_async, reason = "the example stays as it was")]
async fn clean_up() {}

async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
    // Each instance calls this, and one does the work.
    if let Some(lock) = v3.try_lock("/locks/cleanup", std::time::Duration::from_secs(30)).await? {
        tokio::select! {
            () = clean_up() => lock.release().await?,
            () = lock.lost() => println!("another instance may do the work now"),
        }
    }
    Ok(())
}

/// Only compiled.
const _: fn(ServerError) -> LeaveError = LeaveError::Stopped;
const _: fn(usize, String) -> [StartError; 2] =
    |members, reason| [StartError::Full { members }, StartError::Refused(reason)];
