//! The interface of the core: `step` processes one input, and `flush` returns the effects.

use crate::proto::command::request::Body;
use crate::proto::command::{Announce, EnableVersion, MigrationStep, Write};
use crate::replica::core::Replica;
use crate::replica::effects::{Effects, Input, RaftStatus, Reply, Token, WakeThresholds};
use crate::replica::failure::Failure;
use crate::replica::fatal::FatalError;
use crate::replica::participation::verdict::{Participation, SplitSign};
use crate::replica::requests::pending;
use crate::replica::state::auth;
use crate::replica::state::codec;
use crate::replica::state::codec_v3;
use crate::replica::state::conf_change;
use raft::SnapshotStatus;
use std::time::Duration;

impl Replica {
    /// Processes one input. No input of a peer or client makes it fail or panic.
    pub fn step(&mut self, now: Duration, input: Input) {
        if self.participation != Participation::Full {
            return self.step_idle(now, input);
        }
        match input {
            Input::Tick => self.tick(now),
            Input::Write { token, command } => {
                let write = Write { embedded: true, ..codec::encode(command) };
                self.add_request(now, token, Body::Write(write));
            }
            Input::ClientWrite { token, command, auth_revision, user } => {
                let write = Write { auth_revision, user, ..codec::encode(command) };
                self.add_request(now, token, Body::Write(write));
            }
            Input::WriteV3 { token, write } => {
                self.add_request(now, token, Body::WriteV3(codec_v3::encode(write)));
            }
            Input::ChangeAuth { token, auth } => {
                self.add_request(now, token, Body::Auth(auth::encode(&auth)));
            }
            Input::ChangeTokens { token, change } => {
                self.add_request(now, token, Body::Tokens(auth::encode_token_change(change)));
            }
            Input::ChangeLimit { token, change } => self.add_request(now, token, Body::Limit(change)),
            Input::Announce { token, name, client_urls } => {
                let announce = Announce {
                    member: self.config.id,
                    name,
                    client_urls,
                    incarnation: self.config.incarnation,
                    command_version: self.config.versions.newest,
                };
                self.add_request(now, token, Body::Announce(announce));
            }
            Input::Migrate { token, step } => {
                self.add_request(now, token, Body::Migration(MigrationStep { step: Some(step) }));
            }
            Input::FinishUpgrade { token } => {
                let version = self.state.supported_version();
                self.add_request(now, token, Body::EnableVersion(EnableVersion { version }));
            }
            Input::Change { token, change } => {
                self.add_request(now, token, Body::Change(conf_change::encode(change)));
            }
            Input::UnverifiedClaim => self.on_unverified_claim(),
            Input::Reports { reports, complete } => self.on_reports(now, &reports, complete),
            Input::Called { from, incarnation, verified } => self.on_called(now, from, incarnation, verified),
            Input::SecondCluster { peer } => self.suspect_split(now, peer, SplitSign::DataDirectory),
            Input::Read { token } => {
                if self.reads.len() >= pending::PENDING_MAX {
                    self.fail(token, Failure::Overloaded);
                } else {
                    self.reads.add(token, now, self.config.request_timeout);
                }
            }
            Input::Frame { from, messages, forwarded, leader_status } => {
                self.receive(now, from, messages, forwarded, leader_status);
            }
            Input::Signals { from, signals } => self.receive_signals(now, from, signals),
            Input::Snapshot { message, state } => self.receive_snapshot(*message, state),
            Input::Persisted { number } => self.on_persisted(now, number),
            Input::LogRead { peer, read } => self.on_log_read(peer, read),
            Input::DiskFull => self.writes.disk_full = true,
            Input::Stopping => self.save_commit(),
            Input::Abandoned { tokens } => self.abandon(&tokens),
            Input::PortClosed { peer } => self.on_port_closed(now, peer),
            Input::Compactable { upto } => self.on_compactable(upto),
            Input::Connected { peer } => self.on_connected(peer),
            Input::Unreachable { peer } => self.on_unreachable(peer),
            Input::MessagesLost { peer } => self.raw.report_unreachable(peer),
            Input::SnapshotSent { peer, ok } => {
                if ok {
                    self.probes.on_snapshot_sent(peer, self.changes.ticks);
                }
                let status = if ok { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                self.raw.report_snapshot(peer, status);
            }
            Input::DiskSpace { low } => self.set_disk_space(low),
            Input::MoveLeader { to } => self.move_leader(now, to),
            Input::TransferLeadership => self.transfer_leadership(),
        }
    }

    /// Returns what the caller must do now.
    ///
    /// # Errors
    /// An invariant is broken, and the member must stop.
    pub fn flush(&mut self, now: Duration) -> Result<Effects, FatalError> {
        self.update_split(now);
        if self.participation != Participation::Full {
            return Ok(self.idle_effects());
        }
        self.trim_log();
        self.campaign_in_turn(now);
        // A proposal creates a new `Ready`, and processing a `Ready` can complete an election,
        // after which this member can propose.
        loop {
            self.presume_persisted(now);
            // Entries may wait here for a membership change whose commit index was not on disk yet.
            self.apply_committed(now)?;
            self.update_status(now);
            let shortest_ttl = self.lifetimes.shortest(self.state.time);
            self.clock.advance_limit(self.state.applied.index, self.config.tick, shortest_ttl, now);
            if self.removal_pending && self.raw.raft.lead_transferee.is_none() {
                self.transfer_leadership();
            }
            self.route(now);
            self.propose_changes(now);
            self.propose(now);
            if self.status.leader != 0
                && let Some(context) = self.reads.begin(now)
            {
                self.raw.read_index(context);
            }
            self.broadcast_commit(now);
            self.serve_backlogs();
            if !self.raw.has_ready() && !self.writes.commit_due {
                break;
            }
            self.process_ready(now)?;
        }
        self.update_races(now);
        self.answer_slow_renewals(now);
        self.report_received(now);
        if self.has_keys() {
            let effects = &mut self.effects;
            self.reads
                .take_ready(self.state.applied.index, |token| effects.replies.push(Reply::Read { token }));
        }
        let mut effects = std::mem::take(&mut self.effects);
        effects.send.retain(|(to, _)| !self.conflicts.contains(*to));
        effects.wake_at = self.wake_at(now);
        effects.wake_thresholds = self.wake_thresholds(now);
        Ok(effects)
    }

    /// Processes an input while this member does not take part in the cluster. Requests fail, and
    /// messages of peers are ignored.
    fn step_idle(&mut self, now: Duration, input: Input) {
        match input {
            Input::Write { token, .. }
            | Input::ClientWrite { token, .. }
            | Input::WriteV3 { token, .. }
            | Input::ChangeAuth { token, .. }
            | Input::ChangeTokens { token, .. }
            | Input::ChangeLimit { token, .. }
            | Input::Read { token }
            | Input::Announce { token, .. }
            | Input::Migrate { token, .. }
            | Input::FinishUpgrade { token }
            | Input::Change { token, .. } => self.fail(token, self.participation_failure()),
            Input::Tick => self.tick_survey(),
            Input::UnverifiedClaim => self.on_unverified_claim(),
            Input::Called { from, incarnation, verified } => self.on_called(now, from, incarnation, verified),
            Input::SecondCluster { peer } => self.suspect_split(now, peer, SplitSign::DataDirectory),
            Input::Reports { reports, complete } => {
                if matches!(self.participation, Participation::Suspended(_)) {
                    self.on_reports(now, &reports, complete);
                }
            }
            Input::Persisted { number } => self.on_persisted(now, number),
            Input::LogRead { peer, read } => self.on_log_read(peer, read),
            Input::SnapshotSent { peer, .. } => self.raw.report_snapshot(peer, SnapshotStatus::Failure),
            Input::Unreachable { peer } => self.on_unreachable(peer),
            Input::MessagesLost { peer } => self.raw.report_unreachable(peer),
            Input::Connected { peer } => self.on_connected(peer),
            Input::DiskSpace { low } => self.set_disk_space(low),
            // Nothing else replaces the dropped keys. It is installed when the suspension ends.
            Input::Snapshot { message, state } if self.awaits_snapshot() => {
                self.receive_snapshot(*message, state);
            }
            Input::Frame { .. }
            | Input::Signals { .. }
            | Input::Snapshot { .. }
            | Input::DiskFull
            | Input::Stopping
            | Input::Abandoned { .. }
            | Input::PortClosed { .. }
            | Input::Compactable { .. }
            | Input::MoveLeader { .. }
            | Input::TransferLeadership => {}
        }
    }

    pub(crate) fn fail(&mut self, token: Token, reason: Failure) {
        self.effects.replies.push(Reply::Failed { token, reason });
    }

    fn add_request(&mut self, now: Duration, token: Token, body: Body) {
        if let Some(reason) = self.version_failure(&body).or_else(|| self.space_failure(&body)) {
            self.fail(token, reason);
            return;
        }
        if let Err(token) = self.pending.add(token, body, now, self.config.request_timeout) {
            self.fail(token, Failure::Overloaded);
        }
    }

    /// When the caller must call `step` again even if nothing happens.
    fn wake_at(&self, now: Duration) -> Option<Duration> {
        let can_propose = self.has_room_for_entries();
        let expiry = self.next_expiry().filter(|_| can_propose);
        let leader = self.status.leader != 0;
        let unsent = self.pending.wake_at().filter(|_| leader);
        let takes_queued = can_propose
            && self.clock.is_ready_leader()
            && !self.waits_for_disk(now)
            && (self.queue.has_urgent() || self.room_in_window() > 0);
        let queued = self.queue.wake_at().filter(|_| takes_queued);
        let reads = self.reads.wake_at(leader);
        let timers =
            [expiry, unsent, queued, reads, self.commit_broadcast.wake_at(), self.failover.wake_at()];
        timers.into_iter().flatten().min()
    }

    /// How many more requests should wake the core. The first request of each kind always does,
    /// because it starts the timer of its batch.
    fn wake_thresholds(&self, now: Duration) -> WakeThresholds {
        let reads = self.reads.wake_threshold();
        match self.status {
            RaftStatus { leader: 0, .. } => WakeThresholds::default(),
            _ if self.low_space().is_some() => WakeThresholds::default(), // refuse without delay
            RaftStatus { leads: true, .. } => {
                let (renewals, writes) = self.queue.wake_thresholds(self.waits_for_disk(now));
                WakeThresholds { reads, renewals, writes }
            }
            _ => WakeThresholds { reads, renewals: self.pending.wake_threshold(), writes: 1 },
        }
    }
}
