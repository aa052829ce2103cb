//! Life goes on after a recovery: machines restart and are replaced, while the lost voters return at any time.
//! If they reach a member of the recovered cluster, they must elect nobody, and so acknowledge no write.

use super::errors::WRITE_EVERY_MS;
use super::{TICK_MS, World};
use crate::excuses::Excuse;
use crate::member::Member;
use quorate_core::replica::{Presence, Replica};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use std::collections::{BTreeMap, BTreeSet};

/// How long the machines come and go.
const LIFE_MS: u64 = 16_000;

/// A new member fetches the proof of the recovery within this time, if a member that has it runs.
const FETCH_MS: u64 = 5 * TICK_MS;

/// For each lost voter that runs, the members of the recovered cluster that it could reach ever since its start.
type Witnesses = BTreeMap<usize, BTreeSet<(u64, u64)>>;

fn has_proof(member: &Member) -> bool {
    let recoveries = member.replica.as_ref().map(Replica::recoveries);
    recoveries.is_some_and(|it| !(it.own.is_empty() && it.proofs.is_empty()))
}

impl World {
    pub(super) fn recover_by_the_book(&mut self) {
        let off = self.switch_off_quorum();
        self.live_and_write(self.stranded_ms(), WRITE_EVERY_MS);
        let survivors = self.running();
        let [survivor] = self.recover(&survivors)[..] else { panic!("exactly one survivor may continue") };

        let together = self.rng.random_range(1..LIFE_MS);
        for at in &off {
            let delay = if together % 4 == 0 { self.rng.random_range(1..LIFE_MS) } else { together };
            self.members[*at].down_until = self.now + delay + self.rng.random_range(0..300);
        }
        let (calm_from, mut change_at) = (self.now + LIFE_MS, self.now + self.rng.random_range(1_000..6_000));
        let (mut witnesses, mut beside_proof_ms) = (Witnesses::new(), BTreeMap::<u64, u64>::new());
        while self.now < calm_from + self.stranded_ms() {
            if (change_at..calm_from).contains(&self.now) {
                change_at = self.now + self.rng.random_range(2_000..8_000);
                self.restart_or_replace(survivor);
            }
            if self.recovered_members().any(has_proof) {
                for member in self.recovered_members() {
                    *beside_proof_ms.entry(member.id).or_default() += TICK_MS;
                }
            }
            self.note_witnesses(&off, survivor, &beside_proof_ms, &mut witnesses);
            self.live_and_write(TICK_MS, TICK_MS);
            if let Some(leader) = off.iter().find(|at| self.members[**at].leads()) {
                return self.check_old_leader(*leader, &witnesses);
            }
        }
        for (at, reached) in witnesses {
            if !self.members[at].stopped && self.options.bug.is_none() {
                assert!(reached.is_empty(), "the lost voter {} has not given way", at + 1);
                self.excuse(Excuse::LostVotersUnaware);
            }
        }
        self.coverage.note("lost voters that start after a recovery");
    }

    fn recovered_members(&self) -> impl Iterator<Item = &Member> {
        let is_recovered = |member: &&Member| {
            member.replica.as_ref().is_some_and(|it| it.state().foundings.iter().any(|it| it.is_recovery))
        };
        self.members.iter().filter(is_recovered)
    }

    /// Takes the survivor in half of the cases.
    fn restart_or_replace(&mut self, survivor: usize) {
        let members: Vec<usize> = self.recovered_members().map(|member| (member.id - 1) as usize).collect();
        let Some(&any) = members.choose(&mut self.rng) else { return };
        let at = if members.contains(&survivor) && self.rng.random_bool(0.5) { survivor } else { any };
        let choice = self.rng.random_range(0..4);
        match choice {
            0 if self.state_of(at).membership.voters.len() >= 3 => self.empty_machine(at),
            1 if members.len() > 1 => {
                self.begin_departure(at, Presence::Stopping, true);
                let new = self.add_machine();
                self.start_machine(new);
            }
            _ => {
                let down_until = self.now + self.rng.random_range(1..8_000);
                self.stop(at, down_until, choice == 2);
            }
        }
    }

    fn note_witnesses(
        &mut self,
        off: &[usize],
        survivor: usize,
        beside_proof_ms: &BTreeMap<u64, u64>,
        witnesses: &mut Witnesses,
    ) {
        let must_have_proof =
            |member: &&Member| has_proof(member) || beside_proof_ms.get(&member.id) >= Some(&FETCH_MS);
        for at in off {
            let Some(replica) = &self.members[*at].replica else { continue };
            let is_in_reach = |member: &&Member| {
                let mut listed = replica.state().members.keys();
                listed.any(|id| self.address_of(*id) == self.address_of(member.id))
                    || self.options.has_peers
                    || self.is_in_list(member.id)
            };
            let reached: BTreeSet<_> = self
                .recovered_members()
                .filter(must_have_proof)
                .filter(is_in_reach)
                .map(|member| (member.id, member.run))
                .collect();
            if !witnesses.contains_key(at) && !reached.is_empty() && self.members[survivor].replica.is_none()
            {
                self.coverage.note("lost voters that start while the survivor is away");
            }
            witnesses.entry(*at).or_insert_with(|| reached.clone()).retain(|it| reached.contains(it));
        }
    }

    /// Only voters that reach no recovered member may have elected this leader.
    fn check_old_leader(&mut self, leader: usize, witnesses: &Witnesses) {
        let is_unaware = |at: usize| witnesses.get(&at).is_none_or(BTreeSet::is_empty);
        let voters = &self.state_of(leader).membership.voters;
        let unaware = voters.iter().filter(|id| is_unaware((**id - 1) as usize)).count();
        assert!(
            is_unaware(leader) && unaware > voters.len() / 2,
            "the lost voters have elected a leader, although they reach {witnesses:?}"
        );
        self.excuse(Excuse::LostVotersUnaware);
    }
}
