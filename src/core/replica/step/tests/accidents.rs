//! Wiped members, second histories, and changes of the voters right after a death.

use super::Participation::{Ended, Full, Suspended};
use super::net::{Net, TICK, add, frame};
use super::recovery::{copy, followers};
use super::*;

fn announce(net: &mut Net, ids: &[u64]) {
    for id in ids {
        net.step(*id, Input::Announce { token: Token(1), name: format!("m{id}"), client_urls: vec![] });
    }
    net.run(40);
}

fn cluster_with_data() -> Net {
    let mut net = Net::founded(1..=3);
    announce(&mut net, &[1, 2, 3]);
    assert!(net.write(1, "data"));
    net
}

fn participations(net: &Net) -> Vec<Participation> {
    net.members.values().map(Replica::participation).collect()
}

#[test]
fn two_wiped_members_stop_on_the_word_of_the_survivor() {
    let mut net = cluster_with_data();
    net.wipe(2, 3);
    net.wipe(3, 3);
    net.run(40);
    assert_eq!(participations(&net), [Full, Ended(Problem::Replaced), Ended(Problem::Replaced)]);
}

#[test]
fn an_empty_cluster_is_suspended_until_the_survivor_withdraws_its_objection() {
    let mut net = cluster_with_data();
    let digest = net.members[&1].state().store.digest();
    net.cut.insert(1);
    net.wipe(2, 3);
    net.wipe(3, 3);
    announce(&mut net, &[2, 3]);
    assert!(net.write(2, "in the empty cluster"));
    for cut in [BTreeSet::new(), BTreeSet::from([1])] {
        net.cut = cut;
        net.run(320);
        assert_eq!(participations(&net), [Full, Suspended(Problem::Replaced), Suspended(Problem::Replaced)]);
        assert_eq!(net.members[&1].state().store.digest(), digest);
    }
    net.cut.clear();
    net.wipe(1, 3);
    net.step_all(vec![(2, Input::Connected { peer: 1 }), (3, Input::Connected { peer: 1 })]);
    net.run(80);
    assert!(net.write(1, "the operator wants a new cluster"));
}

#[test]
fn only_a_verified_caller_stops_a_member_and_only_one_that_may_be_wiped() {
    // Voters, the data directory that the caller expects, whether it is verified; alarm, suspension.
    let table = [
        (1, 9, true, true, true),
        (1, 9, false, true, false),
        (1, 1, true, true, false),
        (3, 9, true, true, false),
        (3, 1, true, false, false),
    ];
    for row @ (voters, incarnation, verified, alarm, suspended) in table {
        let mut net = Net::founded(1..=voters);
        announce(&mut net, &[1, 2, 3]);
        net.step(1, Input::Called { from: 8, incarnation, verified });
        assert_eq!(net.members[&1].split().is_some(), alarm, "{row:?}");
        net.run(110);
        assert_eq!(net.members[&1].split(), None, "{row:?}");
        assert_eq!(net.write(1, "v"), !suspended, "{row:?}");
    }
}

/// The new history is shorter, longer, or only in a snapshot. It may also repeat a term of the old one.
#[test]
fn a_member_with_writes_that_the_others_lost_raises_the_alarm_and_keeps_them() {
    for row @ (writes, compacted, same_term) in
        [(1, false, false), (9, false, false), (9, true, false), (2, false, true)]
    {
        let mut net = cluster_with_data();
        let (keeper, [restored, lags]) = (net.leader(), followers(&net));
        net.cut.insert(lags);
        let old = copy(&net, restored);
        if same_term {
            assert!(net.write(keeper, "lost"));
            net.step(keeper, Input::TransferLeadership);
        }
        assert!((0..4).all(|_| net.write(keeper, "lost")));
        let digest = net.members[&keeper].state().store.digest();
        net.cut = BTreeSet::from([keeper]);
        net.restart(restored, old);
        net.run(60);
        assert!((0..writes).all(|_| net.write(lags, "new")));
        if compacted {
            let leader = net.leader();
            net.step(leader, Input::Compactable { upto: net.members[&leader].state().applied });
        }
        net.cut.clear();
        net.step(net.members[&lags].status().leader, Input::Tick);
        assert!(net.members[&keeper].split().is_some(), "after the first heartbeat: {row:?}");
        assert!(!net.members[&keeper].status().healthy, "{row:?}");
        net.run(320);
        assert_eq!(net.members[&keeper].participation(), Suspended(Problem::Conflict), "{row:?}");
        assert_eq!(net.members[&keeper].state().store.digest(), digest, "{row:?}");
        assert_eq!(net.members[&lags].split().map(|split| split.member), Some(keeper), "{row:?}");
        net.change(lags, MemberChange::Remove { id: keeper }).unwrap();
        assert_eq!(net.members[&lags].split(), None, "{row:?}");
    }
}

