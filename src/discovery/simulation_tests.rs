//! Simulates the machines of one token with the production decisions of `founder`, one request at a time.
//!
//! Machines stop, crash, move, swap addresses, share a name and are replaced between any two requests. Requests are
//! late, and their answers get lost. The service is the real store, which keeps its keys through an outage.

use super::founder::{Founder, Step};
use super::registry::{Registration, Registry};
use super::waiting_room::{ROOM_TTL_SECONDS, Room};
use crate::store::{ClusterTime, Command, Compare, HistoryLimits, Key, Node, Store};
use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

const TOKEN: &[u8] = b"/token";
const ROOM: &[u8] = b"/token_waiting";

/// The time between two requests of any machines.
const STEP_MS: u64 = 30;

const FAULTY_STEPS: u32 = 400;
const CALM_STEPS: u32 = 5_000;

/// A write that is on its way to the service.
#[derive(Clone)]
enum Write {
    Register(u64, String),
    Room(Room, Option<u64>),
}

struct Service {
    store: Store,
    now: ClusterTime,
    /// The index at which each ID was first in the room.
    arrivals: BTreeMap<u64, u64>,
}

impl Service {
    fn new() -> Self {
        Self {
            store: Store::new(HistoryLimits { events: 1, bytes: 1 << 10, v3_bytes: 1 << 10 }),
            now: ClusterTime(0),
            arrivals: BTreeMap::new(),
        }
    }

    fn pass(&mut self, milliseconds: u64) {
        self.now = self.now.plus(milliseconds);
        self.store.expire(self.now, usize::MAX);
    }

    fn registrations(&self) -> Vec<Registration> {
        let registration = |node: &Node| Registration {
            id: String::from_utf8_lossy(node.path().name()).into_owned(),
            value: String::from_utf8_lossy(&node.to_value()).into_owned(),
            created: node.created(),
        };
        self.store.children(&Key::parse(TOKEN)).map(|node| registration(&node)).collect()
    }

    /// The room, and the index of its last change.
    fn room(&self) -> Option<(Room, u64)> {
        let node = self.store.get(&Key::parse(ROOM)).ok()?;
        Some((serde_json::from_slice(&node.to_value()).unwrap(), node.modified()))
    }

    /// The machine learns the result from its next read.
    fn apply(&mut self, write: &Write) {
        let create = |key, value, ttl| Command::Create { key, value, dir: false, ttl, refresh: false };
        let command = match write {
            Write::Register(id, value) => {
                create(Key::parse(TOKEN).child(format!("{id:x}").as_bytes()), value.clone().into(), None)
            }
            Write::Room(room, expected) => {
                let (key, value) = (Key::parse(ROOM), serde_json::to_vec(room).unwrap().into());
                let ttl = Some(ROOM_TTL_SECONDS * 1000);
                match *expected {
                    None => create(key, value, ttl),
                    Some(prev_index) => {
                        let compare = Compare { prev_value: Bytes::new(), prev_index };
                        Command::CompareAndSwap { key, compare, value, ttl, refresh: false }
                    }
                }
            }
        };
        if let (Ok(_), Write::Room(room, _)) = (self.store.apply(self.now, &command), write) {
            for machine in &room.machines {
                self.arrivals.entry(machine.id).or_insert(self.store.index());
            }
        }
    }
}

/// What a process does next.
enum Task {
    ReadRegistry,
    ReadRoom(Registry),
    Write(Vec<Write>),
}

struct Machine {
    name: u64,
    address: u64,
    /// Identifies the data directory, and is its stored ID.
    disk: u64,
    /// The member ID in its identity.
    member: Option<u64>,
    process: Option<(Founder, Task)>,
}

struct World {
    rng: ChaCha8Rng,
    size: usize,
    /// Whether the machines follow the rules of 0.8.0.
    is_old: bool,
    machines: Vec<Machine>,
    service: Service,
    /// Writes of processes that have ended or have given up waiting.
    late: Vec<Write>,
    /// The IDs of the list with which the first member has started.
    list: Option<Vec<u64>>,
    /// The data directory that has started with each ID.
    owners: BTreeMap<u64, u64>,
    /// The index of the service at which each data directory was lost.
    losses: BTreeMap<u64, u64>,
    next_number: u64,
}

