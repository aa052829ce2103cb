//! Keeps the entry of this member in the list of its cluster right.

use crate::member::Summary;
use crate::member::handle::Handle;
use crate::replica::{ChangeError, HEALING_VERSION, HealingSettings, MemberChange};
use crate::server::config::Config;
use crate::server::fleet::client::Applicant;
use crate::server::fleet::proof::{JoinRequest, Verdict};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{SetOnce, watch};
use tokio::time::sleep;

/// How often a member compares its entry with its settings.
const INTERVAL: Duration = Duration::from_secs(1);

/// The same while something is missing.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);

/// A member asks whether it was dropped after each this many election timeouts without a leader.
const ASK_EVERY_TIMEOUTS: u32 = 3;

/// Set when the cluster has dropped this member, and is full. It has the request with which to ask again.
pub(crate) type CrowdedOut = Arc<SetOnce<JoinRequest>>;

/// Whether a member with first settings for its cluster will still give them, without an upgrade.
pub(crate) fn awaits_first_settings(summary: &Summary) -> bool {
    summary.healing.is_none() && (summary.is_founding || summary.enabled_version >= HEALING_VERSION)
}

/// Announces and describes this member, and does so again when the cluster lacks that. Gives the `first`
/// settings to a cluster that has none. Sets `announced` when the cluster knows this process.
pub(crate) async fn keep_described(
    config: Config,
    handle: Handle,
    first: Option<HealingSettings>,
    announced: watch::Sender<bool>,
) {
    let announce = || handle.announce(config.name.clone(), config.announced_client_urls());
    announce().await;
    let (id, description) = (handle.status().id, config.description());
    loop {
        let summary = handle.summary();
        let own = summary.member_infos.get(&id);
        let first = first.filter(|_| awaits_first_settings(&summary));
        let change = if own.is_some_and(|own| own.command_version == 0) {
            // It has returned after it was dropped.
            announce().await;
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

/// While this member has no leader, asks the cluster to list it. The cluster may have dropped it, or may have
/// replaced all members that it knows. It keeps its id and its data.
pub(crate) async fn return_when_lost(
    handle: Handle,
    applicant: Applicant,
    election_timeout: Duration,
    crowded_out: CrowdedOut,
) {
    let interval = election_timeout * ASK_EVERY_TIMEOUTS;
    let mut last_verdict = None;
    loop {
        sleep(interval).await;
        if handle.status().leader_contact.is_some_and(|time| time < interval) {
            last_verdict = None;
            continue;
        }
        let known: Vec<String> =
            handle.summary().members.values().flat_map(|member| member.peer_urls.clone()).collect();
        let Ok(answer) = applicant.ask_cluster(&known).await else { continue };
        if last_verdict.as_ref() != Some(&answer.verdict) {
            log_refusal(&answer.verdict);
        }
        let is_listed = answer.members.iter().any(|member| member.id == applicant.request.id);
        match answer.verdict {
            _ if !trusts_token(&handle.summary(), &applicant) => {}
            // After a failure, the next round tries again.
            Verdict::Admitted { .. } => _ = handle.introduce(answer.member_infos()),
            // The others may have no quorum without this member, and it may know none of them.
            Verdict::Wait { .. } if is_listed => _ = handle.introduce(answer.member_infos()),
            Verdict::Full { .. } => _ = crowded_out.set(applicant.request.clone()),
            _ => {}
        }
        last_verdict = Some(answer.verdict);
    }
}

/// Where the token alone admits nobody, it must not lead this member and its clients elsewhere either.
fn trusts_token(summary: &Summary, applicant: &Applicant) -> bool {
    let checked =
        summary.healing_settings().check_token_suffices(summary.auth.enabled, applicant.checks_certificates);
    checked != Err(ChangeError::NotCertified)
}

fn log_refusal(verdict: &Verdict) {
    let reason = match verdict {
        Verdict::Full { .. } => "the cluster is full",
        Verdict::NotCertified => {
            "the cluster has users: it needs a certificate for members, or `quorate healing --newcomers open`"
        }
        Verdict::Refused { reason } => reason,
        Verdict::Admitted { .. } | Verdict::Wait { .. } | Verdict::Replaced { .. } => return,
    };
    tracing::warn!(
        reason,
        "the cluster no longer lists this member, and does not take it back. It keeps its data, and asks again"
    );
}
