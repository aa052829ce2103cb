//! Members with programs of two neighbouring versions.

use super::net::{NEXT_VERSION, Net, TICK, add, bootstrapped, founding_state};
use super::recovery::{copy, followers};
use super::*;
use crate::store::{Command, Key};

const NEWER_STATE: FatalError = FatalError::NewerState { needs: NEXT_VERSION, supported: BASELINE_VERSION };

fn create_in_order(net: &mut Net, at: u64) -> Result<(), Failure> {
    net.replies.clear();
    let (key, value) = (Key::parse(b"/queue"), "v".into());
    let command = Command::CreateInOrder { key, value, dir: false, ttl: None };
    net.step(at, Input::Write { token: Token(97), command });
    net.run(10);
    let answer = net.replies.iter().find_map(|(_, reply)| match reply {
        Reply::Write { token: Token(97), .. } => Some(Ok(())),
        Reply::Failed { token: Token(97), reason } => Some(Err(*reason)),
        _ => None,
    });
    answer.unwrap_or(Err(Failure::Timeout))
}

fn announce(net: &mut Net, id: u64) {
    net.step(id, Input::Announce { token: Token(96), name: format!("m{id}"), client_urls: vec![] });
    net.run(3);
}

/// Leaves time for an election, because the restarted member may have been the leader.
fn announce_all(net: &mut Net) {
    (1..=3).for_each(|id| announce(net, id));
    net.run(20);
}

fn finish_upgrade(net: &mut Net, at: u64) {
    net.step(at, Input::FinishUpgrade { token: Token(95) });
    net.run(10);
}

#[test]
fn a_new_command_is_refused_until_all_members_support_it_and_the_operator_enables_it() {
    let mut net = Net::founded(1..=3);
    let (leader, [older, _]) = (net.leader(), followers(&net));
    for id in (1..=3).filter(|id| *id != older) {
        net.upgrade(id);
    }
    announce_all(&mut net);
    for id in 1..=3 {
        // The older program cannot encode this command, so no client can request it.
        if id != older {
            assert_eq!(create_in_order(&mut net, id), Err(Failure::UnsupportedByMembers), "at member {id}");
        }
    }
    finish_upgrade(&mut net, leader);
    let before = copy(&net, older);
    net.upgrade(older);
    announce_all(&mut net);
    for id in 1..=3 {
        assert_eq!(create_in_order(&mut net, id), Err(Failure::UpgradeNotFinished), "at member {id}");
    }
    // All members can still go back.
    net.downgrade(older);
    announce_all(&mut net);
    net.upgrade(older);
    announce_all(&mut net);
    finish_upgrade(&mut net, older);
    assert_eq!(create_in_order(&mut net, leader), Ok(()));

    // Back to the older program: it rejects the entries that it cannot read, and continues.
    net.restart(older, before);
    net.downgrade(older);
    net.run(30);
    let stuck = net.members[&older].state().applied;
    assert!(net.write(leader, "the others continue"));
    assert!(stuck < net.members[&leader].state().applied);
    assert!(net.unreadable.contains(&older), "it reports that it must be upgraded");
    assert_eq!(net.members[&older].participation(), Participation::Full);
    net.upgrade(older);
    net.run(30);
    assert_eq!(net.members[&older].state().applied, net.members[&leader].state().applied);
}

#[test]
fn a_program_does_not_start_with_a_newer_state_or_log() {
    let mut net = Net::founded(1..=1);
    net.upgrade(1);
    net.step(1, Input::Announce { token: Token(96), name: "m1".into(), client_urls: vec![] });
    net.run(3);
    finish_upgrade(&mut net, 1);
    assert_eq!(create_in_order(&mut net, 1), Ok(()));
    let mut newer = copy(&net, 1);
    let config = net.config(1, BASELINE_VERSION);
    let refused = Replica::new(config.clone(), newer, TICK).err().expect("its state is newer");
    assert_eq!(refused, NEWER_STATE);

    newer = Recovered { state: bootstrapped(founding_state(1..=1)), ..copy(&net, 1) };
    newer.base = LogPosition::FOUNDING;
    newer.entries = net.written(1);
    let refused = Replica::new(config, newer, TICK).err().expect("its log is newer");
    assert!(matches!(refused, FatalError::UnreadableEntry { .. }), "{refused}");
}

/// The state contains the enabled version, and the states of all members must be equal.
#[test]
fn a_new_cluster_uses_the_newest_version_that_all_founding_members_support() {
    for (upgraded, expected) in [(&[1, 2, 3][..], NEXT_VERSION), (&[1, 3], BASELINE_VERSION)] {
        let mut net = Net::with_programs(&[BASELINE_VERSION; 3]);
        for id in upgraded {
            net.upgrade(*id);
        }
        net.run(40);
        for id in 1..=3 {
            announce(&mut net, id);
        }
        for member in net.members.values() {
            let state = member.state();
            assert_eq!((state.enabled_version, state.command_version), (expected, expected));
        }
        assert_eq!(create_in_order(&mut net, 1).is_ok(), expected == NEXT_VERSION);
    }
}

#[test]
fn a_founding_member_that_starts_late_does_not_finish_an_upgrade() {
    let mut net = Net::with_programs(&[BASELINE_VERSION; 3]);
    net.run(40);
    (1..=2).for_each(|id| announce(&mut net, id));
    net.run(20);
    assert!(net.write(1, "without member 3"));
    (1..=3).for_each(|id| net.upgrade(id));
    net.run(40);
    announce_all(&mut net);
    assert_eq!(create_in_order(&mut net, 1), Err(Failure::UpgradeNotFinished));
}

#[test]
fn after_the_upgrade_an_older_program_is_refused_even_if_no_new_command_was_used() {
    let mut net = Net::founded(1..=3);
    announce_all(&mut net);
    (1..=3).for_each(|id| net.upgrade(id));
    net.run(40);
    announce_all(&mut net);
    let (leader, [follower, _]) = (net.leader(), followers(&net));
    let start =
        |net: &Net| Replica::new(net.config(follower, BASELINE_VERSION), copy(net, follower), TICK).map(drop);
    assert_eq!(start(&net), Ok(()), "until the upgrade is finished, all members can go back");
    finish_upgrade(&mut net, leader);
    assert_eq!(start(&net), Err(NEWER_STATE));
    let roster = net.members[&leader].roster();
    assert_eq!(roster.admits(follower, 0, BASELINE_VERSION), Err(Refused::Outdated));

    // A member that was added and never starts does not disable the commands again.
    net.change(leader, add(4)).unwrap();
    assert_eq!(create_in_order(&mut net, follower), Ok(()));
}
