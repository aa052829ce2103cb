//! What must be on disk before a write counts.

use super::*;

#[test]
fn followers_with_stuck_disks_confirm_reads_but_no_write() {
    let (mut net, leader, followers) = three_voters();
    net.full.extend(followers.map(|id| (id, vec![])));
    assert!(!net.write(leader, "new"));
    let sent = intercept(&mut net, followers[0], leader, |net| net.run(1));
    let reported = sent.iter().find_map(|outgoing| outgoing.leader_status.as_ref()).unwrap();
    assert_eq!(reported.received_index, net.members[&leader].node.last_index());
    assert_eq!(read(&mut net, leader).as_deref(), Some("old"));
    repair_disk(&mut net, followers[0]);
    assert!(is_acknowledged(&net));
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
    net.full.insert(to, vec![]);
    assert!(net.write(from, "new"));
    assert_eq!(read(&mut net, to).as_deref(), Some("new"));
    let (msg_type, term) = (MessageType::MsgTimeoutNow, net.members[&from].status().term);
    deliver_message(&mut net, Message { msg_type, from, to, term, ..Message::default() });
    assert_eq!(net.members[&to].status().term, term);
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
