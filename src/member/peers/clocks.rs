//! Warns if the wall clocks of two members differ. Keys expire on time nevertheless, but the times in logs
//! and in responses are wrong.

use crate::proto::peer::LeaderStatus;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Larger differences are logged. Messages between members take less.
const DIFFERENCE_MAX: Duration = Duration::from_secs(10);

/// Returns the wall clock in milliseconds since 1970.
pub(crate) fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// Adds the wall clock to the status of a leader. Receivers take any clock for that of their leader, so it is left out
/// of the reports of followers, which have no commit index.
pub(crate) fn with_wall_clock(status: LeaderStatus) -> LeaderStatus {
    if status.commit == 0 { status } else { LeaderStatus { wall_ms: wall_ms(), ..status } }
}

/// Compares the wall clock of this member with that of its leader.
#[derive(Debug, Default)]
pub(crate) struct ClockComparison {
    /// By how many seconds the clock of this member is ahead. 0 if the difference is small.
    seconds_ahead: AtomicI64,
}

impl ClockComparison {
    /// The result of the last comparison.
    pub(crate) fn seconds_ahead(&self) -> i64 {
        self.seconds_ahead.load(Ordering::Relaxed)
    }

    /// The leader sent its wall clock; 0 if its version does not send it.
    pub(crate) fn compare(&self, leader: u64, leader_wall_ms: u64) {
        if leader_wall_ms == 0 {
            return;
        }
        let own_ms = wall_ms();
        let difference = Duration::from_millis(own_ms.abs_diff(leader_wall_ms));
        let differs = difference > DIFFERENCE_MAX;
        let seconds = if differs { difference.as_secs().cast_signed() } else { 0 };
        let ahead = if own_ms > leader_wall_ms { seconds } else { -seconds };
        if (self.seconds_ahead.swap(ahead, Ordering::Relaxed) != 0) == differs {
            return;
        }
        let leader = format_args!("{leader:x}");
        if differs {
            tracing::warn!(
                leader,
                seconds = difference.as_secs(),
                "the clock of this member differs from that of its leader: synchronize both, for example with chrony"
            );
        } else {
            tracing::info!(leader, "the clock of this member agrees with that of its leader");
        }
    }
}

#[cfg(test)]
#[test]
fn only_a_leader_sends_its_clock() {
    assert_ne!(with_wall_clock(LeaderStatus { commit: 2, ..LeaderStatus::default() }).wall_ms, 0);
    assert_eq!(with_wall_clock(LeaderStatus { low_space: true, ..LeaderStatus::default() }).wall_ms, 0);
}