impl World {
    fn new(seed: u64, is_old: bool) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let size = [1, 2, 3, 3, 3, 5][rng.random_range(0..6)];
        let count = (size + rng.random_range(0..3)) as u64;
        let machine = |number| Machine {
            name: number,
            address: number,
            disk: 1_000 + number,
            member: None,
            process: None,
        };
        let machines = (1..=count).map(machine).collect();
        let (service, (late, owners, losses)) = (Service::new(), Default::default());
        Self { rng, size, is_old, machines, service, late, list: None, owners, losses, next_number: 100 }
    }

    fn fresh(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    fn start(&mut self, at: usize) {
        let Machine { name, address, disk, member, process } = &mut self.machines[at];
        let (name, stored_id) = (format!("n{name}"), (!self.is_old).then_some(*disk));
        let value = format!("{name}=http://host{address}:7001");
        let founder = Founder { name, value, derived_id: *address, stored_id, has_entered: false };
        if member.is_none() && process.is_none() {
            *process = Some((founder, Task::ReadRegistry));
        }
    }

    fn stop(&mut self, at: usize) {
        if let Some((_, Task::Write(writes))) = self.machines[at].process.take() {
            self.late.extend(writes.into_iter().next());
        }
    }

    /// Lets a process make one request.
    fn step(&mut self, at: usize) -> Result<(), String> {
        self.service.pass(STEP_MS);
        let Some((mut founder, task)) = self.machines[at].process.take() else { return Ok(()) };
        let next = match task {
            Task::ReadRegistry => {
                Task::ReadRoom(Registry::sorted("", self.size, self.service.registrations()))
            }
            Task::ReadRoom(registry) => {
                let (room, index) = self.service.room().unzip();
                match founder.next_step(&registry, Some(&room.unwrap_or_default()), true) {
                    Ok(Step::Register(all)) => {
                        self.check_final_list(&all)?;
                        Task::Write(all.into_iter().map(|(id, value)| Write::Register(id, value)).collect())
                    }
                    Ok(Step::WriteRoom(room)) => Task::Write(vec![Write::Room(room, index)]),
                    Ok(Step::Wait { .. }) => Task::ReadRegistry,
                    Ok(Step::Start(id, members)) => {
                        return self.start_member(at, id, &members.into_keys().collect::<Vec<_>>());
                    }
                    Err(_) => return Ok(()),
                }
            }
            Task::Write(mut writes) => {
                self.service.apply(&writes.remove(0));
                if writes.is_empty() { Task::ReadRegistry } else { Task::Write(writes) }
            }
        };
        self.machines[at].process = Some((founder, next));
        Ok(())
    }

    /// A machine that has vanished before another one arrived must have freed its place.
    fn check_final_list(&self, list: &[(u64, String)]) -> Result<(), String> {
        for (id, loss) in list.iter().filter_map(|(id, _)| Some((id, self.losses.get(id)?))) {
            let mut others = list.iter().filter(|(other, _)| other != id);
            if others.any(|(other, _)| self.service.arrivals.get(other).is_some_and(|arrival| loss < arrival))
            {
                return Err("a machine that has vanished keeps its place".to_owned());
            }
        }
        Ok(())
    }

    /// Two lists, or two data directories with one ID, could each have a majority.
    fn start_member(&mut self, at: usize, id: u64, list: &[u64]) -> Result<(), String> {
        let machine = &mut self.machines[at];
        machine.member = Some(id);
        if *self.list.get_or_insert_with(|| list.to_vec()) != list {
            return Err("two lists".to_owned());
        }
        if *self.owners.entry(id).or_insert(machine.disk) != machine.disk {
            return Err("two data directories have one place".to_owned());
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        let [at, other] = [(); 2].map(|()| self.rng.random_range(0..self.machines.len()));
        let (kind, fresh) = (self.rng.random_range(0..10), self.fresh());
        if kind == 0 && !self.late.is_empty() {
            return self.service.apply(&self.late.swap_remove(self.rng.random_range(0..self.late.len())));
        }
        // The answer to a write is lost, so the process sends it again.
        if let (1, Some((_, Task::Write(writes)))) = (kind, &self.machines[at].process) {
            return self.late.push(writes[0].clone());
        }

        self.stop(at);
        if matches!(kind, 5 | 6) {
            self.losses.insert(self.machines[at].disk, self.service.store.index());
        }
        match kind {
            2 => self.machines[at].address = fresh,
            3 => {
                self.stop(other);
                let addresses = (self.machines[other].address, self.machines[at].address);
                (self.machines[at].address, self.machines[other].address) = addresses;
            }
            4 => self.machines[at].name = self.machines[other].name,
            5 => (self.machines[at].disk, self.machines[at].member) = (1_000 + fresh, None),
            6 => {
                self.machines[at] =
                    Machine { name: fresh, address: fresh, disk: 1_000 + fresh, member: None, process: None }
            }
            // An outage of the service, in which the room expires.
            7 => self.service.pass(ROOM_TTL_SECONDS * 1000),
            // A power cut of all machines.
            8 => {
                (0..self.machines.len()).for_each(|at| self.stop(at));
                self.service.pass(self.rng.random_range(0..2 * ROOM_TTL_SECONDS * 1000));
            }
            _ => {}
        }
    }

    fn run(mut self) -> Result<Outcome, String> {
        let starts_every = [5, 50, 200][self.rng.random_range(0..3)];
        for _ in 0..FAULTY_STEPS {
            let at = self.rng.random_range(0..self.machines.len());
            if self.rng.random_range(0..starts_every) == 0 {
                self.start(at);
            }
            if self.rng.random_range(0..25) == 0 {
                self.inject_fault();
            }
            self.step(at)?;
        }

        // The operator corrects shared names and starts everything, and systemd restarts each process that exits.
        for at in 0..self.machines.len() {
            if self.machines[..at].iter().any(|other| other.name == self.machines[at].name) {
                self.stop(at);
                self.machines[at].name = self.fresh();
            }
        }
        for _ in 0..CALM_STEPS {
            if !self.is_old && self.has_lost_majority() {
                return Ok(Outcome::MajorityLost);
            }
            let at = self.rng.random_range(0..self.machines.len());
            self.start(at);
            self.step(at)?;
            if self.machines.iter().filter(|machine| machine.member.is_some()).count() > self.size / 2 {
                return Ok(Outcome::Formed);
            }
        }

        let registered = self.service.registrations();
        let is_blocked =
            registered.len() < self.size && registered.iter().any(|it| self.blocks_another_machine(it));
        if is_blocked && !self.is_old { Ok(Outcome::NameTaken) } else { Err("no cluster forms".to_owned()) }
    }

    fn has_lost_majority(&self) -> bool {
        let registered = Registry::sorted("", self.size, self.service.registrations()).registrations;
        let is_lost =
            |it: &&Registration| self.losses.contains_key(&u64::from_str_radix(&it.id, 16).unwrap());
        self.size - registered.iter().take(self.size).filter(is_lost).count() <= self.size / 2
    }

    fn blocks_another_machine(&self, registration: &Registration) -> bool {
        let others = self.machines.iter().filter(|machine| format!("{:x}", machine.disk) != registration.id);
        others.into_iter().any(|machine| {
            registration.value.starts_with(&format!("n{}=", machine.name))
                || registration.value.ends_with(&format!("host{}:7001", machine.address))
        })
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Formed,
    /// A majority of a final list has lost its data. The manual names the way out.
    MajorityLost,
    /// All machines of a final list stopped before they had registered it completely, and another machine now has
    /// the name or the address in a registration. Its error message names the way out.
    NameTaken,
}

fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().and_then(|text: String| text.parse().ok());
    let first = number("SIM_FROM").unwrap_or(0);
    first..first + number("SIM_SEEDS").unwrap_or(300)
}

#[test]
fn machines_with_a_token_form_one_cluster() {
    let mut outcomes = BTreeMap::new();
    for seed in seeds() {
        let outcome =
            World::new(seed, false).run().unwrap_or_else(|problem| panic!("seed {seed}: {problem}"));
        *outcomes.entry(outcome).or_insert(0) += 1;
    }
    println!("{outcomes:?}");
    let count = |outcome| outcomes.get(&outcome).copied().unwrap_or(0);
    // Disks are also lost after the list is final, so many runs lose a majority of its machines.
    assert!(count(Outcome::Formed) > count(Outcome::MajorityLost) + 100 * count(Outcome::NameTaken));
}

#[test]
fn the_rules_of_0_8_0_fail_both_checks() {
    for problem in ["no cluster forms", "two data directories have one place"] {
        assert!(
            (0..100).any(|seed| World::new(seed, true).run().is_err_and(|found| found == problem)),
            "{problem}"
        );
    }
}
