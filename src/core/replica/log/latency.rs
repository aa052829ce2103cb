//! How fast the disk of this member writes the log.

use std::time::Duration;

/// A write that takes this long is slow. Clients notice it, and few working disks need it.
const SLOW: Duration = Duration::from_millis(100);

/// For how many election timeouts a disk counts as unreliable after a long write.
const DISTRUST_TIMEOUTS: u32 = 10;

/// The state of the disk that holds the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskHealth {
    /// It writes at a usual speed.
    #[default]
    Normal,
    /// Each of the last two writes took at least 100 ms.
    Slow,
    /// The present write, or each of the last two, has taken an election timeout.
    Stalled,
}

/// Measures the writes of the log.
#[derive(Debug)]
pub(crate) struct DiskLatency {
    tick: Duration,
    election_timeout: Duration,
    /// When the disk began the present write. `None` while it is idle or installs a snapshot.
    busy_since: Option<Duration>,
    /// Ticks since a write began or ended.
    ticks: u32,
    /// The durations of the last two writes.
    recent: [Duration; 2],
    distrusted_until: Duration,
}

impl DiskLatency {
    pub(crate) fn new(tick: Duration, election_timeout: Duration) -> Self {
        let (recent, distrusted_until) = Default::default();
        Self { tick, election_timeout, busy_since: None, ticks: 0, recent, distrusted_until }
    }

    pub(crate) fn tick(&mut self) {
        self.ticks = self.ticks.saturating_add(1);
    }

    /// Records whether the disk has work that this type measures.
    pub(crate) fn set_busy(&mut self, busy: bool, now: Duration) {
        if busy != self.busy_since.is_some() {
            (self.busy_since, self.ticks) = (busy.then_some(now), 0);
        }
    }

    /// An fsync is complete.
    pub(crate) fn on_synced(&mut self, now: Duration) {
        if self.busy_since.is_some() {
            let took = self.waited(now);
            self.recent = [self.recent[1], took];
            if took >= self.election_timeout / 2 {
                self.distrusted_until = now + self.election_timeout * DISTRUST_TIMEOUTS;
            }
        }
        self.set_busy(false, now);
    }

    /// How long the present write has taken. A pause of the process has no ticks, and does not count.
    pub(crate) fn waited(&self, now: Duration) -> Duration {
        let Some(since) = self.busy_since else { return Duration::ZERO };
        now.saturating_sub(since).min(self.tick.saturating_mul(self.ticks.saturating_add(1)))
    }

    /// The duration of the longer of the last two writes.
    pub(crate) fn recent_write(&self) -> Duration {
        self.recent[0].max(self.recent[1])
    }

    /// How long there was nothing to write, rounded to ticks.
    pub(crate) fn idle(&self) -> Duration {
        if self.busy_since.is_some() { Duration::ZERO } else { self.tick.saturating_mul(self.ticks) }
    }

    pub(crate) fn health(&self, now: Duration) -> DiskHealth {
        let usual = self.recent[0].min(self.recent[1]);
        if usual.max(self.waited(now)) >= self.election_timeout {
            DiskHealth::Stalled
        } else if usual >= SLOW {
            DiskHealth::Slow
        } else {
            DiskHealth::Normal
        }
    }

    /// Whether a write is in progress for which clients should not wait.
    pub(crate) fn is_lagging(&self, now: Duration) -> bool {
        self.busy_since.is_some() && (self.waited(now) >= SLOW || self.health(now) != DiskHealth::Normal)
    }

    /// Whether this member would be a bad leader, because its disk is slow or has stalled recently.
    pub(crate) fn is_unreliable(&self, now: Duration) -> bool {
        now < self.distrusted_until || self.waited(now) >= SLOW || self.health(now) != DiskHealth::Normal
    }
}

#[cfg(test)]
mod tests {
    use super::DiskHealth::{Normal, Slow, Stalled};
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns the latency after writes that took these milliseconds, and the time.
    fn after(writes: &[u32]) -> (DiskLatency, Duration) {
        let (mut latency, mut now) = (DiskLatency::new(MS * 100, MS * 1_000), Duration::ZERO);
        for ms in writes {
            latency.set_busy(true, now);
            (0..ms / 100).for_each(|_| latency.tick());
            now += MS * *ms;
            latency.on_synced(now);
        }
        (latency, now)
    }

    #[test]
    fn two_writes_in_a_row_decide_the_health() {
        let table: [(&[u32], _, _); 6] = [
            (&[5, 99, 99], Normal, false),
            (&[5, 300], Normal, false),
            (&[5, 8_000], Normal, true),
            (&[300, 300], Slow, true),
            (&[3_000, 3_000], Stalled, true),
            (&[3_000, 3_000, 5], Normal, true),
        ];
        for (writes, health, is_unreliable) in table {
            let (latency, now) = after(writes);
            assert_eq!(
                (latency.health(now), latency.is_unreliable(now)),
                (health, is_unreliable),
                "{writes:?}"
            );
            assert_eq!(latency.is_unreliable(now + MS * 10_000), health != Normal, "{writes:?}");
        }
    }

    #[test]
    fn a_hanging_write_counts_but_a_pause_of_the_process_does_not() {
        let (mut latency, now) = after(&[5, 5]);
        latency.set_busy(true, now);
        let later = now + MS * 60_000;
        assert_eq!((latency.waited(later), latency.health(later)), (MS * 100, Normal));
        (0..9).for_each(|_| latency.tick());
        assert_eq!(latency.health(later), Stalled);
    }
}
