//! Runs members as child processes that never outlive the demonstration.
//!
//! A member runs as `quorate -name ... -data-dir ...`. It has its own process group, so that Ctrl-C
//! only interrupts the demonstration, which then stops its members gracefully. If the demonstration
//! is killed, the kernel kills the members, because [`become_member`] sets a parent death signal.

use super::error::Failure;
use super::setup::Ports;
use rustix::process::{Signal, getppid, kill_process};
use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// A member that does not stop within this time after SIGTERM is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Shorter than the default, so that the last step does not take long.
const VOTE_DELAY: &str = "3s";

/// One member, running or not.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) name: String,
    pub(super) ports: Ports,
    discovery: Option<String>,
    dir: PathBuf,
    child: Option<Child>,
}

impl Process {
    /// Creates a member that is not started yet. Its data and log are in `dir`.
    pub(super) fn new(name: &str, ports: Ports, discovery: Option<String>, dir: &Path) -> Self {
        Self { name: name.to_owned(), ports, discovery, dir: dir.to_owned(), child: None }
    }

    pub(super) fn log_path(&self) -> PathBuf {
        self.dir.join(format!("{}.log", self.name))
    }

    /// The process ID, if the member was started.
    pub(super) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.join(format!("{}.etcd", self.name))
    }

    /// Deletes the data of a member that does not run.
    pub(super) fn replace_disk(&self) -> Result<(), Failure> {
        std::fs::remove_dir_all(self.data_dir())
            .map_err(|error| Failure(format!("cannot delete the data of {}: {error}", self.name)))
    }

    fn args(&self) -> Vec<String> {
        let data_dir = self.data_dir().display().to_string();
        let (client, peer) = (self.ports.client_url(), self.ports.peer_url());
        let mut args = vec!["-name", &self.name, "-listen-client-urls", &client, "-listen-peer-urls", &peer];
        if let Some(url) = &self.discovery {
            args.extend(["-discovery", url, "-cluster-vote-delay", VOTE_DELAY]);
        }
        args.extend(["-data-dir", &data_dir]);
        args.into_iter().map(str::to_owned).collect()
    }

    /// Starts the member, or restarts it with its existing data.
    pub(super) fn start(&mut self) -> Result<(), Failure> {
        let failed = |error: std::io::Error| Failure(format!("cannot start {}: {error}", self.name));
        let program = std::env::current_exe().map_err(failed)?;
        let log = OpenOptions::new().create(true).append(true).open(self.log_path()).map_err(failed)?;
        let mut command = Command::new(program);
        command.args(["demo", "--member-of", &std::process::id().to_string(), "--"]).args(self.args());
        // These variables configure another server or the demonstration itself.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("ETCD_") || name == "NOTIFY_SOCKET" {
                command.env_remove(name);
            }
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).process_group(0);
        self.child = Some(command.spawn().map_err(failed)?);
        Ok(())
    }

    /// Sends SIGKILL and waits for the process to end.
    pub(super) fn kill(&mut self) -> Result<(), Failure> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        let killed = child.kill().and_then(|()| child.wait());
        killed.map(drop).map_err(|error| Failure(format!("cannot kill {}: {error}", self.name)))
    }

    /// The exit status, if the process has ended by itself.
    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok().flatten()
    }

    /// Sends SIGTERM. Call [`Process::wait_or_kill`] afterwards.
    pub(super) fn terminate(&self) {
        let pid =
            self.child.as_ref().and_then(|child| rustix::process::Pid::from_raw(child.id().cast_signed()));
        if let Some(pid) = pid {
            // Fails if the process has already ended.
            let _ = kill_process(pid, Signal::TERM);
        }
    }

    /// Waits until the process has ended, and kills it after a timeout.
    pub(super) async fn wait_or_kill(&mut self) {
        let Some(child) = self.child.as_mut() else { return };
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            if !matches!(child.try_wait(), Ok(None)) {
                self.child = None;
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let _ = self.kill();
    }

    /// The last lines of the member's log.
    pub(super) fn log_tail(&self, lines: usize) -> Vec<String> {
        let text =
            read_end(&self.log_path()).unwrap_or_else(|error| format!("(its log cannot be read: {error})"));
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].iter().map(|line| (*line).to_owned()).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// Reads at most the last 64 KiB of a file.
fn read_end(path: &Path) -> std::io::Result<String> {
    use std::io::{Read as _, Seek as _, SeekFrom};
    const MAX_BYTES: u64 = 64 << 10;
    let mut file = File::open(path)?;
    let from = file.metadata()?.len().saturating_sub(MAX_BYTES);
    file.seek(SeekFrom::Start(from))?;
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Replaces this process with a member that the kernel kills when the process `parent` ends.
pub(super) fn become_member(parent: i32, args: &[String]) -> ExitCode {
    if let Err(error) = crate::system::signal_at_end_of_parent(Signal::KILL) {
        eprintln!("quorate: this member may keep running after the demonstration: {error}");
    }
    // The parent may have ended before the call above.
    if getppid().map(rustix::process::Pid::as_raw_pid) != Some(parent) {
        eprintln!("quorate: the demonstration has ended");
        return ExitCode::FAILURE;
    }
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program).args(args).exec(),
        Err(error) => error,
    };
    eprintln!("quorate: cannot run a member: {error}");
    ExitCode::FAILURE
}
