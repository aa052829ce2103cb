//! A cluster enables its command version and commits its random value before its first write, and needs only a
//! quorum for that.

use super::net::{NEXT_VERSION, Net, TICK, founding_state};
use super::recovery::{copy, followers};
use super::*;
use crate::store::{Command, Key};
use bytes::Bytes;
use std::sync::Arc;

/// Three members with a leader, but without announcements.
fn elected(newest: [u32; 3], absent: &[u64]) -> Net {
    let mut net = Net::with_programs(&newest);
    net.cut.extend(absent);
    net.run(40);
    net
}

fn announce(net: &mut Net, ids: &[u64]) {
    for id in ids {
        net.step(*id, Input::Announce { token: Token(1), name: format!("m{id}"), client_urls: vec![] });
        net.run(1);
    }
}

/// The leader's command version, and whether it has the random value.
fn outcome(net: &Net) -> (u32, bool) {
    let state = net.members[&net.leader()].state();
    (state.enabled_version, !state.foundings.is_empty())
}

#[test]
fn a_write_waits_until_the_bootstrap_value_is_committed() {
    for at in [1, 2] {
        let mut net = elected([COMMAND_VERSION; 3], &[3]);
        assert!(!net.write(at, "early"));
        let leader = net.leader();
        let effects = net.members.get_mut(&leader).unwrap().flush(net.now).unwrap();
        assert!(effects.wake_at.is_none_or(|at| at > net.now), "the driver would spin");

        announce(&mut net, &[1, 2]);
        assert!(net.replies.iter().any(|(_, reply)| matches!(reply, Reply::Write { result: Ok(_), .. })));
        let last: crate::proto::command::Entry =
            prost::Message::decode(net.written(leader).pop().unwrap().data).unwrap();
        assert!(matches!(last.batches[0].requests[0].body, Some(Body::Write(_))));
        assert!(last.applied > net.members[&leader].state().foundings[0].after_index);
    }
}

#[test]
fn writes_that_fill_the_queue_do_not_block_the_bootstrap() {
    let mut net = elected([COMMAND_VERSION; 3], &[3]);
    let (leader, value) = (net.leader(), Bytes::from(vec![0; 30 << 20]));
    for _ in 0..=Thresholds::DEFAULT.queue_bytes * 5 / 4 / value.len() {
        let command = Command::Set {
            key: Key::parse(b"/k"),
            value: value.clone(),
            dir: false,
            ttl: None,
            refresh: false,
        };
        net.step(leader, Input::Write { token: Token(2), command });
        // The write times out, but stays in the queue.
        net.run(80);
    }
    announce(&mut net, &[1, 2]);
    net.run(20);
    assert_eq!(outcome(&net), (COMMAND_VERSION, true));
}

#[test]
fn a_majority_completes_the_bootstrap_after_a_restart() {
    let mut net = elected([COMMAND_VERSION; 3], &[3]);
    (1..=2).for_each(|id| net.restart_unchanged(id));
    net.run(40);
    announce(&mut net, &[1, 2]);
    assert_eq!(outcome(&net), (COMMAND_VERSION, true));
    assert!(net.write(1, "without member 3"));
}

#[test]
fn a_running_member_that_announces_nothing_delays_the_bootstrap_by_an_election_timeout() {
    let mut net = elected([COMMAND_VERSION; 3], &[]);
    let (leader, [follower, _]) = (net.leader(), followers(&net));
    announce(&mut net, &[leader, follower]);
    net.run(8);
    assert_eq!(outcome(&net), (0, false));
    assert!(net.write(leader, "the wait ends"));
    assert_eq!(outcome(&net), (COMMAND_VERSION, true));
}

#[test]
fn a_member_that_announces_nothing_can_be_removed() {
    let mut net = elected([COMMAND_VERSION; 3], &[]);
    let (leader, [follower, absent]) = (net.leader(), followers(&net));
    announce(&mut net, &[leader, follower]);
    net.change(leader, MemberChange::Remove { id: absent }).unwrap();
    assert_eq!(outcome(&net), (COMMAND_VERSION, true));
}

#[test]
fn a_majority_of_the_founders_enables_the_newest_version() {
    let mut net = elected([NEXT_VERSION, NEXT_VERSION, BASELINE_VERSION], &[3]);
    announce(&mut net, &[1, 2]);
    let member = &net.members[&1];
    assert_eq!((member.state().enabled_version, member.state().store.revision()), (NEXT_VERSION, 1));
    assert_eq!(member.state().members[&3].name, "m3");
    let admitted = [BASELINE_VERSION, NEXT_VERSION].map(|version| member.roster().admits(3, 3, version));
    assert_eq!(admitted, [Err(Refused::Outdated), Ok(())]);
}

