//! `announce`: keeps a service registered while it runs.
//!
//! The key gets a new time to live after a third of the old one. Watchers do not see these refreshes.
//! When this command is stopped, it deletes the key, unless somebody else has written it since. So a
//! new instance of the service can start before the old one has ended.

use crate::embed::{Client, Registration};
use crate::text::printable;
use crate::tools::cli::failure::{BAD_ARGS, Failure, SERVER_ERROR, print_stderr};
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::{Command, Context};
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::process;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// Default of `--ttl`, in seconds.
const TTL: u64 = 60;
/// Time until the next attempt after an error.
const RETRY: Duration = Duration::from_secs(1);

pub(super) const COMMAND: Command = Command::new(
    "announce",
    "keep a service registered until this command is stopped",
    "<key> <value>",
    |context| Box::pin(run(context)),
)
.description(
    "Refreshes the key after a third of its time to live, and deletes it on\n   \
         SIGTERM or CTRL+C. Needs Quorate or etcd 2.3 and later.",
)
.flags(&[
    Flag::ttl("key time-to-live in seconds").or("60"),
    Flag::text(&["check"], "shell command that tests the service; while it fails, the key does not exist"),
]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let [key, value] = context.command.args.as_slice() else {
        return Err(Failure::error(BAD_ARGS, "key and value required"));
    };
    if value.is_empty() {
        return Err(Failure::error(BAD_ARGS, "the value must not be empty"));
    }
    let ttl = Duration::from_secs(context.command.ttl().unwrap_or(TTL));
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let stopped = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    tokio::pin!(stopped);

    let client = Client::over_http(context.lasting_client().await?);
    let mut service = Registration::new(client, key.clone(), value.clone(), ttl);
    let interval = service.interval();
    let mut reports = Reports::default();
    loop {
        let is_up = tokio::select! {
            is_up = check(context.command.text("check"), interval) => is_up,
            () = &mut stopped => break,
        };
        // This is not interrupted, because it would be unknown whether the key exists.
        let outcome = match is_up {
            Ok(true) => service.register().await.map(|next| (true, next)).map_err(|error| error.to_string()),
            Ok(false) => {
                let deleted = service.deregister().await;
                deleted.map(|()| (false, Instant::now() + interval)).map_err(|error| error.to_string())
            }
            Err(error) => Err(format!("cannot run the check: {error}")),
        };
        let next = outcome.as_ref().map_or_else(|_| Instant::now() + RETRY.min(interval), |(_, next)| *next);
        reports.add(key, outcome.map(|(is_up, _)| is_up));
        tokio::select! {
            () = tokio::time::sleep_until(next) => {}
            () = &mut stopped => break,
        }
    }
    service.deregister().await.map_err(|error| Failure::error(SERVER_ERROR, error))
}

/// Runs the command of `--check`. It fails if it takes longer than `timeout`.
async fn check(command: Option<&str>, timeout: Duration) -> io::Result<bool> {
    let Some(command) = command else { return Ok(true) };
    let mut child = process::Command::new("/bin/sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .process_group(0)
        .spawn()?;
    let _group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).map(KillOnDrop);
    match tokio::time::timeout(timeout, child.wait()).await {
        Ok(status) => Ok(status?.success()),
        Err(_) => Ok(false),
    }
}

/// Kills the processes in a group that still run when this is dropped.
struct KillOnDrop(Pid);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // Fails if all have ended.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

/// Prints what has changed, not every refresh.
#[derive(Default)]
struct Reports {
    last: Option<String>,
}

impl Reports {
    fn add(&mut self, key: &str, outcome: Result<bool, String>) {
        let text = match outcome {
            Ok(true) => format!("{key} is registered"),
            Ok(false) => format!("{key} is not registered, because the check fails"),
            Err(error) => format!("{key} cannot be refreshed, trying again: {error}"),
        };
        if self.last.as_ref() != Some(&text) {
            print_stderr(printable(&text));
            self.last = Some(text);
        }
    }
}
