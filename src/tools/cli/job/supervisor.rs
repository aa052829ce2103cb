//! The process between the tool and its command.
//!
//! It adopts all orphans of the job, and exits with the command's exit code when none of them needs the
//! lock. It enforces the lock's deadlines, so it must never block: it has its own session, where Ctrl-Z does
//! not reach it, and prints from another thread.

use super::channel::{Deadlines, Order, ToTool};
use super::leftovers::Leftovers;
use crate::system::boot_time::BootTime;
use crate::tools::cli::descendants::{self, CHILD_POLL, Process};
use crate::tools::cli::failure::{BAD_ARGS, print_stderr};
use crate::tools::cli::log;
use crate::tools::cli::signals::{SIGNALED, Signals, forwarded};
use rustix::process::{self, Pid, Signal, WaitOptions, WaitStatus};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, timeout_at};

/// The first argument of a supervisor. The command follows.
pub(super) const NAME: &str = "supervise";

/// Exit codes of shells for commands that cannot be started.
const NOT_FOUND: u8 = 127;
const NOT_EXECUTABLE: u8 = 126;

/// Runs the supervisor if these arguments of the process ask for it.
pub(crate) fn run_if_requested(args: &[OsString]) -> Option<ExitCode> {
    let (program, args) = match args {
        [name, program, args @ ..] if name == NAME => (program, args),
        _ => return None,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let code = runtime.and_then(|runtime| runtime.block_on(supervise(program, args)));
    let code = code.unwrap_or_else(|error| {
        print_stderr(format_args!("Error:  cannot run {}: {error}", program.display()));
        if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }
    });
    log::flush();
    Some(ExitCode::from(code))
}

async fn supervise(program: &OsString, args: &[OsString]) -> io::Result<u8> {
    let (mut tool, stdin) = ToTool::open()?;
    let Some(Order::Start { deadlines, wait_background, daemons }) = tool.receive().await else {
        return Ok(BAD_ARGS);
    };
    if deadlines.terminate.has_passed() {
        tool.report_stop();
        return Ok(BAD_ARGS);
    }

    log::queue_stderr()?;
    crate::system::adopt_orphans()?;
    let (group, leftovers) = (descendants::own_group(), Leftovers::new(daemons));
    let child_ended = unix::signal(SignalKind::child())?;
    let mut signals = Signals::unless_ignored(forwarded())?;
    let command = spawn_and_detach(Command::new(program).args(args).stdin(stdin), group)?;
    // The command has inherited the ignored signals. From here on, an error must not end the supervision.
    _ = signals.listen_for_job();

    let mut job = Processes { command, group, status: None, unterminated: Vec::new(), leftovers };
    let events = Events { tool, signals, child_ended };
    events.follow(&mut job, deadlines, wait_background).await;
    Ok(job.status.map_or(BAD_ARGS, exit_code))
}

/// Starts the command in the tool's process group, and moves this process to a new session. `group` is
/// `None` if its leader is outside the PID namespace.
fn spawn_and_detach(command: &mut Command, group: Option<Pid>) -> io::Result<Pid> {
    // The command may run for a while before `spawn` returns, so this process leaves the group first.
    if let Some(group) = group {
        process::setpgid(None, None)?;
        command.process_group(group.as_raw_pid());
    }
    let child = command.spawn();
    // The leader of a group cannot start a session.
    if group.is_some() {
        _ = process::setpgid(None, group);
    }
    _ = process::setsid();
    Ok(Pid::from_child(&child?))
}

struct Events {
    tool: ToTool,
    signals: Signals,
    child_ended: unix::Signal,
}

