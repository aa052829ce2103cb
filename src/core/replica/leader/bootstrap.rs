//! Completes the bootstrap of a cluster before its first write.
//!
//! A new cluster has no command version yet, and stored data can have one below the baseline. Both take the
//! same steps:
//!
//! 1. The members announce their command versions.
//! 2. A quorum must be enough, so the leader announces a version for the absent members, and enables it in
//!    the same entry. An absent member replaces that announcement when it arrives. If its binary is too old,
//!    the others refuse it until it is upgraded.
//! 3. The leader commits the cluster's random value, see `state::lineage`.
//!
//! Other requests stay queued until then. Without the value, a cluster with the same settings could
//! overwrite them.

use crate::proto::command::request::Body;
use crate::proto::command::{Announce, EnableVersion};
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::state::members::MemberInfo;
use crate::replica::state::version::BASELINE_VERSION;

/// Whether a step of the bootstrap is not applied yet.
pub(super) fn is_pending(node: &RaftNode) -> bool {
    lacks_version(node) || node.state().awaits_founding()
}

/// Whether the log may only get announcements, and the entry that enables a version.
pub(super) fn lacks_version(node: &RaftNode) -> bool {
    node.state().enabled_version < BASELINE_VERSION
}

/// A leader's wait for the announcements.
#[derive(Debug, Default)]
pub(super) struct Bootstrap {
    /// The tick at which this leader first had the announcements of a quorum.
    quorum_since: Option<u64>,
}

impl Bootstrap {
    /// Returns the requests that enable the version, if the leader should propose them now.
    pub(super) fn enabling_requests(&mut self, node: &RaftNode, peers: &Peers) -> Option<Vec<Body>> {
        // An unapplied entry could contain the real announcement, which must not be replaced.
        if !lacks_version(node) || node.applied() != node.last_index() {
            return None;
        }
        let state = node.state();
        let has_announced = |info: &MemberInfo| info.command_version >= BASELINE_VERSION;
        if !node.has_quorum_of(|voter| state.members.get(&voter).is_some_and(has_announced)) {
            return None;
        }

        // A running member may be about to announce an older version than this one has. But it may also be
        // unable to hear the leader, and must not block the writes for long.
        let absent = || state.members.iter().filter(|(_, info)| !has_announced(info));
        let waited = node.ticks() - *self.quorum_since.get_or_insert(node.ticks());
        if waited <= node.election_ticks() && absent().any(|(id, _)| peers.is_recently_active(node, *id)) {
            return None;
        }

        // Above the baseline, only the operator ends the way back of a cluster that has run before.
        let version =
            if state.enabled_version == 0 { node.config().versions.newest } else { BASELINE_VERSION };
        let announcements = absent().map(|(id, info)| {
            Body::Announce(Announce {
                member: *id,
                name: info.name.clone(),
                client_urls: info.client_urls.clone(),
                incarnation: info.incarnation,
                command_version: version,
            })
        });
        Some(announcements.chain([Body::EnableVersion(EnableVersion { version })]).collect())
    }
}
