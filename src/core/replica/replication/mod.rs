//! What a leader adds to raft's replication.
//!
//! `catch_up` serves followers from the disk, `probes` avoids copies of large appends, and
//! `commit_broadcast` saves messages that contain only a commit index. `slow_entries` sends that index early.

mod catch_up;
mod commit_broadcast;
mod probes;
mod slow_entries;

use crate::proto::command;
use crate::proto::peer::LeaderStatus;
use crate::replica::admission::Admission;
use crate::replica::effects::Effects;
use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::replication::catch_up::CatchUp;
use crate::replica::replication::commit_broadcast::CommitBroadcast;
use crate::replica::replication::probes::Probes;
use crate::replica::replication::slow_entries::{SlowEntries, may_be_slow};
use raft::ProgressState;
use raft::eraftpb::{Entry, Message};
use std::collections::BTreeMap;
use std::time::Duration;

/// The replication in one term of this leader.
#[derive(Debug)]
pub(crate) struct Replication {
    /// By follower.
    catch_ups: BTreeMap<u64, CatchUp>,
    probes: Probes,
    commit_broadcast: CommitBroadcast,
    slow_entries: SlowEntries,
}

impl Replication {
    pub(crate) fn new(node: &RaftNode) -> Self {
        // Clients of followers may wait for entries of the previous leader, or for the first entry of
        // this one.
        let mut commit_broadcast = CommitBroadcast::default();
        commit_broadcast.await_commit(node.last_index());
        Self {
            catch_ups: BTreeMap::new(),
            probes: Probes::default(),
            commit_broadcast,
            slow_entries: SlowEntries::default(),
        }
    }

    pub(crate) fn wake_at(&self) -> Option<Duration> {
        self.commit_broadcast.wake_at().into_iter().chain(self.slow_entries.wake_at()).min()
    }

    /// A client of a follower waits for the commit of `index`.
    pub(crate) fn await_commit(&mut self, index: u64) {
        self.commit_broadcast.await_commit(index);
    }

    /// `raft` has sent a new entry to the followers, together with the commit index.
    pub(crate) fn on_proposed(&mut self, node: &RaftNode, entry: &command::Entry) {
        self.commit_broadcast.on_entries_sent(node.committed());
        if may_be_slow(entry, &node.state().store) {
            self.slow_entries.push(node.last_index());
            self.await_commit(node.last_index());
        }
    }

    /// Whether the commit index must leave this member before it applies the entry at `index`.
    pub(crate) fn delays_applying(&mut self, index: u64, now: Duration) -> bool {
        self.slow_entries.delays(index, now)
    }

    /// Sends the commit index if it is due, and serves the followers that are far behind. Must run after
    /// the proposals of a flush, because new entries carry the commit index.
    pub(crate) fn send(&mut self, node: &mut RaftNode, peers: &Peers, effects: &mut Effects, now: Duration) {
        if self.commit_broadcast.is_due(node.committed(), now) {
            node.broadcast_commit();
        }

        let base = node.log().base().index;
        let behind = node.raft().prs().iter().filter(|(id, progress)| {
            **id != node.id() && progress.next_idx <= base && progress.state != ProgressState::Snapshot
        });
        let behind: Vec<u64> = behind.map(|(id, _)| *id).collect();
        self.catch_ups.retain(|id, catch_up| catch_up.is_reading() || behind.contains(id));
        for follower in behind {
            if peers.is_recently_active(node, follower) {
                self.catch_ups.entry(follower).or_insert_with(|| CatchUp::new(follower)).serve(node, effects);
            }
        }
    }

    /// Processes [`Input::LogRead`](crate::replica::Input::LogRead).
    pub(crate) fn on_log_read(
        &mut self,
        node: &mut RaftNode,
        follower: u64,
        read: Option<(LogPosition, Vec<Entry>)>,
    ) {
        if let Some(catch_up) = self.catch_ups.get_mut(&follower) {
            catch_up.on_read(node, read);
        }
    }

    /// Removes the entries of an outgoing append if the same ones are under way.
    pub(crate) fn shorten_repeated_probe(&mut self, node: &RaftNode, append: &mut Message) {
        if node.progress(append.to).is_some_and(|progress| progress.state == ProgressState::Probe) {
            self.probes.shorten_copy(append, node.thresholds().probe_bytes);
        }
    }

    pub(crate) fn on_connected(&mut self, follower: u64) {
        self.probes.forget(follower);
    }

    pub(crate) fn on_snapshot_sent(&mut self, node: &RaftNode, follower: u64) {
        self.probes.on_snapshot_sent(follower, node.ticks());
    }

    /// Looks at the answer to an append. Returns whether `raft` should process it.
    pub(crate) fn on_append_response(&mut self, node: &mut RaftNode, answer: &Message) -> bool {
        if self.probes.may_be_stale(answer, node.ticks()) {
            return false;
        }
        if self.probes.forget(answer.from)
            && let Some(catch_up) = self.catch_ups.get_mut(&answer.from)
        {
            catch_up.on_probe_answered();
        }
        restart_after_loss(node, answer);
        true
    }
}

/// Restarts replication if the answer shows that the follower lacks entries that it acknowledged; see
/// `participation::rollback`.
fn restart_after_loss(node: &mut RaftNode, answer: &Message) {
    if answer.reject && answer.term == node.raft().term && answer.reject_hint < node.matched(answer.from) {
        node.restart_replication(answer.from, answer.reject_hint);
    }
}

/// Lets this leader send more entries to a follower that has received the earlier ones, but cannot
/// acknowledge them yet; see `peers::disk_reports`.
pub(crate) fn resume_after_report(node: &mut RaftNode, follower: u64, report: &LeaderStatus) {
    let (raft, index) = (node.raft(), report.received_index);
    // `raft` returns the term 0 for an entry that it does not have.
    let is_own_log = report.received_term != 0 && raft.raft_log.term(index) == Ok(report.received_term);
    if report.term == raft.term && is_own_log {
        node.resume_replication(follower, index);
    }
}

/// The followers for which entries of this leader wait, each with its last acknowledged index. A follower
/// that waits for a snapshot or for its disk is not among them, because its link is not the cause.
pub(crate) fn awaited_followers(node: &RaftNode, peers: &Peers, admission: &Admission) -> Vec<(u64, u64)> {
    let awaited = node.raft().prs().iter().filter(|(id, progress)| {
        let has_disk_problem = peers.disk_reports().is_slow(**id) || admission.is_peer_low(**id);
        progress.matched < node.last_index() && progress.state != ProgressState::Snapshot && !has_disk_problem
    });
    awaited.map(|(id, progress)| (*id, progress.matched)).collect()
}
