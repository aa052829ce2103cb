//! Starts and stops the compared clusters.

#[allow(dead_code, unreachable_pub, reason = "shared with the tests")]
#[path = "../../tests/support/process.rs"]
mod members;

use crate::failure::Failure;
use crate::http::{self, Connection};
use crate::machine;
pub(crate) use members::ETCD_FLAGS;
use members::{Process, flags, free_port};
use rustix::process::Signal;
use std::ffi::OsString;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Product {
    Etcd,
    Quorate,
}

impl Product {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Product::Etcd => "etcd",
            Product::Quorate => "Quorate",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Member {
    name: String,
    /// `host:port` for clients.
    pub(crate) client: String,
    process: Process,
}

impl Member {
    /// The process ID. The process is running, except during a restart.
    pub(crate) fn pid(&self) -> u32 {
        self.process.pid().unwrap_or_default()
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.client)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts a member that was killed.
    pub(crate) fn start(&mut self) -> std::io::Result<()> {
        self.process.start()
    }

    fn check_running(&mut self) -> Result<(), Failure> {
        match self.process.exit_status() {
            Some(status) => Err(format!("{} ended: {status}", self.name).into()),
            None => Ok(()),
        }
    }
}

/// Processor time of all members together, in seconds.
pub(crate) fn cpu_time(members: &[Member]) -> f64 {
    members.iter().map(|member| machine::cpu_time_of(member.pid())).sum()
}

/// Waits until the members have finished their background work, such as the checkpoints after a fill.
pub(crate) async fn wait_until_idle(members: &[Member]) -> Result<(), Failure> {
    const INTERVAL: Duration = Duration::from_secs(1);
    const TIMEOUT: Duration = Duration::from_secs(120);
    /// Heartbeats need less than this part of a core, and a checkpoint with its pauses needs more.
    const IDLE_CORES: f64 = 0.1;
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        let before = cpu_time(members);
        tokio::time::sleep(INTERVAL).await;
        if cpu_time(members) - before < IDLE_CORES * INTERVAL.as_secs_f64() {
            return Ok(());
        }
    }
    Err(format!("the members are still busy after {TIMEOUT:?} without a request").into())
}

/// Members on this machine, each with its own data directory.
///
/// Dropping it, for example after Ctrl-C or a panic, stops the members and deletes their data.
#[derive(Debug)]
pub(crate) struct Cluster {
    product: Product,
    members: Vec<Member>,
    dir: PathBuf,
}

const START_TIMEOUT: Duration = Duration::from_secs(30);
/// A member that has not stopped after this time is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// The first line that the program prints for `--version`. Fails for an unoptimized build.
pub(crate) fn version(product: Product, program: &Path) -> Result<String, Failure> {
    let output = Command::new(program).arg("--version").stdin(Stdio::null()).output().map_err(|error| {
        let hint = match product {
            Product::Etcd => {
                "is etcd installed? On Debian: apt-get install etcd-server (or leave it out: --quorate-only)"
            }
            Product::Quorate => "is it built? cargo build --release (or leave it out: --etcd-only)",
        };
        format!("cannot run {}: {error}; {hint}", program.display())
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    if text.contains("unoptimized build") {
        return Err(
            format!("{} is an unoptimized build: run cargo build --release", program.display()).into()
        );
    }
    Ok(text.lines().next().unwrap_or_default().trim().to_owned())
}

/// Waits for a signal that asks the benchmark to stop.
pub(crate) async fn interrupted() -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    tokio::select! {
        result = tokio::signal::ctrl_c() => result,
        _ = terminate.recv() => Ok(()),
        _ = hang_up.recv() => Ok(()),
    }
}

impl Cluster {
    /// Starts a new cluster with additional flags, and waits until all members are healthy.
    pub(crate) async fn start(
        product: Product,
        program: &Path,
        size: usize,
        extra: &[&str],
        root: &Path,
    ) -> Result<Self, Failure> {
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let dir = root.join(format!("cluster-bench-{}-{number}", std::process::id()));
        fs::create_dir_all(&dir)?;
        let mut cluster = Self { product, members: Vec::new(), dir };
        let peer_urls: Vec<_> = (0..size).map(|_| format!("http://127.0.0.1:{}", free_port())).collect();
        let initial: Vec<_> =
            peer_urls.iter().zip(1..).map(|(url, number)| format!("m{number}={url}")).collect();
        for (peer_url, number) in peer_urls.iter().zip(1..) {
            let (name, client) = (format!("m{number}"), format!("127.0.0.1:{}", free_port()));
            let data = cluster.dir.join(&name);
            let mut command: Vec<OsString> = vec![program.into()];
            let flags = flags(&name, &data, &format!("http://{client}"), peer_url, &initial.join(","));
            command.extend(flags.into_iter().map(OsString::from));
            command.extend(extra.iter().map(OsString::from));
            let mut process = Process::new(command, cluster.dir.join(format!("{name}.log")));
            process.start().map_err(|error| format!("cannot start {}: {error}", program.display()))?;
            cluster.members.push(Member { name, client, process });
        }
        if let Err(error) = cluster.wait_until_ready().await {
            return Err(format!("{}: {error}\n{}", product.name(), cluster.logs()).into());
        }
        Ok(cluster)
    }

    /// The members. The leader comes first.
    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    pub(crate) fn member_mut(&mut self, at: usize) -> &mut Member {
        &mut self.members[at]
    }

    /// The end of each member's log, for error messages.
    pub(crate) fn logs(&mut self) -> String {
        let mut text = String::new();
        for member in &mut self.members {
            let state =
                member.process.exit_status().map_or("running".to_owned(), |status| status.to_string());
            let _ = writeln!(text, "--- {} ({state})\n{}", member.name, member.process.log_tail());
        }
        text
    }

    async fn wait_until_ready(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            self.members.iter_mut().try_for_each(Member::check_running)?;
            if let Some(leader) = self.leader_if_ready().await {
                self.members.swap(0, leader);
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("not ready within {START_TIMEOUT:?}").into());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// The position of the leader, if all members are healthy.
    async fn leader_if_ready(&self) -> Option<usize> {
        let mut leader = None;
        for (index, member) in self.members.iter().enumerate() {
            let mut connection = Connection::open(&member.client).await.ok()?;
            let (status, health) = connection.read(&http::get("/health")).await.ok()?;
            if status != 200 || !health.contains("true") {
                return None;
            }
            // The first release of Quorate lacks the metric, and the current etcd lacks the statistics.
            let (_, metrics) = connection.read(&http::get("/metrics")).await.ok()?;
            let (_, stats) = connection.read(&http::get("/v2/stats/self")).await.ok()?;
            if metrics.contains("\netcd_server_is_leader 1") || stats.contains("\"StateLeader\"") {
                leader = Some(index);
            }
        }
        leader
    }
}

/// Stops members with SIGTERM, because an instrumented program writes its profile only then (see
/// `deploy/package/build.sh`). Kills those that do not stop.
fn stop(members: &mut [Member]) {
    for member in &*members {
        member.process.signal(Signal::TERM);
        // A fault may have frozen it.
        member.process.signal(Signal::CONT);
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    for member in members {
        while member.process.is_running() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        if member.process.is_running() {
            eprintln!("cluster: {} does not stop and is killed", member.name);
        }
        member.process.kill();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        match self.product {
            // Its leader would wait for seconds for a successor.
            Product::Etcd => self.members.iter_mut().for_each(|member| member.process.kill()),
            Product::Quorate => stop(&mut self.members),
        }
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            eprintln!("cluster: cannot delete {}: {error}", self.dir.display());
        }
    }
}
