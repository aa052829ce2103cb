//! Lets the members of a cluster find each other again after all their addresses have changed.

use super::error::DiscoveryError;
use super::join::DiscoveryRequest;
use super::registrar::Registrar;
use super::registry::registration_value;
use super::service::Timing;
use std::collections::BTreeMap;

/// Updates the registration of this member if its name or peer URLs have changed. Returns the registered
/// peer URLs by member id. Does not register a member that is not registered.
///
/// # Errors
/// See [`DiscoveryError`].
pub async fn exchange_addresses(
    request: &DiscoveryRequest,
) -> Result<BTreeMap<u64, Vec<String>>, DiscoveryError> {
    let value = registration_value(&request.name, &request.peer_urls);
    let mut service = Registrar::new(&request.service, Timing::default())?;
    let (registry, _) = service.registry().await?;
    if registry.is_outdated(request.member_id, &value) {
        service.update(request.member_id, &value).await?;
        tracing::info!(url = registry.url, %value, "discovery: updated the address of this member");
    }
    Ok(registry.addresses())
}
