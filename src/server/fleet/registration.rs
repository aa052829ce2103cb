//! Keeps the addresses of the members at the discovery token, while this member leads a cluster that heals.
//!
//! After a recovery without a quorum, the old voters may return as a second cluster. As soon as they have the
//! alarm `SPLIT`, they no longer write to the token.

use crate::discovery::{self, DiscoveryService, RunningCluster, Unregistered};
use crate::fleet::{Claim, key_url};
use crate::member::handle::Handle;
use crate::member::{Alarm, TokenProblem, ids};
use crate::text::setting::Audience;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often the leader looks for a change of the addresses.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often it checks the token. The service may have lost it, or a former leader may have written to it.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// `has_peers` says that the settings name members, so that new machines can do without the token. `key` is the
/// fingerprint of this member. `replaced` gets the addresses that this member has last overwritten.
pub(crate) async fn keep_registered(
    service: DiscoveryService,
    has_peers: bool,
    key: u64,
    handle: Handle,
    replaced: watch::Sender<Vec<String>>,
) {
    let mut checked: Option<(Vec<String>, Instant)> = None;
    let mut logged: Option<Discriminant<Unregistered>> = None;
    loop {
        sleep(INTERVAL).await;
        let (status, summary) = (handle.status(), handle.summary());
        let healing = summary.healing_settings();
        if status.condition.leader != status.id || !healing.is_on {
            checked = None;
            handle.set_token_problem(None);
            continue;
        }
        let mut peer_urls: Vec<String> =
            summary.members.values().flat_map(|member| member.peer_urls.clone()).collect();
        peer_urls.sort_unstable();
        peer_urls.dedup();
        if summary.members.len() == 1 {
            peer_urls.push(key_url(key));
        }
        if checked.as_ref().is_some_and(|(known, at)| *known == peer_urls && at.elapsed() < CHECK_INTERVAL) {
            continue;
        }

        // The outdated one of two clusters must not attract new machines.
        if status.alarms.contains(&Alarm::Split) {
            if let Ok(token) = discovery::read_token(&service, ids::cluster_id, Audience::Operator).await {
                let is_lost = token.claim(status.cluster_id, &peer_urls) == Claim::Lost;
                handle.set_token_problem(is_lost.then_some(TokenProblem::Lost));
            }
            checked = Some((peer_urls, Instant::now()));
            continue;
        }

        let cluster = RunningCluster { id: status.cluster_id, size: healing.size, peer_urls: &peer_urls };
        let on_replaced = |urls| _ = replaced.send_replace(urls);
        let failure =
            discovery::register_cluster(&service, ids::cluster_id, cluster, on_replaced).await.err();
        if std::mem::replace(&mut logged, failure.as_ref().map(discriminant)) != logged {
            log_change(&service, failure.as_ref());
        }
        handle.set_token_problem(failure.map(|failure| match failure {
            Unregistered::Lost => TokenProblem::Lost,
            Unregistered::Refused(reason) if !has_peers => TokenProblem::Gone(reason),
            Unregistered::Unanswered(reason) if !has_peers => TokenProblem::Unanswered(reason),
            Unregistered::Refused(reason) | Unregistered::Unanswered(reason) => {
                TokenProblem::NeedsPeers(reason)
            }
        }));
        checked = Some((peer_urls, Instant::now()));
    }
}

fn log_change(service: &DiscoveryService, failure: Option<&Unregistered>) {
    match failure {
        None => tracing::info!(url = %service, "the discovery token leads to the present members again"),
        Some(Unregistered::Lost) => {
            tracing::error!(url = %service, "the discovery token belongs to another cluster, which new machines will join. Stop that cluster, and give all members a new token");
        }
        Some(Unregistered::Refused(reason) | Unregistered::Unanswered(reason)) => {
            tracing::warn!(url = %service, reason, "cannot register the present members at the discovery token. New machines may need -peers to find them");
        }
    }
}
