//! Messages that Quorate creates, changes or filters.

use super::*;
use crate::replica::borrowed;

#[test]
fn a_late_copy_of_a_write_is_not_applied_again() {
    let (mut net, leader, [follower, next]) = three_voters();
    let forwarded = intercept(&mut net, follower, leader, |net| assert!(!set(net, follower, "first")));
    deliver(&mut net, follower, leader, &forwarded);
    assert!(is_acknowledged(&net));
    assert!(net.write(follower, "second"));

    // The next leader has not seen the request, and proposes it.
    net.step(leader, Input::MoveLeader { to: next });
    net.run(5);
    let before = net.members[&next].state().applied;
    deliver(&mut net, follower, next, &forwarded);
    assert!(net.members[&next].state().applied > before);
    assert_eq!(read(&mut net, next).as_deref(), Some("second"));
}

#[test]
fn a_roll_call_commits_only_what_the_follower_has_acknowledged() {
    let (mut net, leader, [behind, other]) = three_voters();
    let sent = intercept(&mut net, leader, behind, |net| {
        assert!(set(net, leader, "new"));
        net.step(leader, Input::Change { token: Token(4), change: MemberChange::Remove { id: other } });
    });
    let question = messages(&sent, MessageType::MsgHeartbeat).next().unwrap();
    assert_eq!(question.commit, net.members[&behind].node.last_index());
}

#[test]
fn a_shortened_probe_acknowledges_no_entries() {
    let (mut net, leader, [follower, away]) = three_voters();
    net.cut.insert(away);
    net.step(leader, Input::MessagesLost { peer: follower });
    let lost = intercept(&mut net, leader, follower, |net| {
        assert!(!set(net, leader, &"v".repeat(10_000)));
        net.run(1);
    });
    let heartbeat = messages(&lost, MessageType::MsgHeartbeat).next().unwrap().clone();
    let probe = intercept(&mut net, leader, follower, |net| deliver_message(net, heartbeat));
    assert!(messages(&probe, MessageType::MsgAppend).next().unwrap().entries.is_empty());
    deliver(&mut net, leader, follower, &probe);
    assert!(!is_acknowledged(&net));
    net.run(2);
    assert!(is_acknowledged(&net));
}

#[test]
fn the_snapshot_of_another_founding_is_refused() {
    for is_foreign in [false, true] {
        let mut net = with_absent_member();
        let (from, to) = (net.leader(), 3 - net.leader());
        let mut state = net.members[&from].state().clone();
        std::sync::Arc::make_mut(&mut state.foundings)[0].value ^= u64::from(is_foreign);
        state.applied.index += 10;
        let (msg_type, at) = (MessageType::MsgSnapshot, state.applied);
        let mut message = Message { msg_type, from, to, term: at.term, ..Message::default() };
        let metadata = message.mut_snapshot().mut_metadata();
        (metadata.index, metadata.term) = (at.index, at.term);
        metadata.set_conf_state(state.membership.clone());
        net.step(to, Input::Snapshot { message: Box::new(message), state: Box::new(state) });
        assert_eq!(net.members[&to].state().applied != at, is_foreign);
    }
}

#[test]
fn raft_ignores_the_borrowed_fields() {
    type Borrow = fn(&mut Message);
    let cases: [(MessageType, Borrow); 7] = [
        (MessageType::MsgAppend, |message| borrowed::set_founding(message, 9)),
        (MessageType::MsgHeartbeat, |message| borrowed::set_commit_term(message, 9)),
        (MessageType::MsgRequestPreVote, |message| borrowed::set_acknowledged(message, 9)),
        (MessageType::MsgRequestVote, |message| borrowed::set_acknowledged(message, 9)),
        (MessageType::MsgRequestVoteResponse, |message| borrowed::set_note(message, true, (9, 9))),
        (MessageType::MsgSnapshot, |message| {
            borrowed::set_history(message, [LogPosition::FOUNDING].into_iter());
        }),
        (MessageType::MsgTimeoutNow, borrowed::set_by_operator),
    ];
    for (msg_type, borrow) in cases {
        let outcome = |borrow: Borrow| {
            let mut node = Net::unstarted(1..=3, 0).members.remove(&1).unwrap().node;
            if msg_type == MessageType::MsgRequestVoteResponse {
                node.raft_mut().become_candidate();
                node.raft_mut().mut_prs().record_vote(1, true);
            }
            let mut message =
                Message { msg_type, from: 2, to: 1, term: 2, index: 1, log_term: 1, ..Message::default() };
            let metadata = message.mut_snapshot().mut_metadata();
            (metadata.index, metadata.term) = (5, 2);
            metadata.set_conf_state(node.state().membership.clone());
            borrow(&mut message);
            node.step(message);
            assert!(!node.raft().msgs.is_empty(), "{msg_type:?} has no effect");
            (node.raft().msgs.clone(), node.raft().hard_state(), node.raft().state, node.last_index())
        };
        assert_eq!(outcome(borrow), outcome(|_| {}), "{msg_type:?}");
    }
}

#[test]
fn a_member_keeps_its_data_when_it_meets_another_bootstrap_with_a_longer_log() {
    let mut net = with_absent_member();
    net.cut.clear();
    assert!(net.write(net.leader(), "kept"));
    let digest = net.members[&3].state().store.digest();

    // The logs agree in all terms and indexes, so only the random value tells them apart.
    net.cut.insert(3);
    for id in [1, 2] {
        let mut disk = copy(&net, id);
        std::sync::Arc::make_mut(&mut disk.state.foundings)[0].value ^= 1;
        net.restart(id, disk);
    }
    net.run(60);
    assert!(net.write(net.leader(), "foreign"));
    net.cut.clear();
    net.run(320);
    assert_eq!(net.members[&3].state().store.digest(), digest);
    assert!([3, net.leader()].iter().all(|id| net.members[id].split().is_some()));
}
