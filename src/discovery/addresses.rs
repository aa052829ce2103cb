//! Lets the members of a cluster find each other again after all their addresses have changed.

use super::error::DiscoveryError;
use super::join::DiscoveryRequest;
use super::registrar::Registrar;
use super::registry::{CLUSTER_NAME, registration_value};
use super::service::Timing;
use std::collections::BTreeMap;

/// Upper bound of the URLs that members without a leader collect: an old and a new one for each member.
const URLS_MAX: usize = 128;

/// Updates the registration of this member if its peer URLs have changed. Returns the registered
/// peer URLs by member id.
///
/// Only founders have registrations. So a member that has `moved_in` a cluster also adds its URLs to the
/// registration of that cluster, where the next leader removes the old ones. If two members do that at the same
/// time, one of them must call this function again.
///
/// # Errors
/// See [`DiscoveryError`].
pub async fn exchange_addresses(
    request: &DiscoveryRequest,
    moved_in: Option<u64>,
) -> Result<BTreeMap<u64, Vec<String>>, DiscoveryError> {
    let mut service = Registrar::new(&request.service, Timing::default())?;
    let (registry, _) = service.registry().await?;
    if let Some(value) = registry.updated_value(request.member_id, &request.peer_urls) {
        service.update(request.member_id, &value).await?;
        tracing::info!(url = registry.url, %value, "discovery: updated the address of this member");
    }

    let addresses = registry.addresses();
    if let Some(cluster) = moved_in
        && let Some(urls) = addresses.get(&cluster)
        && !request.peer_urls.iter().all(|url| urls.contains(url))
    {
        // The newest addresses come first, because callers try them in this order.
        let others = urls.iter().filter(|url| !request.peer_urls.contains(url)).take(URLS_MAX);
        let urls: Vec<String> = request.peer_urls.iter().chain(others).cloned().collect();
        service.update(cluster, &registration_value(CLUSTER_NAME, &urls)).await?;
    }
    Ok(addresses)
}
