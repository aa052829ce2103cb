//! A read index, and a keep-alive that is not committed, need the confirmation of a quorum.
//!
//! This invariant looks at the messages that the members have sent. So it fails when an answer is
//! given too early, even if no election follows that would make the answer wrong.
//!
//! - A read index covers all entries that were committed before the request. Since the request, a
//!   quorum has shown that it is still in the leader's term.
//! - An acknowledged keep-alive is committed, or a quorum has confirmed the leader's note since the
//!   request. `promises` checks that these voters pass the note to each later candidate.

use super::durability::quorum;
use bytes::Bytes;
use quorate_core::proto::peer::signal::Kind;
use quorate_core::replica::{Input, Outgoing, RaftStatus, Reply, State, Token};
use quorate_core::store::v3::Command;
use quorate_core::store::{ClusterTime, Store};
use raft::eraftpb::{ConfState, Message, MessageType};
use std::collections::BTreeMap;

/// The last time at which each member has sent a kind of confirmation, by term and member.
type Sent = BTreeMap<(u64, u64), u64>;

/// A member has led a term with this membership.
struct Leadership {
    leader: u64,
    term: u64,
    membership: ConfState,
    until: u64,
}

/// The cluster at the start of a request.
#[derive(Clone, Copy, Default)]
struct Start {
    at: u64,
    committed: u64,
    applied: u64,
    time: ClusterTime,
}

#[derive(Default)]
pub struct Confirmations {
    /// The highest indexes on any member, and the time and the keys at `applied`.
    committed: u64,
    applied: u64,
    time: ClusterTime,
    store: Option<Store>,
    leaderships: Vec<Leadership>,
    /// The position in `leaderships` of each member that leads.
    leaders: BTreeMap<u64, usize>,
    heartbeat_responses: Sent,
    notes: Sent,
    /// The ReadIndex requests of followers, by context.
    rounds: BTreeMap<Bytes, Start>,
    /// Each read of a client, with the term if its member was the leader.
    reads: BTreeMap<Token, (Start, Option<u64>)>,
    keep_alives: BTreeMap<Token, (Start, i64)>,
    /// Number of keep-alives that were acknowledged before their commit.
    pub early_acks: u64,
    /// Number of read indexes for which no follower had answered a heartbeat.
    pub short_reads: u64,
}

impl Confirmations {
    /// Call after each step of a member.
    pub fn step(&mut self, now: u64, member: u64, status: RaftStatus, state: &State) {
        self.committed = self.committed.max(status.commit);
        if state.applied.index > self.applied {
            (self.applied, self.time, self.store) =
                (state.applied.index, state.time, Some(state.store.clone()));
        }

        if let Some(last) = self.leaders.get(&member).map(|at| &mut self.leaderships[*at]) {
            if status.leads && last.term == status.term && last.membership == state.membership {
                return;
            }
            last.until = now;
            self.leaders.remove(&member);
        }
        if status.leads {
            self.leaders.insert(member, self.leaderships.len());
            let membership = state.membership.clone();
            self.leaderships.push(Leadership {
                leader: member,
                term: status.term,
                membership,
                until: u64::MAX,
            });
        }
    }

    /// Call before a member gets an input.
    pub fn requested(&mut self, now: u64, member: u64, input: &Input) {
        match input {
            Input::Read { token } | Input::SharedRead { token, .. } => {
                self.reads.insert(*token, (self.start(now), self.term_led_by(member)));
            }
            Input::WriteV3 { token, write } => {
                if let Command::KeepAlive(lease) = write.command {
                    self.keep_alives.insert(*token, (self.start(now), lease));
                }
            }
            _ => {}
        }
    }

    /// The lease of a keep-alive that has no answer yet.
    pub fn lease_of(&self, token: Token) -> Option<i64> {
        self.keep_alives.get(&token).map(|(_, lease)| *lease)
    }

