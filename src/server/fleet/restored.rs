//! Lets a cluster that was restored, or has taken an unused token, heal itself like one that was founded with the same settings.

use crate::member::handle::Handle;
use crate::member::notes;
use crate::replica::{HealingSettings, MemberChange};
use crate::server::config::Config;
use crate::storage::{DataDir, StorageError};
use std::sync::Weak;
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(100);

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

/// Gives the cluster the `size` of the token that it has taken, because its only member cannot know that from the number of
/// voters. A cluster without settings also gets the `first` ones.
pub(crate) async fn configure(handle: Handle, dir: Weak<DataDir>, size: u32, first: Option<HealingSettings>) {
    loop {
        sleep(INTERVAL).await;
        let summary = handle.summary();
        if summary.is_founding {
            continue;
        }
        let Some(settings) = summary.healing.map_or(first, |_| Some(HealingSettings::default())) else {
            break;
        };
        let settings =
            HealingSettings { size: first.and_then(|first| first.size).or(Some(size)), ..settings };
        let change = MemberChange::Configure { id: handle.status().id, settings, only_if_unset: false };
        if handle.change_members(change).await.is_ok() {
            break;
        }
    }
    if let Some(Err(error)) = dir.upgrade().map(|dir| notes::forget_token_size(&dir)) {
        tracing::warn!(%error, "the next start will give the cluster the size of its token again");
    }
}
