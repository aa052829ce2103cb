//! Chooses the follower to which a leader transfers its leadership.

use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use std::cmp::Reverse;

/// Returns the most up-to-date active voter for which `accept` returns true. Prefers one that can win,
/// and then one with a reliable disk.
pub(crate) fn best_successor(node: &RaftNode, peers: &Peers, accept: impl Fn(u64) -> bool) -> Option<u64> {
    let is_candidate =
        |id: u64| id != node.id() && peers.is_recently_active(node, id) && node.is_voter(id) && accept(id);
    let candidates = node.raft().prs().iter().filter(|(id, _)| is_candidate(**id));
    let best = candidates.max_by_key(|(id, progress)| {
        let can_win = !peers.links().lacks_quorum(**id, node.voters());
        (can_win, !peers.disk_reports().is_slow(**id), progress.matched, Reverse(**id))
    });
    best.map(|(id, _)| *id)
}
