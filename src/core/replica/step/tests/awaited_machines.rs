//! After a recovery, nothing expires until the machines that answered have returned.

use super::net::{Net, add, info};
use super::*;
use crate::store::{Command, Key};

/// Member 1 has continued alone, awaits the machine of member 4, and has a key with a TTL of 2 seconds.
fn recovered() -> Net {
    let mut net = Net::founded(1..=2);
    let state = net.members[&1].state().clone();
    let order = Survivor {
        id: 1,
        peer_urls: vec![],
        highest: state.applied,
        recovery: 9,
        invites: true,
        answering_urls: vec![],
    };
    let (alone, recovery) = order.continue_alone(state);
    net.members.clear();
    net.restart(1, alone);
    let own = vec![Recovery { awaited_urls: info(4).peer_urls, ..recovery }];
    net.members.get_mut(&1).unwrap().restore_recoveries(Recoveries { own, ..Recoveries::default() });
    net.run(30);
    announce(&mut net, 1);
    let ttl = Some(2_000);
    let command = Command::Set { key: Key::parse(b"/k"), value: "".into(), dir: false, ttl, refresh: false };
    net.step(1, Input::Write { token: Token(1), command });
    net
}

fn announce(net: &mut Net, id: u64) {
    net.step(id, Input::Announce { token: Token(2), name: format!("m{id}"), client_urls: vec![] });
}

/// Restarts member 1 with what it has saved.
fn restart(net: &mut Net) {
    let saved = net.members[&1].recoveries().clone();
    net.restart_unchanged(1);
    net.members.get_mut(&1).unwrap().restore_recoveries(saved);
}

#[track_caller]
fn assert_expires_between(net: &mut Net, earliest: u32, latest: u32) {
    for (seconds, count) in [(earliest, 1), (latest - earliest, 0)] {
        net.run(10 * seconds);
        assert_eq!(net.members[&1].state().store.ttl_count(), count);
    }
}

#[test]
fn the_ttls_begin_when_the_awaited_machine_serves() {
    let mut net = recovered();
    for id in [3, 4] {
        net.change(1, add(id)).unwrap();
        net.join_unannounced(id);
        net.run(50);
        announce(&mut net, id);
    }
    assert_expires_between(&mut net, 1, 3);
}

#[test]
fn a_leader_waits_a_minute_for_a_machine_and_ten_while_it_copies() {
    for (is_connected, seconds) in [(false, 60), (true, 600)] {
        let mut net = recovered();
        net.change(1, add(4)).unwrap();
        net.step(1, if is_connected { Input::Connected { peer: 4 } } else { Input::Unreachable { peer: 4 } });
        assert_expires_between(&mut net, seconds - 8, seconds);
    }
}

#[test]
fn a_machine_with_a_known_data_directory_is_awaited_until_it_has_the_log() {
    let mut net = recovered();
    let newcomer = Newcomer { incarnation: 4, ..Newcomer::default() };
    let join = MemberChange::Join { id: 4, peer_urls: info(4).peer_urls, newcomer, zone: String::new() };
    net.change(1, join).unwrap();
    net.step(1, Input::Unreachable { peer: 4 });
    assert_eq!(net.members[&1].state().incarnation_of(4), 4);
    assert_expires_between(&mut net, 52, 60);
}

#[test]
fn the_next_leader_waits_only_if_the_last_one_still_did() {
    let mut net = recovered();
    net.run(100);
    restart(&mut net);
    assert_expires_between(&mut net, 59, 65);

    restart(&mut net);
    let before = net.members[&1].known_time(net.now).1;
    net.run(50);
    assert!(net.members[&1].known_time(net.now).1 > before);
}
