//! Injects faults. The seed determines which faults, in which order, and for how long.
//!
//! All kinds of faults are shuffled like a deck of cards. Each round injects the next one or two of
//! them.

use crate::cluster::api::{Api, Bug};
use crate::cluster::detour::Delays;
use crate::cluster::faults::Fault;
use crate::cluster::history::History;
use crate::cluster::hosts::Hosts;
use crate::cluster::members::Member;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use reqwest::Method;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub struct Nemesis {
    pub hosts: Hosts,
    pub members: Vec<Member>,
    pub rng: ChaCha8Rng,
    shuffle_rng: ChaCha8Rng,
    pub api: Api,
    pub history: Arc<History>,
    /// How often each member was started.
    starts: Arc<Vec<AtomicU64>>,
    pub runtime: tokio::runtime::Handle,
    deck: Vec<Fault>,
    /// Number of injected faults of each kind.
    pub injected: BTreeMap<String, u64>,
    /// Longest time from the end of all faults until every member accepted writes.
    pub longest_recovery: Duration,
    /// How often `progress` required a successful write during a fault.
    pub progress_checks: u64,
}

impl Nemesis {
    pub fn new(
        hosts: Hosts,
        mut members: Vec<Member>,
        api: &Api,
        seed: u64,
        starts: &Arc<Vec<AtomicU64>>,
        bug: Option<Bug>,
    ) -> Self {
        for member in &mut members {
            member.unsynced = bug == Some(Bug::UnsyncedDisk);
        }
        Self {
            hosts,
            members,
            rng: ChaCha8Rng::seed_from_u64(seed ^ 0x0ea7),
            shuffle_rng: ChaCha8Rng::seed_from_u64(seed),
            api: api.clone(),
            history: Arc::clone(&api.history),
            starts: Arc::clone(starts),
            runtime: tokio::runtime::Handle::current(),
            deck: Vec::new(),
            injected: BTreeMap::new(),
            longest_recovery: Duration::ZERO,
            progress_checks: 0,
        }
    }

    /// Ends all faults, and starts all members that are down.
    pub fn heal(&mut self) {
        self.hosts.heal();
        for member in 0..self.members.len() {
            self.members[member].free_disk();
            self.members[member].resume();
            self.start(member);
        }
    }

    /// Injects faults until the given time. Blocks the thread, because it mostly waits for
    /// programs.
    pub fn run(&mut self, end: u64) {
        self.members.iter().for_each(Member::copy_disk);
        while self.history.now() < end {
            let mut faults = vec![self.next_fault()];
            if self.rng.random_range(0..3) == 0 {
                faults.push(self.next_fault());
            }
            if let Some(at) =
                faults.iter().position(|fault| *fault == Fault::Replace).filter(|_| faults.len() > 1)
            {
                // Replacing a member may not be possible during another fault.
                self.deck.push(faults.remove(at));
            }
            // Progress can only be expected if the cluster has recovered from the previous fault.
            let check_progress = self.rng.random_range(0..6) == 0;
            if check_progress {
                self.check_recovery();
            }
            let waits = self.processor_waits();
            for fault in faults {
                self.inject(fault);
            }
            let injected = self.history.now();
            std::thread::sleep(Duration::from_millis(self.rng.random_range(400..2200)));
            self.check_processes();
            if check_progress {
                self.check_progress(injected, &waits);
            }
            self.history.log("heal");
            self.heal();
            std::thread::sleep(Duration::from_millis(self.rng.random_range(300..1800)));
        }
    }

    fn next_fault(&mut self) -> Fault {
        if self.deck.is_empty() {
            self.deck = Fault::ALL.to_vec();
            self.deck.shuffle(&mut self.shuffle_rng);
            // With the same seed, short runs with three and with five members inject different
            // faults.
            if self.size() > 3 {
                self.deck.reverse();
            }
        }
        self.deck.pop().expect("the deck is not empty")
    }

    pub fn size(&self) -> usize {
        self.members.len()
    }

    pub fn random_member(&mut self) -> usize {
        self.rng.random_range(0..self.members.len())
    }

    /// A member that claims to be the leader, or a random one.
    pub fn leader(&mut self) -> usize {
        let running: Vec<usize> =
            (0..self.size()).filter(|member| self.members[*member].is_running()).collect();
        let is_leader = async |member| {
            let timeout = Duration::from_millis(300);
            let response = self.api.request(Method::GET, member, "/v2/stats/self", "", timeout).await;
            response.is_ok_and(|response| response.body["state"] == "StateLeader")
        };
        let found = self.runtime.block_on(async {
            for member in running {
                if is_leader(member).await {
                    return Some(member);
                }
            }
            None
        });
        found.unwrap_or_else(|| self.random_member())
    }

    pub fn random_members(&mut self, count: usize) -> Vec<usize> {
        let mut all: Vec<usize> = (0..self.members.len()).collect();
        all.shuffle(&mut self.rng);
        all.truncate(count);
        all
    }

