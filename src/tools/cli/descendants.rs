//! The processes that this one has started, and those that they have started.

use super::signals::is_in_mask;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use std::fs;
use std::time::Duration;

/// Time between two attempts to kill all descendants.
const RETRY: Duration = Duration::from_millis(10);

/// Returns how many descendants have got the signal.
pub(super) fn signal_all(signal: Signal) -> usize {
    list().into_iter().filter(|process| process.signal(signal)).count()
}

/// Kills all descendants, and waits until they have ended. Returns how many this process may not kill.
pub(super) async fn kill_all() -> usize {
    while signal_all(Signal::KILL) > 0 {
        tokio::time::sleep(RETRY).await;
    }
    list().len()
}

/// Removes the orphans that have ended, if this is process 1 of a container and so has inherited them.
///
/// No child whose exit status matters may be running.
pub(crate) fn reap_orphans() {
    while getpid().is_init() && matches!(wait(WaitOptions::NOHANG), Ok(Some(_))) {}
}

/// Returns the running descendants, parents first.
pub(super) fn list() -> Vec<Process> {
    let names = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.file_name());
    let pids = names.filter_map(|name| Pid::from_raw(name.to_str()?.parse().ok()?));
    let mut others: Vec<Process> = pids.filter_map(Process::read).collect();
    let (mut found, mut at, mut parent) = (Vec::<Process>::new(), 0, Some(getpid()));
    while parent.is_some() {
        found.extend(others.extract_if(.., |process| process.parent == parent));
        parent = found.get(at).map(|process| process.pid);
        at += 1;
    }
    found
}

/// A running process, as `/proc/PID/stat` describes it.
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) name: String,
    pub(super) parent: Option<Pid>,
    pub(super) group: i32,
    start_time: u64,
    handled_signals: u64,
}

impl Process {
    /// Returns `None` if the process has ended.
    pub(super) fn read(pid: Pid) -> Option<Self> {
        let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The name of the program is in parentheses, and may contain anything.
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        let fields: Vec<&str> = fields.split(' ').collect();
        // With the numbers of proc(5).
        let field = |number: usize| fields.get(number - 3).copied();
        // A process whose first thread has ended looks like a zombie, although its other threads run.
        let (state, threads) = (field(3)?, field(20)?);
        if state == "Z" && threads == "1" {
            return None;
        }
        Some(Self {
            pid,
            name: name.to_owned(),
            parent: Pid::from_raw(field(4)?.parse().ok()?),
            group: field(5)?.parse().ok()?,
            start_time: field(22)?.parse().ok()?,
            handled_signals: field(34)?.parse().ok()?,
        })
    }

    /// Whether the process ID still belongs to this process.
    pub(super) fn is_running(&self) -> bool {
        Self::read(self.pid).is_some_and(|now| now.start_time == self.start_time)
    }

    pub(super) fn handles(&self, signal: Signal) -> bool {
        is_in_mask(signal, self.handled_signals)
    }

    /// Returns whether the signal was sent.
    pub(super) fn signal(&self, signal: Signal) -> bool {
        kill_process(self.pid, signal).is_ok()
    }
}
