//! What `/proc` shows of processes.
//!
//! It may show too little: with `hidepid`, it omits the processes that the caller may not trace, even those of the
//! same user. It may also belong to an outer PID namespace, where each process has another ID.

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use std::fs;

/// The number of a process in `/proc`. System calls need [`Entry::pid`] instead.
pub(super) type Id = i32;

/// The highest value of `pid_max` in Linux.
const PID_LIMIT: i32 = 1 << 22;

/// A process, as `/proc/ID/stat` describes it.
pub(super) struct Entry {
    pub(super) id: Id,
    pub(super) parent: Id,
    pub(super) name: String,
    pub(super) has_ended: bool,
    /// In the namespace of this process.
    pub(super) pid: i32,
    /// In the namespace of this process; 0 if the leader of the group is outside.
    pub(super) group: i32,
    /// Like `group`.
    pub(super) session: i32,
    pub(super) start_time: u64,
    pub(super) handled_signals: u64,
}

pub(super) struct Table {
    pub(super) own: Id,
    /// The number of PID namespaces between that of `/proc` and that of this process.
    depth: usize,
}

impl Table {
    /// Returns `None` if `/proc` does not show this process.
    pub(super) fn open() -> Option<Self> {
        let own = fs::read_link("/proc/self").ok()?.to_str()?.parse().ok()?;
        let depth = status_numbers(own, "NSpid:").map_or(0, |ids| ids.len().saturating_sub(1));
        Some(Self { own, depth })
    }

    /// Whether an [`Id`] is also the process ID for system calls.
    pub(super) fn has_own_ids(&self) -> bool {
        self.depth == 0
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        let names = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.file_name());
        names.filter_map(|name| self.entry(name.to_str()?.parse().ok()?)).collect()
    }

    /// Returns `None` if the process is gone, hidden, or outside the namespace of this one.
    pub(super) fn entry(&self, id: Id) -> Option<Entry> {
        let stat = Stat::from_file(format!("/proc/{id}/stat")).ok()?;
        let inner = |name| status_numbers(id, name)?.get(self.depth).copied();
        let (pid, group, session) = if self.has_own_ids() {
            (id, stat.pgrp, stat.session)
        } else {
            (inner("NSpid:")?, inner("NSpgid:")?, inner("NSsid:")?)
        };
        Some(Entry {
            id,
            parent: stat.ppid,
            name: stat.comm,
            // A process whose first thread has ended looks like a zombie, although its other threads run.
            has_ended: stat.state == 'Z' && stat.num_threads == 1,
            pid,
            group,
            session,
            start_time: stat.starttime,
            handled_signals: stat.sigcatch,
        })
    }
}

/// The children of a process that is not hidden, including hidden ones. Some kernels lack these lists.
pub(super) fn children(id: Id) -> Vec<Id> {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let lists: Vec<String> =
        threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok()).collect();
    lists.iter().flat_map(|list| list.split_whitespace()).filter_map(|child| child.parse().ok()).collect()
}

/// All process IDs are lower than this.
pub(super) fn pid_max() -> i32 {
    let text = fs::read_to_string("/proc/sys/kernel/pid_max").unwrap_or_default();
    text.trim().parse().unwrap_or(PID_LIMIT)
}

/// The parser of `procfs` refuses the whole file if the name of the process is not UTF-8, and a job chooses that name.
fn status_numbers(id: Id, name: &str) -> Option<Vec<i32>> {
    let status = fs::read(format!("/proc/{id}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().map(|number| number.parse().ok()).collect()
}
