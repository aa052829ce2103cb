//! A new cluster commits its random value before its first write, and needs only a quorum for that.

use super::net::Net;
use super::recovery::{copy, followers};
use super::*;
use crate::store::{Command, Key};
use bytes::Bytes;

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
fn the_bootstrap_completes_if_the_absent_member_is_removed() {
    let mut net = elected([COMMAND_VERSION; 3], &[]);
    let (leader, [follower, absent]) = (net.leader(), followers(&net));
    announce(&mut net, &[leader, follower]);
    net.change(leader, MemberChange::Remove { id: absent }).unwrap();
    assert_eq!(outcome(&net), (COMMAND_VERSION, true));
}

#[test]
fn a_cluster_with_an_older_member_accepts_writes_without_the_value() {
    for older in [1, FOUNDINGS_VERSION - 1] {
        for programs in [[COMMAND_VERSION, older, older], [older, COMMAND_VERSION, older]] {
            let mut net = elected(programs, &[3]);
            announce(&mut net, &[1, 2]);
            assert!(net.write(1, "one") && net.write(2, "two"));
            let state = net.members[&net.leader()].state();
            assert_eq!((state.usable_version(), state.foundings.len()), (older, 0));
        }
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
