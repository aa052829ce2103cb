//! The clock of a leader, which stops while the cluster makes no progress.
//!
//! No client can renew a key while entries are not applied, for example because disks hang. So the
//! reading stops when it is a quarter of the shortest TTL, but at least [`STALL_MIN`], ahead of the oldest
//! entry that the leader has not applied. A renewal waits for about two entries, so it is in time however
//! slow they are. The reading also stops [`STALL_MIN`] after the last run of the core.
//!
//! A keep-alive does not wait for entries, because it is acknowledged early. So the TTL of a lease counts in this
//! way only for its grant, and while a late keep-alive has no answer. Otherwise dead leases would expire late
//! for as long as commits are slow, as on a full link. For leases, the reading only stops when the leader
//! applies no entries at all.

use crate::store::ClusterTime;
use std::collections::VecDeque;
use std::time::Duration;

/// How much of a stall always counts as cluster time. Half of the shortest possible TTL.
const STALL_MIN: Duration = Duration::from_millis(500);

/// The same in ticks, if that is more. A long heartbeat interval means a slow network.
const STALL_TICKS: u32 = 5;

/// At most this many times as much of a stall counts, also if all TTLs are long. Their clients may renew
/// them only a few seconds before the deadline.
const STALL_FACTOR_MAX: u32 = 6;

/// The cluster time at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    /// The term of the leader that has measured it.
    pub(crate) term: u64,
    pub(crate) time: ClusterTime,
    /// The moment, by the monotonic clock of this member.
    pub(crate) at: Duration,
}

impl Reading {
    /// The cluster time at a later moment, if the clock has not stopped.
    pub(crate) fn advanced_to(self, now: Duration) -> ClusterTime {
        self.time.plus(now.saturating_sub(self.at).as_millis() as u64)
    }

    /// The cluster time minus the monotonic clock of this member, in microseconds.
    pub(crate) fn offset_micros(self) -> i64 {
        let micros = i64::try_from(self.time.0).unwrap_or(i64::MAX).saturating_mul(1_000);
        micros.saturating_sub(i64::try_from(self.at.as_micros()).unwrap_or(i64::MAX))
    }
}

/// The shortest TTLs for which the clock waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedTtls {
    /// Of everything whose client waits for commits. `None` if there is nothing.
    pub(crate) with_commits: Option<Duration>,
    /// Of everything. It counts from the last entry that was applied.
    pub(crate) with_stalls: Duration,
}

/// Measures cluster time in one term.
#[derive(Debug)]
pub(crate) struct LeaderClock {
    /// The reading at which the clock was started, or at which it continued after its last stop.
    origin: Reading,
    /// The last reading that this leader sent or proposed.
    last: ClusterTime,
    /// The index and the time of each entry that this leader has proposed and not applied.
    unapplied: VecDeque<(u64, ClusterTime)>,
    /// The reading at which this leader last applied one of its entries.
    progress: ClusterTime,
    /// The reading at which the clock stops.
    limit: Option<ClusterTime>,
}

impl LeaderClock {
    pub(crate) fn new(origin: Reading) -> Self {
        Self { origin, last: origin.time, unapplied: VecDeque::new(), progress: origin.time, limit: None }
    }

    pub(crate) fn origin(&self) -> Reading {
        self.origin
    }

    pub(crate) fn read(&self, now: Duration) -> ClusterTime {
        let reading = self.origin.advanced_to(now);
        self.limit.map_or(reading, |limit| reading.min(limit))
    }

    /// Like [`Self::read`], with the term.
    pub(crate) fn reading(&self, now: Duration) -> Reading {
        Reading { time: self.read(now), at: now, ..self.origin }
    }

    /// Returns the reading for an entry or a status. It never decreases.
    pub(crate) fn stamp(&mut self, now: Duration) -> ClusterTime {
        self.last = self.last.max(self.read(now));
        self.last
    }

    /// This leader has proposed an entry with its last reading.
    pub(crate) fn on_proposed(&mut self, index: u64) {
        self.unapplied.push_back((index, self.last));
    }

    /// Sets how far the clock may run, now that the log is applied up to `applied`.
    pub(crate) fn advance_limit(
        &mut self,
        applied: u64,
        tick: Duration,
        awaited: AwaitedTtls,
        now: Duration,
    ) {
        let reading = self.read(now);
        if self.limit == Some(reading) {
            // The clock has stopped, and continues from there.
            self.origin = self.reading(now);
        }

        let count = self.unapplied.partition_point(|(index, _)| *index <= applied);
        if count > 0 {
            self.unapplied.drain(..count);
            self.progress = reading;
        }
        let without_core = reading.plus(stall(tick).as_millis() as u64);
        self.limit = Some(self.unapplied.front().map_or(without_core, |(_, oldest)| {
            let stalled = self.progress.max(*oldest).plus(counted_ms(tick, awaited.with_stalls));
            let slow = awaited.with_commits.map_or(stalled, |ttl| oldest.plus(counted_ms(tick, ttl)));
            stalled.min(slow).clamp(reading, without_core)
        }));
    }

    /// Lowers that limit for a keep-alive that has no answer yet.
    pub(crate) fn wait_for_answer(
        &mut self,
        renewed_at: ClusterTime,
        tick: Duration,
        ttl: Duration,
        now: Duration,
    ) {
        let limit = renewed_at.plus(counted_ms(tick, ttl)).max(self.read(now));
        self.limit = Some(self.limit.map_or(limit, |other| other.min(limit)));
    }

    /// Lowers that limit to the present reading.
    pub(crate) fn stop(&mut self, now: Duration) {
        self.limit = Some(self.read(now));
    }

    /// Returns when the reading will be `time`, by the monotonic clock of this member. `None` if the
    /// clock may stop before that.
    pub(crate) fn when(&self, time: ClusterTime) -> Option<Duration> {
        if self.limit.is_some_and(|limit| time > limit) {
            return None;
        }
        Some(self.origin.at + Duration::from_millis(time.0.saturating_sub(self.origin.time.0)))
    }
}

/// How much of a stall always counts as cluster time.
fn stall(tick: Duration) -> Duration {
    STALL_MIN.max(tick * STALL_TICKS)
}

/// How much of a stall counts as cluster time while something with this TTL waits, in milliseconds.
fn counted_ms(tick: Duration, ttl: Duration) -> u64 {
    let stall = stall(tick);
    (ttl / 4).clamp(stall, stall * STALL_FACTOR_MAX).as_millis() as u64
}
