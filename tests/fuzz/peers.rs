//! Sends arbitrary frames to a member, as another member of its cluster. The member must not panic.
//! Only a false log may stop it: members trust the log of their leader.
//!
//! The input is a sequence of `Frame`s, each after its length.

#![no_main]

use prost::Message as _;
use protobuf::Message as _;
use quorate::internals::proto::peer::Frame;
use quorate::internals::replica::FatalError::{InvalidChange, RejectedChange, UndecodableEntry};
use quorate::internals::replica::{
    CommandVersions, Effect, Input, LogPosition, MemberInfo, Recovered, Replica, ReplicaConfig, State,
    Thresholds,
};
use quorate::internals::store::HistoryLimits;
use raft::eraftpb::{HardState, Message};
use std::time::Duration;

const MEMBER: u64 = 1;
const PEER: u64 = 2;

fn member() -> Replica {
    let limits = HistoryLimits { events: 100, bytes: 1 << 16, v3_bytes: 1 << 16 };
    let members = (1..=3).map(|id| (id, MemberInfo::default())).collect();
    let config = ReplicaConfig {
        id: MEMBER,
        session: 1,
        seed: 1,
        tick: Duration::from_millis(100),
        election_ticks: 10,
        request_timeout: Duration::from_secs(7),
        incarnation: 1,
        strict_reconfig: true,
        hands_over: true,
        log_held_bytes: 1 << 20,
        quota_bytes: 0,
        versions: CommandVersions::default(),
        thresholds: Thresholds::DEFAULT,
    };
    let recovered = Recovered {
        state: State::founding(7, members, limits),
        base: LogPosition::FOUNDING,
        entries: Vec::new(),
        hard_state: HardState { term: 1, commit: 1, ..HardState::default() },
        clock: None,
        lost_entries: false,
    };
    Replica::new(config, recovered, Duration::ZERO).expect("a valid state")
}

/// Passes an input to the member, and persists its log at once. Returns whether the member still
/// runs.
fn step(member: &mut Replica, now: Duration, input: Input) -> bool {
    let mut inputs = vec![input];
    while let Some(input) = inputs.pop() {
        member.step(now, input);
        let effects = match member.flush(now) {
            Ok(effects) => effects,
            Err(error) => {
                let is_invalid =
                    matches!(error, UndecodableEntry { .. } | InvalidChange { .. } | RejectedChange { .. });
                assert!(is_invalid, "only an invalid entry may stop the member: {error}");
                return false;
            }
        };
        effects.in_order(|effect| {
            if let Effect::Write(write) = effect {
                inputs.push(Input::Persisted { number: write.number });
            }
        });
    }
    true
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let (mut data, mut member, mut now) = (data, member(), Duration::ZERO);
    while let Ok(frame) = Frame::decode_length_delimited(&mut data) {
        let messages = frame.raft.iter().filter_map(|bytes| Message::parse_from_bytes(bytes).ok());
        // Messages in the name of others are dropped.
        let messages = messages.map(|message| Message { from: PEER, to: MEMBER, ..message }).collect();
        let Frame { forwarded, leader_status, signals, .. } = frame;
        let frame = Input::Frame { from: PEER, messages, forwarded, leader_status };
        let is_running =
            step(&mut member, now, frame) && step(&mut member, now, Input::Signals { from: PEER, signals });
        now += Duration::from_millis(100);
        if !is_running || !step(&mut member, now, Input::Tick) || data.is_empty() {
            break;
        }
    }
});
