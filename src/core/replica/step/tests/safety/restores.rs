//! Members whose disk is restored from an older copy.

use super::*;
use crate::replica::borrowed;

/// Restores a former leader from a copy whose log is long enough, but ends with overwritten entries.
fn with_overwritten_tail() -> (Net, u64) {
    let (mut net, restored, _) = three_voters();
    net.cut.insert(restored);
    for _ in 0..5 {
        assert!(!set(&mut net, restored, "never committed"));
    }
    let mut disk = copy(&net, restored);
    disk.entries = net.written(restored).into_iter().filter(|entry| entry.index > disk.base.index).collect();
    net.restart_unchanged(restored);
    net.run(40);
    net.cut.clear();
    net.run(20);
    assert!(net.write(restored, "new"));
    assert!(disk.last_index() >= net.members[&restored].node.last_index());
    net.restart(restored, disk);
    (net, restored)
}

#[test]
fn a_restored_member_does_not_apply_entries_that_were_never_committed() {
    let (mut net, restored) = with_overwritten_tail();
    net.members.get_mut(&restored).unwrap().hold_entries(true);
    net.run(3);
    assert_eq!(read(&mut net, restored), None);
    assert!(net.members[&restored].report().abstains);

    net.members.get_mut(&restored).unwrap().hold_entries(false);
    net.run(3);
    assert_eq!(read(&mut net, restored).as_deref(), Some("new"));
    assert!(!net.members[&restored].report().abstains);
}

#[test]
fn an_own_entry_of_another_term_is_not_the_committed_one() {
    for offset in [-1, 1] {
        let (mut net, to) = with_overwritten_tail();
        let (from, node) = (net.leader(), &net.members[&to].node);
        let (committed, commit, own_term) =
            (node.committed(), node.last_index(), node.raft().raft_log.last_term());
        let (msg_type, term) = (MessageType::MsgHeartbeat, net.members[&from].status().term);
        let mut heartbeat = Message { msg_type, from, to, term, commit, ..Message::default() };
        borrowed::set_commit_term(&mut heartbeat, own_term.strict_add_signed(offset));
        net.cut.insert(to);
        deliver_message(&mut net, heartbeat);
        assert_eq!(net.members[&to].node.committed(), committed, "{offset}");
    }
}

#[test]
fn a_heartbeat_without_the_term_of_its_entry_commits_no_overwritten_entries() {
    let (mut net, restored) = with_overwritten_tail();
    let leader = net.leader();
    let run = |net: &mut Net| {
        for _ in 0..3 {
            let mut sent = intercept(net, leader, restored, |net| net.run(1));
            for message in sent.iter_mut().flat_map(|outgoing| &mut outgoing.messages) {
                borrowed::set_commit_term(message, 0);
            }
            deliver(net, leader, restored, &sent);
        }
    };
    run(&mut net);
    assert_eq!(read(&mut net, restored), None);
    assert!(set(&mut net, leader, "newest"));
    run(&mut net);
    assert_eq!(read(&mut net, restored).as_deref(), Some("newest"));
}

#[test]
fn a_restored_member_abstains_until_it_has_all_committed_entries() {
    let mut net = Net::founded(1..=3);
    let (leader, [restored, lags]) = (net.leader(), followers(&net));
    assert!(net.write(leader, "old"));
    let disk = copy(&net, restored);
    net.cut.insert(lags);
    assert!(net.write(leader, "new"));
    net.restart(restored, disk);
    net.members.get_mut(&restored).unwrap().hold_entries(true);
    net.run(5);
    net.members.get_mut(&restored).unwrap().hold_entries(false);
    net.cut = BTreeSet::from([leader]);
    net.run(100);
    assert_eq!(read(&mut net, lags), None);
}

#[test]
fn a_heartbeat_shows_lost_entries_only_if_the_present_leader_commits_an_unknown_one() {
    // The follower's log ends with an uncommitted entry of term 2.
    for (term, beyond_log, commit_term, has_lost) in
        [(2, 0, 2, false), (2, 0, 0, false), (3, 0, 3, true), (2, 1, 0, true), (1, 1, 1, false)]
    {
        let (mut net, from, [to, other]) = three_voters();
        net.silent.extend([to, other]);
        assert!(!set(&mut net, from, "new"));
        let last = net.members[&to].node.log().last_position();
        assert_eq!(last.term, 2);
        let (msg_type, commit) = (MessageType::MsgHeartbeat, last.index + beyond_log);
        let mut heartbeat = Message { msg_type, from, to, term, commit, ..Message::default() };
        borrowed::set_commit_term(&mut heartbeat, commit_term);
        deliver_message(&mut net, heartbeat);
        assert_eq!(
            net.members[&to].participant.has_lost_entries(),
            has_lost,
            "{term} {beyond_log} {commit_term}"
        );
    }
}

#[test]
fn a_member_that_abstains_does_not_count_in_a_roll_call() {
    for lost_entries in [false, true] {
        let (mut net, leader, [restored, other]) = three_voters();
        let removal = Input::Change { token: Token(4), change: MemberChange::Remove { id: other } };
        let sent = intercept(&mut net, leader, restored, |net| net.step(leader, removal));
        let question = messages(&sent, MessageType::MsgHeartbeat).next().unwrap();
        net.restart(restored, Recovered { lost_entries, ..copy(&net, restored) });
        let sent = intercept(&mut net, restored, leader, |net| deliver_message(net, question.clone()));
        let answer = messages(&sent, MessageType::MsgHeartbeatResponse).next().unwrap();
        assert_eq!(answer.context != question.context, lost_entries);
    }
}
