//! Starts, stops and crashes members, and writes their checkpoints.

use super::{REQUEST_TIMEOUT, TICK, TICK_MS, World, v3};
use crate::bugs::Bug;
use crate::invariants::saved;
use crate::member::{Member, Program};
use crate::network::{Packet, Wire};
use prost::Message as _;
use quorate_core::proto::command::Entry;
use quorate_core::replica::{
    COMMAND_VERSION, Input, Participation, Recovered, Replica, ReplicaConfig, Token,
};
use raft::eraftpb;
use rand::{Rng as _, RngExt as _};
use std::time::Duration;

/// Interval at which a member saves cluster time.
const SAVE_CLOCK_MS: u64 = 1_000;

/// The wall clock at the start of a run, in milliseconds since 1970.
const FIRST_WALL_MS: u64 = 1_800_000_000_000;

/// Time from the end of a connection to the next attempt, as in `transport`.
const RETRY_MS: std::ops::Range<u64> = 25..50;

/// The token of all requests to finish an upgrade. Their answers are ignored.
const FINISH_UPGRADE: Token = Token(1 << 61);

impl World {
    pub(super) fn boot(&mut self, at: usize) {
        let first_tick = self.rng.random_range(0..TICK_MS);
        let member = &mut self.members[at];
        let clock = member.disk.clock.map(|(term, time, saved_at)| match self.options.bug {
            Some(Bug::LeaderlessTime) => (term, time.plus(self.now - saved_at)),
            _ => (term, time),
        });
        let recovered = member.disk.recover(clock, &mut self.rng, &mut self.coverage);
        if self.options.upgrades {
            self.choose_program(at, &recovered);
        }
        let Some(recovered) = self.obey_order(at, recovered) else { return };
        // A recovery applies the whole log, which may finish the upgrade. The older program then refuses to start.
        if recovered.state.command_version > COMMAND_VERSION {
            self.members[at].program = Program::Newer;
        }
        let versions = self.members[at].versions();
        let member = &mut self.members[at];
        member.disk.had_flag = member.has_flag;
        member.run += 1;
        member.clock.start(self.now);
        member.next_tick = Duration::from_millis(1 + first_tick);
        member.wake_at = None;
        let config = ReplicaConfig {
            id: member.id,
            session: member.id << 32 | member.run,
            seed: self.rng.next_u64(),
            tick: TICK,
            election_ticks: self.options.election_ticks as usize,
            request_timeout: REQUEST_TIMEOUT,
            incarnation: member.incarnation,
            strict_reconfig: true,
            hands_over: true,
            log_held_bytes: self.options.log_held_bytes,
            quota_bytes: 0,
            versions,
            thresholds: self.options.thresholds,
        };
        let mut replica = Replica::new(config, recovered, Duration::ZERO)
            .expect("a member must be able to start from its disk");
        replica.set_wall_clock(Duration::ZERO, Duration::from_millis(FIRST_WALL_MS + self.now));
        replica.restore_recoveries(member.disk.recoveries.clone());
        replica.suspend_for(Duration::ZERO, member.disk.objectors.clone());
        member.checkpointed = replica.state().applied.index;
        member.notified = replica.state().store.index();
        member.view = Some(replica.state().store.clone());
        member.replica = Some(replica);
        let (run, index) = (self.members[at].run, self.members[at].notified);
        self.trace.note(self.now, at, "boot, run, index", &[run, index]);
        let id = self.members[at].id;
        for peer in
            self.ids().into_iter().filter(|peer| *peer != id && self.knows(at, *peer)).collect::<Vec<_>>()
        {
            self.input(at, Input::Connected { peer });
            self.network.deliver_at(Packet { from: id, to: peer, wire: Wire::Connected }, self.now + 5);
        }
        self.flush(at);
    }

    /// The operator upgrades a member, goes back to the older program if it can read the disk, or
    /// finishes the upgrade.
    fn choose_program(&mut self, at: usize, disk: &Recovered) {
        let needs =
            |entry: &eraftpb::Entry| Entry::decode(entry.data.clone()).map_or(1, |entry| entry.version);
        let needs_newer =
            disk.entries.iter().map(needs).fold(disk.state.command_version, u32::max) > COMMAND_VERSION;
        let choice = self.rng.random_range(0..4);
        let member = &mut self.members[at];
        let is_upgraded = member.program == Program::Newer;
        if !is_upgraded && (needs_newer || (member.run > 0 && choice < 2)) {
            member.program = Program::Newer;
            self.coverage.note("members upgraded");
        } else if is_upgraded && !needs_newer && choice == 0 {
            member.program = Program::Older;
            self.coverage.note("members downgraded");
        } else if is_upgraded && choice == 1 {
            member.inputs.push(Input::FinishUpgrade { token: FINISH_UPGRADE });
        }
    }

    /// A member with the older program cannot follow the cluster any more. The operator upgrades it.
    pub(super) fn upgrade_outdated(&mut self, at: usize) {
        if self.members[at].replica.is_some() {
            self.coverage.note("outdated members upgraded");
            self.stop(at, self.now + 100, false);
            self.members[at].program = Program::Newer;
        }
    }

    /// Crashes a member: its process is killed, or its machine loses power.
    pub(super) fn crash(&mut self, at: usize) {
        let longest = [50, 50, 6_000, 12_000][self.rng.random_range(0..4)];
        let power_failure = self.rng.random_range(0..2) == 0;
        let down_until = self.now + self.rng.random_range(1..longest);
        if self.members[at].replica.is_some() {
            self.coverage.note("crashes");
            self.stop(at, down_until, power_failure);
        }
    }

