//! In each state that refuses writes, renewals succeed or the clock stops.

use super::net::Net;
use super::recovery::followers;
use super::*;
use crate::proto::command::{Batch, Request};
use crate::store::{Command, Compare, HEARTBEAT_BYTES_MAX, Key, v3};
use SpaceLevel::{Ample, Exhausted, Low};
use bytes::Bytes;

const TTL_TICKS: u32 = 50;
const TTL: Option<u64> = Some(5_000);
const LIVE: i64 = 1;
const DEAD: i64 = 2;

fn key(path: &str) -> Key {
    Key::parse(path.as_bytes())
}

fn set(path: &str, value: &'static str) -> Command {
    Command::Set { key: key(path), value: value.into(), dir: false, ttl: TTL, refresh: false }
}

/// A heartbeat with a value that is too large to change in one.
fn large(path: &str, byte: u8) -> Command {
    let value = vec![byte; HEARTBEAT_BYTES_MAX + 1].into();
    Command::Set { key: key(path), value, dir: false, ttl: TTL, refresh: false }
}

fn succeeds(net: &mut Net, at: u64, input: Input) -> bool {
    net.replies.clear();
    net.step(at, input);
    net.run(1);
    match &net.replies[..] {
        [(_, Reply::Write { result: Ok(_), .. } | Reply::WriteV3 { result: Ok(_), .. })] => true,
        [(_, Reply::Failed { .. })] => false,
        other => panic!("{other:?}"),
    }
}

pub(super) fn write(net: &mut Net, at: u64, command: Command) -> bool {
    succeeds(net, at, Input::Write { token: Token(1), command })
}

pub(super) fn write_v3(net: &mut Net, at: u64, command: v3::Command) -> bool {
    succeeds(net, at, Input::WriteV3 { token: Token(1), write: v3::Write::new(command) })
}

/// Three members with a live and a dead service for each API.
fn with_services() -> Net {
    let mut net = Net::with_programs(&[COMMAND_VERSION; 3]);
    net.run(40);
    for id in 1..=3 {
        net.step(id, Input::Announce { token: Token(1), name: format!("m{id}"), client_urls: vec![] });
        net.run(5);
    }
    let directory =
        Command::Set { key: key("/dir"), value: Bytes::new(), dir: true, ttl: TTL, refresh: false };
    for command in [set("/live", "a"), set("/dead", "a"), directory, set("/stamp", "0"), large("/large", 1)] {
        assert!(write(&mut net, 1, command));
    }
    for id in [LIVE, DEAD] {
        assert!(write_v3(&mut net, 1, v3::Command::Grant { id, ttl: 5 }));
    }
    net
}

/// Sends each kind of renewal, and returns which of them succeed.
fn renew(net: &mut Net, at: u64) -> [bool; 5] {
    let compare = Compare { prev_value: "a".into(), prev_index: 0 };
    let [one, two, three, four] = [
        set("/live", "a"),
        Command::Update { key: key("/live"), value: Bytes::new(), ttl: TTL, refresh: true },
        Command::CompareAndSwap { key: key("/live"), compare, value: "a".into(), ttl: TTL, refresh: false },
        Command::Update { key: key("/dir"), value: Bytes::new(), ttl: TTL, refresh: false },
    ]
    .map(|command| write(net, at, command));
    [one, two, three, four, write_v3(net, at, v3::Command::KeepAlive(LIVE))]
}

/// Whether the key and the lease of the dead services exist.
fn dead_services(net: &Net) -> [bool; 2] {
    let store = &net.members[&net.leader()].state().store;
    [store.contains(&key("/dead")), store.lease(DEAD).is_some()]
}

/// Sets the levels of the leader and its followers.
pub(super) fn fill(net: &mut Net, levels: [SpaceLevel; 3]) {
    let [one, other] = followers(net);
    for (id, level) in [net.leader(), one, other].into_iter().zip(levels) {
        net.step(id, Input::DiskSpace { level });
    }
    net.run(6);
}