impl Events {
    /// Returns when the lock can be released.
    async fn follow(
        mut self,
        job: &mut Processes,
        mut deadlines: Deadlines,
        wait_background: Option<Duration>,
    ) {
        let mut command_ended = BootTime::NEVER;
        let mut own_signals = BTreeSet::new();
        let (mut is_lost, mut last_look) = (false, None);
        let mut next_poll = Instant::now() + CHILD_POLL;
        loop {
            tokio::select! {
                biased;
                _ = timeout_at(next_poll, self.child_ended.recv()) => {
                    next_poll = Instant::now() + CHILD_POLL;
                    if !job.reap() {
                        return;
                    }
                    if job.status.is_some() {
                        command_ended = command_ended.min(BootTime::now());
                    }
                }
                signal = self.signals.recv() => {
                    own_signals.insert(signal.as_raw());
                }
                order = self.tool.receive() => match order {
                    // Nobody renews the lock any more.
                    None => break,
                    Some(Order::Reschedule(new)) if !is_lost => deadlines = new,
                    Some(Order::Signal { number, reached_group }) => {
                        // This process is outside the group. A sender that found both has signaled
                        // every process, as systemd does.
                        let reached_all = own_signals.remove(&number) && reached_group;
                        if !reached_all && let Some(signal) = Signal::from_named_raw(number) {
                            job.forward(signal, reached_group);
                        }
                    }
                    Some(_) => {}
                },
                () = deadlines.terminate.reached(), if !is_lost => {
                    is_lost = true;
                    self.tool.report_stop();
                    if !deadlines.kill.has_passed() {
                        job.terminate_all();
                    }
                }
                () = deadlines.kill.reached(), if is_lost => break,
                () = (command_ended + wait_background.unwrap_or(Duration::MAX)).reached(), if !is_lost => return,
                () = (last_look.unwrap_or(command_ended) + job.leftovers.pause()).reached(), if !is_lost => {
                    last_look = Some(BootTime::now());
                    if !job.leftovers.look() {
                        return;
                    }
                }
            }
        }
        descendants::kill_all(None).await;
        job.reap();
    }
}

/// The processes of the job.
struct Processes {
    command: Pid,
    /// The tool's process group.
    group: Option<Pid>,
    /// Set when the command has ended.
    status: Option<WaitStatus>,
    /// The processes that were running when only the command got SIGTERM. Later ones are its cleanup.
    unterminated: Vec<Process>,
    leftovers: Leftovers,
}

impl Processes {
    /// Includes the command, whatever `/proc` shows.
    fn list(&self) -> Vec<Process> {
        let mut found = descendants::list(&[]);
        if self.status.is_none() && found.iter().all(|process| process.pid != self.command) {
            found.insert(0, Process::hidden_child(self.command));
        }
        found
    }

    /// Sends a signal to the command, unless it already has it. The background processes take the
    /// place of a command that has ended.
    fn forward(&mut self, signal: Signal, reached_group: bool) {
        let is_stop = matches!(signal, Signal::TERM | Signal::INT | Signal::QUIT);
        let mut missed = self.list();
        missed.retain(|process| !reached_group || !process.is_in_group(self.group));
        let (targets, others): (Vec<_>, Vec<_>) = missed.into_iter().partition(|it| match self.status {
            None => it.pid == self.command,
            Some(_) => is_stop || it.is_child,
        });
        for target in targets {
            target.signal(signal);
            if signal == Signal::TERM {
                self.leftovers.wait_for(target);
            }
        }
        if signal == Signal::TERM {
            self.unterminated = others;
        }
    }

    fn terminate_all(&mut self) {
        self.unterminated.clear();
        for process in self.list() {
            process.signal(Signal::TERM);
        }
    }

    /// Reaps the children that have ended. Returns whether any process of the job is left.
    fn reap(&mut self) -> bool {
        loop {
            match process::wait(WaitOptions::NOHANG) {
                // A later process can have the same ID.
                Ok(Some((pid, status))) if pid == self.command && self.status.is_none() => {
                    self.status = Some(status);
                    self.terminate_abandoned(status);
                }
                Ok(Some(_)) => {}
                Ok(None) => return true,
                // A call that does not block only fails if there are no children.
                Err(_) => return false,
            }
        }
    }

    /// A shell that gets SIGTERM abandons its children, which would keep the lock. But a command that
    /// has handled the signal may have passed it on, so a child with a handler may be cleaning up.
    fn terminate_abandoned(&mut self, command: WaitStatus) {
        let running = if self.unterminated.is_empty() { Vec::new() } else { self.list() };
        for process in self.unterminated.drain(..) {
            let is_running = running.iter().any(|now| now.is_same(&process));
            if (command.signaled() || !process.handles(Signal::TERM)) && is_running {
                process.signal(Signal::TERM);
                self.leftovers.wait_for(process);
            }
        }
    }
}

/// The exit code that a shell would return.
fn exit_code(status: WaitStatus) -> u8 {
    let signaled = status.terminating_signal().map(|signal| i32::from(SIGNALED) + signal);
    let code = status.exit_status().or(signaled);
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(BAD_ARGS)
}
