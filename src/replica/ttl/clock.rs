//! Cluster time: the clock by which keys expire.
//!
//! The leader's reading is a base plus the time that has passed on its monotonic clock since it
//! became ready to lead. Each log entry contains a reading, and it is never lower than that of the
//! previous entry. The leader also sends its reading with its heartbeats (`LeaderStatus`), so that
//! the next leader continues from there even if the log did not grow.
//!
//! A reading of a later term replaces one of an earlier term, even if it is lower. A new leader may
//! not have received the last reading of the previous leader, and may start lower. The deadlines of
//! keys that it sets are relative to its own readings:
//!
//! ```text
//! term 1, leader A   sends the reading 10 000 ms, which only C receives
//! term 2, leader B   starts at 5 100 ms, sets a key with a TTL of 5 s (deadline 10 100), and fails
//! term 3, leader C   from 5 100 ms: the key lives 5 s;  from 10 000 ms it would live 0.1 s
//! ```
//!
//! A leader sends readings only after it has applied an entry of its own term. By then it has
//! applied all committed entries of earlier terms, so its reading is not lower than theirs.
//!
//! No client can renew a key while entries are not applied, for example because disks hang. So the
//! reading stops when it is a quarter of the shortest TTL, but at least [`STALL_MIN`], ahead of the oldest
//! entry that the leader has not applied. A renewal waits for about two entries, so it is in time however
//! slow they are. The reading also stops [`STALL_MIN`] after the last run of the core.
//!
//! Consequences:
//! - Wall clocks are not used, and cluster time stops while there is no leader that makes progress.
//! - Cluster time never advances faster than real time. Under one such leader, it loses less than
//!   a millisecond in total.
//! - A key expires only when the reading is greater than its deadline (`state`), so no key expires
//!   early.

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

/// If the reading in a heartbeat is further ahead of the local estimate than this, in milliseconds,
/// it is accepted only after the leader has repeated it for [`REPEATED_FOR`].
const AHEAD_MS_MAX: u64 = 1_000;

/// See [`AHEAD_MS_MAX`].
const REPEATED_FOR: Duration = Duration::from_secs(1);

/// A member's knowledge of cluster time. All `now` arguments are readings of its monotonic clock.
#[derive(Debug)]
pub(crate) struct Clock {
    /// On a leader: its term, its first reading, and when it became ready to lead.
    leading: Option<(u64, ClusterTime, Duration)>,
    /// The last reading received from a leader: its term, the reading, and when it arrived.
    received: (u64, ClusterTime, Duration),
    /// The last reading that this member sent or proposed as leader.
    last: ClusterTime,
    /// The term of a leader whose readings are too far ahead, and when the first of them arrived.
    ahead: Option<(u64, Duration)>,
    /// On a leader: the index and the time of each entry that it has proposed and not applied.
    unapplied: VecDeque<(u64, ClusterTime)>,
    /// On a leader: the reading at which the clock stops.
    limit: Option<ClusterTime>,
}

impl Clock {
    /// `known` is the last reading that this member knows, and `term` the term of its leader.
    pub(crate) fn new(term: u64, known: ClusterTime, now: Duration) -> Self {
        let (received, unapplied) = ((term, known, now), VecDeque::new());
        Self { leading: None, received, last: known, ahead: None, unapplied, limit: None }
    }

    /// Starts the leader's clock. `applied` is the time of the last applied entry.
    pub(crate) fn on_elected(&mut self, term: u64, applied: ClusterTime, now: Duration) {
        if self.leading.is_none() {
            let base = applied.max(self.received.1);
            self.leading = Some((term, base, now));
            self.last = base;
        }
    }

    /// Stops the leader's clock.
    pub(crate) fn on_step_down(&mut self, now: Duration) {
        if let Some((term, ..)) = self.leading {
            let reading = self.stamp(now);
            (self.leading, self.limit) = (None, None);
            self.unapplied.clear();
            self.received = (term, reading, now);
        }
    }

    /// This leader has proposed an entry with its last reading.
    pub(crate) fn on_proposed(&mut self, index: u64) {
        self.unapplied.push_back((index, self.last));
    }

