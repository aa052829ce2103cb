//! The simulated clients. Each client sends one request at a time, to any member, and checks the
//! answer.
//!
//! Some keys belong to one client, and some are shared. The requests are plain writes,
//! compare-and-swap, in-order creation, keys with a TTL and their refreshes, and reads. A request
//! without an answer may take effect at any later time, once or never.

use crate::coverage::Coverage;
use crate::excuses::Excuse;
use crate::invariants::Invariants;
use crate::network::Network;
use crate::options::Options;
use crate::world::REQUEST_TIMEOUT;
use bytes::Bytes;
use quorate_core::replica::{Failure, Input, Token};
use quorate_core::store::{Command, Compare, ErrorCode, Event, Key, Store, StoreError};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;

/// Maximum time until an answer, without pauses of the member. Contains the request timeout, ticks,
/// and slow clocks.
const ANSWER_MS_MAX: u64 = REQUEST_TIMEOUT.as_millis() as u64 * 5 / 4 + 500;

/// A read that takes longer than this counts as slow. Usually its ReadIndex round was retried.
const SLOW_READ_MS: u64 = 300;

/// Time after which an impatient client gives up.
const PATIENCE_MS: std::ops::Range<u64> = 1..1_000;

const SHARED_KEYS: u64 = 3;
pub const TTL_MS: std::ops::Range<u64> = 100..5_000;
const TTL_STEP: u64 = 1_000;

/// The result of a request.
#[expect(clippy::large_enum_variant, reason = "an outcome is passed on, and never stored")]
pub enum Outcome {
    Written(Result<Arc<Event>, StoreError>),
    Read(Store),
    Failed(Failure),
}

#[derive(Debug)]
enum Operation {
    Write { key: Key, value: Bytes, compared: Option<Bytes> },
    Read,
}

#[derive(Debug)]
struct Request {
    token: Token,
    member: usize,
    since: u64,
    /// How long the member was paused or suspended since the request.
    paused: u64,
    /// The highest index that any client had observed when the request started, see `Linearizable`.
    observed: u64,
    gives_up_at: Option<u64>,
    operation: Operation,
}

#[derive(Debug, Default)]
struct Client {
    request: Option<Request>,
    next_at: u64,
    writes: u64,
    forced_at: usize,
    /// Its last key with a TTL, which it may refresh.
    ttl_key: Option<Key>,
    /// The last shared key that it read, with its value.
    seen: Option<(Key, Bytes)>,
}

pub struct Clients {
    all: Vec<Client>,
    /// Maximum pause of a client between two requests.
    think_ms: u64,
    abandon_percent: u32,
    next_token: u64,
    /// How long a full link needs for the writes ahead of a request. That does not count for its timeout.
    pub queue_ms: u64,
    running: bool,
    /// The first client must send one more write.
    forced: bool,
    /// The highest token of a successful write.
    pub newest_written: Option<Token>,
}

impl Clients {
    pub fn new(options: &Options) -> Self {
        let Options { think_ms, abandon_percent, .. } = *options;
        let all = (0..options.clients).map(|_| Client::default()).collect();
        Self {
            all,
            think_ms,
            abandon_percent,
            next_token: 0,
            queue_ms: 0,
            running: true,
            forced: false,
            newest_written: None,
        }
    }

    pub fn next_token(&self) -> Token {
        Token(self.next_token)
    }

    pub fn stop(&mut self) {
        self.running = false;
    }

    pub fn idle(&self) -> bool {
        !self.forced && self.all.iter().all(|c| c.request.is_none())
    }

    /// Makes the first client give up its current request, and send one more write. Each call uses
    /// the next member.
    pub fn force_write(&mut self, now: u64) {
        self.forced = true;
        self.all[0].request = None;
        self.all[0].next_at = now;
    }

    /// When the next request is due.
    pub fn next_at(&self) -> Option<u64> {
        let wants =
            |(n, c): &(usize, &Client)| c.request.is_none() && (self.running || (self.forced && *n == 0));
        self.all.iter().enumerate().filter(wants).map(|(_, c)| c.next_at).min()
    }

