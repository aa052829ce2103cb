//! Tells which changes came before a time, even if a wall clock was wrong for a while.
//!
//! Each log entry has two clocks. The wall clock can jump in both directions. Cluster time never runs faster than
//! real time, but it stands still without a leader. So the wall clock decides, unless cluster time disproves it:
//!
//! ```text
//! wall clock     10:00   next month   10:20   10:40
//! cluster time    0:00      0:10       0:20    0:40
//! ```
//!
//! The readings that are nearest to 10:30 show that the second entry was at least 20 minutes before that time.

/// Clocks that differ by at most this much are not wrong, in milliseconds. Members never agree exactly.
const SKEW_MS_MAX: u64 = 60_000;

/// The wall clock and cluster time at one instant, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// Since 1970; 0 if it is not known.
    pub(crate) wall_ms: u64,
    pub(crate) cluster_ms: u64,
}

/// A time, with the nearest readings on both sides of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    wall_ms: u64,
    earlier: Option<Reading>,
    later: Option<Reading>,
}

impl Moment {
    /// Takes the readings in the order of the log, until the clocks on both sides of `wall_ms` agree.
    pub(crate) fn find(wall_ms: u64, readings: impl IntoIterator<Item = Reading>) -> Self {
        let (mut earlier, mut later) = (None::<Reading>, None::<Reading>);
        for reading in readings.into_iter().filter(|reading| reading.wall_ms > 0) {
            if reading.wall_ms <= wall_ms {
                earlier = earlier.filter(|known| known.wall_ms > reading.wall_ms).or(Some(reading));
            } else {
                let nearest = later.filter(|known| known.wall_ms <= reading.wall_ms).unwrap_or(reading);
                later = Some(nearest);
                // A reading between two later ones that agree comes from a clock that was behind.
                earlier = earlier
                    .filter(|known| known.cluster_ms <= nearest.cluster_ms || !agree(nearest, reading));
            }
            if earlier.zip(later).is_some_and(|(earlier, later)| agree(earlier, later)) {
                break;
            }
        }
        Self { wall_ms, earlier, later }
    }

    /// The cluster time at this time. It is counted back from the `next` reading, unless that has a wrong clock.
    pub(crate) fn cluster_ms(&self, next: Reading) -> u64 {
        let is_wrong = |later: &Reading| {
            !(self.wall_ms..=later.wall_ms.saturating_add(SKEW_MS_MAX)).contains(&next.wall_ms)
        };
        let next = self.later.filter(is_wrong).unwrap_or(next);
        next.cluster_ms.saturating_sub(next.wall_ms.saturating_sub(self.wall_ms))
    }

    /// Whether a reading is not later than this time.
    pub(crate) fn includes(&self, reading: Reading) -> bool {
        let Reading { wall_ms, cluster_ms } = reading;
        let is_ahead_of = |other: &Reading| wall_ms > other.wall_ms.saturating_add(SKEW_MS_MAX);
        let is_behind = |other: &Reading| wall_ms.saturating_add(SKEW_MS_MAX) < other.wall_ms;
        let earliest = |later: Reading| later.cluster_ms.saturating_sub(later.wall_ms - self.wall_ms);
        if wall_ms <= self.wall_ms {
            let latest = |earlier: Reading| earlier.cluster_ms.saturating_add(self.wall_ms - earlier.wall_ms);
            return self.earlier.filter(is_behind).is_none_or(|earlier| cluster_ms <= latest(earlier))
                || self.later.is_some_and(|later| cluster_ms <= earliest(later));
        }
        self.later.filter(is_ahead_of).is_some_and(|later| cluster_ms <= earliest(later))
            || self.earlier.filter(is_ahead_of).is_some_and(|earlier| cluster_ms < earlier.cluster_ms)
    }
}

/// Whether both clocks have advanced equally between two readings.
fn agree(earlier: Reading, later: Reading) -> bool {
    let expected = earlier.cluster_ms.saturating_add(later.wall_ms - earlier.wall_ms);
    later.cluster_ms.abs_diff(expected) <= SKEW_MS_MAX
}

#[cfg(test)]
#[test]
fn cluster_time_overrules_only_a_wrong_clock() {
    const MINUTE: u64 = 60_000;
    // Each log has the wall clock and cluster time of its entries, in minutes. Then come times, each with the number
    // of entries before it.
    for (log, counts) in [
        (&[(100, 0), (110, 10), (120, 20)][..], &[(99, 0), (100, 1), (119, 2), (120, 3)][..]),
        // The cluster was down.
        (&[(100, 0), (110, 10), (500, 10), (510, 20)], &[(110, 2), (499, 2), (500, 3)]),
        // The clock was ahead, or behind.
        (&[(100, 0), (9000, 10), (120, 20), (140, 40)], &[(109, 1), (110, 2), (130, 3), (150, 4)]),
        (&[(100, 0), (5, 10), (120, 20), (140, 40)], &[(40, 0), (109, 1), (110, 2), (130, 3), (150, 4)]),
        // It was ahead twice.
        (&[(100, 0), (9000, 10), (120, 20), (9020, 30), (140, 40)], &[(115, 2), (125, 3), (135, 4)]),
        // It was ahead before the cluster was down.
        (&[(100, 0), (9000, 10), (120, 20), (500, 20)], &[(105, 1), (300, 3)]),
    ] {
        let log = log
            .iter()
            .map(|(wall, cluster)| Reading { wall_ms: wall * MINUTE, cluster_ms: cluster * MINUTE });
        for (time, count) in counts {
            let moment = Moment::find(time * MINUTE, log.clone());
            assert_eq!(log.clone().take_while(|entry| moment.includes(*entry)).count(), *count, "{moment:?}");
        }
    }
}
