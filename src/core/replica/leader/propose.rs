//! Turns the queued requests into log entries.
//!
//! An entry expires keys before it applies its requests. So entries with requests expire nothing, and an
//! expiry gets an entry of its own, after all queued renewals. A renewal that has reached the leader
//! therefore always wins.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Entry};
use crate::replica::failure::Failure;
use crate::replica::leader::bootstrap::{self, Bootstrap};
use crate::replica::leader::parts::Parts;
use crate::replica::leader::proposal_queue::ProposalQueue;
use crate::replica::leader::proposed::Proposed;
use crate::replica::replication::Replication;
use crate::replica::state::alarms::AlarmKind;
use crate::replica::state::codec_v3;
use crate::replica::state::version::BASELINE_VERSION;
use crate::replica::ttl::lessor::Lessor;
use crate::replica::ttl::renewals::{is_urgent, moves_deadline};
use crate::store::v3::{Command, Write};
use prost::Message as _;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// A leader that is ready and has room for entries, for the length of one call.
///
/// The methods that propose return false if `raft` drops the entry, because this leader is about to step
/// down. The members then send their requests again.
pub(super) struct Proposer<'a, 'p> {
    pub(super) parts: &'a mut Parts<'p>,
    pub(super) bootstrap: &'a mut Bootstrap,
    pub(super) queue: &'a mut ProposalQueue,
    pub(super) proposed: &'a mut Proposed,
    pub(super) replication: &'a mut Replication,
    pub(super) lessor: &'a mut Lessor,
    pub(super) now: Duration,
}

impl Proposer<'_, '_> {
    /// Proposes everything that is due. The queued requests normally share one entry.
    pub(super) fn propose(&mut self) {
        if let Some(requests) = self.bootstrap.enabling_requests(self.parts.node, self.parts.peers) {
            self.propose_own(requests);
        }
        if !self.restart_ttls() {
            return;
        }

        // Like an expiry, the start of v3 and the founding need an entry even if there are no requests.
        let expires = self.next_expiry().is_some_and(|due| due <= self.now);
        let state = self.parts.node.state();
        let needs_entry = state.awaits_v3() || state.awaits_founding();
        let is_urgent = expires || (needs_entry && !self.lessor.is_expiring(self.parts.node));
        if !is_urgent && !self.is_queue_due() {
            return;
        }
        if self.propose_queued(expires) && (is_urgent || self.removal_needs_entry()) {
            let expire_limit = if expires { self.parts.node.thresholds().expiries_per_entry } else { 0 };
            self.propose_entry(Vec::new(), expire_limit);
        }
    }

    /// When [`Self::propose`] has work, even if no request arrives.
    pub(super) fn wake_at(&self) -> Option<Duration> {
        if bootstrap::is_pending(self.parts.node) {
            return None;
        }
        let can_take = self.queue.has_urgent() || self.parts.room_in_window() > 0;
        let takes_queued = can_take && !self.parts.log.should_batch(self.parts.node, self.now);
        let queued = if takes_queued { self.queue.wake_at() } else { None };
        self.next_expiry().into_iter().chain(queued).min()
    }

    /// Renews the leases of a member's late keep-alives with an entry of this leader; see `ttl::early_acks`.
    pub(super) fn renew_late(&mut self, from: u64, mut late: Batch) {
        let is_refused = self.parts.admission.is_exhausted() || self.alarm() == Some(AlarmKind::Corrupt);
        if is_refused || bootstrap::is_pending(self.parts.node) {
            return;
        }
        let leases = self.lessor.early_acks().select(self.parts.node.state(), &mut late);
        let ids: Vec<i64> = leases.iter().map(|lease| lease.id).collect();
        if !ids.is_empty() && self.propose_renewals(&ids) {
            self.lessor.on_renewals_proposed(self.parts.node, self.now, from, late, &leases);
        }
    }

    fn alarm(&self) -> Option<AlarmKind> {
        self.proposed.alarm(self.parts.node, self.parts.admission)
    }

    fn next_expiry(&self) -> Option<Duration> {
        let due = self.lessor.next_expiry(self.parts.node)?;
        // An expiry must not overtake the renewals that wait for the bootstrap.
        (self.alarm() != Some(AlarmKind::Corrupt) && !bootstrap::is_pending(self.parts.node)).then_some(due)
    }

    fn removal_needs_entry(&self) -> bool {
        self.parts.membership.removal_needs_entry(self.proposed.applied())
    }

    /// Requests stay queued while the disk writes the previous entry, or if they are renewals that can
    /// wait for others.
    fn is_queue_due(&self) -> bool {
        let waits_for_disk = self.parts.log.should_batch(self.parts.node, self.now)
            && self.queue.bytes() < self.parts.node.thresholds().entry_bytes;
        !waits_for_disk && (self.queue.is_due(self.now) || self.removal_needs_entry())
    }

    /// Lets the short TTLs begin again after an outage.
    fn restart_ttls(&mut self) -> bool {
        if !self.lessor.must_restart() || bootstrap::lacks_version(self.parts.node) {
            return true;
        }
        if self.parts.node.state().next_deadline().is_some() {
            let entry = Entry { restart_ttls: true, ..self.new_entry(Vec::new(), 0) };
            if !self.append(&entry) {
                return false;
            }
        }
        self.lessor.on_restarted(self.parts.node);
        true
    }

