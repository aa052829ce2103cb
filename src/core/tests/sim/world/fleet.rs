//! A cluster that heals itself, while its machines join, die, get a new image, stay away for long, stop in order,
//! and leave, at any moment. In some seeds, an operator changes the members too. This file also plays the tasks
//! with which a member describes itself and passes its vote on. `machines` runs the rest.

use super::scaling_group::ZONES;
use super::{TICK_MS, World};
use crate::excuses::{Excuse, Excuses};
use crate::invariants::durability::quorum;
use crate::member::Member;
use quorate_core::proto::command::ChangeKind;
use quorate_core::replica::{
    Description, Healed, HealingSettings, Input, MemberChange, Presence, Replica, Token,
};
use raft::eraftpb::{Entry, EntryType};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The most machines at a time, and in a whole run.
const LIVING_MAX: usize = 8;
const MACHINES_MAX: usize = 18;

/// A member looks at its entry once in this many ticks, on average.
const UPKEEP_EVERY_TICKS: u32 = 3;

/// This bit marks the tokens of the machines.
const FLEET: u64 = 1 << 60;

#[derive(Default)]
pub(super) struct Fleet {
    requests: u64,
    /// The zones that a scaling group has chosen.
    pub(super) zones: BTreeMap<u64, u64>,
    departures: BTreeMap<u64, Departure>,
    /// The changes that follow each request, and the member that gets them.
    further_changes: BTreeMap<Token, (usize, VecDeque<MemberChange>)>,
    /// The standbys that an operator has added, and has not promoted.
    manual: BTreeSet<u64>,
    /// A machine has left, so there may be fewer voters.
    has_shrunk: bool,
    /// An operator has asked for a change of the members, or of the settings.
    has_changed_members: bool,
    has_changed_settings: bool,
}

/// A machine that stops in order.
struct Departure {
    presence: Presence,
    is_final: bool,
    /// The run of the process that stops.
    run: u64,
    deadline: u64,
    /// The applied index at which it saw that it has no vote.
    without_vote_at: Option<u64>,
}

impl World {
    pub(super) fn heals(&self) -> bool {
        self.options.replace_every_ms > 0 || self.options.group.is_some()
    }

