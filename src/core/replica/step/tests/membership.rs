//! Membership changes.

use super::net::{LIMITS, Net, TICK, add, frame, info};
use super::*;
use crate::replica::Thresholds;
use crate::store::{Command, Key};
use raft::eraftpb::{HardState, Message, MessageType};

#[test]
fn a_new_member_is_a_learner_until_it_has_caught_up() {
    let mut net = Net::founded(1..=1);
    assert!(net.write(1, "before"));
    net.change(1, add(2)).unwrap();
    assert_eq!(net.voters(), [1], "a member that was never started is not a voter");
    assert!(net.write(1, "meanwhile"));
    net.join(2);
    net.run(20);
    assert_eq!(net.voters(), [1, 2]);
    assert!(net.write(2, "through the new member"));
    assert_eq!(net.members[&1].state().store.digest(), net.members[&2].state().store.digest());
    assert_eq!(net.members[&1].state().members, net.members[&2].state().members);
}

/// Until then, an empty machine at its address would get its id.
#[test]
fn a_learner_gets_a_vote_only_after_it_has_announced_its_data_directory() {
    let mut net = Net::founded(1..=1);
    net.change(1, add(2)).unwrap();
    net.join_unannounced(2);
    net.run(40);
    assert_eq!(net.members[&2].state().applied, net.members[&1].state().applied);
    assert_eq!(net.voters(), [1]);

    // Its machine gets a new image. With a vote, the empty member would now block all writes.
    net.join_unannounced(2);
    net.cut.insert(2);
    assert!(net.write(1, "meanwhile"));
    net.cut.clear();
    net.step(2, Input::Announce { token: Token(1), name: "m2".into(), client_urls: vec![] });
    net.run(40);
    assert_eq!(net.voters(), [1, 2]);
}

#[test]
fn a_standby_gets_a_vote_only_after_its_promotion() {
    let mut net = Net::founded(1..=3);
    let at = net.leader();
    net.change(at, MemberChange::Add { id: 4, peer_urls: vec!["http://m4:1".into()], standby: true })
        .unwrap();
    net.join(4);
    net.run(30);
    assert_eq!(net.voters(), [1, 2, 3]);
    assert!(net.write(4, "through the standby"));
    net.change(4, MemberChange::Promote { id: 4 }).unwrap();
    net.run(20);
    assert_eq!(net.voters().len(), 4);
}

#[test]
fn a_standby_of_a_busy_leader_has_caught_up_if_it_lacks_only_recent_entries() {
    let mut net = Net::founded(1..=1);
    net.change(1, MemberChange::Add { id: 2, peer_urls: vec!["http://m2:1".into()], standby: true }).unwrap();
    net.join(2);
    net.run(30);

    // It answers heartbeats, but acknowledges none of the next entries.
    net.full.insert(2, Vec::new());
    for token in (0..200).map(Token) {
        let key = Key::parse(b"/k");
        let command = Command::Set { key, value: "v".into(), dir: false, ttl: None, refresh: false };
        net.step(1, Input::Write { token, command });
    }
    for (ticks, has_caught_up) in [(2, true), (5, false)] {
        net.run(ticks);
        let leader = &net.members[&1];
        assert!(leader.node.last_index() >= leader.node.matched(2) + 200);
        assert_eq!(leader.peers.has_caught_up(&leader.node, 2), has_caught_up, "after {ticks} more ticks");
    }
}

#[test]
fn no_member_may_be_stopped_as_soon_as_the_leader_is_unreachable() {
    let mut net = Net::founded(1..=3);
    for (id, peer) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        net.step(id, Input::Connected { peer });
    }
    net.run(5);
    let leader = net.leader();
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    assert!(net.members[&follower].status().can_stop && net.members[&leader].status().can_stop);
    net.step(follower, Input::Unreachable { peer: leader });
    assert!(!net.members[&follower].status().can_stop);
}