    /// Returns the requests that are due, with the members that receive them. `members` contains
    /// for each member whether it accepts requests, and how long it is still paused.
    pub fn due(
        &mut self,
        now: u64,
        members: &[(bool, u64)],
        rng: &mut ChaCha8Rng,
        invariants: &mut Invariants,
    ) -> Vec<(usize, Input)> {
        let mut inputs = vec![];
        for number in 0..self.all.len() {
            let forced = self.forced && number == 0;
            let client = &mut self.all[number];
            let given_up = client.request.take_if(|request| request.gives_up_at.is_some_and(|at| at <= now));
            if let Some(Request { token, member, operation: Operation::Write { value, .. }, .. }) = given_up {
                invariants.abandoned.given_up(token, value);
                inputs.push((member, Input::Abandoned { tokens: [token].into() }));
            }
            if client.request.is_some() || client.next_at > now || !(self.running || forced) {
                continue;
            }
            client.next_at = now + if forced { 1 } else { rng.random_range(1..self.think_ms) };
            let member =
                if forced { client.next_member(members.len()) } else { rng.random_range(0..members.len()) };
            let (available, paused) = members[member];
            if !available {
                continue;
            }
            let token = Token(self.next_token);
            self.next_token += 1;
            let (operation, input) = client.next_request(number, token, forced, rng, invariants);
            let observed = invariants.linearizable.observed();
            let is_impatient = !forced && rng.random_range(0..100) < self.abandon_percent;
            let gives_up_at = is_impatient.then(|| now + rng.random_range(PATIENCE_MS));
            client.request =
                Some(Request { token, member, since: now, paused, observed, gives_up_at, operation });
            self.forced &= !forced;
            inputs.push((member, input));
        }
        inputs
    }

    /// Returns the reads that a member has not answered.
    pub fn reading_at(&self, member: usize) -> Vec<Token> {
        let requests = self.all.iter().filter_map(|c| c.request.as_ref());
        requests
            .filter(|r| r.member == member && matches!(r.operation, Operation::Read))
            .map(|r| r.token)
            .collect()
    }

    /// Checks the answer to a request. Returns an excuse if it had to skip a check.
    pub fn answer(
        &mut self,
        token: Token,
        outcome: Outcome,
        now: u64,
        network: &Network,
        invariants: &mut Invariants,
        coverage: &mut Coverage,
    ) -> Option<Excuse> {
        let is_waiting = |c: &&mut Client| c.request.as_ref().is_some_and(|r| r.token == token);
        let client = self.all.iter_mut().find(is_waiting)?;
        let Request { since, paused, observed, operation, .. } = client.request.take()?;
        let took = now - since;
        assert!(took <= ANSWER_MS_MAX + paused + self.queue_ms, "the answer took {took} ms");
        match (operation, outcome) {
            (Operation::Write { key, value, compared }, Outcome::Written(Ok(event))) => {
                coverage.note("writes");
                self.newest_written = self.newest_written.max(Some(token));
                invariants.linearizable.written(observed, event.index);
                invariants.history.answered(&event);
                assert!(
                    key.contains(&event.node.to_key()) || key == event.node.to_key(),
                    "the answer to a write of {key:?} is {event:?}"
                );
                assert_eq!(
                    event.node.value(),
                    Some(&value[..]),
                    "the answer contains the event of another write"
                );
                let before =
                    event.prev_node.as_ref().and_then(|node| node.value().map(Bytes::copy_from_slice));
                assert!(
                    compared.is_none() || compared == before,
                    "compared with {compared:?}, but replaced {before:?}"
                );
            }
            (Operation::Write { key, value, compared }, Outcome::Written(Err(error))) => {
                coverage.note("cas refused");
                invariants.linearizable.read(observed, error.index);
                let actual = invariants.history.value_at(&key, error.index);
                let is_correct = match error.code {
                    ErrorCode::TestFailed => compared.is_some() && actual.is_some() && actual != compared,
                    ErrorCode::KeyNotFound => actual.is_none(),
                    _ => false,
                };
                assert!(is_correct, "wrong error for {key:?} with the value {actual:?}: {error}");
                if !value.is_empty() {
                    invariants.exactly_once.refused(value);
                }
            }
            (Operation::Read, Outcome::Read(store)) => {
                coverage.note("reads");
                coverage.note_many("slow reads", u64::from(took > SLOW_READ_MS));
                invariants.linearizable.read(observed, store.index());
                client.check_read(&store, invariants);
            }
            (Operation::Write { .. }, Outcome::Failed(Failure::Timeout)) => coverage.note("timeouts"),
            (Operation::Write { .. }, Outcome::Failed(Failure::Removed)) => {
                coverage.note("failed: member removed");
            }
            (Operation::Write { .. }, Outcome::Failed(Failure::Suspended | Failure::Diverged)) => {
                coverage.note("failed: member suspended");
            }
            (Operation::Write { value, .. }, Outcome::Failed(reason)) => {
                let refused_by_leader = matches!(reason, Failure::RefusedByLeader(_));
                coverage.note(match reason {
                    Failure::NoSpace(_) => "refused: no space",
                    Failure::RefusedByLeader(_) => "refused by the leader: no space",
                    Failure::UnsupportedByMembers => "refused: not supported by all members",
                    _ => "failed before they were sent",
                });
                // A member reports such a refusal only if it sent the write once. It does not
                // expect that the network duplicates messages, so another copy may still be
                // applied.
                if !value.is_empty() {
                    if refused_by_leader && network.was_duplicated(&value) {
                        return Some(Excuse::RefusedCopy);
                    }
                    invariants.exactly_once.refused(value);
                }
            }
            (Operation::Read, Outcome::Failed(_)) => {}
            (operation, _) => panic!("wrong type of answer to {operation:?}"),
        }
        None
    }