#[test]
fn while_renewals_succeed_only_dead_services_expire() {
    let states: [fn(&mut Net); 6] = [
        |net| fill(net, [Ample, Low, Low]),
        |net| fill(net, [Low, Low, Low]),
        |net| fill(net, [Low, Low, Exhausted]),
        |net| fill(net, [Exhausted, Low, Low]),
        |net| fill(net, [Ample, Low, Exhausted]),
        |net| assert!(write(net, 1, RaisedAlarm { kind: AlarmKind::NoSpace, member: 1 }.raise())),
    ];
    for (number, enter) in states.into_iter().enumerate() {
        let mut net = with_services();
        enter(&mut net);
        for round in 0..u64::from(TTL_TICKS) / 5 + 2 {
            assert_eq!(renew(&mut net, round % 3 + 1), [true; 5], "state {number}");
            let stamp = ["9", "10"][round as usize % 2];
            assert!(
                write(&mut net, 1, set("/stamp", stamp)) && write(&mut net, 2, large("/large", 1)),
                "state {number}"
            );
        }
        assert_eq!(dead_services(&net), [false; 2], "state {number}");
        for at in 1..=3 {
            assert!(!write(&mut net, at, large("/large", 2)), "another large value in state {number}");
            assert!(!write(&mut net, at, set("/new", "a")), "a new key in state {number}");
        }
    }
}

#[test]
fn a_follower_that_lacks_a_key_leaves_its_renewal_to_the_leader() {
    let mut net = with_services();
    let (leader, [follower, _]) = (net.leader(), followers(&net));
    net.members.get_mut(&follower).unwrap().hold_entries(true);
    assert!(write(&mut net, leader, set("/late", "a")));
    fill(&mut net, [Low; 3]);
    assert!(!write(&mut net, follower, set("/new", "a")));

    let deadline = |net: &Net| net.members[&leader].state().store.get(&key("/late")).unwrap().deadline();
    let before = deadline(&net);
    net.step(follower, Input::Write { token: Token(2), command: set("/late", "a") });
    net.run(1);
    assert!(deadline(&net) > before);
}

#[test]
fn renewals_succeed_during_the_alarm_corrupt() {
    let mut net = with_services();
    let alarm = RaisedAlarm { kind: AlarmKind::Corrupt, member: 1 };
    assert!(write(&mut net, 1, alarm.raise()));
    for _ in 0..TTL_TICKS / 5 + 2 {
        assert_eq!(renew(&mut net, 2), [true; 5]);
    }
    assert!(!write(&mut net, 2, large("/live", 1)));
    assert!(write(&mut net, 1, alarm.disarm()));
    assert_eq!((renew(&mut net, 2), dead_services(&net)), ([true; 5], [false; 2]));
}

#[test]
fn refused_renewals_are_an_outage_although_deletes_commit() {
    let states: [fn(&mut Net); 3] = [
        |net| fill(net, [Exhausted; 3]),
        |net| fill(net, [Ample, Exhausted, Exhausted]),
        |net| {
            net.cut.insert(followers(net)[0]);
            net.run(12);
            fill(net, [Ample, Ample, Exhausted]);
        },
    ];
    for (number, enter) in states.into_iter().enumerate() {
        let mut net = with_services();
        net.run(TTL_TICKS / 3);
        enter(&mut net);
        let [_, follower] = followers(&net);
        for at in [net.leader(), follower] {
            assert_eq!(renew(&mut net, at), [false; 5], "state {number}");
        }
        assert!(write(&mut net, follower, Command::Delete { key: key("/dir"), dir: true, recursive: true }));
        net.run(3 * TTL_TICKS);

        fill(&mut net, [Ample; 3]);
        net.run(TTL_TICKS - 8);
        assert_eq!(dead_services(&net), [true; 2], "the TTLs have not restarted in state {number}");
        net.run(10);
        assert_eq!(dead_services(&net), [false; 2], "state {number}");
    }
}

