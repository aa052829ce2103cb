//! Members that run as processes: Quorate or etcd.

use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tokio::net::TcpSocket;

/// A [`Process::prefix`]: the kernel kills the process when the thread that started it ends.
pub const KILL_WITH_THREAD: [&str; 4] = ["setpriv", "--pdeathsig", "KILL", "--"];

/// Flags of etcd only: the v2 API, and a log with errors only.
pub const ETCD_FLAGS: [&str; 3] = ["--enable-v2=true", "--logger=zap", "--log-level=error"];

/// The election timeout of tests that are not about it. A slow machine then causes no election, and
/// requests may take a minute. A start and the death of a leader do not wait for this timeout.
pub const LONG_ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// [`LONG_ELECTION_TIMEOUT`] as a flag. It is not for etcd, whose start would wait for it.
pub const LONG_ELECTION_FLAG: &str = "--election-timeout=30000";

/// The flags of a member of a new cluster.
///
/// `initial_cluster` is the value of `--initial-cluster`, a discovery URL, or empty for neither.
pub fn flags(
    name: &str,
    data_dir: &Path,
    client_url: &str,
    peer_url: &str,
    initial_cluster: &str,
) -> Vec<String> {
    let mut flags = vec![
        format!("--name={name}"),
        format!("--data-dir={}", data_dir.display()),
        format!("--listen-client-urls={client_url}"),
        format!("--advertise-client-urls={client_url}"),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
    ];
    if initial_cluster.starts_with("http") {
        flags.push(format!("--discovery={initial_cluster}"));
    } else if !initial_cluster.is_empty() {
        flags.push(format!("--initial-cluster={initial_cluster}"));
        flags.push("--initial-cluster-state=new".to_owned());
    }
    flags
}

/// A member that can be started again and again. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    /// A command that runs the program in a special environment, such as `env`. Usually empty.
    pub prefix: Vec<OsString>,
    /// The program and its arguments.
    pub command: Vec<OsString>,
    /// Everything that the process has printed since its first start.
    pub log: PathBuf,
    child: Option<Child>,
}

impl Process {
    pub fn new(command: impl IntoIterator<Item = impl Into<OsString>>, log: PathBuf) -> Self {
        let command = command.into_iter().map(Into::into).collect();
        Self { prefix: Vec::new(), command, log, child: None }
    }

    pub fn start(&mut self) -> io::Result<()> {
        assert!(self.child.is_none(), "{} is already started", self.log.display());
        let log = File::options().create(true).append(true).open(&self.log)?;
        let mut words = self.prefix.iter().chain(&self.command);
        let mut command = Command::new(words.next().expect("a program"));
        command.args(words).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // The members would use these variables as their configuration.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCD")) {
            command.env_remove(name);
        }
        self.child = Some(command.spawn()?);
        Ok(())
    }

    /// From the next start on, the member joins an existing cluster.
    pub fn join_existing_cluster(&mut self) {
        for argument in &mut self.command {
            if argument == "--initial-cluster-state=new" {
                *argument = "--initial-cluster-state=existing".into();
            }
        }
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    pub fn is_running(&mut self) -> bool {
        self.child.is_some() && self.exit_status().is_none()
    }

    /// The exit status, if the process has ended by itself.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().expect("it is a child of this process")
    }

    pub fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            // It fails if the process has just ended.
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Whether the daemon still writes lines that it has logged. Otherwise, its threads for that sleep.
    fn is_logging(&self) -> bool {
        let threads = self.pid().and_then(|pid| std::fs::read_dir(format!("/proc/{pid}/task")).ok());
        threads.into_iter().flatten().flatten().any(|thread| {
            let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
            stat.contains("(logger) R") || stat.contains("(logger) D")
        })
    }

    pub fn log_text(&self) -> String {
        while self.is_logging() {
            std::thread::sleep(Duration::from_millis(2));
        }
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The last lines of the log.
    pub fn log_tail(&self) -> String {
        let text = self.log_text();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(25)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns an unused port of 127.0.0.1, and a different one each time.
///
/// The ports are below the ephemeral ones, so that no connection takes the port of a member that
/// is down. Test processes that run at the same time begin at different ports.
pub fn free_port() -> u16 {
    const FIRST: u32 = 22_000;
    const COUNT: u32 = 10_000;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let offset = std::process::id() % 100 * 100;
    (0..COUNT)
        .map(|_| FIRST + (offset + u32::from(NEXT.fetch_add(1, Ordering::Relaxed))) % COUNT)
        .filter_map(|port| u16::try_from(port).ok())
        .find(|port| try_to_bind(*port).is_ok())
        .expect("a port is free")
}

/// Does not listen: a process that another thread is starting has a copy of the socket for a moment, and
/// would occupy the port.
fn try_to_bind(port: u16) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(([127, 0, 0, 1], port).into())
}
