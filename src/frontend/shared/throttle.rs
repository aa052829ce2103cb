//! Decides when a download of the whole state pauses for other requests.

use std::time::Duration;

/// Work between two chances for a pause.
const WORK: Duration = Duration::from_micros(500);

/// On a busy machine, the work mostly waits for a core. This does not count.
const WORK_MAX: Duration = Duration::from_millis(2);

/// The work that gets the long pauses. With them, it takes half a minute.
const GENTLE_WORK: Duration = Duration::from_secs(4);

/// Limits a download to an eighth of a core while the member is busy, so that it does not delay other requests.
/// After [`GENTLE_WORK`], it gets half of a core: a large state would otherwise take so long that the keys which
/// clients replace meanwhile exceed their memory.
///
/// A low priority does not have this effect: the kernel preempts such a thread too late, or never
/// runs it on a busy machine.
#[derive(Debug, Default)]
pub(super) struct BackupThrottle {
    /// Duration of the work since the last chance for a pause.
    worked: Duration,
    /// Duration of all work.
    total: Duration,
    /// The member's activity at that chance.
    activity: u64,
}

impl BackupThrottle {
    /// Counts work that was done, and returns the pause after it. `activity` changes whenever the member does other work.
    pub(super) fn pause_after(&mut self, work: Duration, activity: impl FnOnce() -> u64) -> Duration {
        self.worked += work;
        self.total += work;
        if self.worked < WORK {
            return Duration::ZERO;
        }
        let (worked, activity) = (std::mem::take(&mut self.worked), activity());
        if std::mem::replace(&mut self.activity, activity) == activity {
            return Duration::ZERO;
        }
        worked.min(WORK_MAX) * if self.total < GENTLE_WORK { 7 } else { 1 }
    }
}

#[cfg(test)]
#[test]
fn a_download_pauses_only_after_other_work() {
    let mut throttle = BackupThrottle::default();
    for (case, work_micros, activity, pause_micros) in [
        ("the member is idle", 1000, 0, 0),
        ("too little work", 300, 1, 0),
        ("a request", 300, 1, 4200),
        ("no further request", 1000, 1, 0),
        ("the work has waited for a core", 50_000, 2, 14_000),
        ("a large state", 4_000_000, 3, 2000),
    ] {
        let pause = throttle.pause_after(Duration::from_micros(work_micros), || activity);
        assert_eq!(pause, Duration::from_micros(pause_micros), "{case}");
    }
}