#[test]
fn a_leader_with_a_full_queue_still_takes_renewals() {
    let mut net = with_services();
    let (leader, [from, _]) = (net.leader(), followers(&net));
    net.full.insert(leader, vec![]);
    net.cut.insert(leader);
    let value = Bytes::from(vec![1; 1 << 20]);
    let large = Command::Set { key: key("/large"), value, dir: false, ttl: None, refresh: false };
    let mut is_taken = |number: u64, command: Command| {
        let requests = vec![Request { number, body: Some(Body::Write(codec::encode(command))) }];
        let forwarded = vec![Batch { session: 77, floor: 0, requests, version: 1 }];
        net.step(leader, Input::Frame { from, messages: vec![], forwarded, leader_status: None });
        net.members[&leader].leader.as_ref().unwrap().queue().has_taken(77, number)
    };
    assert!((0..200).any(|number| !is_taken(number, large.clone())));
    assert!(is_taken(200, set("/live", "a")));
}

#[test]
fn at_the_quota_renewals_succeed_and_dead_services_expire() {
    let mut net = with_services();
    net.quota = 1;
    (1..=3).for_each(|id| net.restart_unchanged(id));
    net.run(40);
    assert!(!write(&mut net, 1, set("/new", "a")));
    assert_eq!(dead_services(&net), [true; 2]);
    for round in 0..u64::from(TTL_TICKS) / 5 + 2 {
        assert_eq!(renew(&mut net, round % 3 + 1), [true; 5]);
    }
    assert_eq!(dead_services(&net), [false; 2]);
}

/// The TTL is too long to be restarted, so only the stopped clock keeps the key.
#[test]
fn time_without_a_leader_or_with_hanging_disks_does_not_count() {
    for disks_hang in [false, true] {
        let mut net = with_services();
        let (value, ttl) = (Bytes::new(), Some(70_000));
        assert!(write(
            &mut net,
            1,
            Command::Set { key: key("/long"), value, dir: false, ttl, refresh: false }
        ));
        net.run(600);
        if disks_hang {
            net.full.extend((1..=3).map(|id| (id, vec![])));
        } else {
            net.cut.extend(1..=3);
        }
        net.replies.clear();
        net.step(1, Input::Write { token: Token(2), command: set("/live", "a") });
        net.run(300);
        assert!(!net.replies.iter().any(|(_, reply)| matches!(reply, Reply::Write { .. })));

        net.cut.clear();
        for (id, writes) in std::mem::take(&mut net.full) {
            net.step_all(
                writes.iter().map(|write| (id, Input::Persisted { number: write.number })).collect(),
            );
        }
        for (ticks, exists) in [(50, true), (100, false)] {
            net.run(ticks);
            assert_eq!(net.members[&1].state().store.contains(&key("/long")), exists, "{disks_hang}");
        }
    }
}

#[test]
fn a_renewal_overtakes_the_writes_that_wait_for_a_full_window() {
    let mut net = with_services();
    let leader = net.leader();
    net.silent.extend(followers(&net));
    let value = Bytes::from(vec![1; 1 << 20]);
    let large = Command::Set { key: key("/large"), value, dir: false, ttl: None, refresh: false };
    for _ in 0..16 {
        net.step(leader, Input::Write { token: Token(2), command: large.clone() });
    }
    net.replies.clear();
    net.step(leader, Input::Write { token: Token(3), command: set("/live", "a") });
    net.run(1);
    net.silent.clear();
    net.run(20);

    let tokens = net.replies.iter().map(|(_, reply)| match reply {
        Reply::Write { token, result: Ok(_) } => token.0,
        other => panic!("{other:?}"),
    });
    let tokens: Vec<u64> = tokens.collect();
    assert_eq!((tokens.len(), tokens.last()), (17, Some(&2)), "{tokens:?}");
}
