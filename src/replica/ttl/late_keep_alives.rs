//! The leader answers the keep-alives that their members cannot answer in time.
//!
//! Such a member is far behind, or the disks hang. The leader renews the leases with an entry of its own,
//! which no change of the rights can refuse. It answers when that entry is applied, or with one of the
//! `promises` if it is late.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Request};
use crate::proto::peer::Renewed;
use crate::proto::peer::signal::Kind;
use crate::replica::admission::capacity::LowSpace;
use crate::replica::core::Replica;
use crate::replica::effects::Reply;
use crate::replica::state::alarms::AlarmKind;
use crate::replica::state::codec_v3;
use crate::replica::ttl::promises::{PROMISED_TTL_MAX, SlowRenewals};
use crate::replica::ttl::renewals::renewed_lease;
use crate::store::v3::{Applied, Command, Lease, Write};
use std::collections::BTreeSet;
use std::time::Duration;

/// Number of leases that one entry renews, at most. It stays far below the size limit of an entry.
const LEASES_PER_ENTRY: usize = 1 << 14;

impl Replica {
    pub(crate) fn on_slow_renewals(&mut self, now: Duration, from: u64, batch: Batch) {
        let is_refused =
            self.low_space() == Some(LowSpace::Disk) || self.raised_alarm() == Some(AlarmKind::Corrupt);
        if !self.clock.is_ready_leader() || !self.has_room_for_entries() || is_refused {
            return;
        }
        let Batch { session, mut requests, .. } = batch;
        // A member repeats its reminder, but one entry is enough.
        let waiting = self.promises.waiting.iter().filter(|slow| slow.session == session);
        let known: BTreeSet<u64> =
            waiting.flat_map(|slow| &slow.requests).map(|request| request.number).collect();
        requests.retain(|request| !known.contains(&request.number));
        let mut leases = Vec::new();
        // The other ones get their error from the log.
        requests.retain(|request| {
            let lease = self.renewable(request);
            leases.extend(lease.as_ref().map(|lease| lease.id));
            lease.is_some()
        });
        if leases.is_empty() || !self.propose_renewals(now, &leases) {
            return;
        }
        let log = &self.raw.raft.raft_log;
        self.promises.waiting.push(SlowRenewals {
            from,
            session,
            requests,
            deadline: now + self.config.request_timeout,
            committed: log.committed,
            index: log.last_index(),
            announced: None,
        });
    }

    /// The lease of a keep-alive that would succeed in the applied state.
    fn renewable(&self, request: &Request) -> Option<Lease> {
        let Some(Body::WriteV3(write)) = &request.body else { return None };
        self.state.store.lease_renewed_by(&self.state.with_current_rights(write.clone()).ok()?)
    }

    /// Returns false if this leader is about to step down.
    fn propose_renewals(&mut self, now: Duration, leases: &[i64]) -> bool {
        leases.chunks(LEASES_PER_ENTRY).all(|leases| {
            let renewal = |id: &i64| Body::WriteV3(codec_v3::encode(Write::new(Command::KeepAlive(*id))));
            self.propose_own(now, leases.iter().map(renewal).collect())
        })
    }

    /// Renews the leases that an earlier leader may have promised. Returns whether leases may expire.
    pub(crate) fn keep_earlier_promises(&mut self, now: Duration) -> bool {
        if self.promises.is_heir {
            let short = self.state.store.leases().filter(|lease| lease.ttl <= PROMISED_TTL_MAX);
            // After a swap from etcd, a lease can have more than its TTL left. A renewal would shorten it.
            let time = self.clock.read(now);
            let gains = |lease: &Lease| lease.deadline <= time.plus(lease.ttl.unsigned_abs() * 1000);
            let leases: Vec<i64> = short.filter(gains).map(|lease| lease.id).collect();
            self.promises.is_heir = !self.propose_renewals(now, &leases);
            self.promises.open_until = self.raw.raft.raft_log.last_index();
        }
        !self.promises.is_heir
    }

    /// Decides what the next pings of this leader say. Runs with each tick.
    pub(crate) fn announce_promises(&mut self, now: Duration) {
        let mut others = self.state.membership.voters.iter().filter(|id| **id != self.config.id);
        let promises = &mut self.promises;
        promises.waiting.retain(|slow| slow.deadline > now);
        if others.all(|id| self.links.knows_signals(*id)) {
            for slow in &mut promises.waiting {
                let arrived = slow.deadline.saturating_sub(self.config.request_timeout);
                if slow.announced.is_none() && now >= arrived + self.config.tick / 2 {
                    slow.announced = Some(now);
                    promises.open_until = promises.open_until.max(slow.index);
                }
            }
        }
        self.witness.has_note = promises.is_heir || self.state.applied.index < promises.open_until;
    }

    pub(crate) fn answer_slow_renewals(&mut self, now: Duration) {
        let applied = self.state.applied.index;
        for mut slow in std::mem::take(&mut self.promises.waiting) {
            if applied >= slow.index {
                self.answer_renewals(now, &mut slow, |_| true);
                continue;
            }
            if applied >= slow.committed && slow.announced.is_some_and(|time| self.has_witnesses(time)) {
                // The last expiry may be in the log before the renewal.
                let expired = self.expiry_time;
                let is_safe = |lease: &Lease| lease.ttl <= PROMISED_TTL_MAX && lease.deadline >= expired;
                self.answer_renewals(now, &mut slow, is_safe);
                // The remaining ones wait for the entry.
                slow.committed = slow.index;
            }
            if !slow.requests.is_empty() {
                self.promises.waiting.push(slow);
            }
        }
    }

    /// Whether a quorum has witnessed a ping that was not sent before this time.
    fn has_witnesses(&self, since: Duration) -> bool {
        let has_witnessed = |id: &&u64| {
            let last = self.promises.witnessed.get(id);
            **id == self.config.id || last.is_some_and(|last| last.as_micros() >= since.as_micros())
        };
        let voters = &self.state.membership.voters;
        voters.iter().filter(has_witnessed).count() * 2 > voters.len()
    }

    fn answer_renewals(&mut self, now: Duration, slow: &mut SlowRenewals, is_safe: impl Fn(&Lease) -> bool) {
        let revision = self.state.store.revision();
        let mut renewed = Renewed { session: slow.session, revision, ..Renewed::default() };
        slow.requests.retain(|request| {
            let Some(lease) = self.renewable(request).filter(&is_safe) else { return true };
            renewed.numbers.push(request.number);
            renewed.ttls.push(lease.ttl);
            false
        });
        if !renewed.numbers.is_empty() {
            self.signal(now, slow.from, Kind::Renewed(renewed));
        }
    }

    pub(crate) fn on_renewed(&mut self, from: u64, renewed: Renewed) {
        if from != self.status.leader || renewed.session != self.pending.session() {
            return;
        }
        for (number, ttl) in renewed.numbers.into_iter().zip(renewed.ttls) {
            if self.pending.body(number).and_then(renewed_lease).is_some()
                && let Some(token) = self.pending.remove(number)
            {
                let result = Ok(Applied::renewal(renewed.revision, ttl));
                self.effects.replies.push(Reply::WriteV3 { token, result });
            }
        }
    }
}
