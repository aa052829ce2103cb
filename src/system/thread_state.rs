//! What the kernel reports about a thread of this process. See proc_pid_stat(5).

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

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
        let stat = Stat::from_file(file).ok()?;
        let activity = match stat.state {
            'R' => Activity::Runnable,
            'D' => Activity::Disk,
            _ => Activity::Blocked,
        };
        Some(Self { activity, cpu_time: cpu_time(&stat) })
    }
}

/// The user and system time of a thread or a process.
pub(crate) fn cpu_time(stat: &Stat) -> Duration {
    Duration::from_millis((stat.utime + stat.stime) * 1000 / rustix::param::clock_ticks_per_second())
}

#[cfg(all(test, target_os = "linux"))]
#[test]
fn states_are_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &file,
        format!("71 (a) b) D 1 70 70 0 -1 4194368 812 0 3 0 250 50 9 9 20 0 12{}", " 0".repeat(32)),
    )
    .unwrap();
    let state = ThreadState::read(file.path());
    assert_eq!(state, Some(ThreadState { activity: Activity::Disk, cpu_time: Duration::from_secs(3) }));
    assert_eq!(ThreadState::read(&ThreadState::own_file().unwrap()).unwrap().activity, Activity::Runnable);
}