/// Otherwise the members could need a removed one for a quorum after they all restarted.
#[test]
fn the_commit_index_of_a_change_is_on_disk_before_the_change_is_applied() {
    let mut net = Net::founded(1..=2);
    let at = net.leader();
    net.change(at, add(3)).unwrap();
    net.join(3);
    net.run(2);
    let last_change = |net: &Net, id: u64| {
        let log = net.members[&id].log_entries();
        log.iter().filter(|entry| changes_members(entry)).map(|entry| entry.index).max().unwrap()
    };
    while net.voters().len() < 3 {
        net.run(1);
    }
    net.run(2);
    for (id, member) in &net.members {
        let last = last_change(&net, *id);
        assert!(member.state().applied.index >= last);
        assert!(
            net.committed[id] >= last,
            "member {id}: commit index {} on disk, change at {last}",
            net.committed[id]
        );
    }
    let removed = (1..=3).find(|id| *id != net.leader()).unwrap();
    net.slow.extend(net.members.keys());
    net.step(at, Input::Change { token: Token(99), change: MemberChange::Remove { id: removed } });
    // The disks have not written anything yet. Each writes its queue at the next tick.
    for _ in 0..20 {
        net.run(1);
        for (id, member) in &net.members {
            let log = member.log_entries();
            let applied = log.iter().filter(|entry| entry.index <= member.state().applied.index);
            let change = applied.filter(|entry| changes_members(entry)).map(|entry| entry.index).max();
            assert!(
                change.is_none_or(|change| change <= net.committed[id]),
                "member {id} applied {change:?}"
            );
        }
    }
    assert_eq!(net.voters().len(), 2);
}

/// Regression test (seed 837 of the simulation): the change was applied again to the configuration
/// of the snapshot, which already contained it.
#[test]
fn a_snapshot_discards_a_change_that_waits_for_the_disk() {
    let mut net = Net::founded(1..=3);
    let at = net.leader();
    let behind = (1..=3).find(|id| *id != at).unwrap();
    let known = net.members[&behind].log_entries().last().unwrap().clone();
    net.cut.insert(behind);
    net.change(at, add(4)).unwrap();
    net.join(4);
    while net.voters().len() < 4 {
        net.run(1);
    }
    let state = net.members[&at].state().clone();
    let entries = net.members[&at].log_entries();
    let added = entries.iter().position(|e| e.index > known.index && changes_members(e)).unwrap();
    let message = |kind| {
        let mut message = Message { from: at, to: behind, term: known.term, ..Message::default() };
        message.set_msg_type(kind);
        message
    };
    let change = &entries[added];
    let mut append = message(MessageType::MsgAppend);
    (append.index, append.log_term) = (known.index, known.term);
    append.entries = entries[..=added].iter().filter(|e| e.index > known.index).cloned().collect();
    let mut commit = message(MessageType::MsgAppend);
    (commit.index, commit.log_term, commit.commit) = (change.index, change.term, change.index);
    let mut snapshot = message(MessageType::MsgSnapshot);
    let metadata = snapshot.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (state.applied.index, state.applied.term);
    metadata.set_conf_state(state.membership.clone());

    let now = net.now;
    let member = net.members.get_mut(&behind).unwrap();
    for message in [append, commit] {
        member.step(now, frame(at, Outgoing { messages: vec![message], ..Outgoing::default() }));
        for write in member.flush(now).unwrap().writes {
            member.step(now, Input::Persisted { number: write.number });
        }
    }
    assert!(member.log.first_unapplied().is_some(), "the change is applied in the next flush");
    member.step(now, Input::Snapshot { message: Box::new(snapshot), state: Box::new(state.clone()) });
    member.flush(now).unwrap();
    let mut raft = member.node.raft().prs().conf().to_conf_state();
    raft.voters.sort_unstable();
    assert_eq!((member.state().applied, raft), (state.applied, state.membership));
}

