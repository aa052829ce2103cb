//! Keeps the addresses of the members at the discovery token, while this member leads a cluster that heals.

use crate::discovery::{self, DiscoveryService};
use crate::member::handle::Handle;
use crate::member::ids;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the leader looks for a change of the addresses.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often it checks a registration that should be right. A former leader may have written after it.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn keep_registered(service: DiscoveryService, handle: Handle) {
    let mut registered: Option<(Vec<String>, Instant)> = None;
    let mut has_failed = false;
    loop {
        sleep(INTERVAL).await;
        let (status, summary) = (handle.status(), handle.summary());
        if status.leader != status.id || !summary.healing_settings().is_on {
            registered = None;
            continue;
        }
        let mut urls: Vec<String> =
            summary.members.values().flat_map(|member| member.peer_urls.clone()).collect();
        urls.sort_unstable();
        urls.dedup();
        if registered.as_ref().is_some_and(|(known, at)| *known == urls && at.elapsed() < CHECK_INTERVAL) {
            continue;
        }

        match discovery::register_cluster(&service, ids::cluster_id, status.cluster_id, &urls).await {
            Ok(()) => {
                if std::mem::take(&mut has_failed) {
                    tracing::info!(url = %service, "the discovery token leads to the present members again");
                }
                registered = Some((urls, Instant::now()));
            }
            Err(reason) => {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(url = %service, reason, "cannot register the present members at the discovery token. New machines may need -peers to find them");
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}
