//! Linearizable reads.

use super::*;

/// While these members are paused, the others elect a leader and write "new". Then the others are cut off.
fn write_without(net: &mut Net, paused: [u64; 2]) {
    let paused = paused.map(|id| (id, net.members.remove(&id).unwrap()));
    net.run(30);
    assert!(net.write(net.leader(), "new"));
    net.cut = net.members.keys().copied().collect();
    net.members.extend(paused);
}

#[test]
fn two_of_three_voters_confirm_a_read_without_heartbeats() {
    let (mut net, leader, [follower, _]) = three_voters();
    let sent = intercept(&mut net, leader, follower, |net| assert_eq!(read(net, follower), None));
    assert_eq!(messages(&sent, MessageType::MsgHeartbeat).count(), 0);
    deliver(&mut net, leader, follower, &sent);
    assert_eq!(result_of_read(&net, follower).as_deref(), Some("old"));
}

#[test]
fn two_of_five_voters_confirm_no_read() {
    let mut net = Net::founded(1..=5);
    let (leader, follower) = (net.leader(), net.leader() % 5 + 1);
    assert!(net.write(leader, "old"));
    write_without(&mut net, [leader, follower]);
    assert_eq!(read(&mut net, follower), None);
}

#[test]
fn a_leader_and_a_standby_confirm_no_read() {
    let mut net = with_standbys(&[4]);
    let leader = net.leader();
    assert_eq!(read(&mut net, 4).as_deref(), Some("old"));
    write_without(&mut net, [leader, 4]);
    assert_eq!(read(&mut net, 4), None);
}

#[test]
fn a_new_leader_confirms_no_read_before_its_first_commit() {
    let mut net = Net::founded(1..=3);
    let (old, [a, b]) = (net.leader(), followers(&net));
    assert!(net.write(old, "old"));
    assert!(set(&mut net, old, "new"));
    net.cut.insert(old);
    net.slow.extend([a, b]);
    assert!((0..100).any(|_| {
        net.run(1);
        net.members[&a].status().leads || net.members[&b].status().leads
    }));
    let follower = a + b - net.leader();
    assert_eq!(read(&mut net, follower), None);
}

#[test]
fn a_repeated_read_request_confirms_no_later_read() {
    let mut net = with_standbys(&[4]);
    let leader = net.leader();
    let slow = leader % 3 + 1;
    let request = intercept(&mut net, 4, leader, |net| assert_eq!(read(net, 4), None));
    let answer = intercept(&mut net, slow, leader, |net| deliver(net, 4, leader, &request));
    write_without(&mut net, [leader, 4]);
    assert_eq!(read(&mut net, leader), None);
    deliver(&mut net, 4, leader, &request);
    deliver(&mut net, slow, leader, &answer);
    assert_eq!(result_of_read(&net, leader), None, "\"new\" was acknowledged before this read");
}

#[test]
fn a_late_answer_confirms_no_later_read() {
    for restarts in [false, true] {
        let (mut net, leader, [follower, _]) = three_voters();
        let answer =
            intercept(&mut net, leader, follower, |net| net.step(follower, Input::Read { token: Token(7) }));
        if restarts {
            net.restart_unchanged(follower);
            net.run(2);
        }
        net.cut.insert(follower);
        assert!(set(&mut net, leader, "new"));
        assert_eq!(read(&mut net, follower), None);
        deliver(&mut net, leader, follower, &answer);
        match net.replies[..] {
            [] => assert!(restarts),
            [(_, Reply::Read { token })] => assert_eq!(token, Token(7)),
            _ => panic!("{:?}", net.replies),
        }
    }
}
