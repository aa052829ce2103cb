//! The processes that remain after the command has ended.
//!
//! A background process belongs to the job, and keeps the lock. A daemon is a process that has left the session of the
//! tool. It may be what the command was meant to start, such as nginx, or a helper such as `gpg-agent`. Neither ends
//! by itself, so a lock does not wait for them.

use crate::text::printable;
use crate::tools::cli::descendants::{self, Process};
use crate::tools::cli::failure::print_stderr;
use rustix::process::Pid;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time between two looks, before and after [`NAMING_LOOK`]. Each reads all processes of the machine.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
const LONG_PAUSE: Duration = Duration::from_secs(2);

/// The look that names the processes that keep the lock. A shorter wait is not reported, because cron mails all output.
const NAMING_LOOK: u32 = 8;

const NAMED_PROCESSES_MAX: usize = 10;

/// Whether the daemons of a job keep its lock.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Daemons {
    Awaited,
    LeftRunning,
}

pub(super) struct Leftovers {
    /// The tool's session.
    session: Option<Pid>,
    daemons: Daemons,
    /// The processes that were told to stop. They keep the lock while they clean up, even if they are daemons.
    stopping: Vec<Process>,
    looks: u32,
    had_only_daemons: bool,
}

impl Leftovers {
    /// Call this before the supervisor leaves the tool's session.
    pub(super) fn new(daemons: Daemons) -> Self {
        let session = descendants::own_session();
        Self { session, daemons, stopping: Vec::new(), looks: 0, had_only_daemons: false }
    }

    pub(super) fn wait_for(&mut self, stopping: Process) {
        self.stopping.push(stopping);
    }

    /// The time from the end of the command, or from the latest look, until the next [`Self::look`].
    pub(super) fn pause(&self) -> Duration {
        if self.looks < NAMING_LOOK || self.had_only_daemons { SHORT_PAUSE } else { LONG_PAUSE }
    }

    /// Returns whether the lock is still needed, and tells the user about the processes.
    pub(super) fn look(&mut self) -> bool {
        self.looks = self.looks.saturating_add(1);
        let processes = descendants::list(&[]);
        let keeps_lock = |process: &Process| {
            process.is_in_session(self.session) || self.stopping.iter().any(|it| it.is_same(process))
        };
        // An empty list only shows that `/proc` hides the processes.
        let has_only_daemons = self.daemons == Daemons::LeftRunning
            && !processes.is_empty()
            && !processes.iter().any(keeps_lock);

        // One look can miss a process whose parent ends at that moment.
        if std::mem::replace(&mut self.had_only_daemons, has_only_daemons) && has_only_daemons {
            report("its daemons keep running without the lock", &processes);
            return false;
        }
        if self.looks == NAMING_LOOK {
            report("waiting for the processes that it has started", &processes);
        }
        true
    }
}

fn report(text: &str, processes: &[Process]) {
    let named = processes.iter().take(NAMED_PROCESSES_MAX);
    let mut names: Vec<String> = named.map(|it| format!("{} ({})", it.name(), it.pid.as_raw_pid())).collect();
    if processes.len() > names.len() {
        names.push(format!("and {} more", processes.len() - names.len()));
    }
    print_stderr(printable(&format!("the command has ended; {text}: {}", names.join(", "))));
}
