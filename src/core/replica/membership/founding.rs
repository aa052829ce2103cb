//! Lets a new cluster begin with the newest commands although some founders are missing.
//!
//! A new cluster enables a command version when all members have announced theirs. So the leader announces
//! its own version for the absent members. That is an ordinary command, which older releases apply in the
//! same way. An absent member replaces it with its own announcement when it arrives. If its program is
//! older, the others refuse it until it is upgraded.

use crate::proto::command::Announce;
use crate::proto::command::request::Body;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::state::v3::V3_VERSION;

/// Returns the announcements for the absent members, if the leader of a new cluster should propose
/// them now.
pub(super) fn announcements_for_absent(node: &RaftNode, peers: &Peers) -> Option<Vec<Body>> {
    // An unapplied entry could contain the real announcement, which must not be replaced.
    if node.state().enabled_version != 0 || node.applied() != node.last_index() {
        return None;
    }

    let members = &node.state().members;
    if !node.has_quorum_of(|voter| members.get(&voter).is_some_and(|info| info.command_version > 0)) {
        return None;
    }
    let (present, absent): (Vec<_>, Vec<_>) = members.iter().partition(|(_, info)| info.command_version > 0);
    let is_ready = present.iter().all(|(_, info)| info.command_version >= V3_VERSION)
        && !absent.is_empty()
        && !absent.iter().any(|(id, _)| peers.is_recently_active(node, **id));
    if !is_ready {
        return None;
    }

    let announcements = absent.into_iter().map(|(id, info)| {
        Body::Announce(Announce {
            member: *id,
            name: info.name.clone(),
            client_urls: info.client_urls.clone(),
            incarnation: info.incarnation,
            command_version: node.config().versions.newest,
        })
    });
    Some(announcements.collect())
}
