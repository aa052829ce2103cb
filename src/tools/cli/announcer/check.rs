//! Runs the command of `--check`, and says why it has failed.

use crate::text::printable;
use crate::tools::cli::descendants::keep_exit_statuses;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;
use tokio::time::timeout;

/// How much of the end of each output is kept, in bytes.
const TAIL_BYTES: usize = 4096;

/// Upper bound of a reason, in characters.
const REASON_CHARS_MAX: usize = 200;

/// How long the outputs are read after the end of a check. A process that has left its group may keep
/// them open.
const DRAIN: Duration = Duration::from_millis(100);

/// Runs a shell command for at most `limit`. The error is one line of printable text.
pub(super) async fn run(command: &str, limit: Duration) -> Result<(), String> {
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let failure = match execute(command, limit, &mut stdout, &mut stderr).await {
        Ok(Some(status)) if status.success() => return Ok(()),
        Ok(Some(status)) => status.to_string().replacen(':', "", 1),
        Ok(None) => format!("timeout after {} s", limit.as_millis() as f64 / 1000.0),
        Err(error) => format!("cannot run the check: {error}"),
    };
    Err(reason(failure, &stdout, &stderr))
}

/// Returns `None` after a timeout. Kills all processes that the command has started.
async fn execute(
    command: &str,
    limit: Duration,
    stdout: &mut Vec<u8>,
    stderr: &mut Vec<u8>,
) -> io::Result<Option<ExitStatus>> {
    keep_exit_statuses()?;
    let mut child = Command::new("/bin/sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).map(KillOnDrop);

    let pipes = (child.stdout.take(), child.stderr.take());
    let mut reading = pin!(async {
        tokio::join!(read_tail(pipes.0, stdout), read_tail(pipes.1, stderr));
    });
    let mut waiting = pin!(async {
        let status = timeout(limit, child.wait()).await;
        drop(group);
        status.ok().transpose()
    });
    tokio::select! {
        () = &mut reading => waiting.await,
        status = &mut waiting => {
            _ = timeout(DRAIN, reading).await;
            status
        }
    }
}

/// Reads all of `pipe`, and keeps its end in `tail`.
async fn read_tail(pipe: Option<impl AsyncRead + Unpin>, tail: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else { return };
    let mut buffer = vec![0; TAIL_BYTES];
    while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
    }
}

/// Adds the last line of stderr to a failure, or else that of stdout.
fn reason(failure: String, stdout: &[u8], stderr: &[u8]) -> String {
    let last_line = |output: &[u8]| {
        let text = String::from_utf8_lossy(output);
        text.lines().map(str::trim).rfind(|line| !line.is_empty()).map(str::to_owned)
    };
    let text = match last_line(stderr).or_else(|| last_line(stdout)) {
        Some(line) => format!("{failure}: {line}"),
        None => failure,
    };
    printable(&text).chars().take(REASON_CHARS_MAX).collect()
}

/// Kills the processes in a group that still run when this is dropped.
struct KillOnDrop(Pid);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // Fails if all have ended.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failure_has_its_cause_and_one_printable_line() {
        let long = format!("exit status 1: {}", "0".repeat(185));
        for (command, expected) in [
            ("echo fine", Ok(())),
            ("sleep 1000 & true", Ok(())),
            ("exit 3", Err("exit status 3")),
            ("echo first; echo last; echo; exit 1", Err("exit status 1: last")),
            ("echo refused >&2; echo page; exit 7", Err("exit status 7: refused")),
            (r"printf '\033[2J\377'; exit 1", Err("exit status 1: \\u{1b}[2J\u{fffd}")),
            ("printf %01000000d 0; exit 1", Err(long.as_str())),
            ("kill -9 $$", Err("signal 9 (SIGKILL)")),
        ] {
            assert_eq!(run(command, crate::wait::HANG).await, expected.map_err(str::to_owned), "{command}");
        }
    }

    #[tokio::test]
    async fn a_check_that_hangs_or_never_stops_printing_times_out() {
        for command in ["sleep 1000", "yes"] {
            let reason = run(command, Duration::from_millis(200)).await.unwrap_err();
            assert!(reason.starts_with("timeout after 0.2 s"), "{reason}");
        }
    }
}
