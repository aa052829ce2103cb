//! Updates the listed address of a member that has moved, if it is the only voter and no copy.

use crate::fleet::urls_of_original;
use crate::member::handle::Handle;
use crate::member::{Summary, notes};
use crate::net::local_addresses::has_address;
use crate::replica::MemberChange;
use crate::server::StartError;
use crate::server::config::{Config, HttpUrl};
use crate::server::port_settings::transport_config;
use crate::server::start::member::RecoveredMember;
use crate::server::tls::TlsPorts;
use crate::server::wiring::peer_identity;
use crate::storage::{DataDir, Identity};
use crate::transport::find_copy;
use std::sync::{Arc, Weak};

/// The peer URLs in the settings of this start and of the one before.
pub(crate) struct OwnAddress {
    present: Vec<String>,
    previous: Vec<String>,
    /// Whether the data directory needs a note with the present URLs.
    lacks_note: bool,
    /// A member that has stopped must not keep its lock.
    dir: Weak<DataDir>,
}

impl OwnAddress {
    pub(crate) fn new(config: &Config, dir: &Arc<DataDir>, identity: &Identity) -> Self {
        let (present, noted) = (config.own_peer_urls(), notes::last_peer_urls(&config.data_dir()));
        // `-peer-addr auto` reads the note before it can read the identity.
        let is_automatic = noted.is_none() && config.peer_address_source.is_some();
        let previous = noted.unwrap_or_else(|| identity.peer_urls.clone());
        Self { lacks_note: is_automatic || present != previous, present, previous, dir: Arc::downgrade(dir) }
    }

    /// Must run after the member has applied its log, and before it admits a machine, which accepts only the listed address.
    ///
    /// A listed address that differs from unchanged settings stays. An operator has set it, as behind NAT.
    pub(super) async fn update_if_alone(self, handle: &Handle) {
        let (id, summary) = (handle.status().id, handle.summary());
        let listed = summary.members.get(&id).map(|member| &member.peer_urls);
        if let Some(listed) = listed.filter(|listed| **listed != self.present)
            && has_one_voter(&summary)
            && self.present != self.previous
        {
            let (old, new) = (listed.join(","), self.present.join(","));
            let change = MemberChange::Move { id, peer_urls: self.present.clone() };
            if let Err(error) = handle.change_members(change).await {
                return tracing::warn!(old, new, %error, "cannot update the peer URLs of this member: restart it to try again");
            }
            tracing::info!(old, new, "this member has moved: updated its peer URLs");
        }
        if let Some(dir) = self.dir.upgrade().filter(|_| self.lacks_note) {
            notes::save_last_peer_urls(&dir, &self.present);
        }
    }
}

/// Fails if the only voter still answers at its earlier address. A copy of it would have a quorum too, so this runs before
/// the member serves.
pub(crate) async fn check_no_original(
    config: &Config,
    tls: &TlsPorts,
    member: &RecoveredMember,
) -> Result<(), StartError> {
    let RecoveredMember { identity, recovered, .. } = member;
    let earlier = notes::last_peer_urls(&config.data_dir()).unwrap_or_else(|| identity.peer_urls.clone());
    // Behind NAT, the machine never has its address.
    let ip_of = |url: &str| url.parse::<HttpUrl>().ok()?.ip().filter(|_| config.listens_on_peer_addr);
    let lacks = |url: &str| ip_of(url).is_some_and(|ip| !has_address(ip));
    let urls = urls_of_original(
        identity.member_id,
        &recovered.state.membership.voters,
        &config.own_peer_urls(),
        &earlier,
        lacks,
    );
    match find_copy(&peer_identity(config, identity), &transport_config(config, tls), &urls).await {
        Some(url) => Err(StartError::Copied { id: identity.member_id, url }),
        None => Ok(()),
    }
}

/// With more voters, another one has accepted the new address and records it.
pub(super) fn has_one_voter(summary: &Summary) -> bool {
    summary.member_infos.values().filter(|member| !member.standby).count() == 1
}
