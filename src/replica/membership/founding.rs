//! Lets a new cluster begin with the newest commands although some founders are missing.
//!
//! A new cluster enables a command version when all members have announced theirs. So the leader announces
//! its own version for the absent members. That is an ordinary command, which older releases apply in the
//! same way. An absent member replaces it with its own announcement when it arrives. If its program is
//! older, the others refuse it until it is upgraded.

use crate::proto::command::Announce;
use crate::proto::command::request::Body;
use crate::replica::core::Replica;
use crate::replica::state::v3::V3_VERSION;

impl Replica {
    /// Returns the announcements for the absent members, if the leader should propose them now.
    pub(crate) fn announcements_for_absent(&self) -> Option<Vec<Body>> {
        // A member that was upgraded must leave the decision to the operator.
        if self.state.enabled_version != 0 || !self.started_empty {
            return None;
        }
        // An unapplied entry could contain the real announcement, which must not be replaced.
        if self.state.applied.index != self.raw.raft.raft_log.last_index() {
            return None;
        }
        let (members, voters) = (&self.state.members, &self.state.membership.voters);
        let (present, absent): (Vec<_>, Vec<_>) =
            members.iter().partition(|(_, info)| info.command_version > 0);
        let is_ready = present.iter().filter(|(id, _)| voters.contains(id)).count() * 2 > voters.len()
            && present.iter().all(|(_, info)| info.command_version >= V3_VERSION)
            && !absent.is_empty()
            && !absent.iter().any(|(id, _)| self.is_recently_active(**id));
        let announcements = absent.into_iter().map(|(id, info)| {
            Body::Announce(Announce {
                member: *id,
                name: info.name.clone(),
                client_urls: info.client_urls.clone(),
                incarnation: info.incarnation,
                command_version: self.config.versions.newest,
            })
        });
        is_ready.then(|| announcements.collect())
    }
}