    /// Proposes the queued requests that the window allows. Returns whether another entry may follow.
    fn propose_queued(&mut self, expires: bool) -> bool {
        let entry_bytes = self.parts.node.thresholds().entry_bytes;
        if bootstrap::is_pending(self.parts.node) {
            let announcements = self.queue.take_ahead(entry_bytes, |body| matches!(body, Body::Announce(_)));
            return announcements.is_empty() || self.propose_entry(announcements, 0);
        }
        while !self.queue.is_empty() {
            // Urgent requests must not keep the window closed for all others.
            let mut room = self.parts.room_in_window();
            if room == 0 && self.queue.is_only_overtaken(self.parts.node.committed()) {
                room = self.parts.node.thresholds().forwarded_bytes;
            }

            // Renewals pass a full window. Before an expiry, even large ones do.
            let mut batches = match room {
                0 if expires => self.queue.take_ahead(entry_bytes, moves_deadline),
                0 if self.queue.has_urgent() => self.queue.take_ahead(entry_bytes, is_urgent),
                0 => Vec::new(),
                room => self.queue.take(room.min(entry_bytes)),
            };
            if batches.is_empty() {
                break;
            }
            self.drop_refused_by_alarm(&mut batches);
            if batches.is_empty() {
                continue;
            }
            if room > 0 {
                self.queue.on_taken_in_order(self.parts.node.last_index() + 1);
            }

            // Under constant overload, an expiry would otherwise never get its turn. The queue is limited.
            if !self.propose_entry(batches, 0) || (self.parts.has_too_much_uncommitted() && !expires) {
                return false;
            }
        }
        true
    }

    /// Removes the writes that an alarm refuses from batches that are about to be proposed.
    ///
    /// Writes of other members get here only if they were queued before this leader proposed the alarm.
    /// Their clients get a timeout.
    fn drop_refused_by_alarm(&mut self, batches: &mut Vec<Batch>) {
        let Some(alarm) = self.alarm() else { return };
        let store = &self.parts.node.state().store;
        for batch in batches.iter_mut() {
            let refused = batch.requests.extract_if(.., |request| {
                request.body.as_ref().is_some_and(|body| alarm.refuses(body, store))
            });
            for request in refused {
                self.parts.requests.on_refused(
                    self.parts.effects,
                    batch.session,
                    request.number,
                    Failure::Alarm(alarm),
                );
                self.queue.on_dropped();
            }
        }
        batches.retain(|batch| !batch.requests.is_empty());
    }

    fn propose_renewals(&mut self, leases: &[i64]) -> bool {
        let renewal = |id: &i64| Body::WriteV3(codec_v3::encode(Write::new(Command::KeepAlive(*id))));
        let mut chunks = leases.chunks(self.parts.node.thresholds().leases_per_entry);
        chunks.all(|leases| self.propose_own(leases.iter().map(renewal).collect()))
    }

    /// Proposes requests for which no client waits.
    fn propose_own(&mut self, bodies: Vec<Body>) -> bool {
        let batch = self.parts.requests.own_batch(self.parts.node, bodies);
        self.propose_entry(vec![batch], 0)
    }

    fn propose_entry(&mut self, batches: Vec<Batch>, expire_limit: u32) -> bool {
        assert!(
            batches.is_empty() || expire_limit == 0,
            "an expiry would overtake the renewals in its entry"
        );
        let entry = self.new_entry(batches, expire_limit);
        self.append(&entry)
    }

    fn append(&mut self, entry: &Entry) -> bool {
        let session = self.parts.requests.session();
        let followers_wait =
            self.removal_needs_entry() || entry.batches.iter().any(|batch| batch.session != session);
        if self.parts.node.propose(entry.encode_to_vec()).is_err() {
            self.queue.on_dropped();
            return false;
        }

        let node = &*self.parts.node;
        let requests = entry.batches.iter().map(|batch| batch.requests.len()).sum();
        self.proposed.on_proposed(node, entry);
        self.lessor.on_proposed(node, entry);
        self.queue.on_proposed(self.now, node.last_index(), requests);
        self.replication.on_proposed(node, entry);
        if followers_wait {
            self.replication.await_commit(node.last_index());
        }
        true
    }

    fn new_entry(&mut self, batches: Vec<Batch>, expire_limit: u32) -> Entry {
        let node = &*self.parts.node;
        let founds = node.state().awaits_founding();
        Entry {
            time_ms: self.lessor.stamp(self.now).0,
            expire_limit,
            version: batches.iter().map(|batch| batch.version).fold(BASELINE_VERSION, u32::max),
            start_v3: node.state().awaits_v3(),
            restart_ttls: false,
            // The session is random, and differs for each process.
            founding: if founds { xxh3_64(&node.config().session.to_le_bytes()).max(1) } else { 0 },
            wall_ms: node.wall_time(self.now).map_or(0, |time| time.as_millis() as u64),
            batches,
            applied: node.applied(),
            acknowledged: self.proposed.take_acknowledged(node, self.now),
        }
    }
}
