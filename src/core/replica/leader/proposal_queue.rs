//! Requests that the leader has not proposed yet.
//!
//! Requests wait here while the disk writes the previous entry, and are then proposed in one entry.
//! Renewals may wait longer, see `requests::batcher`. Other writes also wait while the window is full.

use crate::proto::command::Batch;
use crate::proto::command::request::Body;
use crate::replica::requests::batcher::{Batcher, until_next_entry};
use crate::replica::requests::load::RUNNING_MIN;
use crate::replica::state::sessions::Sessions;
use crate::replica::ttl::renewals::{are_renewals, is_urgent_request};
use prost::Message as _;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Number of requests that wake the core while the disk is busy. Fewer requests can wait until the
/// write is complete, because that wakes the core anyway.
const WAKE_WHILE_DISK_BUSY: usize = 64;

/// Requests from all members, in the order of their arrival.
#[derive(Debug, Default)]
pub(crate) struct ProposalQueue {
    batches: Vec<Batch>,
    bytes: usize,
    requests: usize,
    has_urgent: bool,
    /// The forwarded requests that this leader has queued or proposed.
    taken: Sessions,
    /// The last entry whose requests have overtaken no others.
    last_in_order: u64,
    batcher: Batcher,
    /// When the last entry was proposed.
    last_proposed: Duration,
    /// When at least [`RUNNING_MIN`] requests were last under way.
    last_busy: Option<Duration>,
    /// Proposed entries that are not applied yet: index and number of requests.
    proposed: VecDeque<(u64, usize)>,
}

impl ProposalQueue {
    /// Removes the requests that this leader has already, and records the others.
    pub(crate) fn drop_copies(&mut self, batch: &mut Batch, last_index: u64) {
        self.taken.open(batch.session, batch.floor, last_index);
        // Changes of the membership have a queue of their own, which may drop them.
        batch.requests.retain(|request| {
            matches!(request.body, Some(Body::Change(_))) || self.taken.admit(batch.session, request.number)
        });
    }

    pub(crate) fn has_taken(&self, session: u64, number: u64) -> bool {
        self.taken.has_applied(session, number)
    }

    /// Accepts copies again, because some requests have left the queue and not reached the log.
    pub(crate) fn on_dropped(&mut self) {
        self.taken = Sessions::default();
    }

    pub(crate) fn has_urgent(&self) -> bool {
        self.has_urgent
    }

