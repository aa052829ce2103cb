//! Keep-alives that are acknowledged before their commit.

use super::*;
use crate::proto::peer::signal::Kind;
use crate::store::v3;

const LEASE: i64 = 5;
const TTL: Duration = Duration::from_secs(20);

fn with_lease(ttl: Duration) -> Net {
    let mut net = with_absent_member();
    assert!(write_v3(&mut net, v3::Command::Grant { id: LEASE, ttl: ttl.as_secs().cast_signed() }));
    net
}

/// Returns whether the leader acknowledges a command within nine ticks.
fn write_v3(net: &mut Net, command: v3::Command) -> bool {
    net.replies.clear();
    net.step(net.leader(), Input::WriteV3 { token: Token(3), write: v3::Write::new(command) });
    (0..9).any(|_| {
        net.run(1);
        net.replies.iter().any(|(_, reply)| matches!(reply, Reply::WriteV3 { result: Ok(_), .. }))
    })
}

fn keep_alive(net: &mut Net) -> bool {
    write_v3(net, v3::Command::KeepAlive(LEASE))
}

#[test]
fn an_acknowledged_keep_alive_leaves_the_queue_of_a_leader_whose_disk_hangs() {
    let mut net = with_lease(TTL);
    let leader = net.leader();
    net.full.extend([(1, vec![]), (2, vec![])]);
    // The first one keeps the disk busy, so the second one is queued.
    assert!(keep_alive(&mut net) && keep_alive(&mut net));
    assert!(net.members[&leader].leader.as_ref().unwrap().queue().is_empty());
}

/// Only member 3 notes an early acknowledgement. It restarts, and the leader dies.
fn expect_full_ttl(has_entries: bool, gets_old_ping: bool) {
    let mut net = with_lease(TTL);
    let (leader, other) = (net.leader(), 3 - net.leader());
    net.run(150);
    net.members.get_mut(&3).unwrap().hold_entries(!has_entries);
    net.cut.clear();
    net.run(5);
    let disk = copy(&net, 3);
    assert_eq!(disk.base != LogPosition::FOUNDING, has_entries);
    net.full.insert(3, vec![]);
    let old_ping = intercept(&mut net, leader, 3, |net| net.run(1));

    net.cut.insert(other);
    let sent = net.now;
    assert!(keep_alive(&mut net), "it is acknowledged early");
    net.cut = BTreeSet::from([leader]);
    net.full.clear();
    net.restart(3, disk);
    if gets_old_ping {
        deliver(&mut net, leader, 3, &old_ping);
    }
    while net.now + TICK < sent + TTL {
        net.run(1);
        let lease = net.members[&other].state().store.lease(LEASE);
        assert!(
            lease.is_some(),
            "a lease of {TTL:?} expired {:?} after its keep-alive",
            net.now.saturating_sub(sent)
        );
    }
    assert_ne!(net.leader(), leader);
}

#[test]
fn a_keep_alive_holds_if_the_voter_with_the_note_restarts() {
    expect_full_ttl(true, false);
}

#[test]
fn a_keep_alive_holds_if_a_voter_without_entries_restarts() {
    expect_full_ttl(false, false);
}

#[test]
fn a_keep_alive_holds_if_a_restarted_voter_gets_an_old_ping() {
    expect_full_ttl(true, true);
}

#[test]
fn a_voter_confirms_no_note_before_the_term_is_on_its_disk() {
    let mut net = with_lease(TTL);
    let other = 3 - net.leader();
    net.full.insert(3, vec![]);
    net.cut.clear();
    net.run(5);
    net.cut.insert(other);
    assert!(!keep_alive(&mut net));
}

#[test]
fn only_the_first_start_with_imported_ttls_assumes_no_note() {
    for (ttl, term, is_open) in [(Some(20_000), 1, false), (Some(20_000), 2, true), (None, 1, true)] {
        let mut net = Net::unstarted(1..=3, 0);
        let mut disk = copy(&net, 1);
        let import =
            Command::Set { key: Key::parse(b"/k"), value: "v".into(), dir: false, ttl, refresh: false };
        disk.state.store.apply(ClusterTime(0), &import).unwrap();
        disk.hard_state.term = term;
        net.restart(1, disk);
        let note = net.members.get_mut(&1).unwrap().ttl.early_ack_note();
        assert_eq!(note.has_open_early_acks(), is_open, "TTL {ttl:?} in term {term}");
    }
}