    pub fn majority(&self) -> usize {
        self.size() / 2 + 1
    }

    fn inject(&mut self, fault: Fault) {
        *self.injected.entry(format!("{fault:?}")).or_default() += 1;
        match fault {
            Fault::KillOne | Fault::KillLeader | Fault::KillMajority | Fault::KillAll => {
                let victims = self.victims(fault);
                self.kill(&victims);
            }
            Fault::PauseOne | Fault::PauseLeader | Fault::PauseMajority => {
                let victims = self.victims(fault);
                self.pause(&victims);
            }
            Fault::DiskFull | Fault::DiskFullLeader | Fault::DiskFullMajority => {
                let victims = self.victims(fault);
                self.fill_disks(&victims);
            }
            Fault::KillStarting => self.kill_starting(),
            Fault::Split
            | Fault::CutOffLeader
            | Fault::Bridge
            | Fault::Ring
            | Fault::LeaderOneWay
            | Fault::RandomOneWay => self.partition(fault),
            Fault::Loss => {
                let percent = [3, 10, 30][self.rng.random_range(0..3)];
                (0..self.size()).for_each(|host| self.hosts.set_loss(host, percent));
                self.history.fault(&format!("{percent}% packet loss"));
                self.hosts.apply();
            }
            Fault::Delay => {
                let delay = [20, 100, 300][self.rng.random_range(0..3)];
                let delays = Delays { delay: Duration::from_millis(delay), ..Delays::default() };
                self.delay_packets(100, delays, &format!("all packets delayed by {delay} ms"));
            }
            Fault::Reorder => {
                let (percent, jitter) = (self.rng.random_range(10..60), self.rng.random_range(2..100));
                let delays =
                    Delays { jitter: Duration::from_millis(jitter), duplicated: 10, ..Delays::default() };
                let what = format!("{percent}% of packets delayed by up to {jitter} ms, some duplicated");
                self.delay_packets(percent, delays, &what);
            }
            Fault::Replace => self.replace(),
            Fault::ClockJump => {
                let (victim, days) = (self.random_member(), self.rng.random_range(-400..400_i64));
                let name = self.members[victim].name();
                self.history.fault(&format!("the wall clock of {name} jumps to {days} days from now"));
                self.members[victim].set_wall_clock(days * 86_400);
            }
        }
    }

    /// The members that are affected by a fault.
    fn victims(&mut self, fault: Fault) -> Vec<usize> {
        match fault {
            Fault::KillAll => (0..self.size()).collect(),
            Fault::KillMajority | Fault::PauseMajority | Fault::DiskFullMajority => {
                self.random_members(self.majority())
            }
            Fault::KillLeader | Fault::PauseLeader | Fault::DiskFullLeader => vec![self.leader()],
            _ => vec![self.random_member()],
        }
    }

    /// Delays this percentage of the packets of random members.
    fn delay_packets(&mut self, percent: u32, delays: Delays, what: &str) {
        let count = self.rng.random_range(1..=self.size());
        let senders = self.random_members(count);
        for host in &senders {
            self.hosts.delay(*host, percent, delays);
        }
        self.history.fault(&format!("from {}: {what}", self.names(&senders)));
        self.hosts.apply();
    }

    fn fill_disks(&mut self, victims: &[usize]) {
        let leave = self.rng.random_range(0..3) * 2;
        self.history.fault(&format!("the disks of {} are full except for {leave} MiB", self.names(victims)));
        for victim in victims {
            self.members[*victim].fill_disk(leave << 20);
        }
    }

    pub fn names(&self, members: &[usize]) -> String {
        members.iter().map(|member| self.members[*member].name()).collect::<Vec<_>>().join(" ")
    }

    fn kill(&mut self, victims: &[usize]) {
        self.history.fault(&format!("kill -9 {}", self.names(victims)));
        for victim in victims {
            self.members[*victim].kill();
        }
    }

    fn kill_starting(&mut self) {
        let victim = self.random_member();
        self.kill(&[victim]);
        for _ in 0..self.rng.random_range(1..5) {
            let delay = Duration::from_millis(self.rng.random_range(5..400));
            self.start(victim);
            std::thread::sleep(delay);
            self.check_processes();
            self.kill(&[victim]);
        }
    }

    /// Starts a member, unless it is already started.
    pub fn start(&mut self, member: usize) {
        if !self.members[member].is_started() {
            let uptime = self.rng.random_range(0..10_000_000);
            self.starts[member].fetch_add(1, Ordering::SeqCst);
            self.history.note_start();
            self.members[member].start(uptime);
        }
    }

    fn pause(&mut self, victims: &[usize]) {
        self.history.fault(&format!("pause {}", self.names(victims)));
        for victim in victims {
            self.members[*victim].pause();
        }
    }

    /// Reports members that ended by themselves.
    pub fn check_processes(&mut self) {
        for member in &mut self.members {
            if let Some(how) = member.unexpected_exit() {
                self.history.violation(how);
                member.kill();
            }
        }
    }
}
