//! Sends requests to the leader, and proposes them there as log entries.
//!
//! An entry expires keys before it applies its requests. So entries with requests expire nothing, and an
//! expiry gets an entry of its own, after all queued renewals. A renewal that has reached the leader
//! therefore always wins.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Entry as CommandEntry, Request};
use crate::replica::core::Replica;
use crate::replica::effects::Token;
use crate::replica::leader::proposal_queue::{ENTRY_BYTES_MAX, QUEUE_BYTES_MAX, UNCOMMITTED_BYTES_MAX};
use crate::replica::requests::batcher::RENEWAL_INTERVAL;
use crate::replica::state::alarms::AlarmKind;
use crate::replica::state::limits::LIMITS_VERSION;
use crate::replica::state::v3::V3_VERSION;
use crate::replica::ttl::renewals;
use prost::Message as _;
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of keys that one entry expires, so that many expiries at once do not delay other
/// writes.
const EXPIRE_LIMIT: u32 = 1_000;

/// Size at which a forwarded batch ends, in bytes. The leader replicates one while the next one travels.
const FORWARDED_BYTES: usize = 64 << 10;

fn split(mut batch: Batch) -> impl Iterator<Item = Batch> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let last = batch.requests.iter().position(|request| {
            bytes += request.encoded_len();
            bytes >= FORWARDED_BYTES
        });
        let rest = last.map_or_else(Vec::new, |last| batch.requests.split_off(last + 1));
        let requests = std::mem::replace(&mut batch.requests, rest);
        (!requests.is_empty()).then_some(Batch { requests, ..batch })
    })
}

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
            self.outgoing(leader).forwarded.extend(split(batch));
        }
    }

    /// Tells the time since 1970 at the moment `now`. Entries record it, but no expiry depends on it.
    pub fn set_wall_clock(&mut self, now: Duration, since_1970: Duration) {
        self.wall_origin = since_1970.checked_sub(now);
    }

    /// Forgets the requests whose clients have given up.
    pub(crate) fn abandon(&mut self, tokens: &BTreeSet<Token>) {
        let numbers = self.pending.abandon(tokens);
        self.queue.remove(self.pending.session(), &numbers);
    }

    /// Whether this member may propose if it is the leader.
    pub(crate) fn may_propose(&self) -> bool {
        !self.removal_pending && self.raw.raft.lead_transferee.is_none()
    }

    /// Whether this member may propose entries with requests or expiries now, if it is the leader.
    pub(crate) fn has_room_for_entries(&self) -> bool {
        self.may_propose() && !self.too_much_uncommitted() && !self.holds_entries
    }

    fn too_much_uncommitted(&self) -> bool {
        self.raw.raft.uncommitted_size() >= UNCOMMITTED_BYTES_MAX
    }

    /// How many more bytes of ordinary writes this leader may propose.
    pub(crate) fn room_in_window(&self) -> usize {
        self.queue.window.room(self.raw.raft.uncommitted_size())
    }

    /// Adapts the windows to the measured round trips and disks.
    pub(crate) fn tick_windows(&mut self, now: Duration) {
        let leader = self.status.leader;
        let commit = self.links.commit_time(leader, &self.state.membership.voters);
        self.pending.groups_renewals = commit.is_none_or(|commit| commit < RENEWAL_INTERVAL / 2);
        let at_leader = commit.map(|commit| (commit * 2).min(self.config.request_timeout));
        self.queue.window.tick(now, at_leader);
        // A forwarded write crosses the link twice, and both directions should be busy.
        let to_leader = self.links.round_trip(self.config.id, leader).filter(|_| !self.status.leads);
        let forwarded = at_leader.zip(to_leader).map(|(there, trip)| there + trip * 2);
        self.pending.tick_windows(now, forwarded, self.config.election_timeout());
        let is_full = self.status.leads && self.room_in_window() == 0;
        self.pending.postpone_deadlines(now + self.config.request_timeout, is_full);
    }

    /// Queues the requests of another member, unless the queue is full.
    pub(crate) fn enqueue_forwarded(&mut self, now: Duration, from: u64, batch: Batch) {
        let is_supported = batch.version <= self.state.usable_version().min(self.config.versions.newest);
        if is_supported
            && self.queue.bytes() < QUEUE_BYTES_MAX
            && let Some(mut batch) = self.drop_refused(now, from, batch)
        {
            self.queue.drop_copies(&mut batch, self.raw.raft.raft_log.last_index());
            self.enqueue(now, batch);
        }
    }

    pub(crate) fn enqueue(&mut self, now: Duration, mut batch: Batch) {
        self.changes.take_from(&mut batch, now + self.config.request_timeout);
        if !batch.requests.is_empty() {
            self.queue.push(batch, now, self.pending.groups_renewals);
        }
    }

    /// Whether requests stay queued, so that they share the next write of this leader's disk. If that disk
    /// is slow, the pace of the quorum counts instead.
    pub(crate) fn waits_for_disk(&self, now: Duration) -> bool {
        let log = &self.raw.raft.raft_log;
        self.writes.in_progress() && !(log.committed == log.last_index() && self.pace.is_lagging(now))
    }

    /// When this leader must propose the next expiry, by the monotonic clock.
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        let deadline =
            self.state.next_deadline().filter(|_| self.expiry_index <= self.state.applied.index)?;
        if self.raised_alarm() == Some(AlarmKind::Corrupt) {
            return None;
        }
        Some(self.clock.when(deadline.plus(1))?.max(self.expiry_not_before))
    }

    fn must_start_v3(&self) -> bool {
        self.state.awaits_v3() && self.config.versions.newest >= V3_VERSION
    }

    /// Proposes the queued requests, normally as one entry. They stay queued while the disk writes
    /// the previous entry, or if they are renewals that can wait for others.
    pub(crate) fn propose(&mut self, now: Duration) {
        if !self.clock.is_ready_leader() || !self.has_room_for_entries() {
            return;
        }
        if let Some(announcements) = self.announcements_for_absent() {
            self.propose_own(now, announcements);
        }
        if !self.keep_earlier_promises(now) {
            return;
        }
        let expires = self.next_expiry().is_some_and(|due| due <= now);
        // Like an expiry, the start of v3 needs an entry even if there are no requests.
        let is_urgent = expires || (self.must_start_v3() && self.expiry_index <= self.state.applied.index);
        if !is_urgent {
            let waits = self.waits_for_disk(now) && self.queue.bytes() < ENTRY_BYTES_MAX;
            if waits || !(self.queue.is_due(now) || self.must_propose_for_removal()) {
                return;
            }
        }
        while !self.queue.is_empty() {
            let mut room = self.room_in_window();
            // Urgent requests must not keep the window closed for all others.
            if room == 0 && self.queue.last_in_order <= self.raw.raft.raft_log.committed {
                room = FORWARDED_BYTES;
            }
            let mut batches = match room {
                0 if expires => self.queue.take_ahead(renewals::moves_deadline),
                0 if self.queue.has_urgent() => self.queue.take_ahead(renewals::is_urgent),
                0 => Vec::new(),
                room => self.queue.take(room.min(ENTRY_BYTES_MAX)),
            };
            if batches.is_empty() {
                break;
            }
            self.drop_refused_by_alarm(&mut batches);
            if batches.is_empty() {
                continue;
            }
            if room > 0 {
                self.queue.last_in_order = self.raw.raft.raft_log.last_index() + 1;
            }
            // Under constant overload, an expiry would otherwise never get its turn. The queue is limited.
            if !self.propose_entry(now, batches, 0) || (self.too_much_uncommitted() && !expires) {
                return;
            }
        }
        if (is_urgent || self.must_propose_for_removal())
            && self.propose_entry(now, Vec::new(), if expires { EXPIRE_LIMIT } else { 0 })
        {
            self.expiry_index = self.raw.raft.raft_log.last_index();
            self.expiry_time = self.clock.stamp(now);
        }
    }

    /// Proposes requests for which no client waits. They have a session of their own, in which no number
    /// may be used twice: the second request would count as a copy.
    pub(crate) fn propose_own(&mut self, now: Duration, bodies: Vec<Body>) -> bool {
        let floor = self.own_requests;
        self.own_requests += bodies.len() as u64;
        let requests: Vec<Request> =
            (floor..).zip(bodies).map(|(number, body)| Request { number, body: Some(body) }).collect();
        let version = self.config.versions.needed_by_all(&requests);
        self.propose_entry(now, vec![Batch { session: !self.config.session, floor, requests, version }], 0)
    }

    /// Returns false if this leader is about to step down. The members then send their requests again.
    fn propose_entry(&mut self, now: Duration, batches: Vec<Batch>, expire_limit: u32) -> bool {
        let start_v3 = self.must_start_v3();
        let versions = batches.iter().map(|batch| batch.version).chain(start_v3.then_some(V3_VERSION));
        let wall = self.wall_origin.filter(|_| self.state.enabled_version >= LIMITS_VERSION);
        let entry = CommandEntry {
            time_ms: self.clock.stamp(now).0,
            expire_limit,
            version: versions.max().unwrap_or_default(),
            start_v3,
            wall_ms: wall.map_or(0, |origin| (origin + now).as_millis() as u64),
            batches,
            applied: self.state.applied.index,
            acknowledged: self.record_acknowledged(now),
        };
        let requests = entry.batches.iter().map(|batch| batch.requests.len()).sum();
        let followers_wait = self.must_propose_for_removal()
            || entry.batches.iter().any(|batch| batch.session != self.pending.session());
        if self.raw.propose(vec![], entry.encode_to_vec()).is_err() {
            self.queue.on_dropped();
            return false;
        }
        self.note_proposed();
        self.lifetimes.on_proposed(&entry, &self.state.store);
        self.note_proposed_alarms(&entry.batches);
        let log = &self.raw.raft.raft_log;
        self.clock.on_proposed(log.last_index());
        self.queue.on_proposed(now, log.last_index(), requests);
        self.commit_broadcast.on_entries_sent(log.committed);
        if followers_wait {
            self.commit_broadcast.await_commit(log.last_index());
        }
        true
    }
}
