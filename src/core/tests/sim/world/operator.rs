//! The simulated operator. It adds, removes and promotes members, changes their addresses, and
//! replaces lost or wiped machines. It sends its requests to any member, and they can time out.
//! It follows the handbook; `accidents` does not.

use super::{World, history_limits};
use crate::disk::{Copy, Disk, Job};
use crate::excuses::Excuse;
use crate::invariants::durability::quorum;
use crate::member::Member;
use quorate_core::replica::{
    ChangeError, Input, LogPosition, MemberChange, MemberInfo, Replica, State, Token,
};
use raft::eraftpb::{ConfState, Entry, EntryType};
use rand::{Rng as _, RngExt as _};
use std::collections::{BTreeMap, BTreeSet};

/// A request without an answer may take effect within this time.
const PENDING_MS: u64 = 10_000;
const MEMBERS_MAX: usize = 7;
/// Maximum number of ids.
const IDS_MAX: usize = 14;
/// How long a machine is down before it starts from an older copy. Longer than the delay of any
/// message, unless a partition holds it back.
pub(super) const RESTORE_MS: u64 = 3_000;
/// This bit marks the tokens of the operator.
const OPERATOR: u64 = 1 << 63;

#[derive(Default)]
pub(super) struct Operator {
    requests: u64,
    /// Unanswered requests, and until when each one may still take effect.
    pending: BTreeMap<Token, u64>,
    /// New members that will be started when another member lists them.
    pub(super) joining: Vec<u64>,
    /// Members whose machine is permanently lost or was wiped.
    pub(super) lost: BTreeSet<u64>,
    /// For each member, those that were lost when its removal was first requested.
    lost_before_removal: BTreeMap<u64, BTreeSet<u64>>,
    /// The place of a member, the first index of its overwritten entries, and a copy that has them.
    overwritten: Option<(usize, u64, Copy)>,
}

impl Operator {
    /// Whether a request may still take effect.
    pub(super) fn is_waiting(&self, now: u64) -> bool {
        self.pending.values().any(|until| *until > now)
    }

    pub(super) fn forget_death(&mut self, id: u64) {
        for lost in self.lost_before_removal.values_mut() {
            lost.remove(&id);
        }
    }

    /// Checks that the removal of a voter has left a quorum, unless machines died after the request.
    pub(super) fn check_removal(&self, before: &ConfState, state: &State) {
        let gone: Vec<_> = before.voters.iter().filter(|id| state.removed.contains(id)).collect();
        if let [id] = gone[..]
            && state.membership.voters.iter().eq(before.voters.iter().filter(|voter| *voter != id))
            && let Some(lost) = self.lost_before_removal.get(id)
        {
            let has_quorum = quorum(&state.membership, |voter| !lost.contains(voter));
            assert!(has_quorum, "member {id} was removed although {lost:?} were dead");
        }
    }
}

impl World {
    pub(super) fn newest_state(&self) -> Option<&State> {
        let states = self
            .members
            .iter()
            .filter(|m| !m.is_wiped() || self.is_settling || self.has_taken_id(m.id))
            .filter_map(|m| m.replica.as_ref())
            .map(Replica::state);
        states.max_by_key(|state| state.applied)
    }

    pub(super) fn operate(&mut self) {
        let at = self.rng.random_range(0..self.members.len());
        let member = &self.members[at];
        let Some(replica) = member.replica.as_ref().filter(|_| member.runs(self.now) && !member.is_wiped())
        else {
            return;
        };
        let state = replica.state().clone();
        let members: Vec<u64> = state.members.keys().copied().collect();
        if members.is_empty() {
            return;
        }
        let target = members[self.rng.random_range(0..members.len())];
        match self.rng.random_range(0..13) {
            0..=3 => self.add(at, &state),
            4..=6 => self.remove(at, &state, target),
            7 => self.change(at, MemberChange::Promote { id: target }),
            8 => {
                let peer_urls = vec![format!("http://m{target}:{}", self.rng.next_u32())];
                self.change(at, MemberChange::Update { id: target, peer_urls });
            }
            _ => self.lose_machine(target),
        }
    }

    pub(super) fn change(&mut self, at: usize, change: MemberChange) {
        if let MemberChange::Remove { id } = change {
            self.operator.lost_before_removal.entry(id).or_insert_with(|| self.operator.lost.clone());
        }
        self.operator.requests += 1;
        let token = Token(OPERATOR | self.operator.requests);
        self.operator.pending.insert(token, self.now + PENDING_MS);
        self.members[at].inputs.push(Input::Change { token, change });
    }

    fn add(&mut self, at: usize, state: &State) {
        if state.members.len() >= MEMBERS_MAX || self.members.len() >= IDS_MAX {
            return;
        }
        let id = self.add_machine();
        let standby = self.rng.random_range(0..4) == 0;
        self.change(at, MemberChange::Add { id, peer_urls: vec![format!("http://m{id}")], standby });
    }