    pub fn sent(&mut self, now: u64, member: u64, frame: &Outgoing) {
        for message in &frame.messages {
            match message.get_msg_type() {
                MessageType::MsgHeartbeatResponse => {
                    self.heartbeat_responses.insert((message.term, member), now);
                }
                MessageType::MsgReadIndex => {
                    let start = self.start(now);
                    self.rounds.entry(message.entries[0].data.clone()).or_insert(start);
                }
                MessageType::MsgReadIndexResp => {
                    let start = self.rounds[&message.entries[0].data];
                    assert!(
                        message.index >= start.committed,
                        "a read index misses entry {}",
                        start.committed
                    );
                    self.check_read_quorum(start, message.term, message.to);
                    let mut responses = self.heartbeat_responses.range((message.term, 0)..);
                    self.short_reads += u64::from(responses.all(|(_, at)| *at < start.at));
                }
                _ => {}
            }
        }
        for signal in &frame.signals {
            if let Some(Kind::Pong(pong)) = &signal.kind
                && pong.noted_term != 0
            {
                self.notes.insert((pong.noted_term, member), now);
            }
        }
    }

    /// Call when a member gets messages from another history, whose own instance has seen them in `sent`.
    pub fn received_foreign(&mut self, now: u64, from: u64, messages: &[Message]) {
        for message in messages {
            match message.get_msg_type() {
                MessageType::MsgHeartbeatResponse => {
                    self.heartbeat_responses.insert((message.term, from), now);
                }
                // The round may have begun at any time.
                MessageType::MsgReadIndex => {
                    self.rounds.entry(message.entries[0].data.clone()).or_default();
                }
                MessageType::MsgReadIndexResp => self.forget_reads(),
                _ => {}
            }
        }
    }

    /// Call when a leader of another history may confirm one of the running reads.
    pub fn forget_reads(&mut self) {
        self.reads.clear();
    }

    pub fn answered(&mut self, member: u64, reply: &Reply, state: &State) {
        match reply {
            Reply::Read { token } => {
                let Some((start, led)) = self.reads.remove(token) else { return };
                assert!(state.applied.index >= start.committed, "a read misses entry {}", start.committed);
                // A leader confirms its own reads without a `MsgReadIndexResp`.
                if let Some(term) = led.filter(|_| led == self.term_led_by(member)) {
                    self.check_read_quorum(start, term, member);
                }
            }
            Reply::WriteV3 { token, result: Ok(_) } => {
                if let Some((start, lease)) = self.keep_alives.remove(token) {
                    self.check_keep_alive(start, lease);
                }
            }
            _ => {}
        }
    }

    fn check_read_quorum(&self, start: Start, term: u64, reader: u64) {
        let is_confirmed = self.leaderships_since(start).filter(|it| it.term == term).any(|it| {
            quorum(&it.membership, |id| {
                *id == reader || it.is_backed_by(*id, &self.heartbeat_responses, start)
            })
        });
        assert!(is_confirmed, "no quorum of term {term} has confirmed the read of member {reader}");
    }

    fn check_keep_alive(&mut self, start: Start, id: i64) {
        // `leases` checks the end of a lease that is gone when the answer arrives.
        let Some(lease) = self.store.as_ref().and_then(|store| store.lease(id)) else { return };
        if self.applied > start.applied && lease.deadline >= start.time.plus(lease.ttl.unsigned_abs() * 1_000)
        {
            return;
        }
        self.early_acks += 1;
        let is_noted = self
            .leaderships_since(start)
            .any(|it| quorum(&it.membership, |id| it.is_backed_by(*id, &self.notes, start)));
        assert!(is_noted, "the next leader may not know of the keep-alive of lease {id}");
    }

    fn start(&self, at: u64) -> Start {
        Start { at, committed: self.committed, applied: self.applied, time: self.time }
    }

    fn term_led_by(&self, member: u64) -> Option<u64> {
        self.leaders.get(&member).map(|at| self.leaderships[*at].term)
    }

    fn leaderships_since(&self, start: Start) -> impl Iterator<Item = &Leadership> {
        self.leaderships.iter().rev().filter(move |it| it.until >= start.at)
    }
}

impl Leadership {
    fn is_backed_by(&self, member: u64, sent: &Sent, since: Start) -> bool {
        member == self.leader || sent.get(&(self.term, member)).is_some_and(|at| *at >= since.at)
    }
}