    /// Sets how far the clock of a leader may run, now that the log is applied up to `applied`.
    pub(crate) fn advance_limit(
        &mut self,
        applied: u64,
        tick: Duration,
        shortest_ttl: Duration,
        now: Duration,
    ) {
        let Some((term, ..)) = self.leading else { return };
        let reading = self.read(now);
        if self.limit == Some(reading) {
            // The clock has stopped, and continues from there.
            self.leading = Some((term, reading, now));
        }
        self.unapplied.drain(..self.unapplied.partition_point(|(index, _)| *index <= applied));
        let oldest = self.unapplied.front().map_or(reading, |(_, time)| *time);
        let stall = STALL_MIN.max(tick * STALL_TICKS);
        let commit = (shortest_ttl / 4).clamp(stall, stall * STALL_FACTOR_MAX);
        let limit = oldest.plus(commit.as_millis() as u64);
        self.limit = Some(limit.clamp(reading, reading.plus(stall.as_millis() as u64)));
    }

    pub(crate) fn is_ready_leader(&self) -> bool {
        self.leading.is_some()
    }

    /// Processes a reading of the leader of `term`, from its status or from a committed entry. A
    /// reading of a later term replaces one of an earlier term, even if it is lower.
    pub(crate) fn observe(&mut self, term: u64, time: ClusterTime, now: Duration) {
        if term > self.received.0 || (term == self.received.0 && time >= self.received.1) {
            self.received = (term, time, now);
        }
    }

    /// Processes a reading from a heartbeat. A single wrong message must not make keys expire
    /// early, so a reading that is far ahead must be repeated. Such a reading can be correct, for
    /// example after the process of this member was suspended.
    pub(crate) fn observe_leader_status(&mut self, term: u64, time: ClusterTime, now: Duration) {
        let is_ahead = time > self.read(now).plus(AHEAD_MS_MAX);
        let since = match self.ahead {
            Some((leader, since)) if is_ahead && leader == term => since,
            _ => now,
        };
        self.ahead = is_ahead.then_some((term, since));
        if !is_ahead || now.saturating_sub(since) >= REPEATED_FOR {
            self.observe(term, time, now);
        }
    }

    /// Returns the leader's reading for an entry or a status. It never decreases.
    pub(crate) fn stamp(&mut self, now: Duration) -> ClusterTime {
        let reading = self.read(now);
        self.last = self.last.max(reading);
        self.last
    }

    /// Returns the estimated current reading, on any member.
    pub(crate) fn read(&self, now: Duration) -> ClusterTime {
        let (_, base, since) = self.leading.unwrap_or(self.received);
        let reading = base.plus(now.saturating_sub(since).as_millis() as u64);
        self.limit.map_or(reading, |limit| reading.min(limit))
    }

    /// Returns the estimated cluster time minus the monotonic clock of this member, in
    /// microseconds. It changes only when this member receives a reading, starts or stops
    /// leading, or while its clock has stopped.
    pub(crate) fn offset_micros(&self) -> i64 {
        let (_, base, since) = self.leading.unwrap_or(self.received);
        let micros = i64::try_from(base.0).unwrap_or(i64::MAX).saturating_mul(1_000);
        micros.saturating_sub(i64::try_from(since.as_micros()).unwrap_or(i64::MAX))
    }

    /// Returns the last reading that a leader confirmed, and its term. A restarted member continues
    /// from it.
    pub(crate) fn known_time(&self, now: Duration) -> (u64, ClusterTime) {
        match self.leading {
            Some((term, ..)) => (term, self.read(now)),
            None => (self.received.0, self.received.1),
        }
    }

