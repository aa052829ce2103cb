//! A cluster whose members are processes of this test program, because only test builds have crash
//! points.

use super::super::DIR_VARIABLE;
use super::http::{Connection, Response};
use super::load::Load;
use crate::process::{KILL_WITH_THREAD, Process, flags, free_port};
use crate::wait::wait_until;
use rustix::process::Signal;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// The environment variable with a member's flags, one per line.
pub const MEMBER_VARIABLE: &str = "QUORATE_CRASH_MEMBER";

/// Three members of the cluster and one slot for a new member.
pub const SLOTS: usize = 4;

/// The addresses, the directory and the process of one member.
pub struct Slot {
    pub address: SocketAddr,
    pub peer_url: String,
    dir: PathBuf,
    /// Whether the member joins an existing cluster.
    pub joins: bool,
    process: Process,
}

pub struct Cluster {
    pub slots: Vec<Slot>,
    /// The slots of the current members.
    pub members: Vec<usize>,
    /// The discovery URL; `None` for `--initial-cluster`.
    pub discovery: Option<String>,
    scratch: TempDir,
    pub load: Option<Load>,
    pub crashes: u64,
    /// Selects a different follower each time.
    next_follower: usize,
}

impl Cluster {
    /// Creates a cluster whose members are not started yet.
    pub fn new() -> Self {
        let scratch = tempfile::Builder::new().prefix("quorate-crash-").tempdir().unwrap();
        let slot = |at: usize| {
            let dir = scratch.path().join(format!("m{at}"));
            fs::create_dir(&dir).unwrap();
            let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
            let peer_url = format!("http://127.0.0.1:{}", free_port());
            let program = std::env::current_exe().unwrap().into_os_string();
            let arguments = ["--exact", "crash::tests::member", "--ignored", "--nocapture"];
            let command = std::iter::once(program).chain(arguments.map(Into::into));
            let process = Process::new(command, dir.join("log"));
            Slot { address, peer_url, dir, joins: false, process }
        };
        let slots = (0..SLOTS).map(slot).collect();
        Self {
            slots,
            members: vec![0, 1, 2],
            discovery: None,
            scratch,
            load: None,
            crashes: 0,
            next_follower: 0,
        }
    }

    /// The slot that is not in the cluster.
    pub fn unused_slot(&self) -> usize {
        (0..SLOTS).find(|at| !self.members.contains(at)).unwrap()
    }

    fn arguments(&self, at: usize, extra: &[&str]) -> String {
        let slot = &self.slots[at];
        let slots = if slot.joins { &[0, 1, 2, 3][..] } else { &[0, 1, 2] };
        let initial: Vec<_> = slots.iter().map(|n| format!("m{n}={}", self.slots[*n].peer_url)).collect();
        let initial = self.discovery.clone().unwrap_or_else(|| initial.join(","));
        let (data, url) = (slot.dir.join("data"), format!("http://{}", slot.address));
        let mut lines = flags(&format!("m{at}"), &data, &url, &slot.peer_url, &initial);
        if slot.joins {
            lines.retain(|line| !line.starts_with("--initial-cluster-state="));
            lines.push("--initial-cluster-state=existing".to_owned());
        }
        lines.extend(["--heartbeat-interval=50", "--election-timeout=500"].map(str::to_owned));
        // These settings cause several checkpoints and compactions per second.
        lines.extend(["--snapshot-count=50", "--history-bytes=200000"].map(str::to_owned));
        lines.extend(extra.iter().map(ToString::to_string));
        lines.join("\n")
    }

    /// Starts a member. The kernel kills it when the calling thread ends.
    pub fn start(&mut self, at: usize, extra: &[&str]) {
        let arguments = self.arguments(at, extra);
        let slot = &mut self.slots[at];
        let environment =
            [format!("{DIR_VARIABLE}={}", slot.dir.display()), format!("{MEMBER_VARIABLE}={arguments}")];
        slot.process.prefix = KILL_WITH_THREAD.into_iter().chain(["env"]).map(Into::into).collect();
        slot.process.prefix.extend(environment.map(Into::into));
        slot.process.start().unwrap();
    }

    pub fn signal(&self, at: usize, signal: Signal) {
        self.slots[at].process.signal(signal);
    }

    pub fn kill(&mut self, at: usize) {
        self.slots[at].process.kill();
    }

    /// Kills a member and deletes its data.
    pub fn wipe(&mut self, at: usize) {
        self.kill(at);
        fs::remove_dir_all(self.slots[at].dir.join("data")).unwrap();
        self.slots[at].joins = true;
    }

