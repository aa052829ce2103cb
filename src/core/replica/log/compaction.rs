//! Drops entries that neither a restart nor a follower needs.
//!
//! After a checkpoint, the log on disk could be cut. A leader postpones that while a follower still
//! needs those entries. Otherwise a follower that receives a snapshot during many writes would need
//! another snapshot after it, and so on.
//!
//! A follower that is faster than the writes receives and saves a snapshot before the log has grown by
//! the size of that snapshot. So the delay can be limited, and a stuck follower cannot fill the disk.

use crate::replica::effects::Effects;
use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use raft::ProgressState;
use std::collections::VecDeque;

/// A compaction is postponed until the log has grown by this many times the size of the state.
const DELAY_STATES: u64 = 2;

/// Or by this many times [`ReplicaConfig::log_held_bytes`](crate::replica::ReplicaConfig), if that is more.
const DELAY_HELD_LOGS: u64 = 4;

/// The log is not kept for a follower that has been silent for this many election timeouts.
const SILENCE_TIMEOUTS: u64 = 10;

/// The compactions that wait for followers.
#[derive(Debug, Default)]
pub(crate) struct Compactions {
    /// The position of each, and `MemLog::appended_bytes` when it became due.
    postponed: VecDeque<(LogPosition, u64)>,
}

impl Compactions {
    /// A restart no longer needs the log up to this position.
    pub(crate) fn on_compactable(
        &mut self,
        node: &mut RaftNode,
        peers: &Peers,
        effects: &mut Effects,
        upto: LogPosition,
        is_disk_low: bool,
    ) {
        if upto.index > node.applied() {
            return;
        }
        // Only a connected follower begins a delay. It then survives a short loss of the connection.
        if self.postponed.is_empty() && !followers_before(node, peers, upto).any(|id| peers.is_connected(id))
        {
            return cut_log(node, effects, upto);
        }
        self.postponed.push_back((upto, node.log().appended_bytes()));
        self.compact(node, peers, effects, is_disk_low);
    }

    /// Cuts the log at the newest position that need not be postponed.
    pub(crate) fn compact(
        &mut self,
        node: &mut RaftNode,
        peers: &Peers,
        effects: &mut Effects,
        is_disk_low: bool,
    ) {
        while let Some(&(upto, appended)) = self.postponed.front() {
            let grown = node.log().appended_bytes() - appended;
            let may_wait = grown <= delay_max(node) && !is_disk_low;
            if may_wait && followers_before(node, peers, upto).next().is_some() {
                return;
            }
            self.postponed.pop_front();
            cut_log(node, effects, upto);
        }
    }
}

/// Drops the oldest applied entries from memory. Followers then get them from the disk, see
/// `replication::catch_up`. The only member of a cluster keeps none.
pub(crate) fn trim_memory(node: &mut RaftNode) {
    let held_bytes = if node.state().members.len() > 1 { node.config().log_held_bytes } else { 0 };
    let applied = node.applied();
    node.log_mut().trim(applied, held_bytes);
}

fn cut_log(node: &mut RaftNode, effects: &mut Effects, upto: LogPosition) {
    if node.log_mut().compact(upto) {
        effects.compact = Some(upto);
    }
}

/// The longest delay of a compaction, in bytes of new entries.
fn delay_max(node: &RaftNode) -> u64 {
    let store = &node.state().store;
    let state_bytes = store.byte_count() + store.revisions().memory_bytes();
    (state_bytes * DELAY_STATES).max(node.config().log_held_bytes.saturating_mul(DELAY_HELD_LOGS))
}

/// The followers that will continue from the log of this leader before a position.
fn followers_before(node: &RaftNode, peers: &Peers, position: LogPosition) -> impl Iterator<Item = u64> {
    let silence_max = SILENCE_TIMEOUTS * node.election_ticks();
    let on_disk = node.log().disk_base().index..position.index;
    node.raft().prs().iter().filter_map(move |(id, progress)| {
        let replicated = match progress.state {
            ProgressState::Snapshot => progress.pending_snapshot,
            ProgressState::Probe => progress.next_idx.saturating_sub(1),
            ProgressState::Replicate => progress.matched,
        };
        let silence = peers.silent_ticks(node, *id)?;
        (node.status().leads && silence <= silence_max && on_disk.contains(&replicated)).then_some(*id)
    })
}