/// Otherwise the next election would prolong the leases of dead clients.
#[test]
fn a_leader_withdraws_the_note_of_a_restarted_voter() {
    let (mut net, _, [voter, _]) = three_voters();
    net.restart_unchanged(voter);
    assert!(net.members.get_mut(&voter).unwrap().ttl.early_ack_note().has_open_early_acks());
    net.run(2);
    assert!(!net.members.get_mut(&voter).unwrap().ttl.early_ack_note().has_open_early_acks());
}

#[test]
fn a_withdrawn_note_allows_no_early_acknowledgement() {
    let mut net = with_lease(TTL);
    let other = 3 - net.leader();
    net.full.insert(other, vec![]);
    assert!(keep_alive(&mut net));
    repair_disk(&mut net, other);
    net.run(100);
    net.cut.insert(other);
    assert!(!keep_alive(&mut net));
}

#[test]
fn only_a_lease_that_the_next_leader_would_restart_is_acknowledged_early() {
    for (seconds, is_early) in [(60, true), (61, false)] {
        let mut net = with_lease(Duration::from_secs(seconds));
        net.full.insert(3 - net.leader(), vec![]);
        assert_eq!(keep_alive(&mut net), is_early);
    }
}

#[test]
fn a_lease_whose_expiry_is_in_the_log_is_not_acknowledged_early() {
    let mut net = with_lease(TTL);
    net.run(195);
    net.full.insert(3 - net.leader(), vec![]);
    net.run(8);
    assert!(net.members[&net.leader()].state().store.lease(LEASE).is_some());
    assert!(!keep_alive(&mut net));
}

#[test]
fn a_revoked_lease_is_not_acknowledged_early() {
    let mut net = with_lease(TTL);
    net.cut.clear();
    net.run(5);
    // The followers commit the revocation, but the leader cannot apply it.
    let (leader, followers) = (net.leader(), followers(&net));
    net.full.insert(leader, vec![]);
    net.step(
        followers[0],
        Input::WriteV3 { token: Token(4), write: v3::Write::new(v3::Command::Revoke(LEASE)) },
    );
    assert!(net.members[&followers[0]].state().store.lease(LEASE).is_none());
    net.full.extend(followers.map(|id| (id, vec![])));
    assert!(!keep_alive(&mut net));
}

/// The announcement and the renewal are both the leader's own requests, and need different numbers.
#[test]
fn a_leader_that_has_announced_an_absent_member_still_renews_leases() {
    let mut net = with_lease(TTL);
    let (leader, other) = (net.leader(), 3 - net.leader());
    assert_eq!(net.members[&leader].state().members[&3].command_version, COMMAND_VERSION);
    let deadline = |net: &Net| net.members[&leader].state().store.lease(LEASE).unwrap().deadline;
    let granted = deadline(&net);

    // The leader gets only the report that the keep-alive is late.
    let mut sent = intercept(&mut net, other, leader, |net| {
        net.step(
            other,
            Input::WriteV3 { token: Token(4), write: v3::Write::new(v3::Command::KeepAlive(LEASE)) },
        );
        net.run(8);
    });
    for outgoing in &mut sent {
        outgoing.forwarded.clear();
        outgoing.signals.retain(|signal| matches!(signal.kind, Some(Kind::SlowRenewals(_))));
    }
    deliver(&mut net, other, leader, &sent);
    assert!(deadline(&net) > granted);
}

fn restarts(net: &Net) -> u8 {
    net.members[&net.leader()].state().store.lease(LEASE).unwrap().restarts
}

#[test]
fn a_new_leader_restarts_the_ttls_only_after_an_outage() {
    for (outage_ticks, expected) in [(0, 0), (40, 1)] {
        let mut net = with_lease(TTL);
        net.cut.clear();
        net.run(20);
        let leader = net.leader();
        net.cut.extend(1..=3);
        net.run(outage_ticks);
        net.cut = BTreeSet::from([leader]);
        net.run(40);
        assert_eq!(restarts(&net), expected);
    }
}

#[test]
fn after_a_stall_the_voters_keep_a_note_until_the_ttls_have_restarted() {
    let mut net = with_lease(TTL);
    let (leader, other) = (net.leader(), 3 - net.leader());
    let has_note =
        |net: &mut Net| net.members.get_mut(&other).unwrap().ttl.early_ack_note().has_open_early_acks();
    net.full.insert(other, vec![]);
    assert!(!net.write(leader, "waits"));
    assert!(!has_note(&mut net));
    net.run(40);
    assert!(has_note(&mut net));
    repair_disk(&mut net, other);
    net.run(2);
    assert_eq!((restarts(&net), has_note(&mut net)), (1, false));
}

