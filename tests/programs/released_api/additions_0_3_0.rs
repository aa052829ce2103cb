//! Uses what 0.3.0 has added to the API, as far as its examples do not.

use crate::support::process::LONG_ELECTION_TIMEOUT;
use quorate::v3::{KeyValue, Keys, Lock};
use quorate::{Config, Error, KeepAlive, Node, Server, Snapshot, StopCause, View};
use std::path::Path;
use std::time::Duration;

type Result = std::result::Result<(), Box<dyn std::error::Error>>;

const TTL: Duration = Duration::from_secs(60);

fn config(dir: &Path) -> Config {
    let mut config = Config::new("n1", dir);
    config.election_timeout = LONG_ELECTION_TIMEOUT;
    config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0))
}

#[tokio::test(flavor = "multi_thread")]
async fn views_and_elections() -> Result {
    let dir = tempfile::tempdir()?;
    let server = Server::start(config(dir.path()).without_client_port().memory_bytes(256 << 20)).await?;
    let (client, v3) = (server.client(), server.client().v3());
    let own: KeepAlive = v3.register("/web/1", "here", TTL).await?;

    let nodes: View<Node> = client.follow("/web").await?;
    let pairs: View<KeyValue> = v3.follow(Keys::prefix("/web/")).await?;
    let (nodes, pairs): (Snapshot<Node>, Snapshot<KeyValue>) = (nodes.current(), pairs.current());
    assert_eq!(nodes.get("/web/1").unwrap().value, "here");
    assert_eq!(pairs.get("/web/1").unwrap().value, "here");
    assert!(nodes.index() >= 1_u64 && pairs.revision() >= 2_i64);
    own.stop().await?;

    let lock: Lock = v3.campaign("/leader", "n1", TTL).await?;
    assert!(lock.is_held() && lock.token() > 0_u64);
    assert_eq!(v3.leader("/leader").await?.unwrap().value, "n1");
    lock.release().await?;

    server.shutdown().await?;
    match v3.lock("/lock", TTL).await {
        Err(Error::Stopped(error)) => assert_eq!(error.cause(), StopCause::Shutdown),
        other => panic!("{:?}", other.map(drop)),
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn operations() -> Result {
    let dir = tempfile::tempdir()?;
    let (mut first, backup) = (config(&dir.path().join("first")), dir.path().join("backup.gz"));
    (first.leader_handover, first.enable_grpc_gateway) = (false, false);
    (first.memory_bytes, first.restore) = (Some(256 << 20), None);
    let server = Server::start(first).await?;
    let client = server.client();
    client.set("/key", "value").await?;
    // A member on a busy machine may be unhealthy for a moment, but it has not stopped.
    assert!(!matches!(server.health(), Err(Error::Stopped(_))));
    assert!(server.metrics().await.contains("etcd_server_has_leader"));
    assert!(client.new_discovery_url(3).await?.starts_with("http://127.0.0.1:"));
    assert!(client.promote_member(7).await.is_err(), "there is no such member");

    client.backup(&backup).await?;
    let restored = Server::start(config(&dir.path().join("second")).restore(&backup)).await?;
    assert_eq!(restored.client().v3().range("/key").await?.kvs[0].value, "value");
    Ok(())
}

/// Only compiled.
const _: [StopCause; 4] = [StopCause::Removed, StopCause::Disk, StopCause::LostData, StopCause::Internal];
