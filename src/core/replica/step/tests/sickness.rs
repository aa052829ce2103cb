//! Members that are slow, far behind or missing, and clients that give up.

use super::net::{LOG_HELD_BYTES, Net, frame};
use super::recovery::followers;
use super::*;
use crate::store::{Command, Key};

fn set(key: &str, bytes: usize, ttl: Option<u64>) -> Command {
    let (key, value) = (Key::parse(key.as_bytes()), vec![b'v'; bytes].into());
    Command::Set { key, value, dir: false, ttl, refresh: false }
}

/// Writes this many times the size of the log in memory.
fn fill(net: &mut Net, times: u64) {
    for _ in 0..16 * times {
        let command = set("/large", LOG_HELD_BYTES as usize / 16, None);
        net.step(net.leader(), Input::Write { token: Token(1), command });
    }
}

fn has_key(net: &Net, at: u64, key: &str) -> bool {
    net.members[&at].state().store.get(&Key::parse(key.as_bytes())).is_ok()
}

#[test]
fn a_follower_beyond_the_log_in_memory_gets_a_snapshot_only_if_the_disk_lacks_the_entries() {
    for (is_readable, snapshots) in [(true, 0), (false, 1)] {
        let mut net = Net::founded(1..=3);
        let (leader, [behind, _]) = (net.leader(), followers(&net));
        net.cut.insert(behind);
        fill(&mut net, 8);
        assert!(net.members[&leader].node.log().bytes() <= LOG_HELD_BYTES);
        if !is_readable {
            net.logs.clear();
        }
        net.cut.clear();
        net.run(15);
        assert_eq!(net.members[&behind].state().applied, net.members[&leader].state().applied);
        assert_eq!(net.snapshots, snapshots);
    }
}

#[test]
fn a_follower_that_is_served_from_the_disk_continues_after_its_answers_were_lost() {
    let mut net = Net::founded(1..=3);
    let (leader, [behind, _]) = (net.leader(), followers(&net));
    net.cut.insert(behind);
    fill(&mut net, 12);
    // The last thing that the leader hears is that the follower has the log up to `matched`.
    net.members
        .get_mut(&leader)
        .unwrap()
        .node
        .raft_mut()
        .mut_prs()
        .get_mut(behind)
        .unwrap()
        .become_replicate();
    net.cut.clear();
    net.silent.insert(behind);
    net.run(3);
    let applied = |net: &Net, id| net.members[&id].state().applied.index;
    assert!((50..applied(&net, leader)).contains(&applied(&net, behind)), "it has one window of entries");
    net.silent.clear();
    net.run(15);
    assert_eq!((applied(&net, behind), net.snapshots), (applied(&net, leader), 0));
}

#[test]
fn a_compaction_waits_for_a_follower_unless_it_is_stuck_or_silent_or_space_is_low() {
    let endings: [fn(&mut Net, u64); 4] = [
        |net, _| net.cut.clear(),
        |net, _| fill(net, 3),
        |net, _| net.run(100),
        |net, leader| net.step(leader, Input::DiskSpace { level: crate::replica::SpaceLevel::Low }),
    ];
    for (row, end) in endings.into_iter().enumerate() {
        let mut net = Net::founded(1..=3);
        let (leader, [behind, _]) = (net.leader(), followers(&net));
        net.step(leader, Input::Connected { peer: behind });
        net.cut.insert(behind);
        fill(&mut net, 2);
        let upto = net.members[&leader].state().applied;
        net.step(leader, Input::Compactable { upto });
        net.step(leader, Input::Unreachable { peer: behind });
        fill(&mut net, 2);
        net.run(5);
        assert_eq!(net.compacted, [], "{row}");
        end(&mut net, leader);
        net.run(15);
        assert_eq!((&net.compacted[..], net.snapshots), (&[(leader, upto)][..], 0), "{row}");
    }
}

#[test]
fn a_renewal_in_the_queue_of_the_leader_is_applied_before_the_expiry() {
    let key = Key::parse(b"/a");
    renewal_precedes_expiry(Command::Set {
        key,
        value: "".into(),
        dir: false,
        ttl: Some(5_000),
        refresh: true,
    });
    renewal_precedes_expiry(set("/a", 5_000, Some(5_000)));
}

fn renewal_precedes_expiry(command: Command) {
    let mut net = Net::founded(1..=1);
    net.step(1, Input::Write { token: Token(1), command: set("/a", 0, Some(300)) });
    net.slow.insert(1);
    // These fill the window.
    for _ in 0..8 {
        net.step(1, Input::Write { token: Token(2), command: set("/other", 1 << 20, None) });
    }
    net.step(1, Input::Write { token: Token(3), command });
    net.now += Duration::from_millis(350);
    net.run(20);
    let replaced = |reply: &Reply| matches!(reply, Reply::Write { token: Token(3), result: Ok(event), .. } if event.prev_node.is_some());
    assert!(has_key(&net, 1, "/a") && net.replies.iter().any(|(_, reply)| replaced(reply)));
    net.run(50);
    assert!(!has_key(&net, 1, "/a"));
}

