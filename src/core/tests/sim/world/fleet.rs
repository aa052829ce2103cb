//! A cluster that heals itself, while its machines are replaced. This file plays the scaling group, and the
//! tasks of `server::healing`. Machines join, die, get a new image, stay away for long, stop in order, and
//! leave, at any moment. In some seeds, an operator changes the members too.

use super::{TICK_MS, World};
use crate::invariants::durability::quorum;
use crate::member::Member;
use quorate_core::proto::command::ChangeKind;
use quorate_core::replica::{
    Description, HEALING_VERSION, Healed, HealingSettings, Input, MemberChange, Newcomer, Participation,
    Presence, Problem, Replica, State, Token,
};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most machines at a time, and in a whole run.
const LIVING_MAX: usize = 8;
const MACHINES_MAX: usize = 18;

/// A member looks at its entry once in this many ticks, on average.
const UPKEEP_EVERY_TICKS: u32 = 3;

/// This bit marks the tokens of the machines. Their answers are ignored.
const FLEET: u64 = 1 << 60;

#[derive(Default)]
pub(super) struct Fleet {
    requests: u64,
    /// The machines that have a new image, and the member whose address each of them has.
    addresses: BTreeMap<u64, u64>,
    /// The machines without data that ask for a place.
    newcomers: BTreeSet<u64>,
    departures: BTreeMap<u64, Departure>,
    /// The standbys that an operator has added, and has not promoted.
    manual: BTreeSet<u64>,
    /// A machine has left, so there may be fewer voters.
    has_shrunk: bool,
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
        self.options.replace_every_ms > 0
    }

    fn living(&self) -> impl Iterator<Item = &Member> {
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

    /// A machine mostly goes for good only if the voters that stay are a quorum. A swap may be under way.
    fn may_go(&mut self, id: u64) -> bool {
        let is_reckless = self.rng.random_range(0..150) == 0;
        let goes = |voter: &u64| {
            *voter == id
                || self.operator.lost.contains(voter)
                || self.fleet.departures.get(voter).is_some_and(|it| it.is_final)
        };
        is_reckless
            || self.newest_state().is_some_and(|state| quorum(&state.membership, |voter| !goes(voter)))
    }

    fn add_newcomer(&mut self, at_address_of: Option<u64>) {
        if self.living().count() < LIVING_MAX && self.members.len() < MACHINES_MAX {
            let id = self.add_machine();
            self.fleet.newcomers.insert(id);
            self.fleet.addresses.extend(at_address_of.map(|old| (id, self.address_of(old))));
        }
    }

    fn address_of(&self, id: u64) -> u64 {
        self.fleet.addresses.get(&id).copied().unwrap_or(id)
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
                MemberChange::Configure { id, settings, only_if_unset: false }
            }
            kind => {
                let (id, standby) = (self.add_machine(), kind == 3);
                // Before command version 5, the log does not show that an operator added a standby.
                let state = self.members[at].replica.as_ref().map(Replica::state);
                let is_recorded = state.is_some_and(|state| state.enabled_version >= HEALING_VERSION);
                self.fleet.manual.extend((standby && is_recorded).then_some(id));
                MemberChange::Add { id, peer_urls: vec![format!("http://m{id}")], standby }
            }
        };
        self.change(at, change);
    }

    fn begin_departure(&mut self, at: usize, presence: Presence, is_final: bool) {
        let member = &self.members[at];
        if member.replica.is_some() {
            let deadline = self.now + 5 * self.options.election_ticks * TICK_MS;
            let departure =
                Departure { presence, is_final, run: member.run, deadline, without_vote_at: None };
            self.fleet.has_shrunk |= presence == Presence::Leaving;
            self.fleet.departures.entry(member.id).or_insert(departure);
        }
    }

    /// Each fifth machine declines to vote. In half of the seeds, the machines are in three zones.
    fn description_of(&self, id: u64) -> Description {
        let presence =
            self.fleet.departures.get(&id).map_or(Presence::Running, |departure| departure.presence);
        let zone = if self.options.certificates { format!("z{}", id * id % 7 % 3) } else { String::new() };
        Description { presence: presence.into(), zone, declines_vote: id.is_multiple_of(5), has_token: true }
    }

    fn request_change(&mut self, at: usize, change: MemberChange) {
        self.fleet.requests += 1;
        self.input(at, Input::Change { token: Token(FLEET | self.fleet.requests), change });
    }

    /// The work of a member after each tick.
    pub(super) fn keep_up(&mut self, at: usize) {
        let (id, run) = (self.members[at].id, self.members[at].run);
        self.fleet.departures.retain(|of, departure| *of != id || departure.run == run);
        if self.continue_departure(at) || self.rng.random_range(0..UPKEEP_EVERY_TICKS) != 0 {
            return;
        }
        self.admit_newcomer(at);

        let description = self.description_of(id);
        let member = &mut self.members[at];
        let Some(replica) = member.replica.as_ref().filter(|_| !member.removed) else { return };
        let (state, now) = (replica.state(), member.clock.read(self.now));
        let own = state.members.get(&id);
        let lost_for = now.saturating_sub(replica.last_leader_contact().unwrap_or_default());
        if lost_for > Duration::from_millis(3 * self.options.election_ticks * TICK_MS) {
            self.ask_to_return(at);
        } else if own.is_some_and(|own| own.command_version == 0) {
            member.announced = false;
        } else if state.healing.is_none() && state.enabled_version >= HEALING_VERSION {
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

    /// The state of a member that could answer a machine on its peer port.
    fn state_for(&self, at: usize, asker: u64) -> Option<&State> {
        let member = &self.members[at];
        let is_reachable = !self.network.is_cut(asker, member.id) && !self.network.is_cut(member.id, asker);
        let replica = member.replica.as_ref().filter(|_| is_reachable && member.runs(self.now));
        replica.map(Replica::state).filter(|state| state.healing.is_some())
    }

    fn join(&mut self, through: usize, id: u64, incarnation: u64) {
        let declines_vote = self.description_of(id).declines_vote;
        let newcomer = Newcomer { incarnation, declines_vote, is_certified: false };
        let replica = self.members[through].replica.as_ref().filter(|replica| replica.status().healthy);
        if replica.is_some_and(|replica| has_place(replica.state(), id, &newcomer)) {
            let peer_urls = vec![format!("http://m{}", self.address_of(id))];
            self.request_change(through, MemberChange::Join { id, peer_urls, newcomer });
        }
    }

    fn admit_newcomer(&mut self, at: usize) {
        let Self { fleet, members, .. } = self;
        fleet
            .newcomers
            .retain(|id| members[(id - 1) as usize].stopped && members[(id - 1) as usize].run == 0);
        let waiting: Vec<u64> = self.fleet.newcomers.iter().copied().collect();
        if let Some(&id) = waiting.choose(&mut self.rng)
            && self.state_for(at, id).is_some()
        {
            self.join(at, id, 0);
        }
    }

    fn ask_to_return(&mut self, at: usize) {
        let Member { id, incarnation, .. } = self.members[at];
        let through = self.rng.random_range(0..self.members.len());
        let Some(state) = self.state_for(through, id) else { return };
        if state.members.contains_key(&id) {
            let members = (*state.members).clone();
            self.input(at, Input::Introduced { members });
        } else if !state.removed.contains(&id) {
            self.coverage.note("dropped members that ask to return");
            self.join(through, id, incarnation);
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
        assert!(
            !self.fleet.manual.contains(&member),
            "{reason:?}: {kind:?} of the operator's standby {member}"
        );
        let declines = self.description_of(member).declines_vote;
        assert!(kind != ChangeKind::Vote || !declines, "member {member} declines to vote, but got a vote");

        let Some(state) = self.members[at].replica.as_ref().map(Replica::state) else { return };
        let (voters, size) = (state.membership.voters.len() as u64, self.options.members);
        let is_near = voters <= size + 1 && (voters + 1 >= size || self.fleet.has_shrunk);
        assert!(is_near || self.options.has_operator, "there are {voters} voters instead of {size}");
    }

    /// Whether a lie has suspended a member, and the liar is lost. The cluster drops the liar, and then no
    /// member can refute it. Only an operator can help.
    pub(super) fn is_suspended_by_lost_liar(&self, id: u64) -> bool {
        let (member, lost) = (&self.members[(id - 1) as usize], &self.operator.lost);
        let has_conflict = member.replica.as_ref().is_some_and(|replica| {
            replica.participation() == Participation::Suspended(Problem::Conflict)
                && replica.state().membership.voters.iter().any(|voter| lost.contains(voter))
        });
        let has_objection = !member.disk.objectors.is_disjoint(lost);
        self.heals() && self.options.faulty_follower && (has_conflict || has_objection)
    }

    /// Describes what self-healing has still to do, after the faults have ended.
    pub(super) fn unhealed(&self) -> Option<String> {
        let state = self.newest_state()?;
        let Some(healing) = state.healing else {
            // A cluster whose founders have not all started in time needs `upgrade finish`.
            return (state.enabled_version >= HEALING_VERSION).then(|| "self-healing is off".to_owned());
        };
        if !healing.is_on {
            // The settings of an operator who was faster than the founders stay, and do not turn it on.
            return (!self.options.has_operator).then(|| "self-healing is off".to_owned());
        }
        let is_lost = |id: &u64| self.operator.lost.contains(id);
        let works = |id: &u64| !is_lost(id) && !self.is_suspended_by_lost_liar(*id);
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
        if !self.fleet.departures.is_empty()
            && self.living().any(|member| self.fleet.departures.contains_key(&member.id))
        {
            return Some("a member is stopping".to_owned());
        }

        let is_waiting = |member: &&Member| {
            let newcomer = Newcomer {
                declines_vote: self.description_of(member.id).declines_vote,
                ..Newcomer::default()
            };
            (!member.stopped || self.fleet.newcomers.contains(&member.id))
                && has_place(state, member.id, &newcomer)
        };
        self.living().find(is_waiting).map(|member| format!("machine {} has not joined", member.id))
    }

    /// Checks that the votes of a cluster without faults come to rest.
    pub(super) fn check_no_flapping(&mut self) {
        let voters = |world: &Self| world.newest_state().map(|state| state.membership.voters.clone());
        if self.newest_state().is_none_or(|state| state.healing.is_none()) {
            // Self-healing has not begun. It may still do so, and then move votes for the first time.
            return;
        }
        self.step_for(self.options.vote_delay_ms + 6_000);
        let before = voters(self);
        self.step_for(self.options.vote_delay_ms + 3_000);
        assert_eq!(voters(self), before, "the votes move although all members are well");
    }
}

/// Whether the cluster would admit a machine that it does not list.
fn has_place(state: &State, id: u64, newcomer: &Newcomer) -> bool {
    !state.members.contains_key(&id)
        && !state.removed.contains(&id)
        && state.healing.is_some_and(|healing| healing.has_place(&state.members, newcomer))
}