#[test]
fn a_removed_member_stops_only_after_a_remaining_member_confirms_it() {
    for (voters, leader_leaves) in [(2, false), (3, false), (3, true)] {
        let mut net = Net::founded(1..=voters);
        let at = net.leader();
        let stays = (1..=voters).find(|id| *id != at).unwrap();
        let (removed, asked) = if leader_leaves { (at, stays) } else { (stays, at) };
        net.change(asked, MemberChange::Remove { id: removed }).unwrap();
        assert!(!net.voters().contains(&removed));
        let known = &net.members[&removed].state().membership.voters;
        assert_eq!(
            known.len() as u64,
            voters,
            "it can still vote for a member that does not know of the removal"
        );
        net.run(30);
        assert!(net.stopped.contains(&removed), "it has no leader, asks the others, and stops");
    }
}

/// One of two voters is removed. It knows that the removal is committed, so `raft` does not let it
/// campaign. The remaining voter has lost the commit index in a crash, and its log is shorter, so
/// the removed member does not vote for it. But its refusal contains the commit index.
#[test]
fn a_removed_voter_reports_the_commit_of_its_removal_when_it_refuses_a_vote() {
    let mut net = Net::founded(1..=2);
    let stays = net.leader();
    let leaves = 3 - stays;
    net.slow.insert(stays);
    let before = net.members[&stays].log_entries().last().unwrap().index;
    net.step(stays, Input::Change { token: Token(99), change: MemberChange::Remove { id: leaves } });
    // Large enough to be proposed while the disk is busy.
    let (key, value) = (Key::parse(b"/k"), vec![b'v'; Thresholds::DEFAULT.entry_bytes + 1].into());
    let command = Command::Set { key, value, dir: false, ttl: None, refresh: false };
    net.step(stays, Input::Write { token: Token(98), command });
    net.finish_one();
    // The members exchange messages, but the disk writes nothing.
    for _ in 0..3 {
        net.now += TICK;
        net.step(stays, Input::Tick);
    }
    let change = before + 1;
    let log = net.members[&stays].log_entries();
    assert!(changes_members(&log[log.len() - 2]) && log[log.len() - 2].index == change);
    assert_eq!(net.members[&leaves].log_entries().len(), log.len(), "it has both entries");
    for id in [stays, leaves] {
        assert_eq!(net.members[&id].status().commit, change, "{id} knows that the change is committed");
    }
    // Without contact, the removed voter forgets the leader, so that it can vote again.
    for _ in 0..10 {
        net.step(leaves, Input::Tick);
    }
    assert_eq!(net.members[&leaves].status().leader, 0);
    // Crash the remaining member. Its disk has the log up to the change, but an older commit index.
    let term = net.members[&stays].status().term;
    let state =
        super::net::bootstrapped(State::founding(7, BTreeMap::from([(1, info(1)), (2, info(2))]), LIMITS));
    let entries = log.into_iter().filter(|entry| entry.index <= change).collect();
    let hard_state = HardState { term, vote: stays, commit: before, ..HardState::default() };
    net.slow.clear();
    net.restart(
        stays,
        Recovered {
            state,
            base: LogPosition::FOUNDING,
            entries,
            hard_state,
            clock: None,
            lost_entries: false,
        },
    );
    net.run(100);
    assert_eq!(net.leader(), stays);
    assert_eq!(net.voters(), [stays]);
    assert!(net.write(stays, "after"));
}

