//! Keeps a member that has begun alone from serving while its settings lead to another cluster.
//!
//! A daemon that runs before it has its settings is a cluster of one member. When its token or its list changes, this
//! module decides before the member serves again:
//!
//! | the member has stored | its new settings lead to | it |
//! | --- | --- | --- |
//! | nothing | other machines | deletes its data, and begins as a new machine |
//! | keys | an unused token | takes the token |
//! | keys | a list on which no other member runs | waits for the others to join, and keeps asking them |
//! | keys | another cluster | keeps its data, and does not start |

use super::bootstrap::history_limits;
use super::member::RecoveredMember;
use super::resume::resume;
use super::{dns, join};
use crate::discovery;
use crate::fleet::LoneStep;
use crate::member::driver::input::DriverInput;
use crate::member::handle::Handle;
use crate::member::{ServerError, StopCause, ids, notes};
use crate::replica::LogPosition;
use crate::server::StartError;
use crate::server::config::{Bootstrap, Config};
use crate::server::tls::TlsPorts;
use crate::storage::{self, DataDir, Identity, Owner};
use crate::text::quoted;
use crate::text::setting::Setting;
use std::time::Duration;
use tokio::sync::mpsc;

/// How often a member that is still alone asks the other machines of its list.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// The result of [`check`].
#[derive(Debug, PartialEq, Eq)]
pub(in crate::server) enum Checked {
    /// The settings lead to no other cluster.
    Own,
    /// The data directory is empty now.
    Discarded,
    /// No member answers at these peer URLs, but one may be down or cut off.
    Unanswered(Vec<String>),
}

/// # Errors
/// The settings lead to another cluster, or the discovery service does not answer.
pub(in crate::server) async fn check(config: &Config, tls: &TlsPorts) -> Result<Checked, StartError> {
    let data_dir = config.data_dir();
    let noted = notes::bootstrap_settings(&data_dir);
    let has_begun_alone = |owner: &Owner| owner.cluster_id == ids::cluster_id(&[owner.member_id]);
    // The start itself reports an unreadable identity.
    let Some(owner) = Owner::of(&data_dir).ok().flatten().filter(has_begun_alone) else {
        return Ok(Checked::Own);
    };
    if config.force_new_cluster || noted == Some(hash_of_settings(config)) || !leads_to_others(config) {
        return Ok(Checked::Own);
    }

    let dir = DataDir::open_with_wal(&data_dir, config.wal_dir.as_deref())?;
    let Some(identity) = dir.identity()? else { return Ok(Checked::Own) };
    let RecoveredMember { identity, recovered, .. } = resume(&dir, identity, history_limits(config))?;
    let mut state = recovered.state;
    state.replay(&recovered.entries).map_err(StartError::Damaged)?;
    // Data without the note is from etcd or from an earlier release, which knew its token by these signs. A restore has the
    // settings of self-healing before it has ever run.
    let has_healed = state.healing.is_some() && state.applied != LogPosition::FOUNDING;
    let founder_id =
        config.discovery_service().map(|service| ids::member_id(&owner.peer_urls, service.token()));
    let has_used_settings =
        has_healed || notes::is_founded_by_token(&dir)? || founder_id == Some(owner.member_id);
    if state.members.len() > 1 || (noted.is_none() && has_used_settings) {
        return Ok(Checked::Own);
    }
    let has_data = !state.is_unused();
    drop(state);

    let checked = match config.bootstrap() {
        Ok(Bootstrap::Discovery { service }) => {
            check_token(config, &dir, &service, &identity, has_data).await?
        }
        Ok(_) if !has_data => Checked::Discarded,
        Err(error) if !has_data => return Err(error.into()),
        Ok(Bootstrap::Dns { domain, suffix, .. }) => {
            let found = dns::find_members(&domain, &suffix, config).await?;
            check_others(config, tls, found.urls.into_iter().filter(|url| *url != found.own_url).collect())
                .await?
        }
        Ok(_) | Err(_) => check_others(config, tls, join::other_listed_urls(config)).await?,
    };
    if checked == Checked::Discarded {
        drop(dir);
        storage::discard_member(&data_dir)?;
        tracing::warn!(
            "this member has run alone, and has never stored a key: it now begins again with its new settings"
        );
    }
    Ok(checked)
}