#[test]
fn only_a_disabled_check_lets_an_operator_remove_the_quorum() {
    for strict in [true, false] {
        let mut net = Net::founded(1..=3);
        net.strict = strict;
        (1..=3).for_each(|id| net.restart_unchanged(id));
        net.run(40);
        let (leader, [dead, removed]) = (net.leader(), super::recovery::followers(&net));
        net.cut.insert(dead);
        net.step(leader, Input::Change { token: Token(1), change: MemberChange::Remove { id: removed } });
        net.run(20);
        assert_eq!(net.members[&leader].state().members.contains_key(&removed), strict);
    }
}

#[test]
fn a_removal_right_after_a_death_is_refused() {
    let mut net = Net::founded(1..=3);
    let (leader, [dead, live]) = (net.leader(), followers(&net));
    net.step(leader, Input::Connected { peer: dead });
    net.cut.insert(dead);
    let refused = net.change(leader, MemberChange::Remove { id: live });
    assert_eq!(refused, Err(ChangeError::NoQuorum { voters: 2, reachable: 1 }));
    assert!(net.write(leader, "after"));
}

#[test]
fn a_standby_gets_no_vote_right_after_its_death() {
    let mut net = Net::founded(1..=1);
    let MemberChange::Add { id, peer_urls, .. } = add(2) else { unreachable!() };
    net.change(1, MemberChange::Add { id, peer_urls, standby: true }).unwrap();
    net.join(2);
    net.run(20);
    net.cut.insert(2);
    net.change(1, MemberChange::Promote { id: 2 }).unwrap();
    assert_eq!(net.voters(), [1]);
}

#[test]
fn a_restored_member_also_waits_for_the_answer_of_a_member_that_joined_after_the_copy() {
    let mut net = Net::founded(1..=2);
    let old = copy(&net, 1);
    net.change(1, add(3)).unwrap();
    net.join(3);
    net.run(40);
    net.cut.insert(3);
    net.restart(1, Recovered { lost_entries: true, ..old });
    net.restart_unchanged(2);
    net.run(100);
    assert_eq!(net.members[&2].status().leader, 0, "member 3 may have acknowledged writes that both lack");
}

/// The leader dies right after it has removed a voter. Only that voter has the entry, and it cannot campaign.
#[test]
fn a_voter_that_knows_of_its_removal_does_not_block_a_recovery() {
    let mut net = cluster_with_data();
    let (leader, [removed, stays]) = (net.leader(), followers(&net));
    net.delayed = Some((leader, stays));
    net.slow.insert(leader);
    net.step(leader, Input::Change { token: Token(99), change: MemberChange::Remove { id: removed } });
    let roll_call = net.under_way.remove(0);
    net.step(stays, frame(leader, roll_call));
    net.finish_entry(leader);
    for _ in 0..3 {
        net.now += TICK;
        net.step(leader, Input::Tick);
    }
    assert!(!net.members[&removed].report().participates, "it knows of the commit");
    net.members.remove(&leader);
    net.run(200);
    assert!(net.members.values().all(|member| member.status().leader == 0));

    let assess = |id, other| net.members[&id].assess_recovery(&[(other, net.members[&other].report())]);
    assert_eq!(assess(stays, removed).map(|it| it.removed_with_more), Ok(vec![format!("m{removed}")]));
    assert_eq!(assess(removed, stays).map(|it| it.removed_with_more), Ok(vec![]));
}

