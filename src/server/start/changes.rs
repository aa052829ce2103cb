//! The membership changes with which a running member finishes its start.

use crate::member::handle::Handle;
use crate::replica::{HealingSettings, MemberChange};
use std::time::Duration;
use tokio::time::sleep;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Changes the listed peer URLs of this member, and returns whether that has succeeded.
pub(super) async fn propose_move(handle: &Handle, listed: &[String], present: &[String]) -> bool {
    let (old, new) = (listed.join(","), present.join(","));
    let change = MemberChange::Move { id: handle.status().id, peer_urls: present.to_vec() };
    if let Err(error) = handle.change_members(change).await {
        tracing::warn!(old, new, %error, "cannot update the peer URLs of this member: restart it to try again");
        return false;
    }
    tracing::info!(old, new, "this member has moved: updated its peer URLs");
    true
}

/// Gives the cluster the `size` of the token that it has taken, because its only member cannot know that from the number of
/// voters. A cluster without settings also gets the `first` ones.
pub(super) async fn resize(handle: &Handle, size: u32, first: Option<HealingSettings>) {
    loop {
        let summary = handle.summary();
        if !summary.is_founding {
            let Some(settings) = summary.healing.map_or(first, |_| Some(HealingSettings::default())) else {
                return;
            };
            let settings =
                HealingSettings { size: first.and_then(|first| first.size).or(Some(size)), ..settings };
            let change = MemberChange::Configure { id: handle.status().id, settings, only_if_unset: false };
            if handle.change_members(change).await.is_ok() {
                return;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}
