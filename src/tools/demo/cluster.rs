//! The processes of the members, and the clients of the cluster.

use super::api::Api;
use super::clients::Tasks;
use super::error::Failure;
use super::process::Process;
use super::setup::Ports;
use super::state::{MemberState, SharedState, State};
use super::wait::Wait;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Lines of each member's log that are printed after a failure.
const LOG_TAIL_LINES: usize = 12;

/// The cluster and its clients. Dropping it aborts the clients and kills the members.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) state: Arc<SharedState>,
    pub(super) api: Api,
    pub(super) members: Vec<Process>,
    /// The discovery service, once it runs.
    pub(super) discovery: Option<Process>,
    pub(super) clients: Tasks,
    /// The address of the name server, once it runs.
    pub(super) name_server: Option<SocketAddr>,
    pub(super) dir: PathBuf,
}

impl Cluster {
    /// Creates a cluster whose members are not started yet. `prints` is whether log lines are
    /// printed.
    pub(super) fn new(ports: &[Ports], dir: &Path, prints: bool) -> Result<Self, Failure> {
        let name = |i: usize| format!("m{}", i + 1);
        let states = ports.iter().enumerate().map(|(i, ports)| MemberState {
            name: name(i),
            address: format!("127.0.0.1:{}", ports.client),
            pid: None,
            status: None,
        });
        let members = ports.iter().enumerate().map(|(i, ports)| Process::new(&name(i), *ports, None, dir));
        Ok(Self {
            state: Arc::new(SharedState::new(states.collect(), prints)),
            api: Api::new(ports.iter().map(|ports| ports.client_url()))?,
            members: members.collect(),
            discovery: None,
            clients: Tasks::default(),
            name_server: None,
            dir: dir.to_owned(),
        })
    }

    pub(super) fn start_member(&mut self, member: usize) -> Result<(), Failure> {
        let process = &mut self.members[member];
        process.start()?;
        self.state.lock().members[member].pid = process.pid();
        Ok(())
    }

    pub(super) fn kill_member(&mut self, member: usize) -> Result<(), Failure> {
        self.members[member].kill()?;
        let mut state = self.state.lock();
        state.members[member].pid = None;
        state.members[member].status = None;
        Ok(())
    }

    /// Waits until `condition` returns a value. `goal` describes that condition.
    pub(super) async fn wait_until<T>(
        &mut self,
        goal: &str,
        mut condition: impl FnMut(&State) -> Option<T>,
    ) -> Result<T, Failure> {
        let mut wait = Wait::until(goal);
        loop {
            self.check_running()?;
            if let Some(value) = condition(&self.state.lock()) {
                return Ok(value);
            }
            wait.not_yet(&self.state)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for this time. Fails if a process or task ends.
    pub(super) async fn wait(&mut self, time: Duration) -> Result<(), Failure> {
        let deadline = Instant::now() + time;
        while Instant::now() < deadline {
            self.check_running()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if a process or task has ended unexpectedly.
    fn check_running(&mut self) -> Result<(), Failure> {
        if let Some(error) = self.state.lock().error.take() {
            return Err(Failure(error));
        }
        if let Some(name) = self.clients.find_ended() {
            return Err(Failure(format!("{name} has ended, which is a bug of the demonstration")));
        }
        for process in self.members.iter_mut().chain(&mut self.discovery) {
            if let Some(status) = process.exit_status() {
                return Err(Failure(format!("{} has ended by itself, with {status}", process.name)));
            }
        }
        Ok(())
    }

    /// The URL of the web page that shows the cluster, unless the program was built without it.
    pub(super) fn web_page(&self) -> Option<String> {
        let member = self.members.first().filter(|_| cfg!(feature = "web"))?;
        Some(format!("{}/", member.ports.client_url()))
    }

    /// The last lines of all members' logs.
    pub(super) fn log_tails(&self) -> String {
        let tail = |process: &Process| {
            let lines: Vec<String> =
                process.log_tail(LOG_TAIL_LINES).iter().map(|line| format!("  {line}\n")).collect();
            format!("\n{}:\n{}", process.log_path().display(), lines.concat())
        };
        let all = self.members.iter().chain(&self.discovery);
        all.filter(|process| process.log_path().exists()).map(tail).collect::<Vec<_>>().concat()
    }

    /// Stops all clients and members.
    pub(super) async fn stop(&mut self) {
        self.clients = Tasks::default();
        // Stops all members at the same time. Otherwise, the last ones would wait for a leader.
        self.members.iter().chain(&self.discovery).for_each(Process::terminate);
        for process in self.members.iter_mut().chain(&mut self.discovery) {
            process.wait_or_kill().await;
        }
    }
}
