//! Lets a token lead to the present members of its cluster, after the founders are gone.
//!
//! A cluster that heals itself keeps one more registration at its token. The key is the id of the cluster,
//! and the value has the peer URLs of all members, under the name `quorate-cluster`. Every discovery service
//! stores such a registration. Founders ignore it, because it is beyond the size of the cluster.
//!
//! The registration also says that the cluster has data. From then on, nobody founds it again.

use super::error::DiscoveryError;
use super::registrar::Registrar;
use super::registry::{CLUSTER_NAME, TokenOwner, registration_value};
use super::service::Timing;
use super::settings::DiscoveryService;
use std::time::Duration;
use tokio::time::timeout;

/// The longest time for the requests of a member that can do without the service.
const ATTEMPT_MAX: Duration = Duration::from_secs(20);

/// Derives the id of a cluster from those of its founders.
type ClusterId = fn(&[u64]) -> u64;

/// Returns the cluster to which a token belongs, or `None` if it still lacks founders. Waits for the
/// service as long as a founder does.
pub(crate) async fn find_owner(
    service: &DiscoveryService,
    cluster_id: ClusterId,
) -> Result<Option<TokenOwner>, DiscoveryError> {
    Ok(Registrar::new(service, Timing::default())?.registry().await?.0.owner(cluster_id))
}

/// Like [`find_owner`], but gives up if the service does not answer at once.
pub(crate) async fn try_find_owner(
    service: &DiscoveryService,
    cluster_id: ClusterId,
) -> Result<Option<TokenOwner>, String> {
    attempt(async { Ok(impatient(service)?.registry().await?.0.owner(cluster_id)) }).await
}

/// Registers the peer URLs of the cluster `id`, if the token belongs to it or is unused.
///
/// # Errors
/// Why the token does not lead to these URLs.
pub(crate) async fn register_cluster(
    service: &DiscoveryService,
    cluster_id: ClusterId,
    id: u64,
    peer_urls: &[String],
) -> Result<(), String> {
    let value = registration_value(CLUSTER_NAME, peer_urls);
    let is_own = attempt(async {
        let mut service = impatient(service)?;
        let (registry, _) = service.registry().await?;
        match registry.owner(cluster_id) {
            Some(owner) if owner.id != id => return Ok(false),
            Some(TokenOwner { present_urls: Some(urls), .. }) if urls == peer_urls => return Ok(true),
            Some(TokenOwner { present_urls: Some(_), .. }) => service.update(id, &value).await?,
            None if !registry.registrations.is_empty() => return Ok(false),
            Some(_) | None => _ = service.register(id, &value).await?,
        }
        Ok(true)
    });
    if is_own.await? { Ok(()) } else { Err("the token belongs to another cluster".to_owned()) }
}

fn impatient(service: &DiscoveryService) -> Result<Registrar, DiscoveryError> {
    Registrar::new(service, Timing { first_contact: Duration::ZERO, ..Timing::default() })
}

async fn attempt<T>(requests: impl Future<Output = Result<T, DiscoveryError>>) -> Result<T, String> {
    match timeout(ATTEMPT_MAX, Box::pin(requests)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err("the discovery service does not answer".to_owned()),
    }
}
