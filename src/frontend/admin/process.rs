//! The resources of the process, as Linux reports them.

use rustix::process::{Resource, getrlimit};
use std::fs;

/// The unit of times in `/proc/PID/stat`. It is part of the kernel's interface, and the same on
/// every architecture.
const TICKS_PER_SECOND: f64 = 100.0;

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
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bytes = |name: &str| -> Option<u64> {
            let line = status.lines().find_map(|line| line.strip_prefix(name))?;
            let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
            kilobytes.checked_mul(1024)
        };
        Self {
            resident: bytes("VmRSS:"),
            virtual_size: bytes("VmSize:"),
            cpu: fs::read_to_string("/proc/self/stat").ok().and_then(|stat| cpu(&stat)),
            open_files: fs::read_dir("/proc/self/fd").ok().map(|open| open.count() as u64),
            max_files: getrlimit(Resource::Nofile).current,
        }
    }
}

/// User and system time in seconds: the 12th and 13th field after the process name. The name may
/// contain anything, and ends with the last `)`.
fn cpu(stat: &str) -> Option<f64> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<f64>().ok();
    Some((ticks()? + ticks()?) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linux_reports_all_values() {
        let Process { resident, virtual_size, open_files, max_files, .. } = Process::read();
        assert!(resident.unwrap() > 100_000 && virtual_size >= resident);
        assert!(open_files.unwrap() > 2 && max_files.unwrap() >= open_files.unwrap());
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 1 2 3 4 150 50 0 0 20 0 1 0 5 6 7";
        assert_eq!(cpu(stat), Some(2.0));
    }
}
