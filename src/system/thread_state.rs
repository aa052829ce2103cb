//! What the kernel reports about a thread of this process. See proc_pid_stat(5).

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The unit of CPU times in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    /// The thread runs, or waits for a CPU.
    Runnable,
    /// It waits for a disk, which includes swap and the pages of the binary.
    Disk,
    /// It sleeps, or was stopped.
    #[default]
    Blocked,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ThreadState {
    pub activity: Activity,
    /// Since the start of the thread.
    pub cpu_time: Duration,
}

impl ThreadState {
    /// Returns the file in which other threads find the state of the calling thread.
    pub(crate) fn own_file() -> Option<PathBuf> {
        fs::canonicalize("/proc/thread-self/stat").ok()
    }

    pub(crate) fn read(file: &Path) -> Option<Self> {
        Self::parse(&fs::read_to_string(file).ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let activity = match fields.next()? {
            "R" => Activity::Runnable,
            "D" => Activity::Disk,
            _ => Activity::Blocked,
        };
        let (user, system): (f64, f64) = (fields.nth(10)?.parse().ok()?, fields.next()?.parse().ok()?);
        Some(Self { activity, cpu_time: CLOCK_TICK.mul_f64(user + system) })
    }
}

#[cfg(all(test, target_os = "linux"))]
#[test]
fn states_are_read() {
    let state = ThreadState::parse("71 (a) b) D 1 70 70 0 -1 4194368 812 0 3 0 250 50 9 9 20 0 12");
    assert_eq!(state, Some(ThreadState { activity: Activity::Disk, cpu_time: Duration::from_secs(3) }));
    assert_eq!(ThreadState::read(&ThreadState::own_file().unwrap()).unwrap().activity, Activity::Runnable);
}
