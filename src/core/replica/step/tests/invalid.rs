//! Each rule for the messages of a peer, broken alone. Random messages mostly break several rules at once, so
//! they do not show that one of them is missing.

use super::net::{Net, frame};
use super::recovery::followers;
use super::*;
use crate::proto::peer::LeaderStatus;
use crate::replica::peers::validate::{announces_state, is_valid_message, is_valid_snapshot};
use raft::eraftpb::MessageType::{
    MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgReadIndex, MsgReadIndexResp, MsgRequestVote, MsgSnapshot,
    MsgTimeoutNow,
};
use raft::eraftpb::{ConfState, Entry, Message, MessageType, SnapshotMetadata};

type Damage<T> = fn(&mut T);

/// A cluster, one of its followers, and a message of the leader at the end of that follower's log.
fn follower() -> (Net, u64, Message) {
    let net = Net::founded(1..=3);
    let (from, to) = (net.leader(), followers(&net)[0]);
    let LogPosition { index, term } = net.members[&to].state().applied;
    (net, to, Message { from, to, term, index, log_term: term, commit: index, ..Message::default() })
}

#[test]
fn a_message_with_one_wrong_field_is_invalid() {
    let (net, id, base) = follower();
    let table: [(MessageType, Damage<Message>); 16] = [
        (MsgAppend, |it| it.entries[0].index += 1),
        (MsgAppend, |it| it.entries[0].term -= 1),
        (MsgAppend, |it| it.entries[0].term += 1),
        (MsgAppend, |it| it.log_term = 0),
        (MsgAppend, |it| it.term += 1 << 33),
        (MsgHeartbeat, |it| it.commit += 1),
        (MsgHeartbeat, |it| it.term = 0),
        (MsgAppendResponse, |it| it.index += 1),
        (MsgAppendResponse, |it| (it.reject, it.reject_hint) = (true, it.index + 1)),
        (MsgAppendResponse, |it| it.request_snapshot = 1),
        (MsgAppendResponse, |it| it.term = 0),
        (MsgRequestVote, |it| it.priority = -1),
        (MsgTimeoutNow, |it| it.term = 0),
        (MsgReadIndex, |it| it.term = 1),
        (MsgReadIndex, |it| it.entries.clear()),
        (MsgReadIndexResp, |it| it.entries.clear()),
    ];
    for (row, (msg_type, damage)) in table.into_iter().enumerate() {
        let entries = vec![Entry { index: base.index + 1, term: base.term, ..Entry::default() }].into();
        let term = if msg_type == MsgReadIndex { 0 } else { base.term };
        let mut message = Message { msg_type, term, entries, ..base.clone() };
        assert!(is_valid_message(&net.members[&id].node, &message, base.term), "row {row}");
        damage(&mut message);
        assert!(!is_valid_message(&net.members[&id].node, &message, base.term), "row {row}");
    }
}

/// A snapshot of the next index, and its message.
fn snapshot(member: &Replica, base: Message) -> (State, Message) {
    let mut state = member.state().clone();
    state.applied.index += 1;
    let mut message = Message { msg_type: MsgSnapshot, ..base };
    let metadata = message.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (state.applied.index, state.applied.term);
    metadata.set_conf_state(state.membership.clone());
    (state, message)
}

#[test]
fn a_snapshot_with_one_wrong_field_is_invalid() {
    let (net, id, base) = follower();
    let (node, (_, valid)) = (&net.members[&id].node, snapshot(&net.members[&id], base));
    assert!(is_valid_snapshot(node, &valid));
    assert!(!is_valid_snapshot(node, &Message { msg_type: MsgAppend, ..valid.clone() }));
    let positions: [Damage<SnapshotMetadata>; 4] =
        [|it| it.term -= 1, |it| it.term += 1, |it| it.index = 0, |it| it.index = u64::MAX];
    for (row, damage) in positions.into_iter().enumerate() {
        let mut message = valid.clone();
        damage(message.mut_snapshot().mut_metadata());
        assert!(!is_valid_snapshot(node, &message), "position {row}");
    }

    let memberships: [Damage<ConfState>; 6] = [
        |it| it.voters.clear(),
        |it| it.voters.push(0),
        |it| it.learners.push(1),
        |it| it.voters_outgoing.push(1),
        |it| it.learners_next.push(4),
        |it| it.auto_leave = true,
    ];
    for (row, damage) in memberships.into_iter().enumerate() {
        let mut message = valid.clone();
        damage(message.mut_snapshot().mut_metadata().mut_conf_state());
        assert!(!is_valid_snapshot(node, &message), "membership {row}");
    }
}

