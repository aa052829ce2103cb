//! Simulates the machines of one token, from their first start until they acknowledge writes.
//!
//! The decisions are those of the product: the rules and the store of the service, `fleet::start`, `Founder`,
//! `fleet::Machine`, the `Door` and the `Replica`. These files play the sockets and the disks.
//!
//! For a while, machines stop, move, swap addresses, share a name, advertise a wrong address and are replaced. The
//! service is slow, restarts and loses answers, and the network loses messages. At most one cluster may ever acknowledge
//! a write. Then the operator corrects the settings, and each machine must acknowledge one. Half of the runs also have one
//! kind of `accidents`, and a quarter have several. A quarter use a service of etcd.
//!
//!     SIM_FROM=1000 SIM_SEEDS=5000 cargo test --lib machines_with_a_token -- --nocapture
//!     SIM_FROM=7 SIM_SEEDS=1 SIM_TRACE=1 cargo test --lib machines_with_a_token -- --nocapture

mod accidents;
mod excuses;
mod member;
mod process;
mod scripts;
mod service;
mod start;
mod transport;

use crate::fleet::start::Record;
use crate::replica::{Input, MemberChange, Token};
use accidents::{Accident, Background};
use member::{Data, Member};
use process::Process;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use service::{Kind, Service};
use std::collections::{BTreeMap, BTreeSet};

const STEP_MS: u64 = 50;

/// The time that healthy machines may need, plus [`CALM_REQUESTS`] round trips to the service.
const CALM_MS: u64 = 120_000;
const CALM_REQUESTS: u64 = 400;

/// A lost majority ends a run only after this time, in which a second cluster could form.
const EXCUSE_AFTER_MS: u64 = 20_000;

/// systemd starts a process again after this time.
const RESTART_MS: u64 = 1_000;

/// How often the operator looks at the members.
const OPERATOR_MS: u64 = 10_000;

struct Host {
    name: u64,
    address: u64,
    /// Differs from `address` if the settings are wrong. Nobody answers there.
    advertised: u64,
    /// The fingerprint of the key in its data directory.
    key: u64,
    record: Record,
    data: Option<Data>,
    process: Option<Process>,
    member: Option<Member>,
    stopped_at: u64,
    /// When it last acknowledged a write.
    acknowledged_at: u64,
    background: Background,
}

impl Host {
    fn new(name: u64, address: u64, key: u64) -> Self {
        let (data, process, member) = (None, None, None);
        Self {
            name,
            address,
            advertised: address,
            key,
            record: Record::New,
            data,
            process,
            member,
            stopped_at: 0,
            acknowledged_at: 0,
            background: Background::default(),
        }
    }

    fn name(&self) -> String {
        format!("n{}", self.name)
    }

    fn peer_urls(&self) -> Vec<String> {
        vec![url_of(self.advertised)]
    }
}

fn url_of(address: u64) -> String {
    format!("http://host{address}:7001")
}

