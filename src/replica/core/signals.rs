//! Sends and receives the messages that are not part of Raft.

use crate::proto::peer::signal::Kind;
use crate::proto::peer::{Ping, Pong, Signal};
use crate::replica::core::Replica;
use crate::replica::peers::links::PING_TICKS_MAX;
use crate::replica::state::members::MEMBERS_MAX;
use rand::RngExt as _;
use std::time::Duration;

impl Replica {
    /// Sends a signal to a member, which may be this one.
    pub(crate) fn signal(&mut self, now: Duration, to: u64, kind: Kind) {
        if to == self.config.id {
            self.on_signal(now, to, kind);
        } else {
            self.outgoing(to).signals.push(Signal { kind: Some(kind) });
        }
    }

    pub(crate) fn receive_signals(&mut self, now: Duration, from: u64, signals: Vec<Signal>) {
        if from == self.config.id || self.conflicts.contains(from) || !self.state.members.contains_key(&from)
        {
            return;
        }
        self.update_status(now);
        for kind in signals.into_iter().filter_map(|signal| signal.kind) {
            self.on_signal(now, from, kind);
        }
    }

    fn on_signal(&mut self, now: Duration, from: u64, kind: Kind) {
        let term = self.raw.raft.term;
        match kind {
            Kind::Ping(mut ping) => {
                let witnesses = from == self.status.leader && self.witness.on_ping(term, &ping);
                let witnessed_term = if witnesses { term } else { 0 };
                self.signal(now, from, Kind::Pong(Pong { sent_micros: ping.sent_micros, witnessed_term }));
                ping.round_trips.truncate(MEMBERS_MAX);
                self.links.on_ping(from, ping);
            }
            Kind::Pong(pong) => {
                let sent = Duration::from_micros(pong.sent_micros);
                // An answer to an earlier process can have any time.
                let Some(round_trip) = now.checked_sub(sent) else { return };
                self.links.on_pong(from, round_trip);
                if self.status.leads && pong.witnessed_term == term {
                    self.promises.witnessed.insert(from, sent);
                }
            }
            Kind::Inquiry(inquiry) => self.on_inquiry(now, from, inquiry),
            Kind::Missing(missing) => self.on_missing(from, &missing),
            Kind::SlowRenewals(batch) => self.on_slow_renewals(now, from, batch),
            Kind::Renewed(renewed) => self.on_renewed(from, renewed),
        }
    }

    /// The leader pings with each heartbeat. The others do it less often, and at random, so that they
    /// do not miss a regular pause.
    pub(crate) fn send_pings(&mut self, now: Duration) {
        if !self.status.leads && self.changes.ticks < self.links.next_ping {
            return;
        }
        self.links.next_ping = self.changes.ticks + self.rng.random_range(2..=PING_TICKS_MAX);
        let ping = Ping {
            sent_micros: now.as_micros() as u64,
            round_trips: self.links.own_round_trips(),
            sync_micros: self.pace.recent_write().as_micros() as u64,
            was_slow: self.placement.was_slow(now),
            leads_term: if self.clock.is_ready_leader() { self.status.term } else { 0 },
            open_promises: self.witness.has_note,
        };
        let (own, voters) = (self.config.id, &self.state.membership.voters);
        let is_measured = |id: &u64| {
            let both = [own, *id];
            *id != own && (both.contains(&self.status.leader) || both.iter().all(|id| voters.contains(id)))
        };
        let peers: Vec<u64> = self.state.members.keys().copied().filter(is_measured).collect();
        for peer in peers {
            self.signal(now, peer, Kind::Ping(ping.clone()));
        }
    }
}
