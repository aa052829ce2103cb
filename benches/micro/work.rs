//! The work that `guard.rs` counts: fixed inputs, no clock, no threads.

use bytes::Bytes;
use quorate::internals::frontend::testing;
use quorate::internals::replica::{
    BASELINE_VERSION, CommandVersions, Effect, Founding, Input, LogPosition, MemberInfo, Outgoing, Recovered,
    Replica, ReplicaConfig, Reply, State, Thresholds, Token,
};
use quorate::internals::store::{
    ClusterTime, Command, Event, HistoryLimits, Key, Outcome, Store, WatcherHub,
};
use raft::eraftpb::HardState;
use std::collections::VecDeque;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const LIMITS: HistoryLimits =
    HistoryLimits { events: 100_000, bytes: 64 << 20, v3_bytes: 64 << 20 };
const VALUE_BYTES: usize = 256;
pub(crate) fn key(number: u64) -> Key {
    Key::parse(format!("/service/region-{}/node-{number:08}", number % 10).as_bytes())
}

pub(crate) fn set(number: u64) -> Command {
    let value = Bytes::from(vec![b'x'; VALUE_BYTES]);
    Command::Set { key: key(number), value, dir: false, ttl: None, refresh: false }
}

pub(crate) fn filled(keys: u64) -> Store {
    let mut store = Store::new(LIMITS);
    store.start_v3();
    for number in 0..keys {
        store.apply(ClusterTime(0), &set(number)).expect("it is a valid write");
    }
    store
}

pub(crate) fn overwrites(keys: u64, count: u64) -> Vec<Command> {
    // The step is a prime, so that every key is written once before any key is written again.
    (0..count).map(|turn| set(turn * 7_919 % keys)).collect()
}

/// An event that replaces a value.
pub(crate) fn event() -> Arc<Event> {
    let mut store = filled(1);
    store.apply(ClusterTime(1), &set(0)).expect("it is a valid write").event
}

pub(crate) fn render(event: &Event, count: u32) {
    for _ in 0..count {
        black_box(testing::render(event));
    }
}

/// Parses the path and the form of a write.
pub(crate) fn parse(count: u32) {
    let form = Bytes::from(format!("value={}&ttl=60&prevExist=true", "v".repeat(VALUE_BYTES)));
    for _ in 0..count {
        assert!(testing::parse_put("/v2/keys/service/region-1/node-00000001", black_box(&form)));
    }
}

/// A hub with `watchers` watchers of single keys, and two recursive ones.
pub(crate) fn hub(watchers: u64) -> WatcherHub {
    let mut hub = WatcherHub::new();
    for number in 0..watchers {
        hub.insert(key(number), false);
    }
    hub.insert(Key::parse(b"/service"), true);
    hub.insert(Key::root(), true);
    hub
}

pub(crate) fn outcomes(count: u64) -> Vec<Outcome> {
    let mut store = Store::new(LIMITS);
    let apply = |number| store.apply(ClusterTime(0), &set(number)).expect("it is a valid write");
    (0..count).map(apply).collect()
}

pub(crate) fn match_watchers(hub: &WatcherHub, outcomes: &[Outcome]) -> usize {
    let mut matching = 0;
    for outcome in outcomes {
        hub.for_each_match(outcome, |_| matching += 1);
    }
    matching
}

/// Three members without disk and network: all messages arrive, and all writes are durable at once.
pub(crate) struct Trio {
    members: Vec<Replica>,
    now: Duration,
    inputs: VecDeque<(usize, Input)>,
    answered: u64,
    next_token: u64,
}

const TICK: Duration = Duration::from_millis(100);

impl Trio {
    /// The first member is the leader.
    pub(crate) fn start() -> Self {
        let infos = || (1..=3).map(|id| (id, MemberInfo::default())).collect();
        let member = |id| {
            let config = ReplicaConfig {
                incarnation: id,
                strict_reconfig: true,
                hands_over: true,
                quota_bytes: 0,
                versions: CommandVersions::default(),
                thresholds: Thresholds::DEFAULT,
                log_held_bytes: 32 << 20,
                id,
                session: id,
                // With these seeds, the first member has the shortest election timeout.
                seed: id,
                tick: Duration::from_millis(100),
                election_ticks: 10,
                request_timeout: Duration::from_secs(7),
            };
            let mut state = State::founding(7, infos(), LIMITS);
            state.store.start_v3();
            // Writes would otherwise wait for the end of the bootstrap.
            (state.command_version, state.enabled_version) = (BASELINE_VERSION, BASELINE_VERSION);
            state.foundings = vec![Founding { value: 1, ..Founding::default() }].into();
            let recovered = Recovered {
                state,
                base: LogPosition::FOUNDING,
                entries: Vec::new(),
                hard_state: HardState { term: 1, commit: 1, ..HardState::default() },
                clock: None,
                lost_entries: false,
            };
            Replica::new(config, recovered, Duration::ZERO).expect("a founding member starts")
        };
        let members: Vec<Replica> = (1..=3).map(member).collect();
        let mut trio =
            Self { members, now: Duration::ZERO, inputs: VecDeque::new(), answered: 0, next_token: 0 };
        while trio.leader().is_none() {
            trio.now += TICK;
            trio.inputs.extend((0..3).map(|member| (member, Input::Tick)));
            trio.settle();
        }
        trio
    }

    fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| member.status().leads && member.state().applied.term > 1)
    }

    /// Proposes writes to the leader in one batch. Returns after all members have applied them.
    pub(crate) fn commit(&mut self, writes: &[Command]) {
        let leader = self.leader().expect("the leader never changes");
        let expected = self.answered + writes.len() as u64;
        for command in writes {
            let token = Token(self.next_token);
            self.next_token += 1;
            self.members[leader].step(self.now, Input::Write { token, command: command.clone() });
        }
        self.flush(leader);
        self.settle();
        assert_eq!(self.answered, expected);
    }

    fn settle(&mut self) {
        while let Some((member, input)) = self.inputs.pop_front() {
            self.members[member].step(self.now, input);
            self.flush(member);
        }
    }

    fn flush(&mut self, member: usize) {
        let effects = self.members[member].flush(self.now).expect("no invariant is violated");
        let from = member as u64 + 1;
        effects.in_order(|effect| match effect {
            Effect::Send { to, outgoing: Outgoing { messages, forwarded, leader_status, .. } } => {
                let input = Input::Frame { from, messages, forwarded, leader_status };
                self.inputs.push_back((to as usize - 1, input));
            }
            Effect::Write(write) => {
                self.inputs.push_back((member, Input::Persisted { number: write.number }));
            }
            Effect::Reply(Reply::Write { .. }) => self.answered += 1,
            _ => {}
        });
    }
}