    pub(super) fn living(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.removed && !self.operator.lost.contains(&member.id))
    }

    /// Lets one thing happen to the fleet.
    pub(super) fn change_fleet(&mut self) {
        let started: Vec<u64> =
            self.living().filter(|member| !member.stopped).map(|member| member.id).collect();
        let Some(&id) = started.choose(&mut self.rng) else { return };
        let at = (id - 1) as usize;
        let has_standbys = self.living().count() as u64 > self.options.members + 1;
        match self.rng.random_range(0..if has_standbys { 10 } else { 20 }) {
            0..=2 if self.may_go(id) => self.lose(at),
            3 if self.may_go(id) => {
                self.coverage.note("machines with a new image");
                self.lose(at);
                self.add_newcomer(Some(id));
            }
            4 if self.members[at].replica.is_some() => {
                let down_until = self.now + self.options.remove_delay_ms + self.rng.random_range(0..4_000);
                self.stop(at, down_until, true);
            }
            5 => self.begin_departure(at, Presence::Stopping, false),
            6 if self.may_go(id) => self.begin_departure(at, Presence::Stopping, true),
            7 if self.may_go(id) => self.begin_departure(at, Presence::Leaving, true),
            8 if self.options.has_operator => self.operate_fleet(at),
            _ => self.add_newcomer(None),
        }
    }

    /// A machine mostly goes for good only if the voters that stay are a quorum. A vote transfer may be under way.
    pub(super) fn may_go(&mut self, id: u64) -> bool {
        let is_reckless = self.rng.random_range(0..150) == 0;
        let goes = |voter: &u64| {
            *voter == id
                || self.operator.lost.contains(voter)
                || self.fleet.departures.get(voter).is_some_and(|it| it.is_final)
        };
        is_reckless || quorum(self.votes.membership(), |voter| !goes(voter))
    }

    /// The voters that stay and know the newest membership. `None` while a log has a further change.
    pub(super) fn settled_voters(&self) -> Option<Vec<u64>> {
        let is_open = |entry: &Entry| {
            entry.index > self.votes.applied() && entry.get_entry_type() != EntryType::EntryNormal
        };
        let is_changing = |member: &Member| {
            let in_memory = member.replica.as_ref().map_or_default(Replica::log_entries);
            member.disk.entries().iter().chain(&in_memory).any(is_open)
        };
        let voters = &self.votes.membership().voters;
        let stays = |member: &&Member| {
            voters.contains(&member.id)
                && member.membership.voters == *voters
                && !self.fleet.departures.contains_key(&member.id)
                && !self.is_suspended_by_lost_liar(member.id)
        };
        (!self.living().any(is_changing))
            .then(|| self.living().filter(stays).map(|member| member.id).collect())
    }

    fn add_newcomer(&mut self, at_address_of: Option<u64>) {
        if self.living().count() < LIVING_MAX && self.members.len() < MACHINES_MAX {
            let id =
                if let Some(old) = at_address_of { self.add_machine_at(old) } else { self.add_machine() };
            self.start_machine(id);
        }
    }

    fn operate_fleet(&mut self, at: usize) {
        let ids = self.ids();
        let id = *ids.choose(&mut self.rng).expect("there are members");
        if !self.members[at].runs(self.now) || self.members.len() >= MACHINES_MAX {
            return;
        }
        let change = match self.rng.random_range(0..5) {
            0 => MemberChange::Remove { id },
            1 => {
                self.fleet.manual.remove(&id);
                MemberChange::Promote { id }
            }
            2 => {
                let settings = HealingSettings {
                    size: Some(self.rng.random_range(1..=5)),
                    ..HealingSettings::default()
                };
                self.fleet.has_changed_settings = true;
                let (current, first) = (self.state_of(at).healing, self.first_settings());
                let changes =
                    MemberChange::configure(at as u64 + 1, settings, current.is_some(), Some(first));
                return self.request_in_turn(at, changes.collect());
            }
            kind => {
                let (id, standby) = (self.add_machine(), kind == 3);
                self.fleet.manual.extend(standby.then_some(id));
                self.maybe_shorten_life(id);
                MemberChange::Add { id, peer_urls: vec![format!("http://m{id}")], standby }
            }
        };
        self.fleet.has_changed_members = true;
        self.change(at, change);
    }

    /// Requests each change when the one before it is applied.
    fn request_in_turn(&mut self, at: usize, mut changes: VecDeque<MemberChange>) {
        if let Some(change) = changes.pop_front() {
            let token = self.request_change(at, change);
            self.fleet.further_changes.insert(token, (at, changes));
        }
    }

    /// Call when a change is applied.
    pub(super) fn request_further_changes(&mut self, token: Token) {
        if let Some((at, changes)) = self.fleet.further_changes.remove(&token) {
            self.request_in_turn(at, changes);
        }
    }

    pub(super) fn begin_departure(&mut self, at: usize, presence: Presence, is_final: bool) {
        let member = &self.members[at];
        if member.replica.is_some() {
            let deadline = self.now + 5 * self.options.election_ticks * TICK_MS;
            let departure =
                Departure { presence, is_final, run: member.run, deadline, without_vote_at: None };
            self.fleet.has_shrunk |= presence == Presence::Leaving;
            self.fleet.departures.entry(member.id).or_insert(departure);
        }
    }

    /// In half of the seeds, the machines are in three zones.
    pub(super) fn has_zones(&self) -> bool {
        self.options.certificates
    }

    pub(super) fn zone_of(&self, id: u64) -> u64 {
        let by_id = if self.options.group.is_some() { id } else { id * id % 7 };
        self.fleet.zones.get(&id).copied().unwrap_or(by_id % ZONES)
    }

    /// Each fifth machine declines to vote, except in a scaling group, whose machines all have the same settings.
    pub(super) fn description_of(&self, id: u64) -> Description {
        let presence =
            self.fleet.departures.get(&id).map_or(Presence::Running, |departure| departure.presence);
        let zone = if self.has_zones() { format!("z{}", self.zone_of(id)) } else { String::new() };
        let declines_vote = id.is_multiple_of(5) && self.options.group.is_none();
        Description { presence: presence.into(), zone, declines_vote, has_token: true }
    }

    pub(super) fn request_change(&mut self, at: usize, change: MemberChange) -> Token {
        self.fleet.requests += 1;
        let token = Token(FLEET | self.fleet.requests);
        self.input(at, Input::Change { token, change });
        token
    }

    /// The work of a member after each tick.
    pub(super) fn keep_up(&mut self, at: usize) {
        let (id, run) = (self.members[at].id, self.members[at].run);
        self.fleet.departures.retain(|of, departure| *of != id || departure.run == run);
        if self.continue_departure(at) || self.rng.random_range(0..UPKEEP_EVERY_TICKS) != 0 {
            return;
        }

        let description = self.description_of(id);
        let member = &mut self.members[at];
        let Some(replica) = member.replica.as_ref().filter(|_| !member.removed) else { return };
        let (state, now) = (replica.state(), member.clock.read(self.now));
        let own = state.members.get(&id);
        let lost_for = now.saturating_sub(replica.last_leader_contact().unwrap_or_default());
        if lost_for > Duration::from_millis(3 * self.options.election_ticks * TICK_MS) {
            // The program has one request at a time, so they do not pile up without a leader.
        } else if own.is_some_and(|own| own.command_version == 0) {
            member.announced = false;
        } else if state.healing.is_none() && state.enabled_version != 0 {
            let settings = self.first_settings();
            self.request_change(at, MemberChange::Configure { id, settings, only_if_unset: true });
        } else if state.healing.is_some()
            && member.announced
            && own.is_some_and(|own| own.description != description)
        {
            self.request_change(at, MemberChange::Describe { id, description });
        }
    }

    fn first_settings(&self) -> HealingSettings {
        HealingSettings {
            is_on: Some(true),
            members_max: Some(self.options.members_max as u32),
            vote_delay_ms: Some(self.options.vote_delay_ms),
            remove_delay_ms: Some(self.options.remove_delay_ms),
            ..HealingSettings::default()
        }
    }

    /// Returns whether the member has stopped.
    fn continue_departure(&mut self, at: usize) -> bool {
        let Member { id, replica: Some(replica), .. } = &self.members[at] else { return true };
        let (id, state) = (*id, replica.state());
        let Some(departure) = self.fleet.departures.get_mut(&id) else { return false };
        let is_known = state
            .members
            .get(&id)
            .is_some_and(|own| own.standby && own.description.presence() == departure.presence);
        let is_done = departure.without_vote_at.is_some_and(|index| index < state.applied.index);
        if !is_done && self.now < departure.deadline {
            if is_known && departure.without_vote_at.is_none() {
                departure.without_vote_at = Some(state.applied.index);
                let description = self.description_of(id);
                self.request_change(at, MemberChange::Describe { id, description });
            }
            return false;
        }

        self.coverage.note(if is_done { "stops without a vote" } else { "stops that ran out of time" });
        if self.fleet.departures.remove(&id).is_some_and(|departure| departure.is_final) {
            self.lose(at);
        } else {
            let down_until = self.now + self.rng.random_range(1..6_000);
            self.stop(at, down_until, false);
        }
        true
    }

    /// A process that begins to forward has no vote to pass on. A machine that was to go for good is then lost.
    pub(super) fn end_departure(&mut self, at: usize) {
        if self.fleet.departures.remove(&self.members[at].id).is_some_and(|departure| departure.is_final) {
            self.operator.lost.insert(self.members[at].id);
            self.write_off(at);
        }
    }

    /// Checks a change that a member has applied.
    pub(super) fn check_healed(&mut self, at: usize, healed: &Healed) {
        let Healed { member, kind, reason, .. } = *healed;
        self.trace.note_debug(self.now, at, healed);
        self.coverage.note(match kind {
            ChangeKind::Vote => "healing: votes given",
            ChangeKind::Demote => "healing: votes taken",
            _ => "healing: standbys dropped",
        });
        if self.may_have_forked {
            return;
        }
        assert!(
            !self.fleet.manual.contains(&member),
            "{reason:?}: {kind:?} of the operator's standby {member}"
        );
        if kind == ChangeKind::Drop && self.options.group.is_some() && self.members[at].leads() {
            self.check_drop(at, member);
        }
        let declines = self.description_of(member).declines_vote;
        assert!(kind != ChangeKind::Vote || !declines, "member {member} declines to vote, but got a vote");

        let Some(state) = self.members[at].replica.as_ref().map(Replica::state) else { return };
        let (voters, size) = (state.membership.voters.len() as u64, self.options.members);
        if voters.abs_diff(size) <= 1 {
            return;
        }
        if voters < size && self.fleet.has_shrunk {
            return self.excuse(Excuse::VoterLeft);
        }
        let has_cause = self.fleet.has_changed_members || self.fleet.has_changed_settings;
        assert!(has_cause, "there are {voters} voters instead of {size}");
        self.excuse(Excuse::OperatorChangedVoters);
    }

    /// Describes what self-healing has still to do, after the faults have ended.
    pub(super) fn unhealed(&self, allowed: Excuses) -> Option<String> {
        // Also without self-healing: members that have just restarted agree on an older state until they have a leader.
        if self.living().any(|member| self.fleet.departures.contains_key(&member.id)) {
            return Some("a member is stopping".to_owned());
        }

        let state = self.newest_state()?;
        let Some(healing) = state.healing else {
            return Some("self-healing has not begun".to_owned());
        };
        if !healing.is_on {
            return Some("self-healing is off".to_owned());
        }
        let is_lost = |id: &u64| self.operator.lost.contains(id);
        let works = |id: &u64| !is_lost(id) && !self.is_left_behind(*id, allowed);
        let has_successor = state.members.iter().any(|(id, info)| info.may_get_vote() && works(id));
        let voters = &state.membership.voters;
        let intended = state.members.values().filter(|info| !info.standby).count();
        if voters.len() > healing.size
            || (has_successor && (intended < healing.size || voters.iter().any(is_lost)))
        {
            return Some(format!("the voters are {voters:?}, and the size is {}", healing.size));
        }
        if let Some((id, _)) = state.members.iter().find(|(id, info)| info.is_spare() && is_lost(id)) {
            return Some(format!("the dead standby {id} is not dropped"));
        }

        let is_new = |id: &u64| state.members[id].description.presence() == Presence::Unknown;
        if let Some(id) = state.members.keys().find(|id| works(id) && is_new(id)) {
            return Some(format!("member {id} has not described itself"));
        }

        let is_full = state.members.len() >= healing.members_max && allowed.has(Excuse::NoPlace);
        let is_waiting = |member: &&Member| {
            (!member.stopped || self.is_outside(member.id))
                && !state.removed.contains(&member.id)
                && !state.members.contains_key(&member.id)
                && (!is_full || self.would_admit(member.id))
                && !self.is_left_behind(member.id, allowed)
        };
        self.living().find(is_waiting).map(|member| format!("machine {} has not joined", member.id))
    }
}
