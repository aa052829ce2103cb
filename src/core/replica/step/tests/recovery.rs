//! Members that return after a long time, or with a disk restored from a copy.

use super::net::{Net, add};
use super::*;
use crate::store::Key;
use raft::eraftpb::{Message, MessageType};

const DAY: Duration = Duration::from_hours(24);

/// Copies a member's disk.
pub(super) fn copy(net: &Net, id: u64) -> Recovered {
    let member = &net.members[&id];
    Recovered {
        state: member.state().clone(),
        base: member.state().applied,
        entries: Vec::new(),
        hard_state: member.node.raft().hard_state(),
        clock: None,
        lost_entries: false,
    }
}

pub(super) fn followers(net: &Net) -> [u64; 2] {
    let leader = net.leader();
    let others: Vec<u64> = net.members.keys().copied().filter(|id| *id != leader).collect();
    others.try_into().expect("three members")
}

#[test]
fn a_member_that_was_away_for_a_month_can_return_if_it_knows_one_of_the_current_members() {
    let mut net = Net::founded(1..=3);
    let [away, removed] = followers(&net);
    let stays = net.leader();
    net.cut.insert(away);
    for new in [4, 5] {
        net.change(stays, add(new)).unwrap();
        net.join(new);
        net.run(40);
    }
    net.change(stays, MemberChange::Remove { id: removed }).unwrap();
    net.members.remove(&removed);
    // Make a member the leader that the absent one does not know.
    while net.leader() == stays {
        net.step(stays, Input::TransferLeadership);
        net.run(5);
    }
    net.now += 30 * DAY;
    net.run(20);
    assert!(net.write(stays, "after a month"));
    net.cut.remove(&away);
    net.run(80);
    let leader = net.leader();
    assert_eq!(net.members[&away].state().applied, net.members[&leader].state().applied);
    assert!(net.write(away, "through it"));

    // If no other member answers, it waits and does not lead.
    let mut net = Net::founded(1..=3);
    let known = copy(&net, 1);
    net.members.clear();
    net.restart(1, known);
    net.run(100);
    assert!(!net.members[&1].status().leads);
    assert_eq!(net.members[&1].participation(), Participation::Full);
}

/// Two members without the write must not elect a leader while the third one is away. Then all get the write.
fn expect_acknowledged_write(net: &mut Net, restored: u64, lags: u64) {
    for id in [restored, lags] {
        assert!(!net.members[&id].status().leads, "member {id} leads without the last write");
    }
    net.cut.clear();
    net.run(60);
    assert!(!net.members[&restored].participant.has_lost_entries(), "it has caught up");
    for id in 1..=3 {
        let found = net.members[&id].state().store.get(&Key::parse(b"/k")).unwrap();
        assert_eq!(found.value(), Some(&b"acknowledged"[..]), "on member {id}");
    }
}

/// The leader and one follower have a write that the third member lacks. The disk of this follower
/// is restored from a copy without the write, and the leader fails.
#[test]
fn a_restored_member_does_not_elect_a_leader_that_lacks_acknowledged_writes() {
    let mut net = Net::founded(1..=3);
    let (leader, [restored, lags]) = (net.leader(), followers(&net));
    assert!(net.write(leader, "old"));
    let old = copy(&net, restored);
    for _ in 0..5 {
        assert!(net.write(leader, "known to all"));
        net.run(10);
    }
    net.cut.insert(lags);
    assert!(net.write(leader, "acknowledged"));
    net.cut = BTreeSet::from([leader]);
    net.restart(restored, old);
    net.run(100);
    assert!(
        net.members[&restored].participant.has_lost_entries(),
        "a vote request of the other one contained its log index"
    );
    expect_acknowledged_write(&mut net, restored, lags);
    // The restored member votes again.
    net.cut.insert(leader);
    net.run(60);
    assert!(net.write(lags, "with two members"));
}

/// The restored member cannot vote. If it was one of two remaining voters, the other one could not be
/// elected again.
#[test]
fn no_voter_is_removed_while_a_restored_member_is_needed_for_a_quorum() {
    let mut net = Net::founded(1..=3);
    let (leader, [restored, removed]) = (net.leader(), followers(&net));
    let old = copy(&net, restored);
    for _ in 0..5 {
        assert!(net.write(leader, "lost"));
        net.run(10);
    }
    net.full.insert(restored, vec![]); // so that it cannot catch up
    net.restart(restored, old);
    net.run(5);
    let remove = || MemberChange::Remove { id: removed };
    assert_eq!(net.change(leader, remove()), Err(ChangeError::NoQuorum { voters: 2, reachable: 1 }));
    for write in net.full.remove(&restored).unwrap() {
        net.step(restored, Input::Persisted { number: write.number });
    }
    net.run(30);
    net.change(leader, remove()).unwrap();
}

