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

use crate::replica::core::{MESSAGE_BYTES_MAX, Replica};
use crate::replica::effects::LogRead;
use crate::replica::log::memory::size;
use crate::replica::log::position::LogPosition;
use raft::ProgressState;
use raft::eraftpb::{Entry, Message, MessageType};

/// No more entries are read while this many appends of about [`MESSAGE_BYTES_MAX`] are unanswered.
const UNANSWERED_MAX: usize = 16;

impl Replica {
    /// Starts reads and snapshots for the followers that need them.
    pub(crate) fn serve_backlogs(&mut self) {
        if !self.status.leads {
            return;
        }
        let base = self.raw.store().base().index;
        let behind = self.raw.raft.prs().iter().filter(|(id, progress)| {
            **id != self.config.id && progress.next_idx <= base && progress.state != ProgressState::Snapshot
        });
        let behind: Vec<u64> = behind.map(|(id, _)| *id).collect();
        self.backlogs.retain(|id, backlog| backlog.is_reading || behind.contains(id));
        for peer in behind {
            if self.is_recently_active(peer) {
                self.serve_backlog(peer);
            }
        }
    }

    fn serve_backlog(&mut self, peer: u64) {
        let Some(progress) = self.raw.raft.prs().get(peer) else { return };
        let (log, backlog) = (self.raw.store(), self.backlogs.entry(peer).or_default());
        if backlog.is_reading {
            return;
        }
        let after = progress.next_idx.saturating_sub(1);
        if after < log.disk_base().index || backlog.is_unreadable {
            self.raw.mut_store().offers_snapshot = true;
            self.raw.raft.send_append(peer);
            self.raw.mut_store().offers_snapshot = false;
            return;
        }
        let sent = backlog.sent.filter(|(position, _)| position.index == after);
        let is_overdue =
            |(_, tick): &(_, u64)| self.changes.ticks - tick >= self.config.election_ticks as u64;
        let may_read = sent.as_ref().is_none_or(|sent| match progress.state {
            ProgressState::Replicate => progress.ins.count() < UNANSWERED_MAX,
            _ => is_overdue(sent),
        });
        if may_read && !progress.is_paused() {
            backlog.is_reading = true;
            self.effects.reads.push(LogRead { peer, after, last: log.base().index });
        } else if let Some((position, _)) = sent.filter(is_overdue) {
            // Appends or their answers may be lost. The answer to an empty one shows that.
            self.send_backlog(peer, position, Vec::new());
        }
    }

    /// Sends the entries that follow a position. `None` means that they could not be read.
    pub(crate) fn on_log_read(&mut self, peer: u64, read: Option<(LogPosition, Vec<Entry>)>) {
        let Some(backlog) = self.backlogs.get_mut(&peer) else { return };
        (backlog.is_reading, backlog.is_unreadable) = (false, read.is_none());
        let Some((mut after, entries)) = read else { return };
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() && self.awaits_entries(peer, after) {
            let mut bytes = 0;
            let mut fits = |entry: &Entry| {
                let is_first = bytes == 0;
                bytes += size(entry);
                is_first || bytes <= MESSAGE_BYTES_MAX
            };
            let part: Vec<Entry> = std::iter::from_fn(|| entries.next_if(&mut fits)).collect();
            let last = part.last().map_or(after, LogPosition::of);
            self.send_backlog(peer, after, part);
            after = last;
        }
    }

    /// Whether this member leads, and may send the entries after this position to a follower.
    fn awaits_entries(&self, peer: u64, after: LogPosition) -> bool {
        let progress = self.raw.raft.prs().get(peer);
        self.raw.raft.state == raft::StateRole::Leader
            && progress.is_some_and(|progress| progress.next_idx == after.index + 1 && !progress.is_paused())
    }

    fn send_backlog(&mut self, peer: u64, after: LogPosition, entries: Vec<Entry>) {
        let raft = &mut self.raw.raft;
        let Some(progress) = raft.mut_prs().get_mut(peer) else { return };
        let last = entries.last().map(LogPosition::of);
        if let Some(last) = last {
            progress.update_state(last.index);
        }
        // A probe does not advance until it is answered.
        let next = last.filter(|_| progress.state == ProgressState::Replicate).unwrap_or(after);
        self.backlogs.entry(peer).or_default().sent = Some((next, self.changes.ticks));
        let mut append = Message { from: self.config.id, to: peer, term: raft.term, ..Message::default() };
        append.set_msg_type(MessageType::MsgAppend);
        (append.index, append.log_term) = (after.index, after.term);
        // A follower does not answer an empty append that has a higher commit index than its own.
        append.commit = raft.raft_log.committed.min(last.unwrap_or(after).index);
        append.entries = entries.into();
        raft.msgs.push(append);
    }
}
