//! Passes each input to the parts that it concerns.

use crate::proto::command::request::Body;
use crate::proto::command::{Announce, EnableVersion, MigrationStep, Write};
use crate::proto::peer::SpaceLevel;
use crate::replica::effects::Token;
use crate::replica::input::Input;
use crate::replica::log::position::LogPosition;
use crate::replica::participation::verdict::{Participation, SplitSign};
use crate::replica::state::{auth, codec, codec_v3, conf_change};
use crate::replica::step::Replica;
use raft::SnapshotStatus;
use raft::eraftpb::Entry;
use std::collections::BTreeSet;
use std::time::Duration;

impl Replica {
    /// Processes one input. No input of a peer or client makes it fail or panic.
    pub fn step(&mut self, now: Duration, input: Input) {
        if !self.participant.takes_part() {
            return self.step_idle(now, input);
        }
        match input {
            Input::Tick => self.tick(now),

            // Requests of local clients. All but reads become requests in the log.
            Input::Read { token } => self.requests.add_read(&self.node, &mut self.effects, now, token, 1),
            Input::SharedRead { token, readers } => {
                self.requests.add_read(&self.node, &mut self.effects, now, token, readers);
            }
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
                self.add_request(now, token, self.state().auth_request(&auth));
            }
            Input::ChangeTokens { token, change } => {
                self.add_request(now, token, Body::Tokens(auth::encode_token_change(change)));
            }
            Input::ChangeLimit { token, change } => self.add_request(now, token, Body::Limit(change)),
            Input::Announce { token, name, client_urls } => {
                let announce = Announce {
                    member: self.node.id(),
                    name,
                    client_urls,
                    incarnation: self.node.config().incarnation,
                    command_version: self.node.config().versions.newest,
                };
                self.add_request(now, token, Body::Announce(announce));
            }
            Input::Migrate { token, step } => {
                self.add_request(now, token, Body::Migration(MigrationStep { step: Some(step) }));
            }
            Input::FinishUpgrade { token } => {
                let version = self.state().supported_version();
                self.add_request(now, token, Body::EnableVersion(EnableVersion { version }));
            }
            Input::Change { token, change } => {
                self.add_request(now, token, Body::Change(conf_change::encode(change)));
            }
            Input::Abandoned { tokens } => self.abandon(&tokens),

            // The other members, and the connections to them.
            Input::Frame { from, messages, forwarded, leader_status } => {
                self.receive(now, from, messages, forwarded, leader_status);
            }
            Input::Signals { from, signals } => self.receive_signals(now, from, signals),
            Input::Snapshot { message, state } => self.receive_snapshot(*message, state),
            Input::SnapshotSent { peer, ok } => self.on_snapshot_sent(peer, ok),
            Input::Connected { peer } => self.on_connected(peer),
            Input::Unreachable { peer } => self.on_unreachable(peer),
            Input::MessagesLost { peer } => self.node.report_unreachable(peer),
            Input::PortClosed { peer } => self.on_port_closed(now, peer),

            // Doubts whether this member belongs to its cluster.
            Input::UnverifiedClaim => self.participant.on_unverified_claim(),
            Input::HasServed => self.health.end_probation(),
            Input::Introduced { members } => {
                self.participant.introduce(&self.node, &mut self.effects, members);
            }
            Input::Reports { reports, complete } => self.on_reports(now, &reports, complete),
            Input::Called { from, incarnation, verified } => self.on_called(now, from, incarnation, verified),
            Input::SecondCluster { peer } => self.suspect_split(now, peer, SplitSign::DataDirectory),
            Input::OtherFounding { peer } => self.suspect_split(now, peer, SplitSign::Founding),
            Input::Refused => self.participant.on_refused(),
            Input::Disputed { from, recoveries } => {
                self.participant.on_disputed(&self.node, &mut self.effects, now, from, &recoveries);
            }

            // The disk.
            Input::Persisted { number } => self.on_persisted(now, number),
            Input::LogRead { peer, read } => self.on_log_read(peer, read),
            Input::DiskFull => self.log.on_disk_full(),
            Input::DiskSpace { level } => self.set_disk_space(level),
            Input::Compactable { upto } => self.on_compactable(upto),

            // The operator.
            Input::MoveLeader { to } => self.move_leader(now, to),
            Input::TransferLeadership => self.transfer_leadership(),
            Input::Stopping => self.log.save_commit(&self.node),
        }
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
            | Input::SharedRead { token, .. }
            | Input::Announce { token, .. }
            | Input::Migrate { token, .. }
            | Input::FinishUpgrade { token }
            | Input::Change { token, .. } => self.effects.fail(token, self.participant.failure()),