/// One of two voters is removed. A learner applies that, but the remaining voter crashes before the commit
/// index is on its disk. It then needs the vote of the removed member.
#[test]
fn a_removed_voter_does_not_stop_on_the_word_of_a_learner() {
    let mut net = Net::founded(1..=2);
    let stays = net.leader();
    let leaves = 3 - stays;
    net.change(stays, MemberChange::Add { id: 3, peer_urls: vec!["http://m3:1".into()], standby: true })
        .unwrap();
    net.join(3);
    net.run(30);
    let (state, hard_state) =
        (net.members[&stays].state().clone(), net.members[&stays].node.raft().hard_state());
    net.slow.insert(stays);
    net.step(stays, Input::Change { token: Token(99), change: MemberChange::Remove { id: leaves } });
    net.finish_one();
    for _ in 0..3 {
        net.now += TICK;
        net.step(stays, Input::Tick);
    }
    assert_eq!(net.members[&3].state().membership.voters, [stays]);

    let (base, mut entries) = (state.applied, net.members[&stays].log_entries());
    entries.retain(|entry| entry.index > base.index);
    net.slow.clear();
    net.cut.insert(stays);
    net.restart(stays, Recovered { state, base, entries, hard_state, clock: None, lost_entries: false });
    net.run(60);
    assert!(net.stopped.is_empty());
    net.cut.clear();
    net.run(100);
    assert_eq!(net.voters(), [stays]);
    assert!(net.write(stays, "after") && net.stopped.contains(&leaves));
}

/// One of four members is removed, and switched off as soon as the client has the answer. The
/// leader fails at the same time. The other two are a majority of the remaining three, although one
/// of them has not received the removal yet.
#[test]
fn after_the_answer_to_a_removal_the_cluster_does_not_need_the_removed_member() {
    for leader_asks in [true, false] {
        let mut net = Net::founded(1..=4);
        let leader = net.leader();
        let [removed, behind, knows] = (1..=4).filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
            unreachable!()
        };
        net.cut.insert(behind);
        net.cut_when_answered.extend([removed, leader]);
        net.replies.clear();
        let asked = if leader_asks { leader } else { knows };
        // The leader's frames that are under way at the answer are lost.
        net.delayed = Some((leader, knows));
        net.step(asked, Input::Change { token: Token(99), change: MemberChange::Remove { id: removed } });
        for _ in 0..10 {
            net.run(1);
            while net.replies.is_empty() && !net.under_way.is_empty() {
                let outgoing = net.under_way.remove(0);
                net.step(knows, super::net::frame(leader, outgoing));
            }
        }
        std::assert_matches!(net.replies[..], [(_, Reply::Changed { result: Ok(_), .. })]);
        assert!(net.cut.contains(&removed) && net.cut.contains(&leader));
        net.cut.remove(&behind);
        net.run(60);
        assert!([behind, knows].contains(&net.leader()));
        assert!(!net.voters().contains(&removed));
        assert!(net.write(behind, "after"));
    }
}

/// A member can be elected although its removal is in its log, because its log is the longest.
#[test]
fn a_leader_whose_removal_is_in_its_log_transfers_leadership() {
    let mut net = Net::founded(1..=2);
    let old = net.leader();
    let new = 3 - old;
    // The other member receives the entry, but its answer is lost, and the leader fails.
    let change = MemberChange::Remove { id: new };
    net.silent.insert(new);
    net.step(old, Input::Change { token: Token(99), change });
    net.run(1);
    net.cut.insert(old);
    net.silent.clear();
    let (now, raft) = (net.now, net.members.get_mut(&new).unwrap().node.raft_mut());
    raft.become_candidate();
    raft.become_leader();
    net.members.get_mut(&new).unwrap().update_status(now);
    net.cut.clear();
    net.run(60);
    assert_eq!(net.leader(), old);
    assert_eq!(net.voters(), [old]);
    assert!(net.write(old, "after"));
}

#[test]
fn a_leader_waits_for_all_members_before_it_refuses_a_removal_without_quorum() {
    for they_return in [true, false] {
        let mut net = Net::founded(1..=5);
        let old = net.leader();
        let others: Vec<u64> = (1..=5).filter(|id| *id != old).collect();
        net.replies.clear();
        net.cut.extend(&others[2..]);
        net.step(others[0], Input::Change { token: Token(99), change: MemberChange::Remove { id: old } });
        net.run(2);
        assert!(net.replies.is_empty(), "{:?}", net.replies);
        if they_return {
            net.cut.clear();
        }
        net.run(12);
        let [(_, Reply::Changed { result, .. })] = &net.replies[..] else { panic!("{:?}", net.replies) };
        if they_return {
            assert!(result.is_ok(), "{result:?}");
        } else {
            assert_eq!(*result, Err(ChangeError::NoQuorum { voters: 4, reachable: 2 }));
        }
    }
}

