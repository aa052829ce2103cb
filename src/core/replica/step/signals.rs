//! Sends and receives the messages that are not part of Raft.

use crate::proto::peer::signal::Kind;
use crate::proto::peer::{Ping, Pong, Signal};
use crate::replica::leader::Leader;
use crate::replica::step::Replica;
use crate::replica::ttl::early_ack_note::Receiver;
use std::time::Duration;

impl Replica {
    /// Sends a signal to a member, which may be this one.
    pub(super) fn signal(&mut self, now: Duration, to: u64, kind: Kind) {
        if to == self.node.id() {
            self.on_signal(now, to, kind);
        } else {
            self.effects.send_signal(to, kind);
        }
    }

    pub(super) fn receive_signals(&mut self, now: Duration, from: u64, signals: Vec<Signal>) {
        if from == self.node.id() || self.participant.has_conflict(from) || !self.node.is_member(from) {
            return;
        }
        self.update_status(now);
        for kind in signals.into_iter().filter_map(|signal| signal.kind) {
            self.on_signal(now, from, kind);
        }
    }

    fn on_signal(&mut self, now: Duration, from: u64, kind: Kind) {
        let is_from_leader = from == self.node.status().leader;
        match kind {
            Kind::Ping(ping) => self.on_ping(from, ping, is_from_leader),
            Kind::Pong(pong) => self.on_pong(now, from, pong),

            // Questions to the leader.
            Kind::Inquiry(inquiry) => {
                if let Some(missing) = self.leader.as_ref().and_then(|leader| leader.find_missing(inquiry)) {
                    self.effects.send_signal(from, Kind::Missing(missing));
                }
            }
            Kind::SlowRenewals(late) => {
                if let Some((leader, mut parts)) = self.leader_with_parts() {
                    leader.on_late_keep_alives(&mut parts, now, from, late);
                }
            }

            // Its answers.
            Kind::Missing(missing) if is_from_leader => self.requests.on_missing(&missing),
            Kind::Renewed(renewed) if is_from_leader => {
                self.requests.answer_keep_alives(&mut self.effects, renewed);
            }
            Kind::Missing(_) | Kind::Renewed(_) => {}
        }
    }

    pub(super) fn send_pings(&mut self, now: Duration) {
        if !self.peers.is_ping_due(&self.node) {
            return;
        }
        let ping = Ping {
            sent_micros: now.as_micros() as u64,
            round_trips: self.peers.links().own_round_trips(),
            sync_micros: self.log.disk().recent_write().as_micros() as u64,
            was_slow: self.placement.was_slow(now),
            leads_term: if self.lessor().is_some() { self.node.status().term } else { 0 },
            open_early_acks: self.ttl.early_ack_note().has_open_early_acks(),
            space_level: self.admission.own_level().into(),
            ..Ping::default()
        };
        self.peers.ping(&self.node, &mut self.effects, &mut self.rng, &ping);
    }

    fn on_ping(&mut self, from: u64, ping: Ping, is_from_leader: bool) {
        let receiver = Receiver {
            term: self.node.raft().term,
            durable_term: self.log.writes().durable_term(),
            session: self.node.config().session,
            follows_sender: is_from_leader,
        };
        let pong = self.ttl.early_ack_note().answer(&ping, receiver);
        self.effects.send_signal(from, Kind::Pong(pong));
        self.peers.on_ping(from, ping);
    }

    fn on_pong(&mut self, now: Duration, from: u64, pong: Pong) {
        // An answer to an earlier process can have any time.
        let sent = Duration::from_micros(pong.sent_micros);
        let Some(round_trip) = now.checked_sub(sent) else { return };
        self.peers.on_pong(from, pong.session, round_trip);
        if let Some(lessor) = self.leader.as_mut().and_then(Leader::lessor_mut) {
            lessor.on_pong(&self.node, from, &pong);
        }
    }
}
