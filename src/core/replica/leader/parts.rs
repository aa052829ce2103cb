//! The other parts of the core, as the methods of a leader get them.

use crate::replica::admission::Admission;
use crate::replica::effects::Effects;
use crate::replica::log::Log;
use crate::replica::membership::Reconfiguration;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::peers::Peers;
use crate::replica::requests::Requests;

/// What a leader borrows for one call. It can change only `node`, `requests` and `effects`.
pub(crate) struct Parts<'a> {
    pub(crate) node: &'a mut RaftNode,
    pub(crate) requests: &'a mut Requests,
    pub(crate) effects: &'a mut Effects,
    pub(crate) log: &'a Log,
    pub(crate) peers: &'a Peers,
    pub(crate) admission: &'a Admission,
    pub(crate) membership: &'a Reconfiguration,
    pub(crate) participant: &'a Participant,
}

impl Parts<'_> {
    /// A leader that is leaving proposes nothing, so that its successor can catch up.
    pub(super) fn may_propose(&self) -> bool {
        !self.membership.is_own_removal_committed() && !self.node.is_transferring()
    }

    /// Whether the leader may propose entries with requests or expiries now.
    pub(super) fn has_room_for_entries(&self) -> bool {
        self.may_propose() && !self.has_too_much_uncommitted() && !self.log.holds_entries()
    }

    pub(super) fn has_too_much_uncommitted(&self) -> bool {
        self.node.raft().uncommitted_size() >= self.node.thresholds().uncommitted_bytes
    }

    /// How many more bytes of ordinary writes the leader may propose.
    pub(super) fn room_in_window(&self) -> usize {
        self.requests.room_in_window(self.node)
    }
}
