//! Runs the election on a model of etcd's Raft, whose members write, crash, change, and come back.

use super::election::{Answer, Log, Seat, Wait, step};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};

const MACHINES: usize = 6;

/// A term, and the voters after the entry as bits. Index and term identify a write.
type Entry = (u64, u32);

#[derive(Clone, Copy, Default, PartialEq)]
enum Program {
    #[default]
    Etcd,
    None,
    Quorate,
}

#[derive(Clone, Default)]
struct Machine {
    runs: Program,
    term: u64,
    log: Vec<Entry>,
    commit: usize,
    /// On a leader: how far each machine has acknowledged its log.
    acks: Option<[usize; MACHINES]>,
    answer: Answer,
    is_fenced: bool,
    heard: BTreeMap<u64, Answer>,
}

impl Machine {
    fn end(&self) -> (u64, usize) {
        (self.log[self.log.len() - 1].0, self.log.len() - 1)
    }

    /// etcd uses a change only after its commit.
    fn voters(&self) -> u32 {
        self.log[self.commit].1
    }
}

fn is_majority(voters: u32, counts: impl Fn(usize) -> bool) -> bool {
    (0..MACHINES).filter(|at| voters >> at & 1 == 1 && counts(*at)).count() as u32 * 2 > voters.count_ones()
}

struct World {
    rng: StdRng,
    machines: Vec<Machine>,
    /// The longest log that etcd has committed.
    acknowledged: Vec<Entry>,
    /// The entries of each log that a member has offered, by its `state_hash`.
    offered: Vec<Vec<Entry>>,
    returns: usize,
}

impl World {
    fn new(seed: u64, size: u64) -> Self {
        let log = vec![(0, (1 << size) - 1)];
        let machines = vec![Machine { log: log.clone(), ..Machine::default() }; MACHINES];
        Self {
            rng: StdRng::seed_from_u64(seed),
            machines,
            acknowledged: log,
            offered: Vec::new(),
            returns: 0,
        }
    }

    fn campaign(&mut self, at: usize) {
        let candidate = self.machines[at].clone();
        let mut votes = BTreeSet::new();
        for (other, voter) in self.machines.iter_mut().enumerate() {
            if voter.runs == Program::Etcd
                && voter.term <= candidate.term
                && (other == at || self.rng.random_bool(0.8))
            {
                voter.term = candidate.term + 1;
                voter.acks = None;
                votes.extend((voter.end() <= candidate.end()).then_some(other));
            }
        }
        if candidate.voters() >> at & 1 == 1
            && is_majority(candidate.voters(), |voter| votes.contains(&voter))
        {
            self.machines[at].acks = Some([0; MACHINES]);
            self.append(at, 0);
        }
    }

    /// `change` has the bit of a voter to add or remove.
    fn append(&mut self, at: usize, change: u32) {
        let leader = &mut self.machines[at];
        let voters = leader.log[leader.end().1].1;
        let may_change = leader.commit == leader.end().1 && voters != change;
        leader.log.push((leader.term, if may_change { voters ^ change } else { voters }));
    }

    fn replicate(&mut self, at: usize, to: usize) {
        let leader = self.machines[at].clone();
        let follower = &mut self.machines[to];
        if to != at && follower.runs == Program::Etcd && follower.term <= leader.term {
            follower.term = leader.term;
            follower.acks = None;
            follower.log.clone_from(&leader.log);
            follower.commit = follower.commit.max(leader.commit);
            self.machines[at].acks.as_mut().unwrap()[to] = leader.end().1;
        }
    }

    /// The acknowledgements may be of members that were swapped since.
    fn commit(&mut self, at: usize) {
        let leader = &mut self.machines[at];
        let acks = leader.acks.unwrap();
        let is_committed = |index: &usize| {
            leader.log[*index].0 == leader.term
                && is_majority(leader.voters(), |voter| voter == at || acks[voter] >= *index)
        };
        leader.commit = (leader.commit..leader.log.len()).rfind(is_committed).unwrap_or(leader.commit);
        if leader.commit >= self.acknowledged.len() {
            assert!(leader.log.starts_with(&self.acknowledged), "the model of etcd is wrong");
            self.acknowledged = leader.log[..=leader.commit].to_vec();
        }
    }

    fn run_etcd(&mut self, at: usize, other: usize, changes_members: bool) {
        match (self.machines[at].acks.is_some(), self.rng.random_range(0..20)) {
            (false, 0) => self.campaign(at),
            (false, _) => {}
            (true, 0..3) => self.append(at, 0),
            (true, 3..7) => self.append(at, u32::from(changes_members) << other),
            (true, 7..13) => self.commit(at),
            (true, _) => (0..3).for_each(|next| self.replicate(at, (other + next) % MACHINES)),
        }
    }

    fn restart(&mut self, at: usize, program: Program) {
        let machine = &mut self.machines[at];
        machine.runs = if program == Program::Etcd && machine.is_fenced { Program::None } else { program };
        machine.acks = None;
        machine.heard.clear();
        if program == Program::Quorate && !machine.is_fenced {
            let (term, index) = machine.end();
            let voters = machine.log[index].1;
            let seat = |id| (id, Seat { peer_urls: Vec::new(), is_learner: voters >> id & 1 == 0 });
            let log = Log {
                member: at as u64,
                term,
                index: index as u64,
                committed: machine.commit as u64,
                state_hash: self.offered.len() as u64,
                members: (0..MACHINES as u64).map(seat).collect(),
                changing: (voters ^ machine.voters()).checked_ilog2().map(u64::from),
                ..Log::default()
            };
            machine.answer = Answer { log, ..Answer::default() };
            self.offered.push(machine.log.clone());
        }
    }