    /// Ends a request without a check of its answer.
    pub fn forget(&mut self, token: Token) {
        for client in &mut self.all {
            client.request.take_if(|request| request.token == token);
        }
    }

    /// Extends the time limit of all requests to a paused member.
    pub fn on_member_paused(&mut self, member: usize, ms: u64) {
        for request in self.all.iter_mut().filter_map(|c| c.request.as_mut()).filter(|r| r.member == member) {
            request.paused += ms;
        }
    }

    /// Drops all requests to a crashed member. Returns their number.
    pub fn on_member_crashed(&mut self, member: usize) -> u64 {
        let mut lost = 0;
        for client in &mut self.all {
            if client.request.as_ref().is_some_and(|r| r.member == member) {
                client.request = None;
                lost += 1;
            }
        }
        lost
    }
}

impl Client {
    fn next_member(&mut self, members: usize) -> usize {
        self.forced_at += 1;
        self.forced_at % members
    }

    fn next_request(
        &mut self,
        number: usize,
        token: Token,
        forced: bool,
        rng: &mut ChaCha8Rng,
        invariants: &mut Invariants,
    ) -> (Operation, Input) {
        let kind = if forced { 0 } else { rng.random_range(0..12) };
        match kind {
            7..=10 => return (Operation::Read, Input::Read { token }),
            11 => return (Operation::Read, Input::SharedRead { token, readers: 1 + number * 20 }),
            _ => {}
        }
        self.writes += 1;
        let shared = |rng: &mut ChaCha8Rng| key(&format!("/shared/{}", rng.random_range(0..SHARED_KEYS)));
        let (at, command, compared) = match kind {
            5 | 6 => return self.write_with_ttl(number, token, rng, invariants),
            0 | 1 => (key(&format!("/own/{number}")), None, None),
            2 => (shared(rng), None, None),
            3 => match self.seen.clone() {
                Some((key, seen)) => (key, Some(seen.clone()), Some(seen)),
                None => (shared(rng), None, None),
            },
            _ => (key("/queue"), None, None),
        };
        let value = Bytes::from(format!("{number}-{}", self.writes));
        invariants.exactly_once.requested(value.clone());
        let (key, new) = (at.clone(), value.clone());
        let command = match command {
            Some(prev_value) => Command::CompareAndSwap {
                key,
                compare: Compare { prev_value, prev_index: 0 },
                value: new,
                ttl: None,
                refresh: false,
            },
            None if kind == 4 => Command::CreateInOrder { key, value: new, dir: false, ttl: None },
            None => Command::Set { key, value: new, dir: false, ttl: None, refresh: false },
        };
        (Operation::Write { key: at, value, compared }, Input::Write { token, command })
    }

    /// Sets a new key with a TTL, or refreshes the last one.
    fn write_with_ttl(
        &mut self,
        number: usize,
        token: Token,
        rng: &mut ChaCha8Rng,
        invariants: &mut Invariants,
    ) -> (Operation, Input) {
        // Each request for a key uses a different TTL, so that an expiry identifies its request.
        let ttl = rng.random_range(TTL_MS) / TTL_STEP * TTL_STEP + self.writes % TTL_STEP;
        let last = self.ttl_key.take().filter(|_| rng.random_range(0..2) == 0);
        let refresh = last.is_some();
        let at = last.unwrap_or_else(|| key(&format!("/ttl/{number}-{}", self.writes)));
        self.ttl_key = Some(at.clone());
        invariants.ttl.requested(at.clone(), ttl);
        let command =
            Command::Set { key: at.clone(), value: Bytes::new(), dir: false, ttl: Some(ttl), refresh };
        (Operation::Write { key: at, value: Bytes::new(), compared: None }, Input::Write { token, command })
    }

    fn check_read(&mut self, store: &Store, invariants: &Invariants) {
        for number in 0..SHARED_KEYS {
            let key = key(&format!("/shared/{number}"));
            invariants.history.read(store, &key);
            if let Ok(node) = store.get(&key)
                && node.modified() % SHARED_KEYS == number
            {
                self.seen = node.value().map(Bytes::copy_from_slice).map(|value| (key, value));
            }
        }
        if let Some(key) = &self.ttl_key {
            invariants.history.read(store, key);
        }
    }
}

fn key(path: &str) -> Key {
    Key::parse(path.as_bytes())
}
