//! The faults beside the update of a scaling group, and the check that no machine loses its place without need.

use super::{TICK_MS, World};
use crate::member::Member;
use crate::options::Signal;
use quorate_core::fleet::{StartSignal, Token};
use quorate_core::proto::command::{Batch, Change, ChangeKind, HealingReason, Request, request::Body};
use quorate_core::replica::{BASELINE_VERSION, Input, Presence, Replica};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The longest of the short times for which the discovery service is down.
const SERVICE_DOWN_MS: u64 = 5_000;

/// The time for an fsync while all disks are slow.
const SLOW_SYNC_MS: Range<u64> = 1_500..3_500;

#[derive(Default)]
pub(super) struct GroupFaults {
    /// The voter whose disk hangs or is full.
    pub(super) stalled: Option<u64>,
    /// When each member was last healthy, or else when it started.
    healthy_at: BTreeMap<u64, u64>,
    /// The last time for which each member was not healthy, if that has ended.
    last_gaps: BTreeMap<u64, Range<u64>>,
}

impl World {
    /// Begins at most one fault, just before a new machine starts. The update ends the machine `next` afterwards.
    pub(super) fn disturb_update(&mut self, next: u64) {
        self.machines.blocked_client_port = None;
        match self.rng.random_range(0..24) {
            0..=2 => self.machines.service_down_until = self.now + self.rng.random_range(1..SERVICE_DOWN_MS),
            3..=5 => self.machines.token = Some(Token::Missing(String::new())),
            6..=8 => self.machines.token = Some(Token::Open),
            9 => {
                self.coverage.note("long silences of the service");
                let longer_than_signal = StartSignal::ALONE_MAX.as_millis() as u64 + SERVICE_DOWN_MS;
                self.machines.service_down_until = self.now + longer_than_signal;
            }
            10..=12 => self.stall_voter(next),
            13..=16 => {
                self.machines.blocked_client_port =
                    self.ids().into_iter().find_map(|id| self.forwards_to(id));
                if self.machines.blocked_client_port.is_some() {
                    self.coverage.note("blocked client ports");
                }
            }
            _ => {}
        }
    }

    /// Sometimes pauses a new member that has not given its signal yet, so that the leader misses it.
    pub(super) fn pause_newcomer(&mut self, id: u64, signal: Signal) {
        if self.rng.random_range(0..4) != 0 {
            return;
        }
        let (at, until) =
            ((id - 1) as usize, self.now + self.rng.random_range(0..self.options.vote_delay_ms));
        while self.now < until && !self.gives_signal(id, signal) {
            self.step(self.now + TICK_MS);
        }
        if self.members[at].replica.is_some() && !self.gives_signal(id, signal) {
            self.coverage.note("pauses on probation");
            self.pause(at);
        }
    }

    /// The cluster survives one fault at a time, so all other voters must work.
    fn stall_voter(&mut self, except: u64) {
        let voters = self.voters();
        let works = |id: &u64| self.gives_signal(*id, Signal::Health);
        if voters.len() as u64 != self.options.members || !voters.iter().all(works) {
            return;
        }
        let id = voters.into_iter().filter(|id| *id != except).choose(&mut self.rng).expect("three voters");
        self.coverage.note("voters that store nothing");
        self.group_faults.stalled = Some(id);
        let disk = &mut self.members[(id - 1) as usize].disk;
        if self.rng.random_range(0..2) == 0 {
            disk.hangs_until = u64::MAX;
        } else {
            (disk.full_until, disk.low_space_until) = (u64::MAX, u64::MAX);
        }
    }

    /// A new machine has given its signal. Three voters survive a further loss only if all of them store entries.
    pub(super) fn check_stalled_voter(&self) {
        let has_vote = self.group_faults.stalled.is_some_and(|id| self.voters().contains(&id));
        assert!(
            !has_vote || self.options.members > 3,
            "the update goes on beside a voter that stores nothing"
        );
    }

    pub(super) fn repair_disk(&mut self) {
        let Some(id) = self.group_faults.stalled.take() else { return };
        let disk = &mut self.members[(id - 1) as usize].disk;
        (disk.hangs_until, disk.full_until, disk.low_space_until) = (0, 0, 0);
        for (due, _) in &mut disk.queue {
            *due = self.now;
        }
    }

    fn voters(&self) -> Vec<u64> {
        self.newest_state().expect("a member has the data").membership.voters.clone()
    }

    /// Stops a standby in order, and starts it again before the vote delay has passed.
    pub(super) fn restart_standby(&mut self) {
        let state = self.newest_state().expect("a member has the data");
        let is_full = state.members.len() as u64 >= self.options.members_max;
        let runs = |id: &u64| self.members[(id - 1) as usize].replica.is_some();
        let Some(id) = state.membership.learners.iter().copied().find(runs).filter(|_| is_full) else {
            return;
        };
        let at = (id - 1) as usize;
        self.coverage.note("restarts in a full cluster");
        self.begin_departure(at, Presence::Stopping, false);
        self.await_that("the standby has stopped", |world| world.members[at].replica.is_none());
        self.members[at].down_until = self.now + self.options.vote_delay_ms * 2 / 3;
        self.await_health(&[id]);
    }

