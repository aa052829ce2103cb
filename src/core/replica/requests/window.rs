//! Limits the bytes of writes that are under way, so that the others wait in the core.
//!
//! Nothing can overtake bytes in a socket or in the log. In the core, renewals pass the waiting writes,
//! and a write whose client gives up costs nothing.
//!
//! The limit is what was completed in a recent period. The caller chooses a period that is longer than
//! a write takes without a queue. So the limit grows until the link or the disk is busy, and a write then
//! takes about that period.

use std::collections::VecDeque;
use std::time::Duration;

/// The limit after an idle time, in bytes. A link of 2 Mbit/s needs a second for it.
const BYTES_MIN: usize = 256 << 10;

/// Without a period, there is no limit.
#[derive(Debug, Default)]
pub(crate) struct Window {
    completed_bytes: u64,
    /// The time and `completed_bytes` of each tick, from the last one before the period.
    ticks: VecDeque<(Duration, u64)>,
}

impl Window {
    pub(crate) fn on_completed(&mut self, bytes: usize) {
        self.completed_bytes += bytes as u64;
    }

    pub(crate) fn tick(&mut self, now: Duration, period: Option<Duration>) {
        let Some(period) = period else { return self.ticks.clear() };
        self.ticks.push_back((now, self.completed_bytes));
        while self.ticks.get(1).is_some_and(|(time, _)| *time + period < now) {
            self.ticks.pop_front();
        }
    }

    /// What was completed in the period.
    pub(crate) fn recent(&self) -> Option<usize> {
        self.ticks.front().map(|(_, before)| (self.completed_bytes - before) as usize)
    }

    /// How many more bytes may be sent. If there is any room, a write of any size may use it.
    pub(crate) fn room(&self, under_way: usize) -> usize {
        self.recent().map_or(usize::MAX, |recent| recent.max(BYTES_MIN).saturating_sub(under_way))
    }
}

#[cfg(test)]
#[test]
fn the_limit_follows_the_recent_rate() {
    const TICK: Duration = Duration::from_millis(100);
    let mut window = Window::default();
    assert_eq!(window.room(1 << 30), usize::MAX);
    let mut now = Duration::ZERO;
    for (bytes_per_tick, limit) in [(1 << 20, 3 << 20), (100 << 10, 300 << 10), (0, 256 << 10)] {
        for _ in 0..10 {
            now += TICK;
            window.on_completed(bytes_per_tick);
            window.tick(now, Some(TICK * 2));
        }
        assert_eq!((window.room(1), window.room(limit + 1)), (limit - 1, 0));
    }
}
