//! Accidents that Raft does not tolerate: machines are lost, wiped and restored at any time, also a
//! majority of them. What is checked depends on what can still be promised:
//!
//! | situation | checks |
//! | --- | --- |
//! | the members with data recognize the wiped ones | the answers of the members with data; progress if they are a quorum |
//! | one of them accepts a wiped member, or a restore may go unnoticed | only the next row, because a second history may begin |
//! | always | the invariants of Raft within each history (`histories`); each second history is reported when its members meet the others |

use super::operator::RESTORE_MS;
use super::{TICK_MS, World};
use crate::excuses::Excuse;
use crate::member::Member;
use crate::network::{Packet, Wire};
use quorate_core::replica::{MemberChange, Participation, Replica};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

/// Time in which healed members elect their leaders, and clients write to each of their histories.
const MEETING_MS: u64 = 5_000;

/// Time until a second history must be reported. Shorter than the interval of routine surveys.
const REPORT_MS: u64 = 20_000;

impl World {
    pub(super) fn has_accidents(&self) -> bool {
        self.options.accident_every_ms > 0
    }

    /// Whether the events and the answers of this member must fit those of all others.
    pub(super) fn is_checked(&self, at: usize) -> bool {
        !(self.may_have_forked || (self.has_accidents() && self.members[at].is_wiped()))
    }

    pub(super) fn cause_accident(&mut self) {
        let is_intact = |m: &Member| !m.stopped && !m.removed && !self.operator.lost.contains(&m.id);
        let mut intact: Vec<usize> =
            (0..self.members.len()).filter(|at| is_intact(&self.members[*at])).collect();
        if intact.len() < 2 {
            return;
        }
        self.had_accident = true;
        intact.shuffle(&mut self.rng);
        let count = if self.rng.random_range(0..2) == 0 { 1 } else { intact.len() / 2 + 1 };
        let (victims, others) = intact.split_at(count.min(intact.len() - 1));
        match self.rng.random_range(0..if self.options.careless_restores { 9 } else { 3 }) {
            0 => {
                self.lose(victims[0]);
                self.coverage.note("removals right after a death");
                return self.remove_at_leader(others[0]);
            }
            1 | 2 => victims.iter().for_each(|at| self.wipe(*at)),
            _ => victims.iter().for_each(|at| self.restore_carelessly(*at)),
        }
        if self.rng.random_range(0..2) == 0 {
            // The members that could object are away.
            let until = self.now + self.rng.random_range(RESTORE_MS..4 * RESTORE_MS);
            for at in others {
                self.stop(*at, until, true);
            }
        }
    }

    /// Copies the disks of which there is no copy, all at the same moment.
    pub(super) fn copy_disks(&mut self) {
        for member in self.members.iter_mut().filter(|member| !member.stopped) {
            member.copy.get_or_insert_with(|| member.disk.copy());
        }
    }

    fn restore_carelessly(&mut self, at: usize) {
        if let Some(copy) = self.members[at].copy.take() {
            self.coverage.note(if copy.knows_others() {
                "careless restores"
            } else {
                "restores of an only voter"
            });
            self.allow_fork();
            self.restore(at, copy);
        }
    }

    /// Loses the leader or removes a member, while a restored member cannot vote.
    pub(super) fn disturb_restore(&mut self) {
        let Some(leader) = self.members.iter().position(Member::leads) else { return };
        self.coverage.note("disturbed restores");
        self.had_accident = true;
        if self.rng.random_range(0..2) == 0 {
            self.lose(leader);
        } else {
            let target = self.rng.random_range(0..self.members.len());
            self.remove_at_leader(target);
        }
    }

    fn remove_at_leader(&mut self, target: usize) {
        if let Some(leader) = self.members.iter().position(|member| member.leads() && !member.is_wiped()) {
            self.change(leader, MemberChange::Remove { id: self.members[target].id });
        }
    }

    /// Call when a member accepts a message or a report of another one.
    pub(super) fn note_contact(&mut self, a: usize, b: usize) {
        if self.has_accidents() && self.members[a].is_wiped() != self.members[b].is_wiped() {
            self.allow_fork();
        }
    }

    /// Call when a member is recovered, or founds a cluster again. The checks of `ledger` and `recovery`
    /// replace those of the clients.
    pub(super) fn begin_history(&mut self) {
        self.excuse(Excuse::OperatorBeganHistory);
        self.may_have_forked = true;
    }

    fn allow_fork(&mut self) {
        if !std::mem::replace(&mut self.may_have_forked, true) {
            self.excuse(Excuse::SecondHistory);
            self.trace.note(self.now, 0, "a second history may begin", &[]);
        }
    }

    /// Connects all members of a healed cluster, and checks that they report each second history.
    pub(super) fn meet_after_accidents(&mut self) {
        for from in self.ids() {
            for to in self.ids().into_iter().filter(|to| *to != from) {
                self.network.deliver_at(Packet { from, to, wire: Wire::Connected }, self.now + TICK_MS);
            }
        }
        self.step_for(MEETING_MS);
        self.clients.stop();
        let deadline = self.now + REPORT_MS;
        loop {
            let mut pairs = self.members.iter().flat_map(|a| self.members.iter().map(move |b| (a, b)));
            let Some((a, b, problem)) = pairs.find_map(|(a, b)| Some((a.id, b.id, self.unreported(a, b)?)))
            else {
                return;
            };
            assert!(self.now < deadline, "member {a} lists member {b}, which {problem}");
            self.step_for(TICK_MS);
        }
    }

    /// Describes a problem of `b` that it should have noticed together with `a`.
    fn unreported(&self, a: &Member, b: &Member) -> Option<&'static str> {
        let takes_part = |replica: &&Replica| replica.participation() == Participation::Full;
        let (ours, theirs) = (a.replica.as_ref().filter(takes_part)?, b.replica.as_ref().filter(takes_part)?);
        let (own, other) = (ours.state(), theirs.state());
        own.members.get(&b.id)?;
        if !a.recognizes(b) {
            let must_stop = other.members.contains_key(&a.id)
                || (self.options.certificates && other.membership.voters == [b.id]);
            if must_stop && !self.may_have_forked {
                return Some("takes part without its data");
            }
            let is_reported = ours.split().is_some() && theirs.split().is_some();
            return (b.is_recorded() && !is_reported).then_some("is in a second cluster without an alarm");
        }
        if ours.split().is_some() || theirs.split().is_some() || !b.recognizes(a) {
            return None;
        }
        let differs = |index| a.disk.term_at(index).zip(b.disk.term_at(index)).is_some_and(|(a, b)| a != b);
        if (1..=own.applied.index.min(other.applied.index)).any(differs) {
            return Some("has applied other entries without an alarm");
        }
        let are_healthy = ours.status().healthy && theirs.status().healthy;
        (are_healthy && own.store.digest() != other.store.digest())
            .then_some("serves other keys without an alarm")
    }
}
