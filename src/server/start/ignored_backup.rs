//! Keeps a cluster that began empty from serving in place of the backup of `Config::restore`.
//!
//! That setting may stay set for ever, so a member of a cluster with keys only logs that it ignores the backup. A restored
//! cluster never counts as unused, even if its backup had no keys.

use super::member::RecoveredMember;
use crate::member::driver::input::DriverInput;
use crate::member::handle::Handle;
use crate::member::{ServerError, StopCause};
use crate::server::StartError;
use crate::server::config::Config;
use crate::text::quoted;
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Fails at once if the member is alone, and has never stored anything.
pub(super) fn check_own_data(config: &Config, member: &RecoveredMember) -> Result<(), StartError> {
    let Some(backup) = &config.restore else { return Ok(()) };
    if member.recovered.state.is_unused() {
        let mut state = member.recovered.state.clone();
        state.replay(&member.recovered.entries).map_err(StartError::Damaged)?;
        if state.is_unused() && state.members.len() == 1 {
            return Err(StartError::Backup(refusal(config, backup)));
        }
    }
    tracing::info!("this member has data, so it does not restore {}", backup.display());
    Ok(())
}

/// Stops the member if its cluster has never stored anything, and then never returns. The member must have caught up, because
/// it may have missed the first keys.
pub(in crate::server) async fn check_cluster(
    config: &Config,
    handle: &Handle,
    driver: &mpsc::Sender<DriverInput>,
) {
    let Some(backup) = &config.restore else { return };
    let is_unused = loop {
        match handle.whole_state().await {
            Ok(state) => break state.is_unused(),
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    };
    if is_unused {
        _ = driver
            .send(DriverInput::End(ServerError::new(StopCause::NotRestored, refusal(config, backup))))
            .await;
        std::future::pending::<()>().await;
    }
}

fn refusal(config: &Config, backup: &Path) -> String {
    format!(
        "`Config::restore` names {}, but this member belongs to a cluster that began without it, and has never \
         stored a key. Stop all its members, empty their data directories, such as {}, and start them again{}. To keep the empty \
         cluster, remove the setting",
        quoted(backup),
        quoted(config.data_dir()),
        if config.discovery_service().is_some() { " with a new discovery token" } else { "" }
    )
}
