//! Follows the voters of a fleet. No change may rely on a machine that is long dead, and the votes
//! must rest unless they have a reason to move.

use super::faults::PAUSE_MS;
use super::{TICK_MS, World};
use crate::excuses::Excuse;
use crate::invariants::durability::quorum;
use quorate_core::proto::command::{ChangeKind, HealingReason};
use quorate_core::replica::{Healed, LogWrite, Replica};
use raft::eraftpb::{ConfState, EntryType};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Votes {
    /// The last entry that any member has applied, and the membership after it.
    applied: u64,
    membership: ConfState,
    /// Each vote that self-healing has given or taken, and when the leader proposed that.
    moves: Vec<(Healed, u64)>,
    /// The term and index of the last proposed change of the members, and when it was proposed.
    proposed: ((u64, u64), u64),
    died_at: BTreeMap<u64, u64>,
    /// A death has left no quorum of the voters of that moment.
    had_fatal_death: bool,
}

impl Votes {
    /// The newest membership, even if the members that know it are down.
    pub(super) fn membership(&self) -> &ConfState {
        &self.membership
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied
    }

    pub(super) fn note_deaths(&mut self, now: u64, lost: &BTreeSet<u64>) {
        if lost.len() > self.died_at.len() {
            for id in lost {
                self.died_at.entry(*id).or_insert(now);
            }
            self.had_fatal_death |= !quorum(&self.membership, |id| !lost.contains(id));
        }
    }

    pub(super) fn forget_death(&mut self, id: u64) {
        self.died_at.remove(&id);
    }

    pub(super) fn note_write(&mut self, now: u64, write: &LogWrite) {
        for entry in write.entries.iter().filter(|entry| entry.get_entry_type() != EntryType::EntryNormal) {
            if (entry.term, entry.index) > self.proposed.0 {
                self.proposed = ((entry.term, entry.index), now);
            }
        }
    }

    pub(super) fn cause_of_lost_quorum(&self, lost: &BTreeSet<u64>) -> Excuse {
        if quorum(&self.membership, |id| !lost.contains(id)) {
            Excuse::ChangeUnknownToVoters
        } else if self.had_fatal_death {
            Excuse::VotersDied
        } else {
            Excuse::VoterDiedDuringChange
        }
    }

    /// Returns the votes that self-healing has given or taken since the last call.
    pub(super) fn take_moves(&mut self) -> Vec<(Healed, u64)> {
        std::mem::take(&mut self.moves)
    }
}

impl World {
    /// Call after each step of a member. Only the first member that applies a change counts.
    pub(super) fn follow_votes(&mut self, at: usize, healed: &[Healed]) {
        let Some(state) = self.members[at].replica.as_ref().map(Replica::state) else { return };
        let votes = &mut self.votes;
        if state.applied.index <= votes.applied {
            return;
        }
        votes.applied = state.applied.index;
        let before = std::mem::replace(&mut votes.membership, state.membership.clone());

        let mut voters: BTreeSet<u64> = before.voters.iter().copied().collect();
        let is_new = |healed: &&Healed| match healed.kind {
            ChangeKind::Vote => voters.insert(healed.member),
            ChangeKind::Demote => voters.remove(&healed.member),
            _ => false,
        };
        votes.moves.extend(healed.iter().filter(is_new).map(|healed| (healed.clone(), votes.proposed.1)));
        if before.voters != votes.membership.voters && !self.may_have_forked {
            self.check_roll_call();
        }
    }

    /// A quorum of the new voters must have lived when the leader began its roll call.
    fn check_roll_call(&self) {
        let pauses = if self.options.pause_every_ms > 0 { 2 * PAUSE_MS.end } else { 0 };
        let roll_call_ms = (self.options.election_ticks + 2) * TICK_MS * 10 / 9 + pauses;
        let Votes { membership, died_at, proposed: (_, proposed_at), .. } = &self.votes;
        let has_lived = |id: &u64| died_at.get(id).is_none_or(|died| died + roll_call_ms >= *proposed_at);
        assert!(
            quorum(membership, has_lived),
            "a change has given up the quorum: {membership:?}, {died_at:?}"
        );
    }

    /// Checks that the votes of a cluster without faults come to rest.
    pub(super) fn check_votes_rest(&mut self) {
        let Some(state) = self.newest_state().filter(|state| state.healing.is_some()) else { return };
        let mut known: BTreeSet<u64> = state.members.keys().copied().collect();

        // A machine that has flapped may get its vote back when that is forgotten.
        let is_remembered = |world: &Self| {
            let mut outlooks = world.members.iter().filter_map(|member| member.replica.as_ref()?.outlook());
            outlooks.any(|outlook| {
                world.living().any(|member| outlook.flaps(member.id) && member.replica.is_some())
            })
        };
        let forgotten = self.now
            + 10 * self.options.vote_delay_ms.max(2 * self.options.election_ticks * TICK_MS) * 12 / 10;
        while is_remembered(self) && self.now < forgotten {
            self.step_for(1_000);
        }
        let period = self.options.vote_delay_ms + 6_000;
        self.step_for(period);

        // A move can free a place or an address for a machine that asks only after its sync interval.
        // Such a machine may get a vote once, which another voter then loses.
        let size = self.newest_state().and_then(|state| state.healing).map_or(0, |healing| healing.size);
        let mut surplus = self.votes.membership.voters.len().saturating_sub(size);
        self.votes.take_moves();
        loop {
            self.step_for(period);
            let moves = self.votes.take_moves();
            if moves.is_empty() {
                return;
            }
            for (healed, _) in &moves {
                let is_promotion = healed.kind == ChangeKind::Vote;
                let has_reason = if is_promotion { known.insert(healed.member) } else { surplus > 0 };
                assert!(has_reason, "the votes move although all members are well: {moves:?}");
                surplus = if is_promotion { surplus + 1 } else { surplus - 1 };
            }
            self.excuse(Excuse::LateNewcomer);
        }
    }

    /// Checks the moves of votes while all disks were slow. Before `measured_at`, the leader cannot
    /// tell that from a failure of a disk in `slowest`, whose first write takes the vote delay.
    pub(super) fn check_moves_with_slow_disks(&mut self, slowest: &BTreeSet<u64>, measured_at: u64) {
        let moves = self.votes.take_moves();
        let reasons: Vec<HealingReason> = moves.iter().map(|(healed, _)| healed.reason).collect();
        let Some((first, proposed_at)) = moves.first() else { return };
        let (replacement, repair) = reasons.split_at(reasons.len().min(2));
        // The successor may be in the wrong zone, which one more transfer repairs.
        let has_reason = slowest.contains(&first.member)
            && *proposed_at < measured_at
            && replacement == [HealingReason::Silent, HealingReason::TooFewVoters]
            && [HealingReason::Zones, HealingReason::TooManyVoters].starts_with(repair);
        assert!(has_reason, "votes have moved while all disks were slow: {moves:?}");
        self.excuse(Excuse::FirstSlowWrite);
    }
}