#[test]
fn a_leader_transfers_leadership_before_it_is_removed() {
    let mut net = Net::founded(1..=3);
    let old = net.leader();
    let asked = (1..=3).find(|id| *id != old).unwrap();
    let term = net.members[&old].status().term;
    net.change(asked, MemberChange::Remove { id: old }).unwrap();
    let new = net.leader();
    assert_ne!(new, old);
    assert_eq!(net.members[&new].status().term, term + 1, "no election after a timeout");
    assert!(!net.voters().contains(&old));
    assert!(net.write(asked, "after"));
    // The other members no longer send it messages, so it asks them.
    net.run(30);
    assert!(net.stopped.contains(&old));
    net.replies.clear();
    net.step(old, Input::Read { token: Token(1) });
    assert!(
        matches!(net.replies[..], [(_, Reply::Failed { reason: Failure::Removed, .. })]),
        "{:?}",
        net.replies
    );
}

#[test]
fn a_removal_that_leaves_no_reachable_quorum_is_refused() {
    let mut net = Net::founded(1..=3);
    let leader = net.leader();
    let [dead, live] = (1..=3).filter(|id| *id != leader).collect::<Vec<_>>()[..] else { unreachable!() };
    net.cut.insert(dead);
    net.run(20);
    let refused = net.change(live, MemberChange::Remove { id: live });
    assert_eq!(refused, Err(ChangeError::NoQuorum { voters: 2, reachable: 1 }));
    net.change(live, MemberChange::Remove { id: dead }).unwrap();
    assert_eq!(net.voters().len(), 2);
    net.change(leader, MemberChange::Remove { id: live }).unwrap();
    assert_eq!(net.change(leader, MemberChange::Remove { id: leader }), Err(ChangeError::LastVoter));
    assert_eq!(net.voters(), [leader]);
}

#[test]
fn a_learner_is_not_promoted_if_that_would_leave_no_reachable_quorum() {
    let mut net = Net::founded(1..=3);
    let leader = net.leader();
    let dead = (1..=3).find(|id| *id != leader).unwrap();
    net.cut.insert(dead);
    net.run(20);
    net.change(leader, add(4)).unwrap();
    net.join(4);
    net.cut.insert(4);
    net.run(30);
    assert_eq!(net.voters().len(), 3, "two of four are not a quorum");
    net.cut.remove(&4);
    net.run(30);
    assert_eq!(net.voters().len(), 4);
}

#[test]
fn the_state_refuses_invalid_changes() {
    let mut net = Net::founded(1..=3);
    let at = net.leader();
    let urls = |text: &str| vec![text.to_owned()];
    let taken = MemberChange::Add { id: 9, peer_urls: urls("http://m2:1"), standby: false };
    let table = [
        (add(2), ChangeError::IdExists),
        (taken, ChangeError::UrlExists),
        (MemberChange::Update { id: 1, peer_urls: urls("http://m2:1") }, ChangeError::UrlExists),
        (MemberChange::Update { id: 9, peer_urls: urls("http://m9:1") }, ChangeError::NotFound),
        (MemberChange::Remove { id: 9 }, ChangeError::NotFound),
        (MemberChange::Promote { id: 9 }, ChangeError::NotFound),
    ];
    for (change, error) in table {
        let before = net.members[&at].state().clone();
        assert_eq!(net.change(at, change), Err(error));
        for member in net.members.values() {
            let (state, voters) = (member.state(), member.node.raft().prs().conf().to_conf_state().voters);
            assert!(state.applied > before.applied, "the request is in the log");
            assert_eq!((&state.members, &state.membership), (&before.members, &before.membership));
            assert_eq!(BTreeSet::from_iter(voters), BTreeSet::from([1, 2, 3]));
            assert_eq!(member.node.raft().prs().iter().count(), 3);
        }
    }
    net.change(at, MemberChange::Update { id: 2, peer_urls: urls("http://m2:2") }).unwrap();
    // Member 2 must have moved too, because member 1 has proved that it answers there.
    net.change(at, MemberChange::Move { id: 1, peer_urls: urls("http://m2:2") }).unwrap();
    let removed = (1..=3).find(|id| *id != at).unwrap();
    net.change(at, MemberChange::Remove { id: removed }).unwrap();
    assert_eq!(net.change(at, MemberChange::Remove { id: removed }), Err(ChangeError::Removed));
    assert_eq!(net.change(at, add(removed)), Err(ChangeError::IdExists), "ids are never used again");
}

