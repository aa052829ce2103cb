//! Completes the bootstrap of a new cluster before its first write.
//!
//! 1. The members announce their command versions. The state enables the lowest one when it has all.
//! 2. A quorum must be enough, so the leader announces its own version for the absent members. That
//!    is an ordinary command, which older releases apply in the same way. An absent member replaces
//!    it when it arrives. If its binary is older, the others refuse it until it is upgraded.
//! 3. The leader commits the cluster's random value, see `state::lineage`.
//!
//! Other requests stay queued until then. Without the value, a cluster with the same settings could
//! overwrite them.

use crate::proto::command::Announce;
use crate::proto::command::request::Body;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::state::lineage::FOUNDINGS_VERSION;
use crate::replica::state::v3::V3_VERSION;

/// Whether the cluster is about to get its random value. With an older member, it gets none.
pub(super) fn is_pending(node: &RaftNode) -> bool {
    node.state().awaits_founding()
        || (may_begin_with(node, FOUNDINGS_VERSION) && !has_member_before(node, FOUNDINGS_VERSION))
}

/// Whether the cluster has no command version yet, and this member supports the given one.
fn may_begin_with(node: &RaftNode, version: u32) -> bool {
    node.state().enabled_version == 0 && node.config().versions.newest >= version
}

fn has_member_before(node: &RaftNode, version: u32) -> bool {
    node.state().members.values().any(|info| (1..version).contains(&info.command_version))
}

/// A leader's wait for the announcements of a new cluster.
#[derive(Debug, Default)]
pub(super) struct Bootstrap {
    /// The tick at which this leader first had the announcements of a quorum.
    quorum_since: Option<u64>,
}

impl Bootstrap {
    /// Returns the announcements for the absent members, if the leader should propose them now.
    ///
    /// The list is empty if these members were removed. It still takes an entry to enable the version.
    pub(super) fn announcements_for_absent(&mut self, node: &RaftNode, peers: &Peers) -> Option<Vec<Body>> {
        // An unapplied entry could contain the real announcement, which must not be replaced.
        if !may_begin_with(node, V3_VERSION) || node.applied() != node.last_index() {
            return None;
        }
        let members = &node.state().members;
        if !node.has_quorum_of(|voter| members.get(&voter).is_some_and(|info| info.command_version > 0)) {
            return None;
        }

        // A running member may be about to announce an older version. But it may also be unable to
        // hear the leader, and must not block the writes for long.
        let absent = || members.iter().filter(|(_, info)| info.command_version == 0);
        let waited = node.ticks() - *self.quorum_since.get_or_insert(node.ticks());
        if waited <= node.election_ticks() && absent().any(|(id, _)| peers.is_recently_active(node, *id)) {
            return None;
        }

        // Releases with version 1 leave a bootstrap open. Upgrading their members must not enable anything.
        let command_version =
            if has_member_before(node, V3_VERSION) { 1 } else { node.config().versions.newest };
        let announcements = absent().map(|(id, info)| {
            Body::Announce(Announce {
                member: *id,
                name: info.name.clone(),
                client_urls: info.client_urls.clone(),
                incarnation: info.incarnation,
                command_version,
            })
        });
        Some(announcements.collect())
    }
}