            // The survey can end a suspension.
            Input::Tick => self.tick_survey(),
            Input::UnverifiedClaim => self.participant.on_unverified_claim(),
            Input::HasServed => self.health.end_probation(),
            Input::Introduced { members } => {
                self.participant.introduce(&self.node, &mut self.effects, members);
            }
            Input::Called { from, incarnation, verified } => self.on_called(now, from, incarnation, verified),
            Input::SecondCluster { peer } => self.suspect_split(now, peer, SplitSign::DataDirectory),
            Input::OtherFounding { peer } => self.suspect_split(now, peer, SplitSign::Founding),
            Input::Refused => self.participant.on_refused(),
            Input::Disputed { from, recoveries } => {
                self.participant.on_disputed(&self.node, &mut self.effects, now, from, &recoveries);
            }
            Input::Reports { reports, complete } => {
                if matches!(self.participation(), Participation::Suspended(_)) {
                    self.on_reports(now, &reports, complete);
                }
            }

            // The parts must know the disk and the connections when this member continues.
            Input::Persisted { number } => self.on_persisted(now, number),
            Input::LogRead { peer, read } => self.on_log_read(peer, read),
            Input::SnapshotSent { peer, .. } => {
                self.node.report_snapshot(peer, SnapshotStatus::Failure);
            }
            Input::Unreachable { peer } => self.on_unreachable(peer),
            Input::MessagesLost { peer } => self.node.report_unreachable(peer),
            Input::Connected { peer } => self.on_connected(peer),
            Input::DiskSpace { level } => self.set_disk_space(level),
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

    fn add_request(&mut self, now: Duration, token: Token, body: Body) {
        match self.admission.refusal(&self.node, &body) {
            Some(reason) => self.effects.fail(token, reason),
            None if self.requests.must_wait(&self.node, now, &body) => {
                let (_, time) = self.known_time(now);
                self.requests.add_to_backlog(&self.node, now, time, token, body);
            }
            None => self.requests.add_write(&self.node, &mut self.effects, now, token, body),
        }
    }

    fn abandon(&mut self, tokens: &BTreeSet<Token>) {
        let numbers = self.requests.abandon(tokens);
        if let Some(leader) = &mut self.leader {
            leader.abandon(self.requests.session(), &numbers);
        }
    }

    fn on_connected(&mut self, peer: u64) {
        self.peers.on_connected(peer);
        self.elections.failover().on_connected(peer);
        self.participant.on_connected(peer);
        if let Some(leader) = &mut self.leader {
            leader.replication().on_connected(peer);
        }
        if peer == self.node.status().leader {
            self.requests.resend_all();
        }
    }

    fn on_unreachable(&mut self, peer: u64) {
        self.peers.on_unreachable(peer);
        self.node.report_unreachable(peer);
    }

    fn on_port_closed(&mut self, now: Duration, peer: u64) {
        if !self.peers.is_connected(peer) {
            let is_unreliable = self.log.disk().is_unreliable(now);
            self.elections.failover().on_port_closed(
                &mut self.node,
                &self.participant,
                now,
                peer,
                is_unreliable,
            );
        }
    }

    fn on_snapshot_sent(&mut self, peer: u64, ok: bool) {
        if ok && let Some(leader) = &mut self.leader {
            leader.replication().on_snapshot_sent(&self.node, peer);
        }
        let status = if ok { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(peer, status);
    }

    fn on_persisted(&mut self, now: Duration, number: u64) {
        let messages = self.log.on_persisted(&mut self.node, now, number);
        self.send(messages);
    }

    fn on_log_read(&mut self, peer: u64, read: Option<(LogPosition, Vec<Entry>)>) {
        if let Some(leader) = &mut self.leader {
            leader.replication().on_log_read(&mut self.node, peer, read);
        }
    }

    fn set_disk_space(&mut self, level: SpaceLevel) {
        if level == self.admission.own_level() {
            return;
        }
        self.admission.set_own_level(level);
        if let Some(leader) = &mut self.leader {
            leader.handover().on_disk_space_changed();
        }
    }

    fn on_compactable(&mut self, upto: LogPosition) {
        let is_disk_low = self.admission.is_disk_low();
        self.log.compactions().on_compactable(
            &mut self.node,
            &self.peers,
            &mut self.effects,
            upto,
            is_disk_low,
        );
    }
}
