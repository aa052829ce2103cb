//! Low disk space and the quota, in a cluster with a reliable network.

use super::net::Net;
use super::*;
use crate::proto::command::Batch;
use crate::replica::SpaceLevel;
use crate::replica::peers::Peers;
use crate::store::{Command, Key};
use bytes::Bytes;

fn set(value: impl Into<Bytes>) -> Command {
    Command::Set { key: Key::parse(b"/k"), value: value.into(), dir: false, ttl: None, refresh: false }
}

/// Sends a write to a member, and returns the result.
fn write(net: &mut Net, at: u64, command: Command) -> Result<(), Failure> {
    net.replies.clear();
    net.step(at, Input::Write { token: Token(97), command });
    net.run(3);
    let found = net.replies.iter().find_map(|(_, reply)| match reply {
        Reply::Write { token: Token(97), .. } => Some(Ok(())),
        Reply::Failed { token: Token(97), reason } => Some(Err(*reason)),
        _ => None,
    });
    found.unwrap_or_else(|| panic!("no answer: {:?}", net.replies))
}

fn low_space(member: &Replica) -> Option<LowSpace> {
    member.admission.low_space(&member.node)
}

fn set_low(net: &mut Net, id: u64, low: bool) {
    net.step(id, Input::DiskSpace { level: if low { SpaceLevel::Low } else { SpaceLevel::Ample } });
}

const NO_DISK: Result<(), Failure> = Err(Failure::NoSpace(LowSpace::Disk));
const DELETE: fn() -> Command = || Command::Delete { key: Key::parse(b"/k"), dir: false, recursive: false };

#[test]
fn a_leader_with_low_disk_space_transfers_leadership_to_a_member_with_space() {
    let mut net = Net::with_quota(1..=3, 0);
    let first = net.leader();
    let other = net.members.keys().copied().find(|id| *id != first).unwrap();
    set_low(&mut net, other, true);
    net.run(2);
    assert_eq!(write(&mut net, first, set("v")), Ok(()), "a quorum has space");
    set_low(&mut net, first, true);
    net.run(4);
    let second = net.leader();
    assert!(second != first && second != other, "{second} leads");
    assert_eq!(write(&mut net, second, set("v")), NO_DISK, "two of three have no space");
    set_low(&mut net, first, false);
    net.run(12);
    assert_eq!(write(&mut net, first, set("v")), Ok(()));
    assert_eq!(net.leader(), second);
}

#[test]
fn without_a_quorum_with_space_all_members_refuse_sets_and_accept_deletes() {
    let mut net = Net::with_quota(1..=3, 0);
    assert_eq!(write(&mut net, 1, set("v")), Ok(()));
    for id in 1..=3 {
        set_low(&mut net, id, true);
    }
    net.run(3);
    for id in 1..=3 {
        assert_eq!(write(&mut net, id, set("v")), NO_DISK, "on {id}");
        assert_eq!(write(&mut net, id, DELETE()), Ok(()), "on {id}");
        assert_eq!(net.members[&id].status().low_space, Some(LowSpace::Disk));
    }
    let leader = net.leader();
    // A follower that does not know it yet forwards a write. The leader does not propose it.
    let batch = Batch {
        session: 77,
        floor: 0,
        version: 1,
        requests: vec![crate::proto::command::Request {
            number: 0,
            body: Some(Body::Write(codec::encode(set("late")))),
        }],
    };
    let from = net.members.keys().copied().find(|id| *id != leader).unwrap();
    net.step(leader, Input::Frame { from, messages: vec![], forwarded: vec![batch], leader_status: None });
    net.run(3);
    assert!(net.members[&leader].state().store.get(&Key::parse(b"/k")).is_err());
    for id in 1..=3 {
        set_low(&mut net, id, false);
    }
    net.run(12);
    for id in 1..=3 {
        assert_eq!(write(&mut net, id, set("v")), Ok(()), "on {id}");
    }
}

#[test]
fn the_refusal_is_reported_throughout_an_election() {
    for (size, leader_fails) in [(3, true), (3, false), (5, false)] {
        let mut net = Net::with_quota(1..=size, 0);
        let first = net.leader();
        for id in 1..=size {
            set_low(&mut net, id, true);
        }
        net.run(3);
        if leader_fails {
            net.cut.insert(first);
        } else {
            // This member takes over. Only the reports of the others tell it to refuse.
            set_low(&mut net, first % size + 1, false);
        }
        for tick in 0..60 {
            for id in 1..=size {
                net.step(id, Input::Tick);
                for (id, member) in &net.members {
                    assert_eq!(
                        member.status().low_space,
                        Some(LowSpace::Disk),
                        "{id} of {size}, tick {tick}"
                    );
                }
            }
        }
        assert_ne!(net.leader(), first);
        net.cut.clear();
        for id in 1..=size {
            set_low(&mut net, id, false);
        }
        net.run(15);
        assert!(net.members.values().all(|member| member.status().low_space.is_none()));
    }
}