    pub(crate) fn push(&mut self, batch: Batch, now: Duration, groups_renewals: bool) {
        self.has_urgent |= batch.requests.iter().any(is_urgent_request);
        let max_wait = if groups_renewals && are_renewals(&batch.requests) {
            until_next_entry(self.last_proposed, now)
        } else {
            Duration::ZERO
        };
        self.batcher.add(max_wait, now);
        self.bytes += batch.encoded_len();
        self.requests += batch.requests.len();
        self.batches.push(batch);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether so many requests have been under way since this time that their work can delay pings.
    pub(crate) fn was_busy(&self, since: Duration) -> bool {
        self.last_busy.is_some_and(|busy| busy >= since)
    }

    /// Whether queued requests should be proposed now.
    pub(crate) fn is_due(&self, now: Duration) -> bool {
        !self.is_empty() && self.batcher.is_due(self.requests, now)
    }

    /// Returns when the queued requests are due if no others arrive.
    pub(crate) fn wake_at(&self) -> Option<Duration> {
        if self.is_empty() { None } else { self.batcher.wake_at() }
    }

    /// Returns how many more renewals, and how many more other writes, should wake the core.
    pub(crate) fn wake_thresholds(&self, disk_busy: bool) -> (usize, usize) {
        if self.is_empty() {
            return (1, 1);
        }
        if disk_busy {
            return (WAKE_WHILE_DISK_BUSY, WAKE_WHILE_DISK_BUSY);
        }
        // Only renewals are still queued while the disk is idle.
        (self.batcher.recent_peak().saturating_sub(self.requests).max(1), 1)
    }

    /// Records that the last taken requests were proposed as the entry at `index`.
    pub(crate) fn on_proposed(&mut self, now: Duration, index: u64, requests: usize) {
        self.last_proposed = now;
        if requests > 0 {
            self.proposed.push_back((index, requests));
        }
        let in_flight: usize = self.proposed.iter().map(|(_, requests)| requests).sum();
        self.batcher.on_sent(self.requests + in_flight);
        if self.requests + in_flight >= RUNNING_MIN {
            self.last_busy = Some(now);
        }
        if !self.is_empty() {
            self.batcher.flush_now();
        }
    }

    /// Records that entries up to `index` were applied.
    pub(crate) fn on_applied(&mut self, index: u64) {
        while self.proposed.front().is_some_and(|(proposed, _)| *proposed <= index) {
            self.proposed.pop_front();
        }
    }

    /// The entry at `index` will contain the oldest queued requests.
    pub(crate) fn on_taken_in_order(&mut self, index: u64) {
        self.last_in_order = index;
    }

    /// Whether all uncommitted entries contain only requests that have overtaken others.
    pub(crate) fn is_only_overtaken(&self, committed: u64) -> bool {
        self.last_in_order <= committed
    }

    /// Removes the requests of a session that have these numbers.
    pub(crate) fn remove(&mut self, session: u64, numbers: &BTreeSet<u64>) {
        self.batches.retain_mut(|batch| {
            batch.requests.retain(|request| batch.session != session || !numbers.contains(&request.number));
            !batch.requests.is_empty()
        });
        self.count();
    }

    fn count(&mut self) {
        self.bytes = self.batches.iter().map(Batch::encoded_len).sum();
        self.requests = self.batches.iter().map(|batch| batch.requests.len()).sum();
        self.has_urgent = self.batches.iter().flat_map(|batch| &batch.requests).any(is_urgent_request);
    }

    /// Removes and returns the requests that may overtake the others, up to about `budget` bytes.
    pub(crate) fn take_ahead(&mut self, budget: usize, overtakes: fn(&Body) -> bool) -> Vec<Batch> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        self.batches.retain_mut(|batch| {
            let ahead = batch.requests.extract_if(.., |request| {
                let is_taken = bytes < budget && request.body.as_ref().is_some_and(overtakes);
                if is_taken {
                    bytes += request.encoded_len();
                }
                is_taken
            });
            let requests: Vec<_> = ahead.collect();
            if !requests.is_empty() {
                taken.push(Batch { requests, ..*batch });
            }
            !batch.requests.is_empty()
        });
        self.count();
        taken
    }

    /// Removes and returns requests of about `budget` bytes. Splits a batch if necessary.
    pub(crate) fn take(&mut self, budget: usize) -> Vec<Batch> {
        if self.bytes <= budget {
            (self.bytes, self.requests) = (0, 0);
            self.has_urgent = false;
            return std::mem::take(&mut self.batches);
        }

        // The request that crosses the budget is taken too, so that a large one cannot block the queue.
        let mut taken = Vec::new();
        let mut bytes = 0;
        while bytes < budget && !self.batches.is_empty() {
            let batch = &mut self.batches[0];
            let mut count = 0;
            for request in &batch.requests {
                if bytes >= budget {
                    break;
                }
                bytes += request.encoded_len();
                count += 1;
            }
            if count == batch.requests.len() {
                taken.push(self.batches.remove(0));
            } else {
                let rest = batch.requests.split_off(count);
                let requests = std::mem::replace(&mut batch.requests, rest);
                taken.push(Batch { requests, ..*batch });
            }
        }
        self.count();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::command::{Request, Write, request::Body};

    const MS: Duration = Duration::from_millis(1);

    fn batch(requests: usize, refresh: bool) -> Batch {
        let body = Some(Body::Write(Write { refresh, ..Write::default() }));
        Batch { requests: vec![Request { number: 1, body }; requests], ..Batch::default() }
    }

    #[test]
    fn renewals_wait_for_others_and_writes_do_not() {
        let mut queue = ProposalQueue::default();
        queue.push(batch(20, false), MS, true);
        assert!(queue.is_due(MS));
        queue.take(usize::MAX);
        queue.on_proposed(MS, 7, 20);
        assert_eq!(queue.wake_thresholds(false), (1, 1), "the first request starts the timer");
        queue.push(batch(1, true), MS * 2, true);
        assert!(!queue.is_due(MS * 2));
        assert_eq!(queue.wake_thresholds(false), (19, 1));
        assert_eq!(queue.wake_thresholds(true), (WAKE_WHILE_DISK_BUSY, WAKE_WHILE_DISK_BUSY));
        queue.push(batch(1, false), MS * 2, true);
        assert!(queue.is_due(MS * 2), "the renewal is proposed with the write");
    }
}
