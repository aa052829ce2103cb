//! Lets a token lead to the present members of its cluster, after the founders are gone.
//!
//! A cluster that heals itself keeps one more registration at its token. The key is the id of the cluster,
//! and the value has the peer URLs of all members, under the name `quorate-cluster`. An only member adds its
//! key. Every discovery service stores such a registration. Founders ignore it, because it is beyond the size of the cluster.
//!
//! The registration also says that the cluster has data. From then on, nobody founds it again. If the
//! service loses the token, the leader creates it again with this registration.

use super::error::DiscoveryError;
use super::registrar::Registrar;
use super::registry::{CLUSTER_NAME, registration_value};
use super::service::Timing;
use super::settings::DiscoveryService;
use crate::fleet::{Claim, Holder, Token, key_url};
use crate::text::setting::Audience;
use std::time::Duration;
use tokio::time::timeout;

/// The longest time for the requests of a member that can do without the service.
const ATTEMPT_MAX: Duration = Duration::from_secs(20);

const NO_ANSWER: &str = "the discovery service does not answer";

/// Derives the id of a cluster from those of its founders.
type ClusterId = fn(&[u64]) -> u64;

/// A cluster that wants its token to lead to its members.
#[derive(Clone, Copy)]
pub(crate) struct RunningCluster<'a> {
    pub id: u64,
    /// The size for a token that must be created again.
    pub size: usize,
    pub peer_urls: &'a [String],
}

/// Reads a token that must exist. Waits for the service as long as a founder does.
pub(crate) async fn await_token(
    service: &DiscoveryService,
    cluster_id: ClusterId,
) -> Result<Token, DiscoveryError> {
    let (registry, _) = Registrar::new(service, Timing::default())?.registry().await?;
    Ok(registry.owner(cluster_id).map_or(Token::Open, Token::Owned))
}

/// Reads a token, but gives up if the service does not answer at once.
pub(crate) async fn read_token(
    service: &DiscoveryService,
    cluster_id: ClusterId,
    audience: Audience,
) -> Result<Token, String> {
    attempt(async { read(&mut impatient(service)?, cluster_id, audience).await }).await
}

/// Returns to whom a token belongs, for the only member of a cluster. With the peer URLs of a `claim`, it first takes an
/// unused token in the name of the `key`, which the member must have stored. It waits for the service as long as a founder does.
pub(crate) async fn holder_of_token(
    service: &DiscoveryService,
    cluster_id: ClusterId,
    (cluster, key): (u64, u64),
    claim: Option<&[String]>,
) -> Result<Holder, DiscoveryError> {
    let mut service = Registrar::new(service, Timing::default())?;
    loop {
        let (registry, _) = service.registry().await?;
        let size = u32::try_from(registry.size).unwrap_or(u32::MAX);
        match (registry.owner(cluster_id).map_or(Token::Open, Token::Owned).holder(size, cluster, key), claim)
        {
            // A founder has registered with this ID.
            (Holder::Nobody, Some(_)) if registry.has(cluster) => return Ok(Holder::Other),
            // Another machine may be faster, so only the next read shows the result.
            (Holder::Nobody, Some(peer_urls)) => {
                let urls = [peer_urls, &[key_url(key)]].concat();
                service.register(cluster, &registration_value(CLUSTER_NAME, &urls)).await?;
            }
            (holder @ Holder::Own { .. }, Some(_)) => {
                tracing::info!(url = %registry.url, "this member has taken the unused discovery token");
                return Ok(holder);
            }
            (holder, _) => return Ok(holder),
        }
    }
}

/// Why a token does not lead to its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unregistered {
    /// It belongs to another one.
    Lost,
    /// The service has dropped the token and does not create it again, or it refuses the request.
    Refused(String),
    /// The service does not answer.
    Unanswered(String),
}

/// Lets a token lead to the members of a cluster. `on_replaced` gets the addresses that the token had until now.
pub(crate) async fn register_cluster(
    service: &DiscoveryService,
    cluster_id: ClusterId,
    cluster: RunningCluster<'_>,
    on_replaced: impl FnOnce(Vec<String>),
) -> Result<(), Unregistered> {
    let (id, value) = (cluster.id, registration_value(CLUSTER_NAME, cluster.peer_urls));
    let mut is_refused = false;
    let requests = async {
        let mut service = impatient(service)?;
        let token = read(&mut service, cluster_id, Audience::Operator).await?;
        match token.claim(id, cluster.peer_urls) {
            Claim::Holds => return Ok(true),
            Claim::Lost => return Ok(false),
            Claim::Update => {
                on_replaced(token.urls_of(id));
                return service.update(id, &value).await.map(|()| true);
            }
            Claim::Register => _ = service.register(id, &value).await?,
            Claim::Restore => {
                // A request that the service does not understand is repeated until the time is up.
                is_refused = true;
                service.register(id, &value).await?;
                service.create_size(cluster.size).await?;
                tracing::warn!(
                    "the discovery service had lost the token, so this member has created it again"
                );
            }
        }
        // Founders may have taken the last places first.
        match read(&mut service, cluster_id, Audience::Operator).await? {
            Token::Missing(reason) => Err(DiscoveryError::BadSettings { reason }),
            token => Ok(matches!(token, Token::Owned(owner) if owner.id == id)),
        }
    };
    let reason = match timeout(ATTEMPT_MAX, Box::pin(requests)).await {
        Ok(Ok(is_own)) => return if is_own { Ok(()) } else { Err(Unregistered::Lost) },
        Ok(Err(error)) => {
            is_refused |= !matches!(error, DiscoveryError::Unreachable { .. });
            error.message(Audience::Operator)
        }
        Err(_) => NO_ANSWER.to_owned(),
    };
    Err(if is_refused { Unregistered::Refused(reason) } else { Unregistered::Unanswered(reason) })
}

async fn read(
    service: &mut Registrar,
    cluster_id: ClusterId,
    audience: Audience,
) -> Result<Token, DiscoveryError> {
    match service.registry().await {
        Ok((registry, _)) => Ok(registry.owner(cluster_id).map_or(Token::Open, Token::Owned)),
        Err(error @ (DiscoveryError::SizeMissing { .. } | DiscoveryError::TokenMissing { .. })) => {
            Ok(Token::Missing(error.message(audience)))
        }
        Err(error) => Err(error),
    }
}

fn impatient(service: &DiscoveryService) -> Result<Registrar, DiscoveryError> {
    Registrar::new(service, Timing { first_contact: Duration::ZERO, ..Timing::default() })
}

async fn attempt<T>(requests: impl Future<Output = Result<T, DiscoveryError>>) -> Result<T, String> {
    match timeout(ATTEMPT_MAX, Box::pin(requests)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(NO_ANSWER.to_owned()),
    }
}