#[test]
fn the_reports_of_low_space_outlast_a_long_election() {
    let mut net = Net::with_quota(1..=5, 0);
    let first = net.leader();
    let others: Vec<u64> = (1..=5).filter(|id| *id != first).collect();
    let asked = others[0];
    for id in &others[1..] {
        set_low(&mut net, *id, true);
    }
    net.run(3);
    // Two members are no quorum, but the second one's report stays known.
    net.cut.extend([first, others[2], others[3]]);
    net.run(60);
    assert_eq!(net.members[&asked].status().leader, 0);
    assert!(net.members[&asked].admission.is_peer_low(others[1]));
    assert_eq!(net.members[&asked].status().low_space, Some(LowSpace::Disk));
    net.cut.clear();
    for id in &others {
        set_low(&mut net, *id, false);
    }
    net.run(60);
    assert_eq!(write(&mut net, asked, set("v")), Ok(()));
}

#[test]
fn a_leader_without_space_transfers_leadership_when_others_have_space_again() {
    // `raft` resets `recent_active` once per election timeout. The transfer must work at any time
    // in between.
    for phase in 0..10 {
        let mut net = Net::with_quota(1..=3, 0);
        let first = net.leader();
        net.run(phase);
        for id in 1..=3 {
            set_low(&mut net, id, true);
        }
        net.run(40);
        assert_eq!(net.leader(), first, "no member has more space");
        for id in (1..=3).filter(|id| *id != first) {
            set_low(&mut net, id, false);
        }
        net.run(12);
        let second = net.leader();
        assert_ne!(second, first, "{phase} ticks later");
        assert_eq!(write(&mut net, first, set("v")), Ok(()));
    }
}

#[test]
fn a_forwarded_write_that_the_leader_refuses_fails_at_once() {
    let mut net = Net::with_quota(1..=3, 0);
    let leader = net.leader();
    let asked = leader % 3 + 1;
    set_low(&mut net, leader, true);
    assert_eq!(low_space(&net.members[&asked]), None, "it has no report of the leader yet");
    net.step(asked, Input::Write { token: Token(1), command: set("v") });
    assert!(
        net.replies.iter().any(|(at, reply)| *at == asked
            && matches!(
                reply,
                Reply::Failed { token: Token(1), reason: Failure::RefusedByLeader(LowSpace::Disk) }
            )),
        "{:?}",
        net.replies
    );
    assert_eq!(low_space(&net.members[&asked]), Some(LowSpace::Disk), "it has the report now");
    assert_eq!(net.members[&asked].waiting(), 0);
}

/// The first copy is in the leader's log, but not committed, when the leader starts to refuse
/// writes. The leader refuses the second copy.
#[test]
fn a_refused_write_that_was_forwarded_twice_stays_pending() {
    let mut net = Net::with_quota(1..=3, 0);
    let leader = net.leader();
    let asked = leader % 3 + 1;
    net.slow.extend((1..=3).filter(|id| *id != leader));
    net.replies.clear();
    net.step(asked, Input::Write { token: Token(1), command: set("v") });
    set_low(&mut net, leader, true);
    net.step(asked, Input::Connected { peer: leader });
    assert_eq!(low_space(&net.members[&asked]), Some(LowSpace::Disk), "it has the leader's report");
    assert!(net.replies.is_empty(), "the write is still pending: {:?}", net.replies);
    net.run(3);
    assert!(
        net.replies
            .iter()
            .any(|(at, reply)| *at == asked
                && matches!(reply, Reply::Write { token: Token(1), result: Ok(_) })),
        "{:?}",
        net.replies
    );
}

#[test]
fn a_heartbeat_does_not_overwrite_the_report_of_refused_writes() {
    let mut net = Net::with_quota(1..=3, 0);
    let leader = net.leader();
    let asked = leader % 3 + 1;
    set_low(&mut net, leader, true);
    net.silent.insert(asked);
    net.step(asked, Input::Write { token: Token(1), command: set("v") });
    let requests =
        vec![crate::proto::command::Request { number: 0, body: Some(Body::Write(codec::encode(set("v")))) }];
    let session = net.members[&asked].requests.session();
    let forwarded = vec![Batch { session, floor: 0, requests, version: 1 }];
    // The leader processes the write and the tick before it sends anything.
    let member = net.members.get_mut(&leader).unwrap();
    member.step(net.now, Input::Frame { from: asked, messages: vec![], forwarded, leader_status: None });
    net.step(leader, Input::Tick);
    let refused_by_leader = |(_, reply): &(u64, Reply)| {
        matches!(reply, Reply::Failed { token: Token(1), reason: Failure::RefusedByLeader(LowSpace::Disk) })
    };
    assert!(net.replies.iter().any(refused_by_leader), "{:?}", net.replies);
}

