//! Lets the members of a cluster find each other again after all their addresses have changed.

use super::error::DiscoveryError;
use super::join::DiscoveryRequest;
use super::registrar::Registrar;
use super::service::Timing;
use std::collections::BTreeMap;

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
    for (id, value) in registry.updates(request.member_id, &request.peer_urls, moved_in) {
        service.update(id, &value).await?;
        tracing::info!(url = registry.url, %value, "discovery: updated the address of this member");
    }
    Ok(registry.addresses())
}

/// Turns the result of [`exchange_addresses`] into further URLs at which to look for each member. `listed` has the ID
/// and the URLs of each member of the cluster, and whether it votes.
pub(crate) fn hints<'a>(
    mut registered: BTreeMap<u64, Vec<String>>,
    cluster: u64,
    (own_id, own_urls): (u64, &[String]),
    listed: impl Iterator<Item = (u64, &'a [String], bool)> + Clone,
) -> BTreeMap<u64, Vec<String>> {
    let has_moved = listed.clone().any(|(id, urls, _)| id == own_id && urls != own_urls);
    let is_listed = |url: &String| listed.clone().any(|(_, urls, _)| urls.contains(url));

    // The registration of the cluster does not say which member has which address.
    let mut unknown = registered.remove(&cluster).unwrap_or_default();
    unknown.retain(|url| {
        !crate::fleet::is_key_url(url) && !own_urls.contains(url) && (has_moved || !is_listed(url))
    });
    for (id, ..) in listed.filter(|(.., votes)| *votes) {
        registered.entry(id).or_default().extend_from_slice(&unknown);
    }
    registered
}