fn leads_to_others(config: &Config) -> bool {
    config.discovery_service().is_some()
        || config.discovery_srv.is_some()
        || !join::other_listed_urls(config).is_empty()
}

async fn check_token(
    config: &Config,
    dir: &DataDir,
    service: &discovery::DiscoveryService,
    identity: &Identity,
    has_data: bool,
) -> Result<Checked, StartError> {
    let (cluster, key) = (identity.cluster_id, identity.incarnation);
    let token = discovery::await_token(service, ids::cluster_id).await?;
    let size = match token.step_for_lone(cluster, key, has_data) {
        LoneStep::Discard => return Ok(Checked::Discarded),
        LoneStep::Refuse => None,
        // A start may have ended between the claim and the notes.
        LoneStep::Continue if notes::is_founded_by_token(dir)? => return Ok(Checked::Own),
        LoneStep::Continue | LoneStep::Claim => {
            discovery::claim_token(service, ids::cluster_id, (cluster, key), &config.own_peer_urls()).await?
        }
    };
    let Some(size) = size else {
        return Err(refusal(config, "its discovery token belongs to another cluster"));
    };
    tracing::info!(url = %service, "this member has taken the unused discovery token");
    notes::save_token_size(dir, size)?;
    notes::save_founded_by_token(dir)?;
    Ok(Checked::Own)
}

async fn check_others(config: &Config, tls: &TlsPorts, urls: Vec<String>) -> Result<Checked, StartError> {
    match find_other(config, tls, &urls).await {
        Some(error) => Err(error),
        None => Ok(Checked::Unanswered(urls)),
    }
}

/// The cluster lists no other member, so any that answers belongs to another one. Its cluster ID may be the same.
async fn find_other(config: &Config, tls: &TlsPorts, urls: &[String]) -> Option<StartError> {
    let url = join::find_member(config, urls, tls, |_| true).await?;
    Some(refusal(config, &format!("its settings lead to another cluster at {url}")))
}

/// Stops the member if another cluster answers at one of these URLs. Returns when the member is no longer alone.
pub(in crate::server) async fn keep_asking(
    config: Config,
    tls: TlsPorts,
    urls: Vec<String>,
    handle: Handle,
    driver: mpsc::Sender<DriverInput>,
) {
    loop {
        tokio::time::sleep(ASK_INTERVAL).await;
        let found = find_other(&config, &tls, &urls).await;
        if handle.summary().members.len() > 1 {
            return;
        }
        if let Some(error) = found {
            let end = ServerError::new(StopCause::Copied, error.message(config.audience));
            _ = driver.send(DriverInput::End(end)).await;
            return;
        }
    }
}

fn refusal(config: &Config, problem: &str) -> StartError {
    let setting = match () {
        () if config.discovery_service().is_some() => Setting::Discovery,
        () if config.discovery_srv.is_some() => Setting::DiscoverySrv,
        () => Setting::InitialCluster,
    };
    let dir = quoted(config.data_dir());
    StartError::OtherCluster(format!(
        "this member is a cluster of its own and has stored keys, but {problem}. To join that cluster, save the keys with \
         `quorate backup --data-dir {dir} --out FILE`, and empty {dir}. To keep this cluster, remove {}, or give it an \
         unused discovery token",
        config.name_of(setting)
    ))
}

/// Records that the member runs with these settings. A full disk must not prevent a start.
pub(in crate::server) fn note_settings(config: &Config, dir: &DataDir) {
    let hash = hash_of_settings(config);
    if notes::bootstrap_settings(&config.data_dir()) != Some(hash)
        && let Err(error) = notes::save_bootstrap_settings(dir, hash)
    {
        tracing::warn!(%error, "could not record the token or the list of this start");
    }
}

fn hash_of_settings(config: &Config) -> u64 {
    let token = config.discovery_service().map_or_default(|service| service.token().to_owned());
    let domain = config.discovery_srv.as_deref().unwrap_or_default();
    xxhash_rust::xxh3::xxh3_64([&token, domain, &config.initial_cluster_text()].join("\n").as_bytes())
}
