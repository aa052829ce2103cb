//! Members that are short of memory.

use super::net::Net;
use super::*;
use crate::store::Key;
use raft::eraftpb::{Message, MessageType};

/// Returns a cluster, and a follower that is cut off and lacks the value `new`.
fn with_lagging_follower() -> (Net, u64) {
    let mut net = Net::founded(1..=3);
    let leader = net.leader();
    let behind = (1..=3).find(|id| *id != leader).unwrap();
    assert!(net.write(leader, "old"));
    net.cut.insert(behind);
    assert!(net.write(leader, "new"));
    net.step(
        behind,
        Input::Frame {
            from: leader,
            messages: vec![message(&net, MessageType::MsgHeartbeat, behind)],
            forwarded: vec![],
            leader_status: None,
        },
    );
    (net, behind)
}

fn message(net: &Net, kind: MessageType, to: u64) -> Message {
    let from = net.leader();
    let mut message = Message { from, to, term: net.members[&from].status().term, ..Message::default() };
    message.set_msg_type(kind);
    message
}

fn snapshot(net: &Net, to: u64) -> (Box<Message>, Box<State>) {
    let state = net.members[&net.leader()].state().clone();
    let mut message = message(net, MessageType::MsgSnapshot, to);
    let metadata = message.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (state.applied.index, state.applied.term);
    metadata.set_conf_state(state.membership.clone());
    (Box::new(message), Box::new(state))
}

#[test]
fn a_member_without_keys_only_votes_until_it_has_the_snapshot() {
    for changes_leader in [false, true] {
        let (mut net, behind) = with_lagging_follower();
        let (first_leader, (message, state)) = (net.leader(), snapshot(&net, behind));
        let member = net.members.get_mut(&behind).unwrap();
        let last_index = member.node.last_index();
        let (applied, digest) = (member.state().applied, member.state().store.digest());
        assert!(
            matches!(member.drop_keys(&message, &state), DroppedKeys::Dropped { old, .. } if old.node_count() == 1)
        );
        assert_eq!((member.state().store.node_count(), member.state().store.digest()), (0, digest));
        net.cut = changes_leader.then_some(first_leader).into_iter().collect();
        net.replies.clear();
        net.step(behind, Input::Read { token: Token(1) });
        net.run(60);
        assert_eq!(net.leader() != first_leader, changes_leader, "its vote is needed");
        assert!(!net.replies.iter().any(|(_, reply)| matches!(reply, Reply::Read { .. })));
        let member = &net.members[&behind];
        assert!(member.awaits_snapshot() && member.state().applied == applied && net.leader() != behind);
        assert_eq!(member.node.last_index(), last_index, "it takes no entries");

        net.step(behind, Input::Snapshot { message, state });
        let member = &net.members[&behind];
        assert!(member.has_keys() && member.state().store.contains(&Key::parse(b"/k")));
        net.run(5);
        assert!(net.write(behind, "newest"));
        assert_eq!(
            net.members[&behind].state().store.digest(),
            net.members[&net.leader()].state().store.digest()
        );
    }
}

#[test]
fn keys_are_not_dropped_for_a_snapshot_that_would_be_ignored() {
    let (mut net, behind) = with_lagging_follower();
    let (message, state) = snapshot(&net, behind);
    let is_unneeded = |net: &mut Net, state: &State| {
        let member = net.members.get_mut(&behind).unwrap();
        matches!(member.drop_keys(&message, state), DroppedKeys::Unneeded) && member.has_keys()
    };
    assert!(is_unneeded(&mut net, &State { cluster_id: 8, ..*state.clone() }));
    net.cut.clear();
    net.run(5);
    assert!(is_unneeded(&mut net, &state), "the member has caught up");
}

#[test]
fn writes_wait_while_the_leader_or_a_majority_holds_entries() {
    let mut net = Net::founded(1..=3);
    let leader = net.leader();
    for holders in [vec![leader], (1..=3).filter(|id| *id != leader).collect()] {
        let hold = |net: &mut Net, holds| {
            for id in &holders {
                net.members.get_mut(id).unwrap().hold_entries(holds);
            }
        };
        hold(&mut net, true);
        assert!(!net.write(leader, "v") && net.replies.is_empty());
        hold(&mut net, false);
        net.run(3);
        assert!(matches!(net.replies[..], [(_, Reply::Write { result: Ok(_), .. })]), "{:?}", net.replies);
        assert_eq!(net.leader(), leader);
    }
}
