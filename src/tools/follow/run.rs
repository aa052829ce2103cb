//! One run of the command of `quorate follow`.

use crate::tools::cli::descendants::{keep_exit_statuses, reap_orphans};
use rustix::process::{Pid, Signal, kill_process_group};
use std::ffi::OsString;
use std::io::{self, Seek as _, Write as _};
use std::process::ExitStatus;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub(super) enum Failed {
    #[error("cannot write the list to a file in memory: {0}")]
    Input(io::Error),
    #[error("cannot run {}: {cause}", program.display())]
    Start { program: OsString, cause: io::Error },
    #[error("cannot wait for the command: {0}")]
    Wait(io::Error),
    #[error("the command has failed with {0}")]
    Status(ExitStatus),
    #[error("the command has not ended within {}", humantime::format_duration(*.0))]
    Timeout(Duration),
    #[error("the command was stopped")]
    Stopped,
}

/// Runs a program with `input` on its stdin, until it ends, `limit` has passed, or `stop` is cancelled.
pub(super) async fn run(
    program: &OsString,
    arguments: &[OsString],
    input: &str,
    limit: Duration,
    stop: &CancellationToken,
) -> Result<(), Failed> {
    reap_orphans();
    keep_exit_statuses().map_err(Failed::Wait)?;
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(file_with(input).map_err(Failed::Input)?)
        .process_group(0)
        .spawn()
        .map_err(|cause| Failed::Start { program: program.clone(), cause })?;
    let failed = match stop.run_until_cancelled(timeout(limit, child.wait())).await {
        Some(Ok(status)) => {
            let status = status.map_err(Failed::Wait)?;
            return if status.success() { Ok(()) } else { Err(Failed::Status(status)) };
        }
        Some(Err(_)) => Failed::Timeout(limit),
        None => Failed::Stopped,
    };
    end(&mut child).await;
    Err(failed)
}

/// With a pipe, the command would take a part of the list for all of it if this process were killed.
fn file_with(input: &str) -> io::Result<std::fs::File> {
    let mut file = crate::system::memory_file()?;
    file.write_all(input.as_bytes())?;
    file.rewind()?;
    Ok(file)
}

/// Ends the command and its children, so that none of them overwrites the result of the next run.
async fn end(child: &mut Child) {
    let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) else { return };
    for signal in [Signal::TERM, Signal::KILL] {
        // Fails if all have ended.
        _ = kill_process_group(group, signal);
        _ = timeout(GRACE, child.wait()).await;
    }
}