    fn run_quorate(&mut self, at: usize, other: usize, is_reached: bool) {
        let asked = &self.machines[other];
        let answer =
            (is_reached && other != at && asked.runs == Program::Quorate).then(|| asked.answer.clone());
        let machine = &mut self.machines[at];
        machine.heard.remove(&(other as u64));
        machine.heard.extend(answer.map(|answer| (other as u64, answer)));
        if machine.answer.vote.is_none()
            && let Ok(next) = step(&machine.answer, &machine.heard)
        {
            machine.is_fenced = true;
            machine.answer = next;
        }
    }

    /// `quorate swap back` needs all members of Quorate stopped, but the operator forgets to run it on
    /// some. An etcd has no leader by then.
    fn go_back(&mut self) {
        self.returns += usize::from(self.machines.iter().any(|machine| machine.is_fenced));
        for at in 0..MACHINES {
            if self.rng.random_bool(0.6) {
                self.machines[at].is_fenced = false;
                self.machines[at].answer = Answer::default();
            }
            self.restart(at, Program::Etcd);
        }
    }

    /// Returns whether Quorate can accept writes. Then it must have all those of etcd, now and later.
    fn check(&self, seed: u64) -> bool {
        let votes: Vec<&Log> =
            self.machines.iter().filter_map(|machine| machine.answer.vote.as_ref()).collect();
        assert!(
            self.returns > 0 || votes.windows(2).all(|pair| pair[0] == pair[1]),
            "seed {seed}: two logs are chosen"
        );
        let mut serves = false;
        for vote in votes {
            let entries = &self.offered[vote.state_hash as usize];
            if is_majority(entries[entries.len() - 1].1, |at| {
                self.machines[at].answer.vote.as_ref() == Some(vote)
            }) {
                assert!(entries.starts_with(&self.acknowledged), "seed {seed}: a write of etcd is lost");
                serves = true;
            }
        }
        serves
    }
}

fn run(seed: u64) -> World {
    let size = 2 + seed % 4;
    let changes_members = seed / 4 % 2 == 1;
    let goes_back = seed / 8 % 3 == 2;
    // These machines are never swapped.
    let lost = if changes_members || seed / 24 % 2 == 1 { 0 } else { (size as usize - 1) / 2 };
    let mut world = World::new(seed, size);
    for tick in 0..2_500 {
        let [at, other] = [(); 2].map(|()| world.rng.random_range(0..MACHINES));
        match (world.rng.random_range(0..1_000), world.machines[at].runs) {
            (0..2, _) if goes_back => world.go_back(),
            (2..8, _) => world.restart(at, Program::None),
            (8..25, _) if tick > 400 && at >= lost => world.restart(at, Program::Quorate),
            (25..35, _) | (35..100, Program::None) => world.restart(at, Program::Etcd),
            (_, Program::Etcd) => world.run_etcd(at, other, changes_members),
            (dice, Program::Quorate) => world.run_quorate(at, other, dice > 300),
            (_, Program::None) => {}
        }
        world.check(seed);
    }
    (lost..MACHINES).for_each(|at| world.restart(at, Program::Quorate));
    for _ in 0..600 {
        let [at, other] = [(); 2].map(|()| world.rng.random_range(lost..MACHINES));
        world.run_quorate(at, other, true);
    }
    // The newest log may be that of a member that was leaving. etcd must then be able to finish that.
    let is_untouched = world.machines.iter().all(|machine| !machine.is_fenced);
    let newest = world.machines.iter().map(Machine::end).max();
    let is_leaving = |machine: &Machine| {
        Some(machine.end()) == newest && !machine.answer.log.has_voter(machine.answer.log.member)
    };
    let needs_etcd = changes_members && is_untouched && world.machines.iter().any(is_leaving);
    assert!(world.check(seed) || needs_etcd || world.returns > 0, "seed {seed}: a majority has not decided");
    world
}

#[test]
fn no_write_is_lost_and_a_majority_decides() {
    let seeds = std::env::var("SIM_SEEDS").map_or(480, |count| count.parse().unwrap());
    let mut seen = [0; 3];
    for world in (0..seeds).map(run) {
        seen[0] += usize::from(world.acknowledged.iter().any(|entry| entry.1 != world.acknowledged[0].1));
        seen[1] += usize::from(world.returns > 0);
        seen[2] += usize::from(world.machines.iter().any(|machine| machine.answer.promised > Some((2, 0))));
    }
    assert!(seen.iter().all(|count| *count > 20), "changes, returns and second ballots: {seen:?}");
}

#[test]
fn members_with_different_keys_wait_for_a_third() {
    let mut world = World::new(0, 3);
    (0..3).for_each(|at| world.restart(at, Program::Quorate));
    world.machines[2].answer.differs = [0, 1].into();
    world.run_quorate(1, 2, true);
    assert_eq!(step(&world.machines[1].answer, &world.machines[1].heard), Err(Wait::Diverged(2, 0)));
    assert!(!world.machines[1].is_fenced);
    for turn in 0..90 {
        world.run_quorate(turn % 3, turn / 3 % 3, true);
    }
    assert!(world.machines[..3].iter().all(|machine| machine.answer.vote.as_ref().unwrap().member == 1));
}