    /// Stops a member after a failed fsync, as the server does, and restarts it later.
    pub(super) fn stop_for_disk(&mut self, at: usize) {
        self.coverage.note("fsync failed");
        let down_until = self.now + self.rng.random_range(1..3_000);
        self.stop(at, down_until, false);
    }

    pub(super) fn stop(&mut self, at: usize, down_until: u64, power_failure: bool) {
        let member = &mut self.members[at];
        self.trace.note(self.now, at, "end, down until", &[down_until]);
        if member.replica.as_ref().is_some_and(|replica| !replica.has_keys()) {
            self.coverage.note("without keys: process ended");
        }
        (member.replica, member.view) = (None, None);
        member.holds_until = 0;
        member.crash_at = None;
        member.dirty = false;
        (member.announcing, member.announced) = (false, false);
        member.space_level = quorate_core::replica::SpaceLevel::Ample;
        member.inputs.clear();
        member.log_reads.clear();
        member.authenticated.clear();
        member.survey = None;
        member.late_surveys.clear();
        member.shown_disputes.clear();
        member.paused_until = 0;
        member.down_until = down_until;
        member.foreign_entries.clear();
        member.disk.crash(&mut self.rng, &mut self.coverage);
        self.finish_arrival(at);
        let member = &mut self.members[at];
        member.arrival = None;
        if power_failure {
            self.network.drop_packets_of(member.id);
        } else {
            self.close_port(at);
        }
        self.forget_snapshots(at);
        let lost = self.clients.on_member_crashed(at);
        self.coverage.note_many("requests lost in a crash", lost);
        for watcher in self.watchers.iter_mut().filter(|w| w.at == Some(at)) {
            watcher.at = None;
            watcher.back_at = self.now + self.rng.random_range(1..1_000);
        }
    }

    /// The connections to a process end, and the next attempts of the other members are refused.
    fn close_port(&mut self, at: usize) {
        let Member { id: from, down_until, .. } = self.members[at];
        for to in self.ids().into_iter().filter(|to| *to != from) {
            let refused_at = self.now + self.rng.random_range(RETRY_MS);
            if refused_at < down_until && !self.network.is_cut(from, to) {
                self.network.deliver_at(Packet { from, to, wire: Wire::Unreachable }, self.now + 1);
                self.network.deliver_at(Packet { from, to, wire: Wire::PortClosed }, refused_at);
            }
        }
    }

    pub(super) fn save_clock(&mut self, at: usize) {
        let member = &mut self.members[at];
        let saved_at = member.disk.clock.map_or(0, |(_, _, saved_at)| saved_at);
        if self.now >= saved_at + SAVE_CLOCK_MS
            && let Some(replica) = &member.replica
        {
            let (term, time) = replica.known_time(member.clock.read(self.now));
            member.disk.clock = Some((term, time, self.now));
        }
    }

    pub(super) fn reconnect_watchers(&mut self) {
        for watcher in &mut self.watchers {
            if watcher.at.is_some() || watcher.back_at > self.now {
                continue;
            }
            let at = self.rng.random_range(0..self.members.len());
            watcher.back_at = self.now + self.rng.random_range(1..200);
            let member = &self.members[at];
            let accepts_clients = member.runs(self.now)
                && !member.removed
                && !member.is_wiped()
                && !self.may_have_forked
                && self.reachable[at];
            let Some(replica) = member.replica.as_ref().filter(|_| accepts_clients) else { continue };
            if replica.participation() != Participation::Full {
                continue;
            }
            watcher.at = Some(at);
            if let Some(view) = &member.view
                && self.options.bug != Some(Bug::WatchResumedAtPresent)
            {
                watcher.resume(view, &mut self.coverage);
            }
        }
    }

    /// Starts a checkpoint if enough entries were applied since the last one.
    pub(super) fn maybe_checkpoint(&mut self, at: usize) {
        let history = self.history_of(at);
        let duration = match self.options.checkpoint_ms {
            0 => 0,
            ms => self.rng.random_range(0..ms),
        };
        let member = &mut self.members[at];
        let Some(replica) = member.replica.as_ref().filter(|replica| replica.has_keys()) else { return };
        let state = replica.state();
        if member.disk.checkpointing.is_none()
            && state.applied.index >= member.checkpointed + self.options.checkpoint_every
        {
            member.checkpointed = state.applied.index;
            member.disk.checkpointing = Some((self.now + duration, state.clone()));
            if let Some(history) = history {
                self.invariants.raft[history].same_state.head(state);
            }
        }
    }

    pub(super) fn finish_checkpoint(&mut self, at: usize) {
        let limits = v3::limits_of(&self.options, self.members[at].id);
        let disk = &mut self.members[at].disk;
        if disk.checkpointing.as_ref().is_none_or(|(due, _)| *due > self.now) {
            return;
        }
        let Some((_, state)) = disk.checkpointing.take() else { return };
        if disk.full_until > self.now || self.rng.random_range(0..50) == 0 {
            // This is not an error, because the log is kept.
            self.coverage.note("checkpoint failed");
            return;
        }
        let upto = disk.write_checkpoint(&state, limits);
        let loaded = disk.checkpoints().iter().find(|kept| kept.applied == state.applied);
        if let Some(loaded) = loaded.filter(|_| !self.options.black_box) {
            saved::check(&state, loaded);
            saved::count_parts(&state, &mut self.coverage);
        }
        self.input(at, Input::Compactable { upto });
    }
}