    /// Makes the member crash when it reaches the point.
    pub fn arm(&mut self, at: usize, point: &str) {
        let dir = &self.slots[at].dir;
        fs::write(dir.join("arming"), point).unwrap();
        fs::rename(dir.join("arming"), dir.join("armed")).unwrap();
    }

    /// Reverts [`Self::arm`]. Returns whether the member has not reached the point.
    pub fn disarm(&mut self, at: usize) -> bool {
        fs::remove_file(self.slots[at].dir.join("armed")).is_ok()
    }

    /// Waits until the member has crashed at the armed point. Calls `meanwhile` repeatedly during
    /// the wait.
    pub fn await_crash(&mut self, at: usize, point: &str, mut meanwhile: impl FnMut(&mut Self)) {
        wait_until(&format!("the crash of m{at} at {point}"), || {
            let is_running = self.is_running(at);
            if is_running {
                meanwhile(self);
            }
            !is_running
        });
        self.kill(at);
        let crashed = fs::read_to_string(self.slots[at].dir.join("crashed")).unwrap_or_default();
        assert_eq!(crashed, point, "m{at} did not crash at this point: {}", self.log_tail(at));
        fs::remove_file(self.slots[at].dir.join("crashed")).unwrap();
        self.crashes += 1;
    }

    pub fn is_running(&mut self, at: usize) -> bool {
        self.slots[at].process.is_running()
    }

    pub fn log(&self, at: usize) -> String {
        self.slots[at].process.log_text()
    }

    /// The last lines of a member's log.
    pub fn log_tail(&self, at: usize) -> String {
        self.slots[at].process.log_tail()
    }

    pub fn connect(&self, at: usize) -> Connection {
        Connection::with_timeout(self.slots[at].address, Duration::from_secs(2))
    }

    pub fn get(&self, at: usize, path: &str) -> Option<Response> {
        self.connect(at).get(path).ok()
    }

    /// Waits until `found` returns a value. A hang refers to the log of the member `at`.
    pub fn until<T>(&mut self, at: usize, what: &str, mut found: impl FnMut(&mut Self) -> Option<T>) -> T {
        wait_until(&format!("{what:?} (see the log of m{at})"), || found(self))
    }

    pub fn leader(&mut self) -> usize {
        let members = self.members.clone();
        self.until(members[0], "there is a leader", |cluster| {
            members.iter().copied().find(|at| {
                let answer = cluster.get(*at, "/v2/stats/self");
                answer.is_some_and(|answer| answer.json()["state"] == "StateLeader")
            })
        })
    }

    /// A follower; a different one each time.
    pub fn follower(&mut self) -> usize {
        let leader = self.leader();
        let others: Vec<usize> = self.members.iter().copied().filter(|at| *at != leader).collect();
        self.next_follower += 1;
        others[self.next_follower % others.len()]
    }

    /// Checks that every member accepts writes, has all acknowledged writes, and has the same state
    /// as the others.
    pub fn check(&mut self, after: &str) {
        for at in self.members.clone() {
            self.until(at, &format!("after {after}: m{at} accepts writes"), |cluster| {
                let form = format!("value={}", cluster.crashes);
                let answer = cluster.connect(at).put(&format!("/v2/keys/well/m{at}"), &form).ok()?;
                answer.is_written().then_some(())
            });
            if let Some(Err(wrong)) = self.load.as_ref().map(|load| load.check(self.slots[at].address)) {
                panic!("after {after}: m{at} lost acknowledged writes: {wrong}; {}", self.log_tail(at));
            }
            self.until(at, &format!("after {after}: m{at} is healthy"), |cluster| {
                cluster.get(at, "/health").filter(|answer| answer.json()["health"] == "true").map(drop)
            });
        }
        self.load.iter().for_each(|load| load.pause(true));
        self.check_agreement(after);
        self.load.iter().for_each(|load| load.pause(false));
    }

    /// Waits until all members have the same state. The caller must pause all writes.
    pub fn check_agreement(&mut self, after: &str) {
        let members = self.members.clone();
        self.until(members[0], &format!("after {after}: the members have the same state"), |cluster| {
            let mut states = members.iter().map(|at| {
                let keys = cluster.get(*at, "/v2/keys/?recursive=true&quorum=false")?.json();
                Some((keys, cluster.get(*at, "/v2/members")?.json()))
            });
            let first = states.next()??;
            states.all(|state| state.is_some_and(|state| state == first)).then_some(())
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..SLOTS).for_each(|at| self.kill(at));
        if std::thread::panicking() {
            for at in (0..SLOTS).filter(|at| self.slots[*at].dir.join("log").exists()) {
                eprintln!("log of m{at}: {}", self.log_tail(at));
            }
            self.scratch.disable_cleanup(true);
            eprintln!("logs and data are kept in {}", self.scratch.path().display());
        }
    }
}
