//! Members as processes, each with its data on a disk that can lose power.

use crate::power::disk::{Disk, Fate};
use crate::power::mount::{Mount, unmount_abandoned};
use crate::support::http::Connection;
use crate::support::process::{KILL_WITH_THREAD, Process, flags, free_port};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Longest time from the start of a member of a complete cluster until it serves requests.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Short, so that a client soon leaves a member whose disk has lost power.
pub const LOAD_TIMEOUT: Duration = Duration::from_millis(400);

pub struct Member {
    /// Dropped, and so killed, before the disk is unmounted.
    process: Process,
    pub mount: Mount,
    pub address: SocketAddr,
    pub peer_url: String,
}

pub struct Cluster {
    pub members: Vec<Member>,
    scratch: TempDir,
    /// Whether to keep the logs.
    keep: bool,
}

impl Cluster {
    /// Creates a cluster whose members are not started yet.
    pub fn new(size: usize, extra: &[&str]) -> Cluster {
        unmount_abandoned();
        let scratch = TempDir::new().unwrap();
        let peer_urls: Vec<_> = (0..size).map(|_| format!("http://127.0.0.1:{}", free_port())).collect();
        let initial: Vec<_> = peer_urls.iter().enumerate().map(|(at, url)| format!("m{at}={url}")).collect();
        let member = |(at, peer_url): (usize, &String)| {
            let name = format!("m{at}");
            let mount = Mount::new(&scratch.path().join(&name), Disk::new());
            let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
            let data = mount.path().join("data");
            let mut command = vec![server()];
            command.extend(flags(&name, &data, &format!("http://{address}"), peer_url, &initial.join(",")));
            command.extend(extra.iter().map(ToString::to_string));
            let mut process = Process::new(command, scratch.path().join(format!("{name}.log")));
            process.prefix = KILL_WITH_THREAD.map(Into::into).into();
            Member { process, mount, address, peer_url: peer_url.clone() }
        };
        let members = peer_urls.iter().enumerate().map(member).collect();
        Cluster { members, scratch, keep: true }
    }

    pub fn start_all(&mut self) {
        self.members.iter_mut().for_each(Member::start);
        self.wait_healthy();
    }

    /// Cuts the power of these members at the same time. They can be started again afterwards.
    pub fn cut(&mut self, victims: &[usize], rng: &mut ChaCha8Rng) -> Vec<(usize, Fate)> {
        for &at in victims {
            self.members[at].mount.behaviour().off = true;
        }
        victims.iter().map(|&at| (at, self.members[at].lose_power(rng))).collect()
    }

    /// Waits until every member serves requests.
    pub fn wait_healthy(&mut self) {
        for at in 0..self.members.len() {
            assert!(self.serves(at), "member {at} ended: {}", self.members[at].log_tail());
        }
    }

    /// Waits until the member serves linearizable reads, or has ended. Returns whether it serves.
    pub fn serves(&mut self, at: usize) -> bool {
        let deadline = Instant::now() + START_TIMEOUT;
        let mut connection = self.members[at].connect(Duration::from_secs(2));
        loop {
            if connection.get("/v2/keys/").is_ok_and(|response| response.status == 200) {
                return true;
            }
            let member = &mut self.members[at];
            if !member.is_running() {
                return false;
            }
            assert!(Instant::now() < deadline, "member {at} does not serve: {}", member.log_tail());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Call this at the end of a successful test: it deletes the logs.
    pub fn discard(mut self) {
        self.keep = false;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.members.clear();
        if self.keep {
            self.scratch.disable_cleanup(true);
            eprintln!("the members' logs are kept in {}", self.scratch.path().display());
        }
    }
}

impl Member {
    /// Starts the member. The kernel kills it when the calling thread ends.
    pub fn start(&mut self) {
        self.process.start().unwrap();
    }

    pub fn join_existing_cluster(&mut self) {
        self.process.join_existing_cluster();
    }

    pub fn connect(&self, timeout: Duration) -> Connection {
        Connection::with_timeout(self.address, timeout)
    }

    pub fn data(&self) -> PathBuf {
        self.mount.path().join("data")
    }

    pub fn is_running(&mut self) -> bool {
        self.process.is_running()
    }

    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Cuts the power. The seed decides which unsynced writes survive.
    pub fn lose_power(&mut self, rng: &mut ChaCha8Rng) -> Fate {
        self.mount.behaviour().off = true;
        let fate = match rng.random_range(0..4) {
            0 => Fate::Lost,
            1 => Fate::Prefix(rng.random_range(0..=self.mount.disk().pending())),
            2 => Fate::Scattered,
            _ => [Fate::Lost, Fate::Kept][rng.random_range(0..2)],
        };
        self.lose_power_with(fate, rng);
        fate
    }

    /// Cuts the power. `fate` decides which unsynced writes survive.
    pub fn lose_power_with(&mut self, fate: Fate, rng: &mut ChaCha8Rng) {
        self.mount.behaviour().off = true;
        self.kill();
        self.mount.disk().cut(fate, rng);
        self.mount.restore_power();
    }

    pub fn log(&self) -> String {
        self.process.log_text()
    }

    pub fn log_tail(&self) -> String {
        self.process.log_tail()
    }

    /// The first panic in the log. sled panics if the disk fails; the member catches that.
    pub fn panic(&self) -> Option<String> {
        let log = self.log();
        log.lines().find(|line| line.contains("panicked at") && !line.contains("/sled-")).map(str::to_owned)
    }

    /// How many snapshots the member has sent.
    pub fn snapshots_sent(&self) -> u64 {
        self.log().matches("sending it the whole state").count() as u64
    }
}

/// The server to test. `POWER_SERVER` selects another build, for example one with a known bug.
pub fn server() -> String {
    std::env::var("POWER_SERVER").unwrap_or_else(|_| env!("CARGO_BIN_EXE_quorate").to_owned())
}
