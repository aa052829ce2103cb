//! The command that runs while this process holds a key.
//!
//! If the key is lost, the command and all its descendants must end before another process gets the key. This
//! is also true if this process is killed, so there is another process between this one and the command: see
//! `supervisor`.

use super::failure::{BAD_ARGS, print_stderr};
use super::{descendants, supervisor};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::io;
use std::time::Instant;
use tokio::process::{Child, Command};

pub(crate) struct HeldCommand {
    supervisor: Child,
}

impl HeldCommand {
    /// `key` and `token` tell the command what this process owns. `entry` are the arguments with which
    /// the program runs this tool.
    pub(crate) fn spawn(entry: &[OsString], command: &[String], key: &str, token: u64) -> io::Result<Self> {
        crate::system::adopt_orphans()?;
        let supervisor = Command::new("/proc/self/exe")
            // The name can select the tool too.
            .arg0(std::env::args_os().next().unwrap_or_default())
            .args(entry)
            .args([supervisor::NAME, &std::process::id().to_string(), "--"])
            .args(command)
            .env("ETCD_LOCK_KEY", key)
            .env("ETCD_LOCK_REV", token.to_string())
            // It gets only the signals that this process passes on.
            .process_group(0)
            .spawn()?;
        Ok(Self { supervisor })
    }

    /// Waits until all processes of the command have ended. Returns its exit code as a shell would.
    pub(crate) async fn wait(&mut self) -> io::Result<u8> {
        let status = self.supervisor.wait().await?;
        if let Some(code) = status.code() {
            return Ok(u8::try_from(code).unwrap_or(BAD_ARGS));
        }
        // Somebody has killed the supervisor, so the command still runs.
        descendants::kill_all().await;
        Ok(BAD_ARGS)
    }

    /// Passes a signal on to the command.
    pub(crate) fn forward(&self, signal: Signal) {
        if let Some(pid) = self.supervisor.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // Fails if the command has ended.
            let _ = kill_process(pid, signal);
        }
    }

    /// Sends SIGTERM, and at the deadline SIGKILL.
    pub(crate) async fn stop(&mut self, deadline: Instant) {
        self.forward(Signal::TERM);
        let _ = tokio::time::timeout_at(deadline.into(), self.supervisor.wait()).await;
        let left = descendants::kill_all().await;
        if left > 0 {
            print_stderr(format_args!("not permitted to stop {left} processes of the command"));
        }
    }
}
