//! A member that an operator has added belongs to its address until it announces its data directory. So if its
//! machine gets a new image before that, the new machine takes its id, and two disks have had one place.

use super::World;
use crate::member::Member;
use rand::RngExt as _;
use std::collections::BTreeSet;

/// A machine that is to lose its disk runs for this many ticks, on average.
const LIFE_TICKS: u32 = 15;

#[derive(Default)]
pub(super) struct Newcomers {
    /// The members whose announcements are lost until their machines get a new image.
    short_lived: BTreeSet<u64>,
    /// The ids that a second machine has taken.
    taken: BTreeSet<u64>,
}

impl World {
    /// Call when an operator adds a member to a fleet.
    pub(super) fn maybe_shorten_life(&mut self, id: u64) {
        if self.rng.random_range(0..3) == 0 {
            self.newcomers.short_lived.insert(id);
        }
    }

    pub(super) fn is_short_lived(&self, id: u64) -> bool {
        !self.healing && self.newcomers.short_lived.contains(&id)
    }

    /// Call with each tick of a member.
    pub(super) fn maybe_end_short_life(&mut self, at: usize) {
        let id = self.members[at].id;
        if self.is_short_lived(id) && self.rng.random_range(0..LIFE_TICKS) == 0 && self.may_go(id) {
            self.empty_machine(at);
        }
    }

    /// Call when a machine takes the id of a lost newcomer, which then counts as alive again.
    pub(super) fn revive_newcomer(&mut self, id: u64) {
        self.coverage.note("machines that take the id of a lost newcomer");
        self.newcomers.short_lived.remove(&id);
        self.newcomers.taken.insert(id);
        self.votes.forget_death(id);
        self.operator.forget_death(id);
    }

    pub(super) fn has_taken_id(&self, id: u64) -> bool {
        self.newcomers.taken.contains(&id)
    }

    /// The announcement of the lost machine may still be committed. The cluster then refuses the new one, and the
    /// operator empties it again.
    pub(super) fn empty_refused_machines(&mut self) {
        for id in self.newcomers.taken.clone() {
            let at = (id - 1) as usize;
            let refuses = |other: &Member| !other.recognizes(&self.members[at]);
            if self.members.iter().any(refuses) {
                self.newcomers.taken.remove(&id);
                self.coverage.note("machines whose id a late announcement takes back");
                self.empty_machine(at);
            }
        }
    }
}
