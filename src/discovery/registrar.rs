//! What a member needs from a discovery service, whichever API that has.

use super::error::DiscoveryError;
use super::registry::Registry;
use super::response::Reply;
use super::service::{Service, Timing};
use super::settings::DiscoveryService;
#[cfg(feature = "v3")]
use super::v3::V3Service;

/// A client for one token. Its requests are repeated after temporary errors.
pub(super) enum Registrar {
    V2(Service),
    #[cfg(feature = "v3")]
    V3(V3Service),
}

impl Registrar {
    pub(super) fn new(service: &DiscoveryService, timing: Timing) -> Result<Self, DiscoveryError> {
        match service {
            DiscoveryService::V2 { url, tls } => Service::new(url, tls, timing).map(Self::V2),
            #[cfg(feature = "v3")]
            DiscoveryService::V3(settings) => V3Service::new(settings, timing).map(Self::V3),
            #[cfg(not(feature = "v3"))]
            DiscoveryService::V3(_) => Err(DiscoveryError::BadSettings {
                reason: "this program was built without the feature v3".to_owned(),
            }),
        }
    }

    /// Reads the registrations. Also returns the index or revision of the service at that time.
    pub(super) async fn registry(&mut self) -> Result<(Registry, Option<u64>), DiscoveryError> {
        match self {
            Self::V2(service) => service.registry().await,
            #[cfg(feature = "v3")]
            Self::V3(service) => Box::pin(service.registry()).await,
        }
    }

    /// Creates the registration of the member `id`. Returns `false` if the key exists.
    pub(super) async fn register(&mut self, id: u64, value: &str) -> Result<bool, DiscoveryError> {
        match self {
            Self::V2(service) => {
                let Reply::Node(node, _) = service.register(id, value).await? else { return Ok(false) };
                service.wait_for_registration(id, node.created_index).await;
                Ok(true)
            }
            #[cfg(feature = "v3")]
            Self::V3(service) => Box::pin(service.register(id, value)).await,
        }
    }

    /// Whether a new registration may have a stored ID. Valid after [`Self::registry`].
    pub(super) fn takes_stored_ids(&self) -> bool {
        match self {
            Self::V2(service) => service.has_rooms(),
            #[cfg(feature = "v3")]
            Self::V3(_) => true,
        }
    }

    /// The client for the waiting room, if the service has one. Valid after [`Self::registry`].
    pub(super) fn rooms(&mut self) -> Option<&mut Service> {
        match self {
            Self::V2(service) => service.has_rooms().then_some(service),
            #[cfg(feature = "v3")]
            Self::V3(_) => None,
        }
    }

    /// Completes a token with its size, unless it has one.
    pub(super) async fn create_size(&mut self, size: usize) -> Result<(), DiscoveryError> {
        match self {
            Self::V2(service) => service.create_size(size).await,
            #[cfg(feature = "v3")]
            Self::V3(service) => Box::pin(service.create_size(size)).await,
        }
    }

    /// Replaces the registration of the member `id`, if there is one.
    pub(super) async fn update(&mut self, id: u64, value: &str) -> Result<(), DiscoveryError> {
        match self {
            Self::V2(service) => service.update(id, value).await.map(drop),
            #[cfg(feature = "v3")]
            Self::V3(service) => Box::pin(service.update(id, value)).await,
        }
    }

    /// Waits for a change of the registrations after the position that [`Self::registry`] has returned.
    /// May also return without a change, but not before the poll interval has passed.
    pub(super) async fn wait_for_change(&self, position: Option<u64>) {
        match self {
            Self::V2(service) => service.wait_for_change(position).await,
            #[cfg(feature = "v3")]
            Self::V3(service) => Box::pin(service.wait_for_change(position.unwrap_or(0))).await,
        }
    }
}
