//! Lets a restored cluster heal itself, like one that was founded with the same settings.
//!
//! The settings of the start decide this, and not those of the restore. So members that were each restored alone, and
//! then get the same token, all register there and report each other.

use crate::discovery::{self, DiscoveryService};
use crate::member::handle::Handle;
use crate::member::notes;
use crate::replica::{HealingSettings, MemberChange};
use crate::server::config::Config;
use crate::storage::{DataDir, StorageError};
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(500);

/// Whether this member was restored, and has had a token, or a list and a secret, at each start since then.
///
/// A cluster that has run without them must not begin to move votes only because it gets a secret.
pub(crate) fn is_restored_for_fleet(config: &Config, dir: &DataDir) -> Result<bool, StorageError> {
    let is_restored = notes::is_restored(dir)?;
    if is_restored && !config.can_join_by_itself() {
        notes::forget_restored(dir)?;
        return Ok(false);
    }
    Ok(is_restored)
}

/// Gives the first settings to a cluster that has none, with the size of the token. Its only member cannot know that
/// size from the number of voters.
pub(crate) async fn configure(service: DiscoveryService, handle: Handle, settings: HealingSettings) {
    let mut is_logged = false;
    while handle.summary().healing.is_none() {
        sleep(INTERVAL).await;
        let summary = handle.summary();
        if summary.is_founding || summary.healing.is_some() {
            continue;
        }
        match discovery::read_size(&service).await {
            Ok(size) => {
                let settings =
                    HealingSettings { size: Some(size.try_into().unwrap_or(u32::MAX)), ..settings };
                let id = handle.status().id;
                _ = handle
                    .change_members(MemberChange::Configure { id, settings, only_if_unset: true })
                    .await;
            }
            Err(reason) if !std::mem::replace(&mut is_logged, true) => {
                tracing::warn!(url = %service, reason, "no machine can join this restored member until it has read its discovery token");
            }
            Err(_) => {}
        }
    }
}
