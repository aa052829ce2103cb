//! Looks at the data and at the list of a member that has begun alone, and whose settings now lead to other machines.

use super::bootstrap::{history_limits, identity_of};
use super::member::RecoveredMember;
use super::resume::resume;
use super::{dns, join};
use crate::fleet::start::Content;
use crate::member::driver::input::DriverInput;
use crate::member::handle::Handle;
use crate::member::{ServerError, StopCause, ids};
use crate::replica::LogPosition;
use crate::server::StartError;
use crate::server::config::{Bootstrap, Config};
use crate::server::tls::TlsPorts;
use crate::storage::DataDir;
use crate::text::quoted;
use crate::text::setting::Setting;
use std::time::Duration;
use tokio::sync::mpsc;

/// How often a member that is still alone asks the other machines of its list.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// Loads the state of the member, and applies its whole log.
pub(super) fn inspect(config: &Config, dir: &DataDir) -> Result<Content, StartError> {
    let RecoveredMember { identity, recovered, .. } = resume(dir, identity_of(dir)?, history_limits(config))?;
    let mut state = recovered.state;
    state.replay(&recovered.entries).map_err(StartError::Damaged)?;
    let id_of_token =
        config.discovery_service().map(|service| ids::member_id(&identity.peer_urls, service.token()));
    Ok(Content {
        has_others: state.members.len() > 1,
        has_data: !state.is_unused(),
        has_healing: state.healing.is_some(),
        has_run: state.applied != LogPosition::FOUNDING,
        has_id_of_token: id_of_token == Some(identity.member_id),
    })
}

/// The peer URLs of the other machines on the list, or in the SRV records.
pub(super) async fn listed_urls(config: &Config) -> Result<Vec<String>, StartError> {
    let Ok(Bootstrap::Dns { domain, suffix, .. }) = config.bootstrap() else {
        return Ok(join::other_listed_urls(config));
    };
    let found = dns::find_members(&domain, &suffix, config).await?;
    Ok(found.urls.into_iter().filter(|url| *url != found.own_url).collect())
}

/// The cluster lists no other member, so any that answers belongs to another one. Its cluster ID may be the same.
pub(super) async fn find_other(config: &Config, tls: &TlsPorts, urls: &[String]) -> Option<StartError> {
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

pub(super) fn refusal(config: &Config, problem: &str) -> StartError {
    let setting = if config.discovery_service().is_some() {
        Setting::Discovery
    } else if config.discovery_srv.is_some() {
        Setting::DiscoverySrv
    } else {
        Setting::InitialCluster
    };
    let dir = quoted(config.data_dir());
    StartError::OtherCluster(format!(
        "this member is a cluster of its own and has stored keys, but {problem}. To join that cluster, save the keys with \
         `quorate backup --data-dir {dir} --out FILE`, and empty {dir}. To keep this cluster, remove {}, or give it an \
         unused discovery token",
        config.name_of(setting)
    ))
}