fn address_of(url: &str) -> u64 {
    url.trim_start_matches("http://host").trim_end_matches(":7001").parse().unwrap()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rules {
    /// The machines register as etcd does.
    OfEtcd,
    /// They keep their first address, their key and their data, whatever has happened.
    Unchecked,
    Present,
}

struct World {
    rng: ChaCha8Rng,
    now: u64,
    rules: Rules,
    accidents: Vec<Accident>,
    log_held_bytes: u64,
    is_traced: bool,
    is_calm: bool,
    hosts: Vec<Host>,
    service: Service,
    network: transport::Network,
    /// The key of the data directory that has started with each member ID.
    owners: BTreeMap<u64, u64>,
    /// The index of the service at which each key was lost.
    losses: BTreeMap<u64, u64>,
    /// The number of the last write that any member has acknowledged.
    last_write: Option<u64>,
    next_number: u64,
    problem: Option<&'static str>,
    /// The rare events of this run.
    seen: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64, rules: Rules, accidents: &[Accident], kind: Kind) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let size = [1, 2, 3, 3, 3, 5][rng.random_range(0..6)];
        let size = if accidents.contains(&Accident::Clone) { 1 } else { size };
        let count = size + rng.random_range(0..3);
        // The slowest service answers just before the timeout of a request.
        let round_trip_ms = [0, 0, 50, 150, 150, 150, 1_000, 4_500][rng.random_range(0..8)];
        Self {
            now: 0,
            rules,
            accidents: accidents.to_vec(),
            log_held_bytes: u64::MAX,
            is_traced: std::env::var_os("SIM_TRACE").is_some(),
            is_calm: false,
            hosts: (1..=count).map(|number| Host::new(number, number, 1_000 + number)).collect(),
            service: Service::new(kind, size as usize, round_trip_ms),
            network: transport::Network::new(&mut rng),
            owners: BTreeMap::new(),
            losses: BTreeMap::new(),
            last_write: None,
            next_number: 2_000,
            problem: None,
            seen: BTreeSet::new(),
            rng,
        }
    }

    fn of_seed(seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(!seed);
        let count = [0, 1, 1, rng.random_range(2..=4)][rng.random_range(0..4)];
        let accidents: Vec<_> = Accident::ALL.sample(&mut rng, count).copied().collect();
        let kind = [Kind::EtcdV2, Kind::EtcdV3].get(rng.random_range(0..8)).copied().unwrap_or(Kind::Quorate);
        Self::new(seed, Rules::Present, &accidents, kind)
    }

    fn fresh(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    fn trace(&self, at: usize, what: impl std::fmt::Debug) {
        if self.is_traced {
            let Host { name, address, advertised, key, .. } = self.hosts[at];
            println!("{} n{name} key {key} at {address} as {advertised}: {what:?}", self.now);
        }
    }

    fn fail(&mut self, problem: &'static str) {
        self.problem.get_or_insert(problem);
    }

    fn stop(&mut self, at: usize) {
        self.trace(at, "stops");
        let host = &mut self.hosts[at];
        (host.member, host.background.choice, host.stopped_at) = (None, None, self.now);
        self.service.late.extend(host.process.take().and_then(|process| process.write_under_way()));
    }

    fn step(&mut self) -> Result<(), &'static str> {
        self.now += STEP_MS;
        self.service.pass(self.now);
        self.deliver();
        let first = self.rng.random_range(0..self.hosts.len());
        for at in (first..self.hosts.len()).chain(0..first) {
            self.watch_address(at);
            self.run_process(at);
            self.run_member(at);
        }
        self.problem.map_or(Ok(()), Err)
    }

    fn inject_fault(&mut self) {
        let [at, other] = [(); 2].map(|()| self.rng.random_range(0..self.hosts.len()));
        let (kind, fresh) = (self.rng.random_range(0..12), self.fresh());
        // Any machine at the address of such a place can take it, which `deploy/safety.md` excludes from the guarantees.
        if matches!(kind, 4 | 5) && self.service.kind == Kind::EtcdV2 && !self.have_all_places_keys() {
            return;
        }
        self.trace(at, ("fault", kind));
        match kind {
            0 if !self.service.late.is_empty() => {
                let write = self.service.late.swap_remove(self.rng.random_range(0..self.service.late.len()));
                return self.service.apply(&write);
            }
            // The answer to a write is lost, so the process sends it again.
            0 | 1 => {
                return self
                    .service
                    .late
                    .extend(self.hosts[at].process.as_ref().and_then(Process::write_under_way));
            }
            2 => return self.service.down_until = self.now + self.rng.random_range(0..40_000),
            3 => (0..self.hosts.len()).for_each(|at| self.stop(at)),
            4 => self.stop(other),
            _ => self.stop(at),
        }
        if matches!(kind, 5 | 6) {
            self.losses.insert(self.hosts[at].key, self.service.index());
        }
        let Host { name, address, .. } = self.hosts[at];
        match kind {
            4 => {
                self.stop(at);
                self.move_to(at, self.hosts[other].address);
                self.move_to(other, address);
            }
            5 => self.hosts[at] = Host::new(name, address, fresh),
            6 => self.hosts[at] = Host::new(fresh, fresh, fresh),
            7 => self.move_to(at, fresh),
            8 => self.hosts[at].name = self.hosts[other].name,
            9 => self.hosts[at].advertised = fresh,
            _ => {}
        }
    }

    fn move_to(&mut self, at: usize, address: u64) {
        (self.hosts[at].address, self.hosts[at].advertised) = (address, address);
    }

    /// The moment between the final list and its last registration is short, so random faults would rarely hit it.
    fn interrupt_registration(&mut self) {
        self.seen.insert("all machines stop while they register");
        (0..self.hosts.len()).for_each(|at| self.stop(at));
        self.service.down_until = self.now + 60_000;
        self.inject_fault();
    }

    fn run_faults(&mut self) -> Result<(), &'static str> {
        let pace = 1 + self.service.round_trip_ms / 500;
        let [starts_every, fault_every] =
            [[3, 20, 60], [10, 40, 100]].map(|all| all[self.rng.random_range(0..3)] * pace);
        let mut interrupts = self.rng.random_range(0..4) == 0;
        for _ in 0..self.rng.random_range(100..500) * pace {
            let at = self.rng.random_range(0..self.hosts.len());
            if self.rng.random_range(0..starts_every) == 0 {
                self.start(at);
            }
            if self.rng.random_range(0..fault_every) == 0 {
                self.inject_fault();
            }
            if !self.accidents.is_empty() && self.rng.random_range(0..fault_every) == 0 {
                self.inject_accident(at);
            }
            if interrupts && (1..self.service.size).contains(&self.service.registry().registrations.len()) {
                interrupts = false;
                self.interrupt_registration();
            }
            self.step()?;
        }
        Ok(())
    }

    fn correct_settings(&mut self) {
        for at in 0..self.hosts.len() {
            let Host { name, address, advertised, .. } = self.hosts[at];
            let shares_name = self.hosts[..at].iter().any(|other| other.name == name);
            // Nobody looks after an automatic address.
            if shares_name || (advertised != address && !self.chooses_addresses()) {
                self.stop(at);
                self.move_to(at, address);
            }
            if shares_name {
                self.hosts[at].name = self.fresh();
            }
        }
        self.is_calm = true;
    }

    /// The manual asks for `member update` if an initial member has moved while its place belonged to its address.
    fn update_moved_founder(&mut self) {
        let leads = |host: &Host| host.member.as_ref().is_some_and(|member| member.replica.status().leads);
        let Some(leader) = self.hosts.iter().position(leads) else { return };
        let members = self.member(leader).replica.state().members.clone();
        let change = self.hosts.iter().find_map(|host| {
            let (id, peer_urls) = (host.data.as_ref()?.id, host.peer_urls());
            let listed = members.get(&id)?;
            // Other machines may have restored the same backup.
            let has_run_as_it = self.owners.get(&id) == Some(&host.key);
            (has_run_as_it && listed.incarnation == 0 && listed.peer_urls != peer_urls)
                .then_some(MemberChange::Move { id, peer_urls })
        });
        if let Some(change) = change {
            let token = Token(self.fresh());
            self.post(leader, Input::Change { token, change });
        }
    }

    fn run(&mut self) -> Result<Outcome, &'static str> {
        self.prepare_disks();
        self.run_faults()?;
        self.correct_settings();
        self.run_calm()
    }

    fn run_calm(&mut self) -> Result<Outcome, &'static str> {
        let began = self.now.max(self.service.down_until);
        while self.now < began + CALM_MS + CALM_REQUESTS * self.service.round_trip_ms {
            for at in 0..self.hosts.len() {
                if self.now >= self.hosts[at].stopped_at + RESTART_MS {
                    self.start(at);
                }
            }
            if self.service.kind == Kind::EtcdV2 && self.now.is_multiple_of(OPERATOR_MS) {
                self.update_moved_founder();
            }
            self.step()?;
            if self.hosts.iter().all(|host| host.acknowledged_at > began) {
                return Ok(Outcome::Formed);
            }
            if self.now > began + EXCUSE_AFTER_MS && self.has_lost_majority() {
                return Ok(Outcome::MajorityLost);
            }
        }
        if self.hosts.iter().any(|host| host.acknowledged_at > began) {
            return Err("a machine does not join");
        }
        if self.has_abandoned_places() { Ok(Outcome::PlaceAbandoned) } else { Err("no cluster forms") }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// Each machine has acknowledged a write of the one cluster.
    Formed,
    /// Too many voters of a final list, or of the cluster, have lost their data. The manual names the way out.
    MajorityLost,
    /// A machine has vanished or moved while it waited at a service of etcd. The manual says to use a new token.
    PlaceAbandoned,
}

