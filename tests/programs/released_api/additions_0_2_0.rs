//! Uses what 0.2.0 has added to the API. Its documentation had the same examples as that of 8871b12.

use quorate::{Config, Server};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn pings_and_removal() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let mut config = Config::new("n1", dir.path()).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
    config.grpc_keepalive_interval = Duration::from_secs(30);
    config.grpc_keepalive_timeout = Duration::from_secs(5);
    let server = Server::start(config).await?;
    server.client().set("/key", "value").await?;
    assert!(!server.is_removed());
    Ok(())
}