    /// Adds a machine without data, which starts when a member lists it. Returns its id.
    pub(super) fn add_machine(&mut self) -> u64 {
        let id = self.members.len() as u64 + 1;
        let drift = self.options.drift_permille;
        let rate = self.rng.random_range(1_000 - drift..=1_000 + drift);
        let empty = State::joining(self.founding.cluster_id, BTreeMap::new(), history_limits(&self.options));
        let mut member = Member::new(id, Disk::joining(&empty, self.options.bug), rate);
        member.stopped = true;
        self.members.push(member);
        self.reachable.push(true);
        self.operator.joining.push(id);
        id
    }

    /// Adds a machine without data at the address of a lost one.
    pub(super) fn add_machine_at(&mut self, old: u64) -> u64 {
        let id = self.add_machine();
        self.machines.addresses.insert(id, self.address_of(old));
        id
    }

    /// Removes a lost member if there is one, and otherwise `target`. In a run without accidents,
    /// waits until restored members have caught up.
    fn remove(&mut self, at: usize, state: &State, target: u64) {
        if self.members.iter().any(|member| member.restored) && !self.has_accidents() {
            return;
        }
        let lost = state.members.keys().copied().find(|id| self.operator.lost.contains(id));
        let few = state.membership.voters.len() <= 3 && self.rng.random_range(0..8) != 0;
        match lost {
            Some(id) => self.change(at, MemberChange::Remove { id }),
            None if few && state.membership.voters.contains(&target) => {}
            None => self.change(at, MemberChange::Remove { id: target }),
        }
    }

    /// Whether all removed members know of their removal or were stopped. Otherwise they could
    /// elect a member that has lost its data, because they still use the old membership.
    fn removals_are_known(&self, newest: &State) -> bool {
        let stopped = |m: &Member| m.stopped && m.replica.is_none();
        self.members.iter().all(|m| newest.members.contains_key(&m.id) || m.removed || stopped(m))
    }

    /// Permanently stops a machine, or wipes it and starts it again. Does so only if the other
    /// members are a quorum of every configuration in progress.
    fn lose_machine(&mut self, target: u64) {
        let at = (target - 1) as usize;
        let Some(newest) = self.newest_state().cloned() else { return };
        let agreed = |m: &Member| {
            let Some(replica) = &m.replica else { return !newest.members.contains_key(&m.id) };
            let committed = m.disk.hard_state().commit;
            let is_change = |entry: &Entry| entry.get_entry_type() != EntryType::EntryNormal;
            replica.state().membership == newest.membership
                && !replica.log_entries().iter().any(|entry| is_change(entry) && entry.index > committed)
                && replica.state().members.get(&target).is_some_and(|info| info.incarnation != 0)
        };
        let of_cluster = |m: &&Member| newest.members.contains_key(&m.id);
        let now = self.now;
        self.operator.pending.retain(|_, until| *until > now);
        // A member that was restored from a copy does not vote, as if it was lost.
        let safe = self.operator.lost.is_empty()
            && !self.members.iter().any(|m| m.restored)
            && self.removals_are_known(&newest)
            && self.operator.pending.is_empty()
            && self.operator.joining.is_empty()
            && newest.membership.voters.len() >= 3
            && self.members.iter().filter(of_cluster).all(agreed);
        if !safe || self.members[at].replica.is_none() {
            return;
        }
        // A single founder would create a second cluster, which is one of the `accidents`.
        let founds_alone = self.options.members == 1 && target == 1 && !self.has_accidents();
        if founds_alone || self.rng.random_range(0..2) == 0 {
            self.lose(at);
        } else {
            self.wipe(at);
        }
    }

    pub(super) fn lose(&mut self, at: usize) {
        self.coverage.note("machines lost");
        self.stop(at, u64::MAX, false);
        self.members[at].stopped = true;
        if self.operator.lost.insert(at as u64 + 1) {
            self.write_off(at);
        }
    }

    /// Starts a member with an empty data directory: as a founder, or with the list of the members.
    pub(super) fn wipe(&mut self, at: usize) {
        self.coverage.note("machines wiped");
        let id = at as u64 + 1;
        let mut disk = if id <= self.options.members && self.rng.random_range(0..4) != 0 {
            Disk::founding(&self.founding, self.options.bug)
        } else {
            let Some(newest) = self.newest_state() else { return };
            let infos =
                newest.members.iter().map(|(id, info)| (*id, MemberInfo { incarnation: 0, ..info.clone() }));
            let state = State::joining(newest.cluster_id, infos.collect(), history_limits(&self.options));
            Disk::joining(&state, self.options.bug)
        };
        self.operator.lost.insert(id);
        let down_until = self.now + self.rng.random_range(1..RESTORE_MS);
        self.stop(at, down_until, true);
        self.trace.note(self.now, at, "wiped", &[]);
        self.leave_history(at);
        // Without accidents, the product must keep the member from beginning a history.
        if self.has_accidents() {
            self.excuse(Excuse::WipedMember);
            disk.history = Some(self.bootstrap_of(id));
        }
        let member = &mut self.members[at];
        member.incarnation += 1 << 32;
        (member.disk, member.copy, member.restored) = (disk, None, false);
    }

