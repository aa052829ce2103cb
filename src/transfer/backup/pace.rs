//! The speed of backups.

use std::time::{Duration, Instant};

/// The work that gets the long pauses. With them, it takes half a minute.
const GENTLE_WORK: Duration = Duration::from_secs(4);

/// Limits work to an eighth of a core, so that a backup does not delay the requests of clients. After
/// [`GENTLE_WORK`], it gets half of a core: a large state would otherwise take so long that the keys
/// which clients replace meanwhile exceed their memory.
///
/// A low priority does not have this effect: the kernel preempts such a thread too late, or never
/// runs it on a busy machine.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// Duration of the work since the last pause.
    worked: Duration,
    /// Duration of all work.
    total: Duration,
}

impl Pace {
    /// Calls `work`, which should take less than a millisecond. Then sleeps if it is time for a pause.
    pub(crate) fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = work();
        self.add(started.elapsed());
        result
    }

    /// Counts work that was done. Then sleeps if it is time for a pause.
    pub(crate) fn add(&mut self, work: Duration) {
        /// Work between two pauses.
        const WORK: Duration = Duration::from_micros(500);
        /// On a busy machine, the work mostly waits for a processor. This does not count.
        const WORK_MAX: Duration = Duration::from_millis(2);
        self.worked += work;
        self.total += work;
        if self.worked >= WORK {
            let factor = if self.total < GENTLE_WORK { 7 } else { 1 };
            std::thread::sleep(factor * self.worked.min(WORK_MAX));
            self.worked = Duration::ZERO;
        }
    }
}