#[test]
fn at_the_quota_writes_are_accepted_if_they_need_no_more_memory() {
    let mut net = Net::with_quota(1..=3, 1000);
    assert_eq!(write(&mut net, 1, set(vec![b'x'; 2000])), Ok(()), "the keyspace was below the quota");
    net.run(2);
    for id in 1..=3 {
        let new = Command::Set {
            key: Key::parse(b"/new"),
            value: Bytes::new(),
            dir: false,
            ttl: None,
            refresh: false,
        };
        assert_eq!(write(&mut net, id, new), Err(Failure::NoSpace(LowSpace::Quota)), "on {id}");
    }
    for id in 1..=3 {
        let value = Bytes::from(vec![b'y'; 2000]);
        assert_eq!(write(&mut net, id, set(value.clone())), Ok(()), "a renewal on {id}");
        let longer = [&value[..], b"y"].concat();
        assert_eq!(write(&mut net, id, set(longer)), Err(Failure::NoSpace(LowSpace::Quota)), "on {id}");
    }
    let key = Key::parse(b"/k");
    let refresh = Command::Update { key, value: Bytes::new(), ttl: Some(600_000), refresh: true };
    assert_eq!(write(&mut net, 2, refresh), Ok(()));
    assert_eq!(write(&mut net, 3, DELETE()), Ok(()));
    net.run(2);
    assert_eq!(write(&mut net, 2, set("v")), Ok(()));
}

#[test]
fn a_follower_with_a_full_disk_applies_entries_but_does_not_acknowledge_them_or_lead() {
    let mut net = Net::with_quota(1..=3, 0);
    let leader = net.leader();
    let full = net.members.keys().copied().find(|id| *id != leader).unwrap();
    let third = 6 - leader - full;
    net.full.insert(full, vec![]);
    let durable = net.members[&leader].progress()[&full];
    for value in ["1", "2", "3"] {
        assert!(net.write(leader, value));
    }
    let key = Key::parse(b"/k");
    assert_eq!(net.members[&full].state().store.get(&key).unwrap().value(), Some(&b"3"[..]));
    assert_eq!(net.members[&leader].progress()[&full], durable, "no new entry was acknowledged");
    // Without the leader, the two others are a quorum, but the disk of one of them lacks the
    // writes.
    net.cut.insert(leader);
    net.run(80);
    for id in [full, third] {
        assert!(!net.members[&id].status().leads, "{id} leads without a quorum on disk");
    }
    for write in net.full.remove(&full).unwrap() {
        net.step(full, Input::Persisted { number: write.number });
    }
    net.run(80);
    let second = net.leader();
    assert!(net.write(second, "4"));
    assert_eq!(net.members[&full].state().store.digest(), net.members[&third].state().store.digest());
}

/// A leader that forgot the change in a crash would need the vote of the removed member. A follower
/// does not campaign before the change is on its disk.
#[test]
fn with_a_full_disk_a_follower_applies_a_membership_change_and_a_leader_does_not() {
    for leads in [true, false] {
        let mut net = Net::with_quota(1..=4, 0);
        let leader = net.leader();
        let [removed, other, third] = (1..=4).filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
            unreachable!()
        };
        let full = if leads { leader } else { other };
        // The leader's disk becomes full after it has the change, and before the change is
        // committed.
        net.slow.extend([removed, other, third]);
        net.step(leader, Input::Change { token: Token(99), change: MemberChange::Remove { id: removed } });
        let change = net.members[&leader].log_entries().last().unwrap().index;
        net.full.insert(full, vec![]);
        net.slow.clear();
        net.run(3);
        let has_applied = |net: &Net, id: u64| net.members[&id].state().applied.index >= change;
        assert!(net.members[&leader].status().leads && net.members[&leader].status().commit >= change);
        assert!(has_applied(&net, third), "the disk of the third member is not full");
        assert_eq!(has_applied(&net, full), !leads);
        assert!(net.committed[&full] < change, "its disk has an older commit index");
        for write in net.full.remove(&full).unwrap() {
            net.step(full, Input::Persisted { number: write.number });
        }
        net.run(3);
        assert!(has_applied(&net, full));
        assert_eq!(net.voters().len(), 3);
    }
}

