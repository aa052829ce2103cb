//! The processes that this one has started, and those that they have started.
//!
//! `/proc` may hide some of them (`process_table`), so an empty list proves nothing. But a process that adopts
//! orphans has a child as long as it has any descendant, and `wait` always knows that.

use super::process_table::{self, Entry, Table};
use super::signals::is_in_mask;
use rustix::process::{self, Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_process, wait};
use std::collections::VecDeque;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};

/// Time between two attempts to kill all descendants.
const RETRY: Duration = Duration::from_millis(10);

/// Time between two looks at the children. The parent of this process may have blocked SIGCHLD.
pub(super) const CHILD_POLL: Duration = Duration::from_millis(250);

/// Call this before a child starts. If this process has inherited SIGCHLD as ignored, the kernel would discard the
/// exit status of each child.
pub(crate) fn keep_exit_statuses() -> io::Result<()> {
    // The handler stays installed.
    signal(SignalKind::child()).map(drop)
}

/// Like [`Child::wait`], but needs no SIGCHLD.
pub(super) async fn wait_for(child: &mut Child) -> io::Result<ExitStatus> {
    loop {
        if let Ok(status) = tokio::time::timeout(CHILD_POLL, child.wait()).await {
            return status;
        }
    }
}

/// Removes the orphans that have ended, if this is process 1 of a container and so has inherited them.
///
/// No child whose exit status matters may be running.
pub(crate) fn reap_orphans() {
    while getpid().is_init() && matches!(wait(WaitOptions::NOHANG), Ok(Some(_))) {}
}

/// Whether this process has any child, which may have ended.
pub(super) fn has_children() -> bool {
    process::waitid(WaitId::All, PEEK).is_ok()
}

/// Whether this child runs. Returns `None` for any other process.
pub(super) fn is_child_running(pid: Pid) -> Option<bool> {
    process::waitid(WaitId::Pid(pid), PEEK).ok().map(|status| status.is_none())
}

/// Neither blocks nor reaps.
const PEEK: WaitIdOptions = WaitIdOptions::EXITED.union(WaitIdOptions::NOHANG).union(WaitIdOptions::NOWAIT);

/// Kills the descendants, and waits until they have ended. Returns how many this process may not kill.
///
/// `spared` are children that stay, with their descendants. `None` says that no child is foreign. Then all
/// children are reaped, and those that `/proc` hides completely are found too.
pub(super) async fn kill_all(spared: Option<&[Pid]>) -> usize {
    loop {
        let mut found = list(spared.unwrap_or_default());
        if found.is_empty() && spared.is_none() {
            found = search_children();
        }
        // A hidden grandchild may be a zombie for good. If its parent ends, it becomes a child.
        let killed = found.iter().filter(|it| it.signal(Signal::KILL) && (it.is_child || it.entry.is_some()));
        if killed.count() == 0 {
            return found.len();
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Finds running children without `/proc`, up to the first one that this process may signal.
fn search_children() -> Vec<Process> {
    let has_running_children = || loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some(_)) => {}
            result => return result.is_ok(),
        }
    };
    // The kernel hands out rising IDs, so a child is rarely far away.
    let own = getpid().as_raw_pid();
    let pids = (own + 1..process_table::pid_max()).chain(1..own).filter_map(Pid::from_raw);
    let mut found = Vec::new();
    for pid in pids.take_while(|_| has_running_children()).filter(|pid| is_child_running(*pid) == Some(true))
    {
        found.push(Process::hidden_child(pid));
        if process::test_kill_process(pid).is_ok() {
            break;
        }
    }
    found
}

/// Returns the running descendants that `/proc` shows, parents first. Leaves out the `spared` children and
/// their descendants.
pub(super) fn list(spared: &[Pid]) -> Vec<Process> {
    let Some(table) = Table::open() else { return Vec::new() };
    let (mut others, mut found, mut parents) = (table.entries(), Vec::new(), VecDeque::from([table.own]));
    while let Some(parent) = parents.pop_front() {
        let listed = others.extract_if(.., |entry| entry.parent == parent);
        let mut children: Vec<_> = listed.map(|entry| (entry.id, Some(entry))).collect();
        for id in process_table::children(parent) {
            if children.iter().all(|(known, _)| *known != id) {
                children.push((id, table.entry(id)));
            }
        }

        for (id, entry) in children {
            let is_child = parent == table.own;
            let pid = entry.as_ref().map(|entry| entry.pid).or(table.has_own_ids().then_some(id));
            let pid = pid.and_then(Pid::from_raw);
            let has_ended = match &entry {
                Some(entry) => entry.has_ended,
                None => is_child && pid.and_then(is_child_running) == Some(false),
            };
            if !has_ended && !pid.is_some_and(|pid| spared.contains(&pid)) {
                parents.push_back(id);
                found.extend(pid.map(|pid| Process { pid, is_child, entry }));
            }
        }
    }
    found
}

/// The process group of this process; `None` if its leader is outside the PID namespace.
pub(super) fn own_group() -> Option<Pid> {
    let table = Table::open()?;
    Pid::from_raw(table.entry(table.own)?.group)
}

/// Like [`own_group`].
pub(super) fn own_session() -> Option<Pid> {
    let table = Table::open()?;
    Pid::from_raw(table.entry(table.own)?.session)
}

/// A running descendant.
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) is_child: bool,
    /// `None` if `/proc` hides the process.
    entry: Option<Entry>,
}

impl Process {
    pub(super) fn hidden_child(pid: Pid) -> Self {
        Self { pid, is_child: true, entry: None }
    }

    pub(super) fn name(&self) -> &str {
        self.entry.as_ref().map_or("a hidden process", |entry| &entry.name)
    }

    /// A later process can have the same ID.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let starts = self.entry.as_ref().zip(other.entry.as_ref());
        self.pid == other.pid && starts.is_none_or(|(one, other)| one.start_time == other.start_time)
    }

    /// `group` is an earlier result of [`own_group`].
    pub(super) fn is_in_group(&self, group: Option<Pid>) -> bool {
        match &self.entry {
            Some(entry) => Pid::from_raw(entry.group) == group,
            // `getpgid` of rustix cannot return a group outside the namespace. Most processes stay in theirs.
            None => group.is_none() || process::getpgid(Some(self.pid)).ok() == group,
        }
    }

    /// Like [`Self::is_in_group`].
    pub(super) fn is_in_session(&self, session: Option<Pid>) -> bool {
        match &self.entry {
            Some(entry) => Pid::from_raw(entry.session) == session,
            None => session.is_none() || process::getsid(Some(self.pid)).ok() == session,
        }
    }

    /// Returns `false` if that is hidden.
    pub(super) fn handles(&self, signal: Signal) -> bool {
        self.entry.as_ref().is_some_and(|entry| is_in_mask(signal, entry.handled_signals))
    }

    /// Returns whether the signal was sent.
    pub(super) fn signal(&self, signal: Signal) -> bool {
        kill_process(self.pid, signal).is_ok()
    }
}