#[test]
fn machines_with_a_token_form_one_cluster() {
    let number = |name| std::env::var(name).ok().and_then(|text: String| text.parse().ok());
    let (first, count): (u64, u64) = (number("SIM_FROM").unwrap_or(0), number("SIM_SEEDS").unwrap_or(100));
    let (mut outcomes, mut seen, mut failures) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for seed in first..first + count {
        let mut world = World::of_seed(seed);
        match world.run() {
            Ok(outcome) => *outcomes.entry(outcome).or_insert(0) += 1,
            Err(problem) => failures.push((seed, problem, world.service.kind, world.accidents.clone())),
        }
        for event in world.seen {
            *seen.entry(event).or_insert(0) += 1;
        }
    }
    println!("{outcomes:?} {seen:#?}");
    assert_eq!(failures, []);
    if count >= 100 {
        assert!(outcomes[&Outcome::Formed] * 10 > count * 6, "too many seeds lose a majority");
        assert_eq!(seen.len(), 10, "a rare event has not occurred");
    }
}

#[test]
fn the_rules_of_etcd_fail_both_checks() {
    let mut missing = BTreeSet::from(["no cluster forms", "two data directories have one place"]);
    for seed in 0..100 {
        if let Err(problem) = World::new(seed, Rules::OfEtcd, &[], Kind::Quorate).run()
            && missing.remove(problem)
            && missing.is_empty()
        {
            return;
        }
    }
    panic!("no seed shows {missing:?}");
}

/// Each seed that fails without a check must pass with it.
#[test]
fn each_accident_needs_its_check() {
    for accident in Accident::ALL {
        let run = |seed, rules| World::new(seed, rules, &[accident], Kind::Quorate).run();
        let seed = (0..100).find(|seed| run(*seed, Rules::Unchecked).is_err());
        assert_eq!(
            seed.map(|seed| run(seed, Rules::Present).err()),
            Some(None),
            "{accident:?} with {seed:?}"
        );
    }
}
