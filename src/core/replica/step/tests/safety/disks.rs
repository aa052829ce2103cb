//! What must be on disk before a write counts.

use super::*;

/// Whether a follower campaigns when its leader asks it to, or after it has lost its leader.
fn campaigns(net: &mut Net, from: u64, to: u64) -> bool {
    net.cut.insert(to);
    let (msg_type, term) = (MessageType::MsgTimeoutNow, net.members[&to].status().term);
    deliver_message(net, Message { msg_type, from, to, term, ..Message::default() });
    (0..40).any(|_| {
        net.run(1);
        net.members[&to].node.raft().state != raft::StateRole::Follower
    })
}

#[test]
fn followers_with_stuck_disks_confirm_reads_but_no_write() {
    let (mut net, leader, followers) = three_voters();
    net.full.extend(followers.map(|id| (id, vec![])));
    assert!(!net.write(leader, "new"));
    let sent = intercept(&mut net, followers[0], leader, |net| net.run(1));
    let reported = sent.iter().find_map(|outgoing| outgoing.leader_status.as_ref()).unwrap();
    assert_eq!(reported.received_index, net.members[&leader].node.last_index());
    deliver(&mut net, followers[0], leader, &sent);
    assert!(net.members[&leader].node.matched(followers[0]) < reported.received_index);
    assert_eq!(read(&mut net, leader).as_deref(), Some("old"));
    repair_disk(&mut net, followers[0]);
    assert!(is_acknowledged(&net));
}

#[test]
fn a_candidate_with_a_stuck_disk_gets_a_leader_again() {
    let (mut net, from, [to, _]) = three_voters();
    net.full.insert(to, vec![]);
    let (msg_type, term) = (MessageType::MsgTimeoutNow, net.members[&to].status().term);
    deliver_message(&mut net, Message { msg_type, from, to, term, ..Message::default() });
    assert_eq!(net.members[&to].status().term, term + 1);
    net.run(60);
    let settled = net.members[&to].status().term;
    assert!(net.write(to, "new"));
    net.run(100);
    assert_eq!(net.members[&to].status().term, settled);
}

#[test]
fn a_leader_with_a_stuck_disk_does_not_count_itself() {
    let (mut net, leader, [follower, away]) = three_voters();
    net.cut.insert(away);
    net.full.insert(leader, vec![]);
    assert!(!net.write(follower, "new"));
    repair_disk(&mut net, leader);
    assert!(is_acknowledged(&net));
}

#[test]
fn a_follower_that_has_applied_unwritten_entries_does_not_campaign() {
    let (mut net, from, [to, _]) = three_voters();
    let acknowledged = net.members[&from].node.matched(to);
    net.full.insert(to, vec![]);
    assert!(net.write(from, "new"));
    assert_eq!(read(&mut net, to).as_deref(), Some("new"));
    assert_eq!(net.members[&from].node.matched(to), acknowledged);
    assert!(!campaigns(&mut net, from, to));
    repair_disk(&mut net, to);
    assert!(campaigns(&mut net, from, to));
}

#[test]
fn a_voter_that_stores_two_promotions_and_crashes_does_not_win_with_two_of_five() {
    let mut net = with_standbys(&[4, 5]);
    let (leader, crashes) = (net.leader(), net.leader() % 3 + 1);
    let disk = copy(&net, crashes);
    net.cut.insert(crashes);
    for id in [4, 5] {
        net.change(leader, MemberChange::Promote { id }).unwrap();
    }
    assert_eq!(net.voters().len(), 5);

    // Only the write with the entries reaches the disk.
    net.full.insert(crashes, vec![]);
    net.cut.clear();
    net.run(2);
    let write = net.full.remove(&crashes).unwrap().into_iter().find(|it| !it.entries.is_empty()).unwrap();
    assert_eq!(write.entries.iter().filter(|entry| changes_members(entry)).count(), 2);
    net.cut.extend([leader, 4, 5, crashes]);
    net.run(30);
    net.restart(crashes, Recovered { entries: write.entries, hard_state: write.hard_state.unwrap(), ..disk });
    net.cut.remove(&crashes);
    let term = net.members[&leader].status().term;
    net.run(60);
    assert_eq!(net.members[&crashes].status().term, term, "two voters have held an election");
}

#[test]
fn a_follower_overtakes_its_disk_only_if_that_lags_behind_a_commit() {
    for is_committed in [true, false] {
        let (mut net, leader, [slow, other]) = three_voters();
        net.slow.insert(slow);
        net.cut.extend((!is_committed).then_some(other));
        assert!(!set(&mut net, slow, "new"));
        assert!(net.members[&slow].may_campaign());

        // The write does not end.
        for _ in 0..5 {
            net.now += TICK;
            net.step_all(vec![(leader, Input::Tick), (slow, Input::Tick)]);
        }
        assert_eq!(is_acknowledged(&net), is_committed);
        assert_eq!(net.members[&slow].may_campaign(), !is_committed);
    }
}

#[test]
fn a_follower_with_a_stuck_disk_rejects_entries_at_once() {
    let (mut net, from, [to, _]) = three_voters();
    net.full.insert(to, vec![]);
    assert!(set(&mut net, from, "new"));
    let (msg_type, term) = (MessageType::MsgAppend, net.members[&from].status().term);
    let gap = Message { msg_type, from, to, term, index: 99, log_term: term, ..Message::default() };
    let sent = intercept(&mut net, to, from, |net| deliver_message(net, gap));
    assert!(messages(&sent, MessageType::MsgAppendResponse).any(|answer| answer.reject));
}

#[test]
fn a_follower_that_has_applied_an_unwritten_membership_change_does_not_campaign() {
    let (mut net, leader, [follower, _]) = three_voters();
    // The disk stores the entry, but not that it is committed.
    net.slow.extend([leader, follower]);
    net.cut.insert(6 - leader - follower);
    let add = MemberChange::Add { id: 4, peer_urls: info(4).peer_urls, standby: true };
    net.step(leader, Input::Change { token: Token(4), change: add });
    let change = net.members[&follower].log_entries().pop().filter(changes_members).unwrap().index;
    net.slow.clear();
    net.full.insert(follower, vec![]);
    net.run(3);
    assert!(net.members[&follower].state().members.contains_key(&4));
    assert!(net.committed[&follower] < change);

    assert!(!campaigns(&mut net, leader, follower));
    repair_disk(&mut net, follower);
    assert!(campaigns(&mut net, leader, follower));
}

#[test]
fn a_follower_with_a_stuck_disk_answers_heartbeats_but_does_not_vote() {
    let (mut net, leader, [voter, candidate]) = three_voters();
    net.full.insert(voter, vec![]);
    let (msg_type, term) = (MessageType::MsgTimeoutNow, net.members[&leader].status().term);
    let sent = intercept(&mut net, voter, candidate, |net| {
        deliver_message(net, Message { msg_type, from: leader, to: candidate, term, ..Message::default() });
        net.run(2);
    });
    assert_eq!(net.members[&voter].node.raft().vote, candidate);
    assert_ne!(messages(&sent, MessageType::MsgHeartbeatResponse).count(), 0);
    for kind in [MessageType::MsgRequestVoteResponse, MessageType::MsgAppendResponse] {
        assert!(messages(&sent, kind).all(|answer| answer.reject), "{kind:?}");
    }

    let sent = intercept(&mut net, voter, candidate, |net| repair_disk(net, voter));
    for kind in [MessageType::MsgRequestVoteResponse, MessageType::MsgAppendResponse] {
        assert!(messages(&sent, kind).any(|answer| !answer.reject), "{kind:?}");
    }
}