#[test]
fn an_abandoned_write_is_neither_proposed_nor_sent_to_the_next_leader() {
    let mut net = Net::founded(1..=3);
    let (leader, [follower, _]) = (net.leader(), followers(&net));
    let abandon = |net: &mut Net, at, token, key| {
        net.step(at, Input::Write { token: Token(token), command: set(key, 0, None) });
        net.step(at, Input::Abandoned { tokens: [Token(token)].into() });
    };
    net.slow.insert(leader);
    net.step(leader, Input::Write { token: Token(1), command: set("/first", 0, None) });
    abandon(&mut net, leader, 2, "/queued");
    net.slow.clear();
    net.run(3);
    net.cut.insert(leader);
    net.step(follower, Input::Write { token: Token(3), command: set("/kept", 0, None) });
    abandon(&mut net, follower, 4, "/lost");
    net.run(50);
    let found = ["/first", "/queued", "/kept", "/lost"].map(|key| has_key(&net, follower, key));
    assert_eq!(found, [true, false, true, false]);
}

#[test]
fn a_write_that_has_timed_out_leaves_the_queue_unless_it_is_a_renewal() {
    let mut net = Net::founded(1..=1);
    net.slow.insert(1);
    let mut hanging = Vec::new();
    for (token, key, ttl) in [(1, "/first", None), (2, "/queued", None), (3, "/renewal", Some(600_000))] {
        net.step(1, Input::Write { token: Token(token), command: set(key, 5_000, ttl) });
    }
    while net.replies.iter().filter(|(_, reply)| matches!(reply, Reply::Failed { .. })).count() < 3 {
        hanging.append(&mut net.queued);
        net.run(1);
        assert!(net.now < Duration::from_secs(60), "{:?}", net.replies);
    }
    hanging.append(&mut net.queued);
    net.queued = hanging;
    net.slow.clear();
    net.run(10);
    assert_eq!(["/first", "/queued", "/renewal"].map(|key| has_key(&net, 1, key)), [true, false, true]);
}

#[test]
fn the_commit_index_is_written_once_when_a_member_is_idle_or_stops() {
    let mut net = Net::founded(1..=3);
    let (leader, [stopping, idle]) = (net.leader(), followers(&net));
    net.step(leader, Input::Write { token: Token(1), command: set("/a", 0, None) });
    net.run(2);
    let applied = net.members[&leader].state().applied.index;
    net.step(stopping, Input::Stopping);
    assert_eq!([stopping, idle].map(|id| net.committed[&id]), [applied, applied - 1]);
    net.run(10);
    assert!(net.committed.values().all(|commit| *commit == applied));
    net.committed.clear();
    net.run(100);
    assert_eq!(net.committed, BTreeMap::new());
}

#[test]
fn a_snapshot_has_the_position_the_membership_and_the_data_of_one_state() {
    let mut net = Net::founded(1..=3);
    let (leader, [behind, _]) = (net.leader(), followers(&net));
    net.cut.insert(behind);
    let add = MemberChange::Add { id: 4, peer_urls: vec!["http://m4:1".into()], standby: true };
    net.change(leader, add).unwrap();
    fill(&mut net, 8);
    net.logs.clear();

    // The leader's log goes on after its applied state, and the follower takes none of that.
    net.full.extend(net.members.keys().filter(|id| **id != behind).map(|id| (*id, vec![])));
    net.step(leader, Input::Write { token: Token(2), command: set("/uncommitted", 0, None) });
    net.members.get_mut(&behind).unwrap().hold_entries(true);
    net.cut.clear();
    net.run(8);
    assert_eq!(net.snapshots, 1);

    let (sent, receiver) = (net.members[&leader].state(), &net.members[&behind]);
    assert!(sent.applied.index < net.members[&leader].node.last_index());
    assert_eq!((receiver.state().applied, receiver.node.log().last_position()), (sent.applied, sent.applied));
    assert_eq!(receiver.node.raft().prs().conf().to_conf_state().learners, [4]);
    assert_eq!((&receiver.state().members, &receiver.state().membership), (&sent.members, &sent.membership));
    assert!(has_key(&net, behind, "/large") && receiver.state().store.nodes().eq(sent.store.nodes()));
}

#[test]
fn appends_from_the_disk_have_committed_entries_and_commit_no_further_ones() {
    let mut net = Net::founded(1..=3);
    let (leader, [behind, _]) = (net.leader(), followers(&net));
    net.cut.insert(behind);
    fill(&mut net, 8);
    let (in_memory, log) = (net.members[&leader].node.log().base().index, net.written(leader));
    assert!(in_memory <= net.members[&leader].node.committed());

    net.cut.clear();
    net.delayed = Some((leader, behind));
    let mut checked = 0;
    for _ in 0..30 {
        net.run(1);
        for outgoing in std::mem::take(&mut net.under_way) {
            let appends = outgoing.messages.iter().filter(|message| !message.entries.is_empty());
            for append in appends.filter(|append| append.index < in_memory) {
                let first = log.iter().position(|entry| entry.index == append.index + 1).unwrap();
                assert!(log[first..].starts_with(&append.entries));
                assert_eq!(append.commit, append.index + append.entries.len() as u64);
                assert!(append.commit <= in_memory);
                checked += 1;
            }
            net.step(behind, frame(leader, outgoing));
        }
    }
    assert!(checked > 1 && net.snapshots == 0);
    assert_eq!(net.members[&behind].state().applied, net.members[&leader].state().applied);
}
