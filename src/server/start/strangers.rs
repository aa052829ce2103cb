//! Keeps a member without data from starting among the members of an etcd.
//!
//! It would derive etcd's IDs from its flags, so two such members would serve an empty cluster in its name.

use super::peer_client::{PeerClient, read_json};
use crate::server::StartError;
use crate::server::config::{ClusterState, Config};
use crate::server::tls::TlsPorts;
use crate::storage::StorageError;
use crate::text::setting::Setting;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use std::time::Duration;

/// The field of `/version` by which a member says that it has the data of an etcd, and waits for the others.
pub(super) const WAITS_FOR_SWAP: &str = "waitsForSwap";

/// The route on which a member tells its part in a takeover.
pub(super) const TAKEOVER_PATH: &str = "/etcd-takeover";

/// Fails if the member with this peer URL says that it belongs to an etcd.
pub(crate) async fn check_peer(client: &PeerClient, url: &str) -> Result<(), StartError> {
    let Ok(response) = client.get(url, "/version").await else { return Ok(()) };
    let version: serde_json::Value = read_json(response).await.unwrap_or_default();
    match version.get("etcdserver").or(version.get(WAITS_FOR_SWAP)) {
        Some(_) => Err(StartError::AmongEtcds(url.to_owned())),
        None => Ok(()),
    }
}

/// Members that have taken over know no data directory of this one, so they could not refuse it as wiped.
async fn has_taken_over(client: &PeerClient, url: &str) -> bool {
    let Ok(response) = client.get(url, TAKEOVER_PATH).await else { return false };
    read_json::<serde_json::Value>(response).await.is_ok_and(|answer| answer["has_state"] == true)
}

async fn check_one(config: &Config, client: &PeerClient, url: &str) -> Result<(), StartError> {
    check_peer(client, url).await?;
    if config.initial_cluster_state == ClusterState::New && has_taken_over(client, url).await {
        let reason = format!(
            "it has no data, but the member at {url} continues the cluster of an etcd. Check {}. If the data \
             is lost, run {}, and start with {}",
            config.name_of(Setting::DataDir),
            config.audience.choose(
                "`quorate ctl member remove` and `member add`",
                "`Client::remove_member` and `add_member`"
            ),
            config.audience.join()
        );
        return Err(StorageError::unusable(&config.data_dir(), reason).into());
    }
    Ok(())
}

/// Asks the other members for at most `patience`. Those of a new cluster may not run yet.
pub(super) async fn check_all(
    config: &Config,
    urls: Vec<String>,
    tls: &TlsPorts,
    patience: Duration,
) -> Result<(), StartError> {
    let client = PeerClient::new(tls);
    let others =
        urls.iter().filter(|url| config.initial_advertise_peer_urls.iter().all(|own| own.as_str() != *url));
    let mut checks: FuturesUnordered<_> = others.map(|url| check_one(config, &client, url)).collect();
    let deadline = tokio::time::Instant::now() + patience;
    while let Ok(Some(checked)) = tokio::time::timeout_at(deadline, checks.next()).await {
        checked?;
    }
    Ok(())
}

/// Asks the members of `-initial-cluster`. Call this before the peer port is open, or members that start
/// together would wait for each other.
pub(crate) async fn check_listed(config: &Config, tls: &TlsPorts) -> Result<(), StartError> {
    let others = config.initial_cluster.iter().filter(|member| member.name != config.name);
    let urls: Vec<String> = others.flat_map(|member| &member.peer_urls).map(ToString::to_string).collect();
    if urls.is_empty() { Ok(()) } else { check_all(config, urls, tls, config.election_timeout * 2).await }
}
