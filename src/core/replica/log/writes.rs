//! Tracks log writes in progress, and what is known to be on disk.
//!
//! A message that promises something about the disk, such as a vote or an acknowledgement, is held
//! here until the caller reports the write as persisted. So no caller can send it too early.
//!
//! Invariants:
//! - `raft` is notified of a write only after it is on disk. The exception is a follower with a full
//!   or slow disk, see [`Writes::presumed`].
//! - A membership change is applied after the disk has recorded that it is committed, with a similar
//!   exception, see [`Writes::may_apply`].
//!
//! # A follower with a full or slow disk
//!
//! Clients of such a follower should still be able to read new data, so it must keep applying
//! entries that a quorum has on disk. But `raft` applies only entries that it believes to be on the
//! local disk. So this member tells `raft` that all pending writes are on disk. This is safe:
//! - The messages that promise something about these writes are still held.
//! - A leader counts its own disk towards a quorum. So this member does not campaign until the
//!   writes are really on disk (`may_campaign`).

use crate::replica::effects::LogWrite;
use crate::replica::log::latency::DiskHealth;
use crate::replica::log::memory::size;
use crate::replica::thresholds::Thresholds;
use raft::eraftpb::{HardState, Message, MessageType};
use std::collections::VecDeque;

/// The writes in progress.
#[derive(Debug)]
pub(crate) struct Writes {
    thresholds: Thresholds,
    /// Number of the last write that was issued.
    issued: u64,
    /// Number of the last write that is on disk.
    done: u64,
    /// Term and commit index on disk.
    durable_term: u64,
    durable_commit: u64,
    /// Writes in progress that contain a hard state: number, term and commit index.
    hard_states: Vec<(u64, u64, u64)>,
    /// Writes in progress: number and size in bytes.
    unwritten: VecDeque<(u64, u64)>,
    unwritten_bytes: u64,
    disk_full: bool,
    /// The last write that `raft` believes to be on disk although it is not, because the disk is
    /// full or slow.
    presumed: Option<u64>,
    /// The write in progress that contains a snapshot, and the index of that snapshot.
    installing: Option<(u64, u64)>,
    /// Held messages, by the number of the write that they wait for.
    held: VecDeque<(u64, Vec<Message>)>,
}

impl Writes {
    /// `recovered` is what is on disk at the start.
    pub(crate) fn new(thresholds: Thresholds, recovered: &HardState) -> Self {
        Self {
            thresholds,
            issued: 0,
            done: 0,
            durable_term: recovered.term,
            durable_commit: recovered.commit,
            hard_states: Vec::new(),
            unwritten: VecDeque::new(),
            unwritten_bytes: 0,
            disk_full: false,
            presumed: None,
            installing: None,
            held: VecDeque::new(),
        }
    }

    pub(crate) fn hold(&mut self, number: u64, messages: Vec<Message>) {
        if !messages.is_empty() && self.held.len() < self.thresholds.held_writes {
            self.held.push_back((number, messages));
        }
    }

    /// Returns the messages that waited for this write or an earlier one.
    pub(crate) fn release(&mut self, number: u64) -> Vec<Message> {
        let count = self.held.partition_point(|(write, _)| *write <= number);
        let messages: Vec<_> = self.held.drain(..count).flat_map(|(_, messages)| messages).collect();
        self.assert_votes_are_durable(&messages);
        messages
    }

    /// A member that forgot its vote in a crash could vote twice in a term.
    pub(crate) fn assert_votes_are_durable(&self, messages: &[Message]) {
        for message in messages {
            let is_vote = message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject;
            assert!(!is_vote || message.term <= self.durable_term, "a vote is sent before it is on disk");
        }
    }

    pub(crate) fn on_disk_full(&mut self) {
        self.disk_full = true;
    }