/// The restored member does not list the leader.
#[test]
fn a_restored_member_follows_a_leader_that_joined_after_the_copy() {
    let mut net = Net::founded(1..=3);
    let old = copy(&net, 1);
    let leader = net.leader();
    net.change(leader, add(4)).unwrap();
    net.join(4);
    net.run(60);
    // The leader asks member 4 to campaign at once.
    let term = net.members[&leader].status().term;
    let mut message = Message { from: leader, to: 4, term, ..Message::default() };
    message.set_msg_type(MessageType::MsgTimeoutNow);
    let outgoing = Outgoing { messages: vec![message], ..Outgoing::default() };
    net.step(4, super::net::frame(leader, outgoing));
    net.run(15);
    assert_eq!(net.leader(), 4);
    assert!(net.write(4, "after the copy"));
    net.restart(1, old);
    net.run(100);
    assert_eq!(net.members[&1].state().applied, net.members[&4].state().applied);
}

/// The disk of a restored member is full, so the entries that its leader sends again are only in its
/// memory. The member must not forget that it lost them.
#[test]
fn a_restored_member_with_a_full_disk_does_not_vote_after_another_restart() {
    let mut net = Net::founded(1..=3);
    let (leader, [restored, lags]) = (net.leader(), followers(&net));
    assert!(net.write(leader, "old"));
    let [old, again] = [copy(&net, restored), copy(&net, restored)];
    net.cut.insert(lags);
    assert!(net.write(leader, "acknowledged"));
    net.full.insert(restored, vec![]);
    net.restart(restored, old);
    net.run(20);
    let member = &net.members[&restored];
    assert_eq!(member.state().applied, net.members[&leader].state().applied, "it has the write in memory");
    let lost_entries = member.participant.has_lost_entries();
    net.full.clear();
    net.cut = BTreeSet::from([leader]);
    net.restart(restored, Recovered { lost_entries, ..again });
    net.run(100);
    expect_acknowledged_write(&mut net, restored, lags);
}

/// The leader restarts while it sends a snapshot to the restored member.
#[test]
fn a_restored_member_elects_its_leader_again() {
    let mut net = Net::founded(1..=2);
    let leader = net.leader();
    let restored = 3 - leader;
    let old = copy(&net, restored);
    assert!(net.write(leader, "lost"));
    net.restart(restored, Recovered { lost_entries: true, ..old });
    // It learns the end of the leader's log.
    net.step(restored, Input::Tick);
    // It receives a heartbeat, and no entries.
    net.silent.insert(leader);
    let term = net.members[&leader].status().term;
    let mut heartbeat = Message { from: leader, to: restored, term, ..Message::default() };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    let outgoing = Outgoing { messages: vec![heartbeat], ..Outgoing::default() };
    net.step(restored, super::net::frame(leader, outgoing));
    assert_eq!(net.members[&restored].status().leader, leader);
    net.silent.clear();
    net.restart_unchanged(leader);
    net.run(60);
    assert_eq!(net.leader(), leader);
    assert!(!net.members[&restored].participant.has_lost_entries(), "it has caught up");
    assert!(net.write(restored, "new"));
}

/// All members have lost entries, and elect the one with the longest log. Later, one of them is
/// down and does not answer the leader's survey.
#[test]
fn a_leader_that_lost_entries_leads_without_the_answers_of_all_members() {
    let mut net = Net::founded(1..=3);
    assert!(net.write(1, "old"));
    for id in 1..=3 {
        net.restart(id, Recovered { lost_entries: true, ..copy(&net, id) });
    }
    net.run(60);
    let (leader, [down, other]) = (net.leader(), followers(&net));
    for id in 1..=3 {
        assert!(net.members[&id].status().healthy, "member {id}");
    }
    net.cut.insert(down);
    net.run(700);
    assert_eq!(net.leader(), leader);
    assert!(net.write(other, "new"));
}

#[test]
fn a_single_voter_forgets_that_it_lost_entries() {
    let mut net = Net::founded(1..=1);
    net.restart(1, Recovered { lost_entries: true, ..copy(&net, 1) });
    let effects = net.members.get_mut(&1).unwrap().flush(net.now).unwrap();
    assert_eq!(effects.lost_entries, Some(false));
}

#[test]
fn a_cluster_in_which_all_disks_were_restored_continues_from_the_newest_copy() {
    let mut net = Net::founded(1..=3);
    let leader = net.leader();
    let mut copies = Vec::new();
    for (id, value) in [(1, "first"), (2, "second"), (3, "third")] {
        for _ in 0..3 {
            assert!(net.write(leader, value));
            net.run(10);
        }
        copies.push((id, copy(&net, id)));
    }
    for (id, copy) in copies {
        net.restart(id, copy);
    }
    net.run(150);
    for id in 1..=3 {
        let found = net.members[&id].state().store.get(&Key::parse(b"/k")).unwrap();
        assert_eq!(found.value(), Some(&b"third"[..]), "on member {id}");
    }
    assert!(net.write(1, "new"));
}