/// An early acknowledgement takes only the last expiry into account.
#[test]
fn an_expiry_waits_until_the_one_before_is_applied() {
    let mut net = with_lease(Duration::from_secs(2));
    assert!(write_v3(&mut net, v3::Command::Grant { id: LEASE + 1, ttl: 2 }));
    let (leader, other) = (net.leader(), 3 - net.leader());
    let last = net.members[&leader].node.last_index();
    net.full.insert(other, vec![]);
    net.run(25);
    assert_eq!(net.members[&leader].node.last_index(), last + 1);
    repair_disk(&mut net, other);
    assert_eq!(net.members[&leader].state().store.leases().count(), 0);
}

/// Member 3 restarts, and confirms a note. Then the leader dies. Returns when the lease ends, if that is early.
fn early_expiry(repeats_pong: bool, delays_ping: bool) -> Option<Duration> {
    let mut net = with_lease(TTL);
    let (leader, other) = (net.leader(), 3 - net.leader());
    net.run(150);
    net.cut.clear();
    net.run(5);
    let old_pong = intercept(&mut net, 3, leader, |net| net.run(1));
    net.restart_unchanged(3);
    net.run(1);

    // This ping names the new process. After the old pong, the next ones name the old process again.
    let old_ping = intercept(&mut net, leader, 3, |net| net.run(1));
    if repeats_pong {
        deliver(&mut net, 3, leader, &old_pong);
    }

    // Member 3 gets only the heartbeats, and the first ping that announces early acknowledgements.
    net.cut.insert(other);
    net.replies.clear();
    let sent = net.now;
    let write = v3::Write::new(v3::Command::KeepAlive(LEASE));
    intercept(&mut net, leader, 3, |net| net.step(leader, Input::WriteV3 { token: Token(3), write }));
    let is_acknowledged = (0..9).any(|_| {
        let mut frames = intercept(&mut net, leader, 3, |net| net.run(1));
        for outgoing in &mut frames {
            outgoing.messages.retain(|message| message.msg_type == MessageType::MsgHeartbeat);
            outgoing.signals.retain(|it| matches!(&it.kind, Some(Kind::Ping(ping)) if ping.open_early_acks));
        }
        intercept(&mut net, leader, 3, |net| deliver(net, leader, 3, &frames));
        net.replies.iter().any(|(_, reply)| matches!(reply, Reply::WriteV3 { result: Ok(_), .. }))
    });
    assert!(is_acknowledged, "it is acknowledged early");

    net.cut = BTreeSet::from([leader]);
    if delays_ping {
        deliver(&mut net, leader, 3, &old_ping);
    }
    while net.now + TICK < sent + TTL {
        net.run(1);
        if net.members[&other].state().store.lease(LEASE).is_none() {
            return Some(net.now.saturating_sub(sent));
        }
    }
    None
}

/// A late pong makes the leader address an earlier process, and a late ping then withdraws the note.
#[test]
fn a_keep_alive_holds_if_a_pong_and_a_ping_are_late() {
    let cases = [(false, false), (false, true), (true, false), (true, true)];
    assert_eq!(cases.map(|(pong, ping)| early_expiry(pong, ping)), [None; 4]);
}

/// The next leader applies the restarts in its log, and they count towards the limit of a lease.
#[test]
fn a_keep_alive_holds_if_several_restarts_of_the_ttls_are_not_applied() {
    let acknowledged = [0, 1, 2, 3].map(|outages| {
        let mut net = with_lease(TTL);
        let (leader, other) = (net.leader(), 3 - net.leader());
        net.full.insert(other, vec![]);
        for _ in 0..outages {
            for level in [SpaceLevel::Exhausted, SpaceLevel::Ample] {
                net.step(leader, Input::DiskSpace { level });
            }
            net.run(1);
        }
        net.run(25);

        // The follower gets the restarts, but not the renewal.
        net.members.get_mut(&other).unwrap().hold_entries(true);
        let sent = net.now;
        let is_acknowledged = keep_alive(&mut net);
        net.cut = BTreeSet::from([leader]);
        net.members.get_mut(&other).unwrap().hold_entries(false);
        repair_disk(&mut net, other);
        close_port(&mut net, other, leader);
        while is_acknowledged && net.now + TICK < sent + TTL {
            net.run(1);
            let lease = net.members[&other].state().store.lease(LEASE);
            assert!(lease.is_some(), "it expired after {:?}", net.now.saturating_sub(sent));
        }
        is_acknowledged
    });
    assert_eq!(acknowledged, [true, true, true, false]);
}