#[test]
fn a_snapshot_must_be_the_state_that_its_message_announces() {
    let (net, id, base) = follower();
    let (node, valid) = (&net.members[&id].node, snapshot(&net.members[&id], base));
    assert!(announces_state(node, &valid.1, &valid.0));
    let table: [Damage<(State, Message)>; 6] = [
        |(state, _)| state.applied.index += 1,
        |(state, _)| state.applied.term += 1,
        |(state, _)| state.membership.learners.push(4),
        |(state, _)| state.cluster_id += 1,
        |(_, message)| message.from = message.to,
        |(_, message)| message.to = message.from,
    ];
    for (row, damage) in table.into_iter().enumerate() {
        let mut both = valid.clone();
        damage(&mut both);
        assert!(!announces_state(node, &both.1, &both.0), "row {row}");
    }
}

#[test]
fn the_snapshot_of_a_newer_release_stops_the_member_instead_of_replacing_its_state() {
    let (mut net, id, base) = follower();
    let (mut state, message) = snapshot(&net.members[&id], base.clone());
    state.command_version += 1;
    net.step(id, Input::Snapshot { message: message.into(), state: state.into() });
    assert_eq!((net.members[&id].state().applied.index, net.unreadable), (base.index, [id].into()));
}

/// A member would be left without keys if `raft` then ignored the snapshot.
#[test]
fn keys_stay_if_one_condition_for_installing_the_snapshot_fails() {
    for obstacle in ["none", "suspended", "unlisted", "candidate", "has the entry"] {
        let (mut net, id, base) = follower();
        let (mut state, mut message) = snapshot(&net.members[&id], base.clone());
        net.cut.insert(id);
        match obstacle {
            "suspended" => net.members.get_mut(&id).unwrap().suspend_for(net.now, [base.from].into()),
            "unlisted" => {
                state.membership.voters.retain(|voter| *voter != id);
                message.mut_snapshot().mut_metadata().set_conf_state(state.membership.clone());
            }
            "candidate" => net.run(30),
            "has the entry" => {
                let entries =
                    vec![Entry { index: base.index + 1, term: base.term, ..Entry::default() }].into();
                let messages = vec![Message { msg_type: MsgAppend, entries, ..base }];
                net.step(id, frame(message.from, Outgoing { messages, ..Outgoing::default() }));
            }
            _ => {}
        }
        let dropped = net.members.get_mut(&id).unwrap().drop_keys(&message, &state);
        assert_eq!(matches!(dropped, DroppedKeys::Unneeded), obstacle != "none", "{obstacle}");
    }
}

/// Each of these statuses says that the follower has lost entries.
#[test]
fn a_status_counts_only_from_the_present_leader_in_its_present_term() {
    for (is_leader, terms_ahead, counts) in
        [(true, 0, true), (true, -1, false), (true, 1, false), (false, 0, false)]
    {
        let (mut net, id, base) = follower();
        let from = if is_leader { base.from } else { followers(&net)[1] };
        let term = base.term.saturating_add_signed(terms_ahead);
        let leader_status = Some(LeaderStatus { term, matched: base.index + 1, ..LeaderStatus::default() });
        net.step(id, frame(from, Outgoing { leader_status, ..Outgoing::default() }));
        assert_eq!(net.members[&id].participant.has_lost_entries(), counts, "from {from} in term {term}");
    }
}
