//! Keeps the entry of this member in the list of its cluster right.

use crate::member::driver::input::DriverInput;
use crate::member::handle::Handle;
use crate::replica::{HealingSettings, MemberChange};
use crate::server::config::Config;
use crate::server::start::driver::Start;
use crate::server::start::ignored_backup;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// How often a member compares its entry with its settings.
const INTERVAL: Duration = Duration::from_secs(1);

/// The same while something is missing.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);

/// Announces and describes this member, and finishes its `start`. Sets `announced` when the cluster knows this process.
pub(in crate::server) async fn keep_described(
    config: Config,
    handle: Handle,
    mut start: Start,
    announced: watch::Sender<bool>,
    driver: mpsc::Sender<DriverInput>,
) {
    announce(&config, &handle).await;
    ignored_backup::check_cluster(&config, &handle, &driver).await;
    start.update_address(&handle).await;
    let first = if start.resizes() { None } else { start.first_healing_settings() };
    tokio::join!(start.finish(&handle), describe(&config, &handle, first, &announced));
}

async fn announce(config: &Config, handle: &Handle) {
    handle.announce(config.name.clone(), config.announced_client_urls()).await;
}

/// Describes this member whenever the cluster lacks that. Gives the `first` settings to a cluster that has none.
async fn describe(
    config: &Config,
    handle: &Handle,
    first: Option<HealingSettings>,
    announced: &watch::Sender<bool>,
) {
    let (id, description) = (handle.status().id, config.description());
    loop {
        let summary = handle.summary();
        let own = summary.member_infos.get(&id);
        let first = first.filter(|_| summary.healing.is_none());
        let change = if own.is_some_and(|own| own.command_version == 0) {
            // It has returned after it was dropped.
            announce(config, handle).await;
            continue;
        } else if let Some(settings) = first.filter(|_| !summary.is_founding) {
            Some(MemberChange::Configure { id, settings, only_if_unset: true })
        } else if summary.healing.is_some() && own.is_some_and(|own| own.description != description) {
            Some(MemberChange::Describe { id, description: description.clone() })
        } else {
            None
        };

        let is_settled = change.is_none() && first.is_none();
        if let Some(change) = change
            && handle.change_members(change).await.is_ok()
        {
            continue;
        }
        announced.send_if_modified(|known| !std::mem::replace(known, true));
        sleep(if is_settled { INTERVAL } else { SHORT_INTERVAL }).await;
    }
}