#[test]
fn a_replay_results_in_the_same_state() {
    let mut net = Net::founded(1..=1);
    net.change(1, add(2)).unwrap();
    net.join(2);
    net.run(20);
    net.change(1, MemberChange::Remove { id: 2 }).unwrap();
    assert!(net.write(1, "v"));
    assert_eq!(net.members[&1].log_entries(), [], "no other member can need them");
    let mut replayed = super::net::bootstrapped(State::founding(7, BTreeMap::from([(1, info(1))]), LIMITS));
    replayed.replay(&net.written(1)).unwrap();
    let state = net.members[&1].state();
    assert_eq!((&replayed.members, &replayed.removed), (&state.members, &state.removed));
    assert_eq!((replayed.applied, replayed.store.digest()), (state.applied, state.store.digest()));
}

#[test]
fn a_member_is_admitted_only_with_the_data_directory_that_it_announced() {
    let mut roster = Roster::default();
    let known = MemberInfo { incarnation: 5, ..info(1) };
    roster.members = std::sync::Arc::new(BTreeMap::from([(1, known), (2, info(2))]));
    std::sync::Arc::make_mut(&mut roster.removed).insert(3);
    roster.command_version = 2;
    let introduced = [(3, info(3)), (6, MemberInfo { incarnation: 7, ..info(6) })];
    roster.introduced = std::sync::Arc::new(BTreeMap::from(introduced));
    let table = [
        (1, 5, Ok(())),
        (1, 6, Err(Refused::Replaced)),
        (1, 0, Err(Refused::Replaced)),
        (2, 6, Ok(())),
        (3, 5, Err(Refused::Removed)),
        (4, 5, Err(Refused::Unknown)),
        (6, 7, Ok(())),
        (6, 8, Err(Refused::Replaced)),
    ];
    for (member, incarnation, admitted) in table {
        assert_eq!(roster.admits(member, incarnation, 2), admitted, "{member} with {incarnation}");
    }
    assert_eq!(roster.admits(2, 6, 3), Ok(()), "its program is newer");
    assert_eq!(roster.admits(2, 6, 1), Err(Refused::Outdated), "it could not read the log");
}

/// Its own state lacks the removal, so it would check the next change against the wrong members.
#[test]
fn a_leader_that_stops_before_its_own_removal_proposes_no_further_change() {
    let mut net = Net::founded(1..=3);
    let (old, [removed, _]) = (net.leader(), super::recovery::followers(&net));
    net.step(old, Input::Change { token: Token(1), change: MemberChange::Remove { id: removed } });
    let member = net.members.get_mut(&removed).unwrap();
    assert!(member.membership.is_own_removal_committed());
    member.node.raft_mut().become_candidate();
    member.node.raft_mut().become_leader();

    let first_of_term = member.node.last_index();
    net.cut.insert(removed);
    net.step(removed, Input::Change { token: Token(2), change: add(4) });
    net.run(3);
    assert!(net.members[&removed].status().leads);
    assert_eq!(net.members[&removed].node.last_index(), first_of_term);
}