#[test]
fn a_leader_with_stalled_disks_limits_uncommitted_and_queued_requests() {
    check_limits(true, 1 << 20..2 << 20);
    // Before the first pings, it has no measurements for a window.
    check_limits(false, 60 << 20..66 << 20);
}

fn check_limits(has_window: bool, expected: std::ops::Range<usize>) {
    let mut net = Net::with_quota(1..=3, 0);
    let leader = net.leader();
    if !has_window {
        let Replica { requests, node, .. } = net.members.get_mut(&leader).unwrap();
        requests.tick_windows(node, &Peers::new(node), net.now);
    }
    net.full.insert(leader, vec![]);
    net.cut.insert(leader);
    let from = net.members.keys().copied().find(|id| *id != leader).unwrap();
    let value = Bytes::from(vec![1; 1 << 20]);
    for number in 0..200 {
        let body = Some(Body::Write(codec::encode(set(value.clone()))));
        let requests = vec![crate::proto::command::Request { number, body }];
        let forwarded = vec![Batch { session: 77, floor: 0, requests, version: 1 }];
        net.step(leader, Input::Frame { from, messages: vec![], forwarded, leader_status: None });
    }
    let member = &net.members[&leader];
    let (uncommitted, queued) =
        (member.node.raft().uncommitted_size(), member.leader.as_ref().unwrap().queue().bytes());
    assert!(expected.contains(&uncommitted), "{uncommitted} bytes are uncommitted");
    assert!((60 << 20..=66 << 20).contains(&queued), "{queued} bytes are queued");
}

#[test]
fn a_change_of_the_alarms_holds_before_a_leader_with_a_slow_disk_has_applied_it() {
    let mut net = Net::founded(1..=3);
    let leader = net.leader();
    let follower = leader % 3 + 1;
    net.slow.insert(leader);
    let alarm = RaisedAlarm { kind: AlarmKind::NoSpace, member: 7 };
    for (command, expected) in [(alarm.raise(), Err(Failure::Alarm(alarm.kind))), (alarm.disarm(), Ok(()))] {
        net.replies.clear();
        net.step(follower, Input::Write { token: Token(96), command });
        std::assert_matches!(net.replies[..], [(_, Reply::Write { .. })]);
        assert!(net.members[&leader].state().applied.index < net.members[&follower].state().applied.index);
        assert_eq!(write(&mut net, follower, set("v")), expected);
    }
}

#[test]
fn transactions_that_count_on_the_same_delete_stop_at_the_ceiling() {
    use crate::store::v3::{Command, KeyRange, Op, Put, Txn, Write};
    let value = Bytes::from(vec![0; 1 << 20]);
    let put = |key: &str| Op::Put(Put { key: key.to_owned().into(), value: value.clone(), ..Put::default() });
    let delete = |key: &str| Op::Delete(KeyRange::single(key.to_owned().into()));
    // Returns how many of the transactions have succeeded. All are in flight together.
    let send = |net: &mut Net, at: u64, all: Vec<Vec<Op>>| {
        net.replies.clear();
        let write = |success| Write::new(Command::Txn(Txn { success, ..Txn::default() }));
        let input = |(token, success)| (at, Input::WriteV3 { token: Token(token), write: write(success) });
        net.step_all((0..).zip(all).map(input).collect());
        net.run(8);
        net.replies.iter().filter(|(_, reply)| matches!(reply, Reply::WriteV3 { .. })).count()
    };
    let mut net = Net::with_programs(&[COMMAND_VERSION; 3]);
    net.quota = 1000;
    (1..=3).for_each(|id| net.restart_unchanged(id));
    net.run(60);
    // v3 starts when the members have announced their versions.
    for id in 1..=3 {
        net.step(id, Input::Announce { token: Token(1), name: format!("m{id}"), client_urls: vec![] });
        net.run(5);
    }
    let leader = net.leader();
    let follower = leader % 3 + 1;
    assert_eq!(send(&mut net, leader, vec![vec![put("a0")]]), 1);
    assert_eq!(send(&mut net, leader, vec![vec![put("b0")]]), 0, "the quota is reached");
    assert_eq!(send(&mut net, follower, vec![vec![delete("a0"), put("b0")]]), 1);

    let copies = (0..9).map(|copy| vec![delete("b0"), put(&format!("c{copy}"))]).collect();
    assert_eq!(send(&mut net, leader, copies), 9);
    for at in [leader, follower] {
        assert_eq!(send(&mut net, at, vec![vec![delete("c0"), put("d0")]]), 0, "at {at}");
    }
    assert_eq!(send(&mut net, follower, vec![vec![delete("c1"), delete("c2")]]), 1);
    assert_eq!(send(&mut net, follower, vec![vec![delete("c0"), put("d0")]]), 1);
}
