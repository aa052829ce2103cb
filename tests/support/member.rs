//! A member of Quorate or etcd as a process, with free ports and its files in a directory of the test.

use super::http::Connection;
use super::process::{LONG_ELECTION_FLAG, Process, flags, free_port};
use super::wait::wait_until;
use rustix::process::Signal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

pub const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// A test can change the URLs before [`Member::start`].
pub struct Member {
    pub name: String,
    /// The address of the client port.
    pub address: SocketAddr,
    pub client_url: String,
    pub peer_url: String,
    pub data_dir: PathBuf,
    pub process: Process,
}

impl Member {
    pub fn new(program: &str, dir: &Path, name: &str) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        Self {
            name: name.to_owned(),
            address,
            client_url: format!("http://{address}"),
            peer_url: free_url(),
            data_dir: dir.join(name),
            process: Process::new([program], dir.join(format!("{name}.log"))),
        }
    }

    /// Sets the flags for the following starts. [`flags`] describes `cluster`.
    pub fn configure(&mut self, cluster: &str, extra: &[&str]) {
        let mut flags = flags(&self.name, &self.data_dir, &self.client_url, &self.peer_url, cluster);
        self.process.command.truncate(1);
        if self.process.command[0] == QUORATE {
            flags.push(LONG_ELECTION_FLAG.to_owned());
        }
        self.process.command.extend(flags.iter().map(Into::into).chain(extra.iter().map(Into::into)));
    }

    /// Starts the member with new flags, and does not wait for it.
    pub fn start(&mut self, cluster: &str, extra: &[&str]) {
        self.configure(cluster, extra);
        self.restart();
    }

    /// Starts the member as a cluster of one, and waits until it is healthy.
    pub fn start_alone(&mut self, extra: &[&str]) {
        self.start(&initial_cluster(std::slice::from_ref(self)), extra);
        self.wait_until_healthy();
    }

    /// Kills the member if it runs, and starts it with the same flags.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process.start().expect("the program starts");
    }

    /// Stops the member with SIGTERM, and waits for that.
    pub fn stop(&mut self) {
        self.process.signal(Signal::TERM);
        wait_until("the end of the process", || !self.process.is_running());
    }

    pub fn connect(&self) -> Connection {
        Connection::new(self.address)
    }

    pub fn is_leader(&self) -> bool {
        self.connect().get("/v2/stats/self").unwrap().json()["state"] == "StateLeader"
    }

    /// Waits for a condition. A failure shows the log of this member.
    #[track_caller]
    pub fn wait_until(&self, what: &str, mut is_done: impl FnMut() -> bool) {
        wait_until(&format!("{what} on {}", self.name), || {
            is_done().then_some(()).ok_or_else(|| self.process.log_tail())
        });
    }

    pub fn wait_until_healthy(&self) {
        self.wait_until("health", || {
            self.connect().get("/health").is_ok_and(|response| response.status == 200)
        });
    }
}

pub fn free_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

/// The members `m1`, `m2` and so on, which have not started yet.
pub fn new_members(program: &str, dir: &Path, count: usize) -> Vec<Member> {
    (1..=count).map(|number| Member::new(program, dir, &format!("m{number}"))).collect()
}

/// The value of `--initial-cluster`.
pub fn initial_cluster(members: &[Member]) -> String {
    let members: Vec<_> =
        members.iter().map(|member| format!("{}={}", member.name, member.peer_url)).collect();
    members.join(",")
}

/// Starts the members as a new cluster, and does not wait for them.
pub fn start_all(members: &mut [Member], extra: &[&str]) {
    let cluster = initial_cluster(members);
    for member in members {
        member.start(&cluster, extra);
    }
}
