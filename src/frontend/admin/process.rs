//! The resources of the process, as Linux reports them.

use crate::system::thread_state::cpu_time;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::process::{Resource, getrlimit};
use std::fs;

/// The resources that the process uses. A value is `None` if the system does not report it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Process {
    /// Memory in RAM, in bytes.
    pub(crate) resident: Option<u64>,
    /// Address space, in bytes.
    pub(crate) virtual_size: Option<u64>,
    /// CPU time of all threads, in seconds.
    pub(crate) cpu: Option<f64>,
    /// Open files and sockets.
    pub(crate) open_files: Option<u64>,
    /// The limit of open files.
    pub(crate) max_files: Option<u64>,
}

impl Process {
    /// Reads the current values. Takes tens of microseconds, or longer with many open files.
    pub(crate) fn read() -> Self {
        let stat = Stat::from_file("/proc/self/stat").ok();
        Self {
            resident: stat.as_ref().map(|stat| stat.rss * rustix::param::page_size() as u64),
            virtual_size: stat.as_ref().map(|stat| stat.vsize),
            cpu: stat.as_ref().map(|stat| cpu_time(stat).as_secs_f64()),
            open_files: fs::read_dir("/proc/self/fd").ok().map(|open| open.count() as u64),
            max_files: getrlimit(Resource::Nofile).current,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linux_reports_all_values() {
        let Process { resident, virtual_size, cpu, open_files, max_files } = Process::read();
        assert!(resident.unwrap() > 100_000 && virtual_size >= resident);
        assert!(open_files.unwrap() > 2 && max_files.unwrap() >= open_files.unwrap());
        assert!(cpu.is_some());
    }
}