    /// Whether the writes in progress wait for space.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk_full
    }

    /// Records that `raft` takes all issued writes for persisted. Returns the number of the last one.
    pub(crate) fn presume_persisted(&mut self) -> u64 {
        *self.presumed.insert(self.issued)
    }

    /// Whether `raft` believes that unwritten entries are on disk.
    pub(crate) fn is_presuming(&self) -> bool {
        self.presumed.is_some()
    }

    /// Whether a snapshot is being written.
    pub(crate) fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Whether a write is in progress.
    pub(crate) fn in_progress(&self) -> bool {
        self.issued > self.done
    }

    /// Whether a write is in progress, and no snapshot is being installed.
    pub(crate) fn is_appending(&self) -> bool {
        self.in_progress() && self.installing.is_none()
    }

    /// Whether one of the writes in progress up to this number needs an fsync.
    pub(crate) fn has_sync_upto(&self, number: u64) -> bool {
        self.hard_states.first().is_some_and(|(write, ..)| *write <= number)
    }

    pub(crate) fn durable_commit(&self) -> u64 {
        self.durable_commit
    }

    pub(crate) fn durable_term(&self) -> u64 {
        self.durable_term
    }

    /// Whether the limit of unwritten entries is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.unwritten_bytes >= self.thresholds.unwritten_bytes
    }

    /// Returns false while a snapshot is being written, and while `raft` believes that unwritten
    /// entries are on disk.
    pub(crate) fn may_campaign(&self) -> bool {
        self.installing.is_none() && self.presumed.is_none()
    }

    /// Whether a committed membership change at `index` may be applied.
    ///
    /// A member that has applied a change must still know after a restart that it is committed.
    /// Otherwise it could need the vote of a removed member, which may be switched off. So the
    /// change waits until its commit index is on disk. Only a follower with a full or stalled disk
    /// does not wait, because it does not campaign until its disk has the change.
    pub(crate) fn may_apply(&self, index: u64, disk: DiskHealth) -> bool {
        let is_stuck = self.disk_full || disk == DiskHealth::Stalled;
        index <= self.durable_commit || (is_stuck && self.presumed == Some(self.issued))
    }

    /// Records that a write was issued.
    pub(crate) fn on_issued(&mut self, write: &LogWrite) {
        assert!(write.number > self.issued, "writes are issued in the order of their numbers");
        if let Some(state) = &write.install {
            self.installing = Some((write.number, state.applied.index));
        }
        if let Some(hard_state) = &write.hard_state {
            self.hard_states.push((write.number, hard_state.term, hard_state.commit));
        }
        let bytes = write.entries.iter().map(size).sum();
        self.unwritten.push_back((write.number, bytes));
        self.unwritten_bytes += bytes;
        self.issued = write.number;
    }

    /// Records that writes up to `number` are on disk. Returns the index of a snapshot among them.
    pub(crate) fn on_persisted(&mut self, number: u64) -> Option<u64> {
        self.done = self.done.max(number);
        let (durable_term, durable_commit) = (&mut self.durable_term, &mut self.durable_commit);
        self.hard_states.retain(|(write, term, commit)| {
            if *write <= number {
                *durable_term = (*durable_term).max(*term);
                *durable_commit = (*durable_commit).max(*commit);
            }
            *write > number
        });
        while self.unwritten.front().is_some_and(|(write, _)| *write <= number) {
            self.unwritten_bytes -= self.unwritten.pop_front().map_or(0, |(_, bytes)| bytes);
        }
        self.disk_full = false;
        self.presumed = self.presumed.filter(|presumed| *presumed > number);
        self.installing.take_if(|(write, _)| *write <= number).map(|(_, index)| index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;

    /// Issues a write of this many bytes, whose commit index is its number.
    fn issue(writes: &mut Writes, number: u64, bytes: u64) {
        let entries = vec![Entry { data: vec![0; bytes as usize].into(), ..Entry::default() }];
        let hard_state = Some(HardState { commit: number, ..HardState::default() });
        writes.on_issued(&LogWrite { number, install: None, entries, hard_state, sync: true });
    }

    #[test]
    fn each_write_counts_until_it_is_on_disk() {
        let mut writes = Writes::new(Thresholds::DEFAULT, &HardState::default());
        for number in 1..=3 {
            issue(&mut writes, number, Thresholds::DEFAULT.unwritten_bytes / 2);
        }
        writes.presume_persisted();
        for (number, is_full, may_campaign) in [(1, true, false), (2, false, false), (3, false, true)] {
            assert!(writes.has_sync_upto(number));
            writes.on_persisted(number);
            assert!(!writes.has_sync_upto(number));
            assert_eq!(writes.durable_commit(), number);
            assert_eq!((writes.is_full(), writes.may_campaign()), (is_full, may_campaign), "write {number}");
        }
    }

    #[test]
    fn a_membership_change_overtakes_only_a_stuck_disk_of_a_member_that_cannot_campaign() {
        let mut writes = Writes::new(Thresholds::DEFAULT, &HardState::default());
        issue(&mut writes, 1, 0);
        assert!(!writes.may_apply(1, DiskHealth::Stalled));
        writes.presume_persisted();
        assert!(writes.may_apply(1, DiskHealth::Stalled) && !writes.may_apply(1, DiskHealth::Slow));
        issue(&mut writes, 2, 0);
        assert!(!writes.may_apply(2, DiskHealth::Stalled), "it may campaign after the first write");
        writes.on_persisted(2);
        assert!(writes.may_apply(2, DiskHealth::Normal));
    }
}