/// Three members with a leader, whose stored data has this command version. Member 3 is absent.
fn with_old_data(version: u32) -> Net {
    let mut state = State { enabled_version: version, command_version: version, ..founding_state(1..=3) };
    for (id, info) in Arc::make_mut(&mut state.members) {
        (info.command_version, info.incarnation) = (version, *id);
        info.client_urls = vec![format!("http://m{id}:2")];
    }
    let mut net = Net::with_state(&state, &[NEXT_VERSION; 3]);
    net.cut.insert(3);
    net.run(40);
    net
}

#[test]
fn old_data_reaches_the_baseline_before_the_first_write_or_membership_change() {
    for version in 1..BASELINE_VERSION {
        let mut net = with_old_data(version);
        let before = net.members[&1].state().members[&3].clone();
        let standby = MemberChange::Add { id: 4, peer_urls: vec!["http://m4:1".into()], standby: true };
        net.step(2, Input::Change { token: Token(2), change: standby });
        assert!(!net.write(1, "early"));
        assert_eq!((outcome(&net), net.members[&1].state().members.len()), ((version, false), 3));

        announce(&mut net, &[1, 2]);
        assert_eq!(outcome(&net), (BASELINE_VERSION, true), "only the operator enables more");
        let state = net.members[&1].state();
        assert!(state.store.contains(&Key::parse(b"/k")) && state.store.revision() > 1);
        assert_eq!(state.members[&3], MemberInfo { command_version: BASELINE_VERSION, ..before });
        assert!(state.members.contains_key(&4) && state.healing.is_none());

        net.cut.clear();
        net.run(40);
        assert!(net.write(3, "the absent member returns"));
        assert_eq!(net.members[&3].state().store.digest(), net.members[&1].state().store.digest());
    }
}

#[test]
fn the_next_leader_completes_the_raise_wherever_it_was_interrupted() {
    for stored in 0..=3 {
        let mut net = with_old_data(1);
        let (leader, other) = (net.leader(), 3 - net.leader());
        announce(&mut net, &[other]);
        net.slow.insert(other);
        net.step(
            leader,
            Input::Announce { token: Token(1), name: format!("m{leader}"), client_urls: vec![] },
        );
        // The entries are the leader's announcement, the version and the random value.
        (0..stored).for_each(|_| net.finish_entry(other));
        assert_eq!(outcome(&net), (if stored < 2 { 1 } else { BASELINE_VERSION }, stored == 3), "{stored}");

        net.slow.clear();
        net.cut = [leader].into();
        net.run(60);
        announce(&mut net, &[3]);
        net.run(20);
        assert_eq!(outcome(&net), (BASELINE_VERSION, true), "after {stored} entries");
        net.cut.clear();
        net.run(40);
        assert!(net.write(leader, "the old leader returns"));
        assert!(net.members.values().all(|member| member.state().foundings.len() == 1));
    }
}

#[test]
fn an_imported_ttl_does_not_run_before_the_bootstrap_is_complete() {
    let key = Key::parse(b"/imported");
    let import =
        Command::Set { key: key.clone(), value: "v".into(), dir: false, ttl: Some(5_000), refresh: false };
    let mut net = Net::with_programs(&[COMMAND_VERSION; 3]);
    for id in 1..=3 {
        let mut disk = copy(&net, id);
        disk.state.store.apply(ClusterTime(0), &import).unwrap();
        net.restart(id, disk);
    }
    net.run(200);
    announce(&mut net, &[1, 2, 3]);
    for (ticks, exists) in [(40, true), (20, false)] {
        net.run(ticks);
        assert_eq!(net.members[&1].state().store.contains(&key), exists);
    }
}

/// Two bootstraps have other announcements at the same positions, so `raft` takes their logs for one.
#[test]
fn a_member_with_the_first_entries_of_another_bootstrap_follows_no_further() {
    let [mut first, mut net] = [0; 2].map(|_| elected([COMMAND_VERSION; 3], &[]));
    announce(&mut first, &[1]);
    announce(&mut net, &[2, 1, 3]);
    assert_eq!(outcome(&net), (COMMAND_VERSION, true));

    let mut entries = net.written(net.leader());
    let foreign = first.written(first.leader());
    assert_eq!(LogPosition::of(&foreign[1]), LogPosition::of(&entries[1]));
    entries[1] = foreign[1].clone();
    let mut state = founding_state(1..=3);
    state.replay(&entries).unwrap();
    let hard_state = net.members[&1].node.raft().hard_state();
    net.start(3, state.clone(), state.applied, hard_state);

    // Without a tick, no survey can show the difference.
    let command =
        Command::Set { key: Key::parse(b"/k"), value: "v".into(), dir: false, ttl: None, refresh: false };
    net.now += TICK;
    net.step(net.leader(), Input::Write { token: Token(2), command });
    assert!(net.members[&net.leader()].state().applied.index > state.applied.index);
    assert_eq!(net.members[&3].node.last_index(), state.applied.index);
    assert_eq!(net.members[&3].split().map(|split| split.member), Some(net.leader()));
}
