//! The processes that remain after the command has ended.
//!
//! A background process belongs to the job, and keeps the lock. But a daemon such as `gpg-agent` never ends, so the
//! job would never run again. Releasing the lock beside it could give two holders, so it is stopped. A daemon is a
//! process that has left the session of the tool.

use crate::text::printable;
use crate::tools::cli::descendants::{self, Process};
use crate::tools::cli::failure::print_stderr;
use rustix::process::{Pid, Signal};
use std::time::Duration;

/// The time after the end of the command, and between two calls of [`Leftovers::look`].
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The looks that find only daemons. The first one names them.
const TERMINATING_LOOK: u32 = 2;
const KILLING_LOOK: u32 = 5;

const NAMED_PROCESSES_MAX: usize = 10;

pub(super) struct Leftovers {
    /// The tool's session.
    session: Option<Pid>,
    has_named: bool,
    looks_at_daemons: u32,
}

impl Leftovers {
    /// Call this before the supervisor leaves the tool's session.
    pub(super) fn new() -> Self {
        Self { session: descendants::own_session(), has_named: false, looks_at_daemons: 0 }
    }

    /// Tells the user why the lock is still held. With `stops_daemons`, stops them when no other process is left
    /// that may need them.
    pub(super) fn look(&mut self, stops_daemons: bool) {
        let processes = descendants::list(&[]);
        if !stops_daemons || processes.is_empty() || processes.iter().any(|it| it.is_in_session(self.session))
        {
            if !std::mem::replace(&mut self.has_named, true) {
                let names = names(&processes);
                report(format!("waiting for the processes that it has started: {names}"));
            }
            return;
        }

        self.looks_at_daemons = self.looks_at_daemons.saturating_add(1);
        let signal = match self.looks_at_daemons {
            1 => return report(format!("stopping the daemons that it has started: {}", names(&processes))),
            TERMINATING_LOOK => Signal::TERM,
            KILLING_LOOK.. => Signal::KILL,
            _ => return,
        };
        for process in processes {
            process.signal(signal);
        }
    }
}

fn names(processes: &[Process]) -> String {
    let named = processes.iter().take(NAMED_PROCESSES_MAX);
    let mut names: Vec<String> = named.map(|it| format!("{} ({})", it.name(), it.pid.as_raw_pid())).collect();
    if processes.len() > names.len() {
        names.push(format!("and {} more", processes.len() - names.len()));
    }
    printable(&names.join(", ")).into_owned()
}

/// Prints from another thread, because stderr may block.
fn report(text: String) {
    _ = std::thread::Builder::new()
        .spawn(move || print_stderr(format_args!("the command has ended; {text}")));
}