    /// Returns when the leader's reading will be `time`, by the monotonic clock of this member.
    /// `None` if the clock may stop before that.
    pub(crate) fn when(&self, time: ClusterTime) -> Option<Duration> {
        let (_, base, since) = self.leading.filter(|_| self.limit.is_none_or(|limit| time <= limit))?;
        Some(since + Duration::from_millis(time.0.saturating_sub(base.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_new_leader_continues_from_the_last_received_reading() {
        let mut clock = Clock::new(0, ClusterTime(1_000), ms(0));
        clock.observe(3, ClusterTime(5_000), ms(10));
        clock.on_elected(4, ClusterTime(4_000), ms(2_010));
        assert_eq!(clock.stamp(ms(2_010)), ClusterTime(5_000));
        assert_eq!(clock.stamp(ms(2_110)), ClusterTime(5_100));
        assert_eq!(clock.when(ClusterTime(6_000)), Some(ms(3_010)));
    }

    #[test]
    fn a_reading_of_a_later_term_replaces_a_higher_one_of_an_earlier_term() {
        let mut clock = Clock::new(0, ClusterTime(0), ms(0));
        clock.on_elected(1, ClusterTime(0), ms(0));
        clock.on_step_down(ms(60_000)); // partitioned for a minute, during which its clock advanced
        clock.observe(2, ClusterTime(7), ms(60_001));
        clock.on_elected(3, ClusterTime(5), ms(60_002));
        assert_eq!(clock.stamp(ms(60_002)), ClusterTime(7));
    }

    #[test]
    fn the_time_of_an_entry_of_a_later_term_replaces_a_higher_leader_status_of_an_earlier_term() {
        let mut clock = Clock::new(0, ClusterTime(0), ms(0));
        clock.observe(1, ClusterTime(10_000), ms(10_000));
        // The leader of term 2 did not receive this reading. It sets a key with a TTL of 5 s, and
        // fails before its first heartbeat.
        clock.observe(2, ClusterTime(5_100), ms(10_100));
        clock.on_elected(3, ClusterTime(5_100), ms(11_000));
        assert!(clock.stamp(ms(11_000)) < ClusterTime(10_100), "the key would expire too early");
    }

    #[test]
    fn a_reading_that_is_far_ahead_is_accepted_after_it_was_repeated() {
        const DAYS: ClusterTime = ClusterTime(10 * 86_400_000);
        let mut clock = Clock::new(3, ClusterTime(1_000), ms(0));
        clock.observe_leader_status(3, DAYS, ms(10));
        clock.observe_leader_status(3, ClusterTime(1_100), ms(100));
        clock.observe_leader_status(3, DAYS, ms(900));
        clock.observe_leader_status(3, DAYS, ms(1_800));
        assert!(clock.read(ms(1_800)) < ClusterTime(3_000), "a normal reading in between restarts the wait");
        clock.observe_leader_status(4, DAYS, ms(1_900));
        clock.observe_leader_status(4, DAYS, ms(2_800));
        assert!(clock.read(ms(2_800)) < ClusterTime(4_000), "a new leader restarts the wait");
        clock.observe_leader_status(4, DAYS.plus(1_000), ms(2_900));
        assert_eq!(clock.read(ms(2_900)), DAYS.plus(1_000), "repeated for long enough");
    }

    #[test]
    fn the_clock_stops_while_an_entry_is_not_applied_and_while_the_core_does_not_run() {
        let mut clock = Clock::new(0, ClusterTime(0), ms(0));
        clock.on_elected(1, ClusterTime(0), ms(0));
        clock.stamp(ms(100));
        clock.on_proposed(7);
        (1..=80).for_each(|tick| clock.advance_limit(6, ms(100), ms(1_000), ms(100 * tick)));
        assert_eq!((clock.read(ms(8_000)), clock.when(ClusterTime(601))), (ClusterTime(600), None));
        clock.advance_limit(7, ms(100), ms(1_000), ms(8_000));
        assert_eq!(clock.read(ms(8_100)), ClusterTime(700));
        clock.advance_limit(7, ms(100), ms(60_000), ms(60_000));
        assert_eq!(clock.read(ms(60_100)), ClusterTime(1_200));
    }

    #[test]
    fn readings_do_not_overflow() {
        let mut clock = Clock::new(3, ClusterTime(u64::MAX), ms(5));
        assert_eq!(clock.read(ms(1_000)), ClusterTime(u64::MAX));
        assert!(clock.offset_micros() > 0);
        clock.on_elected(4, ClusterTime(u64::MAX), ms(6));
        assert_eq!(clock.stamp(ms(2_000)), ClusterTime(u64::MAX));
        assert!(clock.when(ClusterTime(u64::MAX)).is_some());
    }

    #[test]
    fn readings_of_one_term_never_decrease_and_those_of_older_terms_are_ignored() {
        let mut clock = Clock::new(0, ClusterTime(50), ms(0));
        clock.observe(5, ClusterTime(100), ms(0));
        clock.observe(4, ClusterTime(900), ms(1));
        clock.observe(5, ClusterTime(90), ms(2));
        assert_eq!(clock.known_time(ms(500)), (5, ClusterTime(100)));
        clock.on_elected(6, ClusterTime(0), ms(3));
        let first = clock.stamp(ms(10));
        assert!(clock.stamp(ms(9)) >= first);
    }
}
