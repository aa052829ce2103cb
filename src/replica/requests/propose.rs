//! Sends requests to the leader, and proposes them there as log entries.

use crate::proto::command::{Batch, Entry as CommandEntry};
use crate::replica::core::Replica;
use crate::replica::requests::proposal_queue::{ENTRY_BYTES_MAX, QUEUE_BYTES_MAX, UNCOMMITTED_BYTES_MAX};
use crate::replica::state::v3::V3_VERSION;
use prost::Message as _;
use std::time::Duration;

/// Maximum number of keys that one entry expires, so that many expiries at once do not delay other
/// writes.
const EXPIRE_LIMIT: u32 = 1_000;

impl Replica {
    /// Sends new requests of this member to the leader.
    pub(crate) fn route(&mut self, now: Duration) {
        if self.status.leader == 0 {
            return;
        }
        if self.status.leads {
            self.pending.flush_now();
        }
        let Some(mut batch) = self.pending.take_unsent(now) else { return };
        batch.version = self.config.versions.needed_by_all(&batch.requests);
        if self.status.leads {
            self.enqueue(now, batch);
        } else {
            let leader = self.status.leader;
            self.outgoing(leader).forwarded.push(batch);
        }
    }

    /// Whether this member may propose if it is the leader.
    pub(crate) fn may_propose(&self) -> bool {
        !self.removal_pending && self.raw.raft.lead_transferee.is_none()
    }

    pub(crate) fn too_much_uncommitted(&self) -> bool {
        self.raw.raft.uncommitted_size() >= UNCOMMITTED_BYTES_MAX
    }

    /// Queues the requests of another member, unless the queue is full. Each member limits its own
    /// pending writes, but repeated copies could accumulate here.
    pub(crate) fn enqueue_forwarded(&mut self, now: Duration, from: u64, batch: Batch) {
        let is_supported = batch.version <= self.state.usable_version().min(self.config.versions.newest);
        if is_supported
            && self.queue.bytes() < QUEUE_BYTES_MAX
            && let Some(batch) = self.drop_refused(now, from, batch)
        {
            self.enqueue(now, batch);
        }
    }

    pub(crate) fn enqueue(&mut self, now: Duration, mut batch: Batch) {
        self.changes.take_from(&mut batch, now + self.config.request_timeout);
        if !batch.requests.is_empty() {
            self.queue.push(batch, now);
        }
    }

    /// Proposes the queued requests, normally as one entry. They stay queued while the disk writes
    /// the previous entry, or if they are renewals that can wait for others.
    pub(crate) fn propose(&mut self, now: Duration) {
        if !self.clock.is_ready_leader() || !self.may_propose() || self.too_much_uncommitted() {
            return;
        }
        let time = self.clock.stamp(now);
        let start_v3 = self.state.awaits_v3() && self.config.versions.newest >= V3_VERSION;
        // Like an expiry, the start of v3 needs an entry even if there are no requests.
        let expiry_due = !self.expiry_proposed
            && (start_v3 || self.state.next_deadline().is_some_and(|deadline| deadline < time));
        let disk_busy = self.writes.in_progress();
        if disk_busy && self.queue.bytes() < ENTRY_BYTES_MAX && !expiry_due {
            return;
        }
        let removal_waits = self.must_propose_for_removal();
        if !self.queue.is_due(now) && !expiry_due && !removal_waits {
            return;
        }
        loop {
            let batches = self.queue.take(ENTRY_BYTES_MAX);
            let entry = CommandEntry {
                time_ms: time.0,
                expire_limit: EXPIRE_LIMIT,
                version: batches
                    .iter()
                    .map(|batch| batch.version)
                    .chain(start_v3.then_some(V3_VERSION))
                    .max()
                    .unwrap_or_default(),
                start_v3,
                batches,
                applied: self.state.applied.index,
                acknowledged: self.record_acknowledged(now),
            };
            let requests = entry.batches.iter().map(|batch| batch.requests.len()).sum();
            let followers_wait =
                removal_waits || entry.batches.iter().any(|batch| batch.session != self.pending.session());
            if self.raw.propose(vec![], entry.encode_to_vec()).is_err() {
                // This leader is about to step down. The members send their requests again.
                return;
            }
            self.note_proposed();
            let log = &self.raw.raft.raft_log;
            self.queue.on_proposed(now, log.last_index(), requests);
            self.commit_broadcast.on_entries_sent(log.committed);
            if followers_wait {
                self.commit_broadcast.await_commit(log.last_index());
            }
            self.expiry_proposed |= expiry_due;
            if self.queue.is_empty() || self.too_much_uncommitted() {
                return;
            }
        }
    }
}
