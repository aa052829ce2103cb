//! `etcdctl supervise`: the process between `lock` or `elect` and its command.
//!
//! It ends when the command and all its descendants have ended. It kills them if its parent is killed, because
//! the key then expires soon.

use super::descendants;
use super::failure::{BAD_ARGS, Failure, print_stderr};
use super::signals::{SIGNALED, Signals};
use rustix::process::{self, Pid, Signal, WaitOptions, WaitStatus};
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Exit codes of shells for commands that cannot be started.
const NOT_FOUND: u8 = 127;
const NOT_EXECUTABLE: u8 = 126;

/// After this time without the command, the user learns why the key is still held.
const NOTE_DELAY: Duration = Duration::from_secs(2);

pub(crate) const NAME: &str = "supervise";

/// `args` are the ID of the parent, and the command.
pub(crate) async fn supervise(args: &[String]) -> Result<(), Failure> {
    let [parent, program, args @ ..] = args else {
        return Err(Failure::error(BAD_ARGS, "parent and command required"));
    };
    let mut signals = Signals::new()?;
    let mut parent_died = signal(SignalKind::alarm())?;
    let mut child_ended = signal(SignalKind::child())?;
    crate::system::signal_at_end_of_parent(Signal::ALARM)?;
    // The parent may have ended before the call above.
    let parent = process::getppid().filter(|pid| pid.as_raw_pid().to_string() == *parent);
    let parent = parent.ok_or_else(|| Failure::error(BAD_ARGS, "the lock has ended"))?;
    crate::system::adopt_orphans()?;

    let mut command = std::process::Command::new(program);
    command.args(args);
    // On a terminal, the command belongs to the same job as the parent. So it can read from the terminal, and
    // Ctrl-C and Ctrl-Z reach both.
    let has_terminal = File::open("/dev/tty").is_ok();
    if has_terminal {
        let job = process::getpgid(Some(parent)).map_err(io::Error::from)?;
        command.process_group(job.as_raw_pid());
    }
    let child = command.spawn().map_err(|error| {
        let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
        Failure::error(code, format_args!("cannot run {program}: {error}"))
    })?;
    let (mut code, mut is_noted) = (None, false);
    loop {
        tokio::select! {
            _ = child_ended.recv() => match (reap(child.id(), &mut code), code) {
                (Children::Ended, Some(0)) => return Ok(()),
                (Children::Ended, code) => return Err(Failure::silent(code.unwrap_or(BAD_ARGS))),
                (Children::Running, _) => {}
            },
            () = tokio::time::sleep(NOTE_DELAY), if code.is_some() && !is_noted => {
                is_noted = true;
                print_stderr("the command has ended; waiting for the processes that it has started");
            }
            signal = signals.recv() => {
                // The terminal has signaled the command, but the processes that remain may have left its job.
                if code.is_some() || !(has_terminal && matches!(signal, Signal::INT | Signal::QUIT)) {
                    descendants::signal_all(signal);
                }
            }
            _ = parent_died.recv() => {
                descendants::kill_all().await;
                return Err(Failure::silent(BAD_ARGS));
            }
        }
    }
}

/// The children of this process. It adopts orphans, so it has a child as long as it has any descendant.
enum Children {
    Running,
    Ended,
}

/// Removes all children that have ended. Sets `code` if the command is one of them.
fn reap(command: u32, code: &mut Option<u8>) -> Children {
    loop {
        match process::wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) if Some(pid) == Pid::from_raw(command.cast_signed()) => {
                // A later process can have the same ID.
                code.get_or_insert(exit_code(status));
            }
            Ok(Some(_)) => {}
            Ok(None) => return Children::Running,
            // A call that does not block only fails if there are no children.
            Err(_) => return Children::Ended,
        }
    }
}

/// The exit code that a shell would return.
fn exit_code(status: WaitStatus) -> u8 {
    let signaled = status.terminating_signal().map(|signal| i32::from(SIGNALED) + signal);
    let code = status.exit_status().or(signaled);
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(BAD_ARGS)
}
