//! Votes and elections.

use super::*;
use crate::proto::peer::Report;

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

/// Only member 2 knows of term 9, because it has voted for member 1. That member has no entry of the term.
fn with_forgotten_victory(reported_term: u64) -> Net {
    let mut net = Net::founded(1..=3);
    net.silent.extend(1..=3);
    for id in 1..=3 {
        let mut disk = Recovered { lost_entries: id == 1, ..copy(&net, id) };
        if id == 2 {
            (disk.hard_state.term, disk.hard_state.vote) = (9, 1);
        }
        net.restart(id, disk);
    }
    let reports =
        vec![(2, Report { term: reported_term, ..net.members[&2].report() }), (3, net.members[&3].report())];
    net.step(1, Input::Reports { reports, complete: true });
    net
}

fn gets_vote_in(net: &mut Net, term: u64) -> bool {
    let (msg_type, log_term) = (MessageType::MsgRequestVote, net.members[&3].node.raft().term);
    let request = Message { msg_type, from: 3, to: 1, term, index: 99, log_term, ..Message::default() };
    has_vote(&intercept(net, 1, 3, |net| deliver_message(net, request)))
}

#[test]
fn a_restored_member_does_not_vote_in_a_term_that_it_has_won() {
    let mut net = with_forgotten_victory(9);
    assert_eq!([1, 2].map(|id| net.members[&id].report().term), [9, 9]);
    assert_eq!([8, 9, 10].map(|term| gets_vote_in(&mut net, term)), [false, false, true]);
}

#[test]
fn a_candidate_learns_the_term_that_a_restored_member_has_skipped() {
    let mut net = with_forgotten_victory(9);
    let reports = [2, 3].map(|id| (id, net.members[&id].report())).to_vec();
    net.cut.insert(2);
    net.silent.clear();
    for _ in 0..60 {
        net.step(1, Input::Reports { reports: reports.clone(), complete: true });
        net.step(3, Input::Tick);
    }
    assert_eq!((net.leader(), net.members[&3].status().term), (3, 10));
}

#[test]
fn a_restored_member_ignores_an_impossible_term() {
    let net = with_forgotten_victory(u64::MAX);
    assert_eq!(net.members[&1].report().term, net.members[&3].report().term);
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