    /// No disk is better than another one, so a move of a vote would gain nothing.
    pub(super) fn slow_down_all_disks(&mut self) {
        self.coverage.note("periods with slow disks");
        self.votes.take_moves();
        // The first slow write may wait for a request, and takes up to a round.
        let (mut slowest, measured_at) = (BTreeSet::new(), self.now + 2 * SLOW_SYNC_MS.end);
        for round in 0..10 {
            for member in &mut self.members {
                member.disk.sync_takes_ms = self.rng.random_range(SLOW_SYNC_MS);
            }
            if round == 0 {
                // Clocks drift by up to a tenth, and the leader measures in ticks.
                let delay = self.options.vote_delay_ms * 9 / 10 - TICK_MS;
                slowest.extend(self.members.iter().filter(|m| m.disk.sync_takes_ms >= delay).map(|m| m.id));
            }
            self.step_for(SLOW_SYNC_MS.end);
        }
        self.check_moves_with_slow_disks(&slowest, measured_at);
        for member in &mut self.members {
            member.disk.sync_takes_ms = 0;
        }
        self.step_for(2 * SLOW_SYNC_MS.end);
    }

    /// Implements `Bug::StandbyEvicted`. The leader gets the drop like a forwarded request, just before the join.
    pub(super) fn evict_for(&mut self, zone: &str) {
        let Some(at) = self.members.iter().position(Member::leads) else { return };
        let Some(state) = self.members[at].replica.as_ref().map(Replica::state) else { return };
        let count_in =
            |zone: &str| state.members.values().filter(|info| info.description.zone == zone).count();
        let needs_place = state.members.len() as u64 >= self.options.members_max && count_in(zone) == 0;
        let surplus =
            state.members.iter().find(|(_, info)| info.is_spare() && count_in(&info.description.zone) > 1);
        let Some((&member, _)) = surplus.filter(|_| needs_place) else { return };

        let (kind, reason) = (ChangeKind::Drop.into(), HealingReason::Zones.into());
        let body = Some(Body::Change(Change { kind, member, reason, ..Change::default() }));
        let batch = Batch {
            requests: vec![Request { number: 0, body }],
            version: BASELINE_VERSION,
            ..Batch::default()
        };
        self.input(
            at,
            Input::Frame { from: member, messages: vec![], forwarded: vec![batch], leader_status: None },
        );
    }

    /// A machine of a missing zone asks for a place, but a firewall keeps the members from it.
    pub(super) fn start_unreachable_machine(&mut self, zone: u64) {
        self.coverage.note("blocked peer ports");
        let id = self.start_in_zone(zone, None);
        self.machines.blocked_peer_port = Some(id);
        for other in self.ids() {
            self.network.cut(other, id);
            self.network.cut(id, other);
        }
        self.step_for(self.options.vote_delay_ms + 10_000);
        self.end_machine(id, true);
    }

    pub(super) fn note_health(&mut self, id: u64) {
        let member = &self.members[(id - 1) as usize];
        // A paused process still has its last status.
        let Some(replica) = member.replica.as_ref().filter(|_| member.paused_until <= self.now) else {
            return;
        };
        // A member that has just joined is absent from its start on, and not for longer.
        if replica.status().healthy || !self.group_faults.healthy_at.contains_key(&id) {
            let before = self.group_faults.healthy_at.insert(id, self.now).unwrap_or(0);
            if self.now > before + TICK_MS {
                self.group_faults.last_gaps.insert(id, before..self.now);
            }
        }
    }

    /// The leader at an index has dropped a standby. That must have been gone for the vote delay, or it has stopped
    /// and no other standby can take a vote.
    pub(super) fn check_drop(&self, at: usize, id: u64) {
        let Some(state) = self.members[at].replica.as_ref().map(Replica::state) else { return };
        let absence = |id: &u64| {
            // The leader may have decided just before the member returned.
            let is_recent = |gap: &&Range<u64>| self.now < gap.end + self.options.election_ticks * TICK_MS;
            let ended =
                self.group_faults.last_gaps.get(id).filter(is_recent).map_or(0, |gap| gap.end - gap.start);
            self.group_faults.healthy_at.get(id).map_or(u64::MAX, |at| ended.max(self.now - at))
        };
        // Clocks drift by up to a tenth, and a member stays healthy for an election timeout without its leader.
        let delay = self.options.vote_delay_ms * 9 / 10 - (self.options.election_ticks + 2) * TICK_MS;
        if absence(&id) >= delay {
            return;
        }
        let is_ready = |other: &u64| {
            state.members[other].description.presence() == Presence::Running && absence(other) <= TICK_MS
        };
        assert!(absence(&id) > TICK_MS, "the living standby {id} was dropped");
        assert!(
            !state.membership.learners.iter().any(is_ready),
            "the standby {id} lost its place without need"
        );
    }
}
