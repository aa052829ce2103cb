//! The calls that drive `raft` through its documented interface.

use crate::replica::node::RaftNode;
use raft::eraftpb::{ConfChangeV2, Message};
use raft::{Ready, SnapshotStatus};

impl RaftNode {
    /// Processes a peer's message, which must have passed `peers::validate`.
    pub(crate) fn step(&mut self, message: Message) {
        // `raft` returns an error for messages that no longer concern this member.
        let _ = self.raw.step(message);
    }

    pub(crate) fn tick(&mut self) {
        self.raw.tick();
    }

    pub(crate) fn campaign(&mut self) -> raft::Result<()> {
        self.raw.campaign()
    }

    pub(crate) fn transfer_leader(&mut self, successor: u64) {
        self.raw.transfer_leader(successor);
    }

    pub(crate) fn propose(&mut self, data: Vec<u8>) -> raft::Result<()> {
        self.raw.propose(Vec::new(), data)
    }

    pub(crate) fn propose_conf_change(&mut self, change: ConfChangeV2) -> raft::Result<()> {
        self.raw.propose_conf_change(Vec::new(), change)
    }

    pub(crate) fn read_index(&mut self, context: Vec<u8>) {
        self.raw.read_index(context);
    }

    pub(crate) fn report_unreachable(&mut self, peer: u64) {
        self.raw.report_unreachable(peer);
    }

    pub(crate) fn report_snapshot(&mut self, peer: u64, status: SnapshotStatus) {
        self.raw.report_snapshot(peer, status);
    }

    pub(crate) fn has_ready(&self) -> bool {
        self.raw.has_ready()
    }

    pub(crate) fn ready(&mut self) -> Ready {
        self.raw.ready()
    }

    pub(crate) fn advance_append_async(&mut self, ready: Ready) {
        self.raw.advance_append_async(ready);
    }

    /// The writes up to this number are on disk.
    pub(crate) fn on_persist_ready(&mut self, number: u64) {
        self.raw.on_persist_ready(number);
    }

    /// `raft` learns that a snapshot is applied only after it is on disk. This member may have
    /// applied later entries by then.
    pub(crate) fn on_snapshot_persisted(&mut self, index: u64) {
        self.raw.advance_apply_to(index.max(self.raw.raft.raft_log.applied));
    }
}
