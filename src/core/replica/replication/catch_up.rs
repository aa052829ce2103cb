//! Serves followers that need entries which are no longer in memory.
//!
//! `raft` only knows the log in memory, and would send such a follower a snapshot. `MemLog` answers
//! that none is available, so `raft` sends nothing. This module then asks the caller to read the
//! entries from the disk, and creates the appends that `raft` would have created. `raft` processes
//! their answers, and takes over when the follower reaches the log in memory.
//!
//! The entries are applied, so they never change, and any later term may send them too.
//!
//! A snapshot is sent only if the disk no longer has the entries, or cannot read them.

use crate::replica::effects::{Effects, LogRead};
use crate::replica::log::memory::size;
use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use raft::ProgressState;
use raft::eraftpb::Entry;

/// The replication to one follower that is beyond the log in memory.
#[derive(Debug)]
pub(crate) struct CatchUp {
    follower: u64,
    is_reading: bool,
    is_unreadable: bool,
    /// The position after which the follower continues, and the tick of the last append.
    sent: Option<(LogPosition, u64)>,
}

impl CatchUp {
    pub(crate) fn new(follower: u64) -> Self {
        Self { follower, is_reading: false, is_unreadable: false, sent: None }
    }

    /// Whether the caller has not returned the entries yet that it was asked to read.
    pub(crate) fn is_reading(&self) -> bool {
        self.is_reading
    }

    /// The follower has answered a probe, so the next one need not wait.
    pub(crate) fn on_probe_answered(&mut self) {
        self.sent = None;
    }

    /// Starts the next read, or a snapshot.
    pub(crate) fn serve(&mut self, node: &mut RaftNode, effects: &mut Effects) {
        let Some(progress) = node.progress(self.follower) else { return };
        if self.is_reading {
            return;
        }
        let after = progress.next_idx.saturating_sub(1);
        if after < node.log().disk_base().index || self.is_unreadable {
            return node.start_snapshot(self.follower);
        }

        // Limit what is under way. A follower that is being probed gets one append at a time.
        let sent = self.sent.filter(|(position, _)| position.index == after);
        let is_overdue = |(_, tick): &(_, u64)| node.ticks() - tick >= node.election_ticks();
        let may_read = sent.as_ref().is_none_or(|sent| match progress.state {
            ProgressState::Replicate => progress.ins.count() < node.thresholds().inflight_messages_from_disk,
            _ => is_overdue(sent),
        });
        if may_read && !progress.is_paused() {
            self.is_reading = true;
            effects.reads.push(LogRead { peer: self.follower, after, last: node.log().base().index });
        } else if let Some((position, _)) = sent.filter(is_overdue) {
            // Appends or their answers may be lost. The answer to an empty one shows that.
            self.send(node, position, Vec::new());
        }
    }

    /// Sends the entries that follow a position. `None` means that they could not be read.
    pub(crate) fn on_read(&mut self, node: &mut RaftNode, read: Option<(LogPosition, Vec<Entry>)>) {
        (self.is_reading, self.is_unreadable) = (false, read.is_none());
        let Some((mut after, entries)) = read else { return };
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() && self.awaits_entries(node, after) {
            let mut bytes = 0;
            let mut fits = |entry: &Entry| {
                let is_first = bytes == 0;
                bytes += size(entry);
                is_first || bytes <= node.thresholds().message_bytes
            };
            let part: Vec<Entry> = std::iter::from_fn(|| entries.next_if(&mut fits)).collect();
            let last = part.last().map_or(after, LogPosition::of);
            self.send(node, after, part);
            after = last;
        }
    }

    /// Whether this member still leads, and may send the entries after this position.
    fn awaits_entries(&self, node: &RaftNode, after: LogPosition) -> bool {
        let progress = node.progress(self.follower);
        node.raft().state == raft::StateRole::Leader
            && progress.is_some_and(|progress| progress.next_idx == after.index + 1 && !progress.is_paused())
    }

    fn send(&mut self, node: &mut RaftNode, after: LogPosition, entries: Vec<Entry>) {
        let Some(progress) = node.progress(self.follower) else { return };
        let last = entries.last().map_or(after, LogPosition::of);
        // A probe does not advance until it is answered.
        let next = if progress.state == ProgressState::Replicate { last } else { after };
        self.sent = Some((next, node.ticks()));
        node.send_old_entries(self.follower, after, entries);
    }
}