/// Members 4 and 5 were removed while they were away, so each of them still lists the other.
#[test]
fn a_removed_member_cannot_confirm_the_membership_of_another() {
    let mut net = Net::founded(1..=5);
    announce(&mut net, &[1, 2, 3, 4, 5]);
    net.cut.extend([4, 5]);
    net.run(60);
    for id in [4, 5] {
        net.change(net.leader(), MemberChange::Remove { id }).unwrap();
    }
    // One report may be false, and two of four are no majority.
    for (reporters, expected) in [(&[1][..], Full), (&[1, 2], Suspended(Problem::Removed))] {
        let reports = reporters.iter().chain(&[4]).map(|id| (*id, net.members[id].report())).collect();
        net.step(5, Input::Reports { reports, complete: true });
        assert_eq!(net.members[&5].participation(), expected, "{reporters:?}");
    }
}

/// Member 5 reaches only one member of the cluster, and the removed member 4.
#[test]
fn a_suspended_member_with_strong_evidence_of_its_removal_confirms_nobody() {
    // An objection stands against a member that has never announced its data directory.
    for (announced, reporters) in [(&[1, 2, 3, 5][..], &[1][..]), (&[1, 2, 3, 4, 5], &[1, 2])] {
        let mut net = Net::founded(1..=5);
        announce(&mut net, announced);
        net.cut.extend([4, 5]);
        net.run(60);
        for id in [4, 5] {
            net.change(net.leader(), MemberChange::Remove { id }).unwrap();
        }
        for (asker, reporters, other) in [(4, reporters, 5), (5, &[1], 4)] {
            let reports =
                reporters.iter().chain([&other]).map(|id| (*id, net.members[id].report())).collect();
            net.step(asker, Input::Reports { reports, complete: true });
            assert_eq!(net.members[&asker].participation(), Suspended(Problem::Removed), "{announced:?}");
        }
    }
}

/// Member 2 was restored to a time before the removal of member 3. Together they would be a quorum.
#[test]
fn a_confirmed_removal_outlasts_a_restart_until_all_take_it_back() {
    let mut net = cluster_with_data();
    let outdated = [1, 2].map(|id| (id, net.members[&id].report()));
    net.cut.insert(3);
    net.run(60);
    net.change(net.leader(), MemberChange::Remove { id: 3 }).unwrap();
    let confirming = [1, 2].map(|id| (id, net.members[&id].report()));

    let mut saved = BTreeSet::new();
    for (reports, expected) in [
        (&confirming[..], Ended(Problem::Removed)),
        (&[], Suspended(Problem::Removed)),
        (&confirming[..], Ended(Problem::Removed)),
        (&outdated[1..], Suspended(Problem::Removed)),
        (&outdated[..1], Full),
    ] {
        net.restart_unchanged(3);
        let member = net.members.get_mut(&3).unwrap();
        member.suspend_for(net.now, saved.clone());
        member.step(net.now, Input::Reports { reports: reports.to_vec(), complete: true });
        assert_eq!(member.participation(), expected, "{saved:?}");
        saved = member.flush(net.now).unwrap().participation.unwrap().objectors;
    }
    assert_eq!(saved, BTreeSet::new());
}

/// Members 1 and 2 claim to be alone, as after `-force-new-cluster`.
#[test]
fn two_forced_clusters_do_not_suspend_the_majority() {
    let mut net = Net::founded(1..=5);
    announce(&mut net, &[1, 2, 3, 4, 5]);
    let mut reports = [1, 2, 4, 5].map(|id| (id, net.members[&id].report()));
    for (id, report) in &mut reports[..2] {
        let membership = report.membership.as_mut().unwrap();
        membership.members.retain(|member| member.id == *id);
        (membership.voters, membership.removed) = (vec![*id], (1..=5).filter(|other| other != id).collect());
    }
    net.step(3, Input::Reports { reports: reports.into(), complete: true });
    assert_eq!(net.members[&3].participation(), Full);
}
