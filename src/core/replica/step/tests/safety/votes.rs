//! Votes and elections.

use super::*;

fn has_vote(sent: &[Outgoing]) -> bool {
    messages(sent, MessageType::MsgRequestVoteResponse).any(|answer| !answer.reject)
}

/// Whether a candidate with a long log gets a vote at once, in the voter's present term.
fn gets_vote(net: &mut Net, from: u64, to: u64) -> bool {
    let (msg_type, term) = (MessageType::MsgRequestVote, net.members[&to].node.raft().term);
    let request = Message { msg_type, from, to, term, index: 99, log_term: term, ..Message::default() };
    has_vote(&intercept(net, to, from, |net| deliver_message(net, request)))
}

/// Member 1 has just started, and has not voted in its term. The others are down.
fn with_unused_vote(members: u64) -> Net {
    let mut net = Net::with_programs(&[]);
    let state = State::founding(7, (1..=members).map(|id| (id, info(id))).collect(), LIMITS);
    net.start(1, state, LogPosition::FOUNDING, HardState { term: 5, commit: 1, ..HardState::default() });
    net
}

#[test]
fn a_vote_in_a_known_term_waits_for_the_disk() {
    let mut net = with_unused_vote(3);
    net.run(12);
    net.slow.insert(1);
    assert!(!gets_vote(&mut net, 2, 1));
    assert!(has_vote(&intercept(&mut net, 1, 2, |net| net.run(1))));
}

#[test]
fn a_member_asks_the_others_before_its_first_vote() {
    for members in [2, 3] {
        let mut net = with_unused_vote(members);
        assert!(!gets_vote(&mut net, 2, 1));
        net.run(12);
        assert!(gets_vote(&mut net, 2, 1));
    }
}

#[test]
fn a_member_that_forgets_its_leader_keeps_its_vote() {
    let (mut net, leader, [voter, rival]) = three_voters();
    close_port(&mut net, voter, leader);
    assert_eq!(net.members[&voter].status().leader, 0);
    assert!(!gets_vote(&mut net, rival, voter));
    assert!(gets_vote(&mut net, leader, voter));
}

#[test]
fn a_restored_member_does_not_vote_twice_in_a_term() {
    let mut net = Net::unstarted(1..=3, 0);
    let before_vote = copy(&net, 1);
    net.run(40);
    let (leader, [restored, rival]) = (net.leader(), followers(&net));
    net.restart(restored, before_vote);
    net.run(20);
    close_port(&mut net, restored, leader);
    assert!(!gets_vote(&mut net, rival, restored));
    assert!(gets_vote(&mut net, leader, restored));
}

#[test]
fn a_closed_port_replaces_the_leader_only_if_a_quorum_sees_it() {
    let (mut net, leader, followers) = three_voters();
    close_port(&mut net, followers[0], leader);
    net.run(3);
    assert_eq!(net.leader(), leader);
    net.step(followers[0], Input::Connected { peer: leader });

    net.cut.insert(leader);
    for id in followers {
        close_port(&mut net, id, leader);
    }
    net.run(2);
    assert!(set(&mut net, followers[0], "new"));
    assert!(net.members[&leader].status().leads, "the election has not waited for the old leader");
    assert_eq!(read(&mut net, leader), None);
}

#[test]
fn a_successor_without_a_committed_write_loses_the_election() {
    let (mut net, from, [to, other]) = three_voters();
    net.cut.insert(to);
    assert!(set(&mut net, from, "new"));
    net.cut = BTreeSet::from([from]);
    let (msg_type, term) = (MessageType::MsgTimeoutNow, net.members[&from].status().term);
    deliver_message(&mut net, Message { msg_type, from, to, term, ..Message::default() });
    assert_eq!(net.members[&other].status().term, term + 1);
    net.run(60);
    assert_eq!(net.leader(), other);
    assert_eq!(read(&mut net, to).as_deref(), Some("new"));
}

#[test]
fn a_member_that_waits_for_its_data_does_not_elect_a_wiped_one() {
    for (index, votes) in [(LogPosition::FOUNDING.index, false), (99, true)] {
        let mut net = Net::with_programs(&[]);
        let state = State::joining(7, (1..=3).map(|id| (id, info(id))).collect(), LIMITS);
        net.start(1, state, LogPosition::default(), HardState::default());
        net.run(12);
        let (msg_type, log_term) = (MessageType::MsgRequestVote, LogPosition::FOUNDING.term);
        let request = Message { msg_type, from: 2, to: 1, term: 2, index, log_term, ..Message::default() };
        assert_eq!(has_vote(&intercept(&mut net, 1, 2, |net| deliver_message(net, request))), votes);
    }
}