    /// Copies a machine's disk or, if there is a copy, restores the machine from it. Restores it
    /// only while all members follow the same leader, and all other members have recorded that this
    /// one acknowledged entries which the copy lacks, see `replica::participation::rollback`.
    pub(super) fn copy_or_restore(&mut self, at: usize) {
        let id = at as u64 + 1;
        let Some(copy) = self.members[at].copy.clone() else {
            self.members[at].copy = Some(self.members[at].disk.copy());
            return;
        };
        let knows_loss = |m: &Member| m.disk.checkpoints().iter().all(|state| copy.is_behind(state, id));
        if self.may_restore(at, &copy, knows_loss) {
            self.coverage.note("machines restored from a copy");
            self.restore(at, copy);
            if self.has_accidents() {
                self.disturb_restore();
            }
        }
    }

    /// Copies a disk just before a write replaces its uncommitted entries.
    pub(super) fn copy_overwritten_tail(&mut self, at: usize, job: &Job) {
        let disk = &self.members[at].disk;
        if self.options.restore_every_ms > 0
            && let Job::Write(write) = job
            && let Some(first) = write.entries.first().filter(|first| first.index <= disk.last_index())
        {
            self.operator.overwritten = Some((at, first.index, disk.copy()));
        }
    }

    /// Restores that copy while the length of its log hides the loss. Only this leader can notice
    /// the loss, and it may fail first. So the other members must have the lost entries.
    pub(super) fn restore_overwritten_tail(&mut self) {
        let Some((at, first, copy)) = self.operator.overwritten.take() else { return };
        let (member, leader) = (&self.members[at], self.members.iter().find(|m| m.leads()));
        let matched =
            leader.and_then(|m| m.replica.as_ref()?.progress().get(&member.id).copied()).unwrap_or(0);
        if self.healing || matched > copy.last_index() {
            return;
        }
        let last = member.disk.entries().last().map(LogPosition::of);
        if matched >= first && self.may_restore(at, &copy, |m| last.is_some_and(|last| m.disk.holds(last))) {
            self.coverage.note("machines restored with overwritten entries");
            self.restore(at, copy);
        } else {
            self.operator.overwritten = Some((at, first, copy));
        }
    }

    /// Whether all members follow one leader, and all others pass `is_prepared`.
    fn may_restore(&self, at: usize, copy: &Copy, is_prepared: impl Fn(&Member) -> bool) -> bool {
        let id = at as u64 + 1;
        let Some(newest) = self.newest_state() else { return false };
        let leader = self.members.iter().find(|m| m.leads()).map(|m| m.id);
        let term = self.members[at].replica.as_ref().map(|r| r.status().term);
        let follows_leader = |m: &Member| {
            let Some(replica) = &m.replica else { return false };
            let status = replica.status();
            Some(status.term) == term
                && Some(status.leader) == leader
                && replica.state().membership == newest.membership
        };
        let mut members = self.members.iter().filter(|m| newest.members.contains_key(&m.id));
        newest.membership.voters.len() >= 2
            && self.removals_are_known(newest)
            && copy.knows_others()
            && self.operator.lost.is_empty()
            && self.operator.pending.is_empty()
            && self.operator.joining.is_empty()
            && members.all(|m| !m.restored && follows_leader(m) && (m.id == id || is_prepared(m)))
            && newest.members.contains_key(&id)
    }

    pub(super) fn restore(&mut self, at: usize, copy: Copy) {
        self.stop(at, self.now + RESTORE_MS, true);
        self.leave_history(at);
        let member = &mut self.members[at];
        (member.restored, member.copy) = (true, None);
        member.disk.restore(copy);
    }

    /// Starts the new members that another member lists.
    pub(super) fn start_joining(&mut self) {
        for id in std::mem::take(&mut self.operator.joining) {
            let states = self.members.iter().filter_map(|m| m.replica.as_ref()).map(Replica::state);
            let known: Vec<&State> = states.filter(|state| state.members.contains_key(&id)).collect();
            let Some(state) = known.first() else {
                self.operator.joining.push(id);
                continue;
            };
            let limits = history_limits(&self.options);
            let joining = State::joining(state.cluster_id, (*state.members).clone(), limits);
            let member = &mut self.members[(id - 1) as usize];
            member.disk = Disk::joining(&joining, self.options.bug);
            member.stopped = false;
            member.down_until = self.now + 1;
            self.coverage.note("members joined");
        }
    }

    pub(super) fn answer_operator(&mut self, token: Token, result: &Result<(u64, MemberInfo), ChangeError>) {
        self.operator.pending.remove(&token);
        if result.is_ok() {
            self.request_further_changes(token);
        }
        self.answer_machine(token, &result.as_ref().map(drop).map_err(Clone::clone));
        self.coverage.note(match result {
            Ok(_) => "membership changes",
            Err(ChangeError::NoQuorum { .. }) => "changes refused: no quorum",
            Err(_) => "changes refused",
        });
    }
}
