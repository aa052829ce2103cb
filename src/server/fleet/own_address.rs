//! Updates the listed address of a member that has moved, if it is the only voter.

use crate::member::handle::Handle;
use crate::member::{Summary, notes};
use crate::replica::MemberChange;
use crate::server::config::Config;
use crate::storage::DataDir;
use std::sync::{Arc, Weak};

/// The peer URLs in the settings of this start.
pub(crate) struct OwnAddress {
    present: Vec<String>,
    /// Whether an earlier start may have given other URLs to the cluster.
    has_changed: bool,
    /// Whether the data directory needs a note with the present URLs.
    lacks_note: bool,
    /// A member that has stopped must not keep its lock.
    dir: Weak<DataDir>,
}

impl OwnAddress {
    pub(crate) fn new(config: &Config, dir: &Arc<DataDir>, first_urls: &[String]) -> Self {
        let (present, noted) = (config.own_peer_urls(), notes::last_peer_urls(&config.data_dir()));
        // `-peer-addr auto` reads the note before it can read the identity.
        let is_automatic = noted.is_none() && config.peer_address_source.is_some();
        let has_changed = present != noted.as_deref().unwrap_or(first_urls) || notes::is_moving(dir);
        Self { lacks_note: is_automatic || has_changed, present, has_changed, dir: Arc::downgrade(dir) }
    }

    /// Must run after the member has applied its log, and before it admits a machine, which accepts only the listed address.
    ///
    /// A listed address that differs from unchanged settings stays. An operator has set it, as behind NAT.
    pub(super) async fn update_if_alone(self, handle: &Handle) {
        let (id, summary) = (handle.status().id, handle.summary());
        let listed = summary.members.get(&id).map(|member| &member.peer_urls);
        if let Some(listed) = listed.filter(|listed| **listed != self.present)
            && has_one_voter(&summary)
            && self.has_changed
        {
            self.begin_move();
            let (old, new) = (listed.join(","), self.present.join(","));
            let change = MemberChange::Move { id, peer_urls: self.present.clone() };
            if let Err(error) = handle.change_members(change).await {
                return tracing::warn!(old, new, %error, "cannot update the peer URLs of this member: restart it to try again");
            }
            tracing::info!(old, new, "this member has moved: updated its peer URLs");
        }
        self.finish();
    }

    /// The process may end after the cluster has stored the move. The next start must then not take the listed URLs for
    /// those of an operator.
    fn begin_move(&self) {
        if let Some(dir) = self.dir.upgrade() {
            notes::save_moving(&dir);
        }
    }

    fn finish(self) {
        if let Some(dir) = self.dir.upgrade().filter(|_| self.lacks_note) {
            notes::save_last_peer_urls(&dir, &self.present);
            notes::forget_moving(&dir);
        }
    }
}

/// Records the address of a recovered member before it serves. It may be a copy whose original still runs, and
/// [`check_no_original`](super::copies::check_no_original) must not ask at that address if the next start comes before the move is finished.
pub(crate) fn note_recovery(config: &Config, dir: &Arc<DataDir>, first_urls: &[String]) {
    let address = OwnAddress::new(config, dir, first_urls);
    if address.has_changed {
        address.begin_move();
        notes::save_last_peer_urls(dir, &address.present);
    }
}

/// With more voters, another one has accepted the new address and records it.
pub(super) fn has_one_voter(summary: &Summary) -> bool {
    summary.member_infos.values().filter(|member| !member.standby).count() == 1
}

#[cfg(test)]
#[test]
fn the_next_start_finishes_or_corrects_an_interrupted_move() {
    let path = tempfile::tempdir().unwrap();
    let dir = Arc::new(DataDir::open_with_wal(path.path(), None).unwrap());
    let config = |host| Config {
        data_dir: Some(path.path().to_owned()),
        initial_advertise_peer_urls: vec![crate::server::config::HttpUrl::new(host, 1)],
        ..Config::default()
    };
    let start = |host| OwnAddress::new(&config(host), &dir, &config("old").own_peer_urls());
    assert!(!start("old").has_changed);
    start("new").begin_move();
    assert!(start("old").has_changed && start("new").has_changed);
    start("old").finish();
    assert!(!start("old").has_changed);

    // A recovery at another address ends before it has updated the listed one.
    note_recovery(&config("new"), &dir, &config("old").own_peer_urls());
    assert_eq!(notes::last_peer_urls(path.path()), Some(config("new").own_peer_urls()));
    assert!(start("new").has_changed);
}
