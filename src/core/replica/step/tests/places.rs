//! The places of a full cluster.

use super::net::Net;
use super::*;

const STANDBY: u64 = 4;
const NEWCOMER: u64 = 5;

fn join(id: u64) -> MemberChange {
    let peer_urls = vec![format!("http://m{id}:1")];
    MemberChange::Join { id, peer_urls, newcomer: Newcomer::default(), zone: String::new() }
}

/// Returns a full cluster whose only standby has stopped.
fn with_stopped_standby() -> Net {
    let mut net = Net::with_programs(&[COMMAND_VERSION; 3]);
    net.run(40);
    for id in 1..=3 {
        net.step(id, Input::Announce { token: Token(1), name: format!("m{id}"), client_urls: vec![] });
        net.run(2);
    }
    let settings = HealingSettings { is_on: Some(true), members_max: Some(4), ..HealingSettings::default() };
    net.change(1, MemberChange::Configure { id: 1, settings, only_if_unset: false }).unwrap();
    net.change(1, join(STANDBY)).unwrap();
    net.newest.insert(STANDBY, COMMAND_VERSION);
    net.join(STANDBY);
    net.run(20);
    let description = Description { presence: Presence::Stopping.into(), ..Description::default() };
    net.change(STANDBY, MemberChange::Describe { id: STANDBY, description }).unwrap();
    net.cut.insert(STANDBY);
    net.run(20);
    net
}

#[test]
fn a_new_leader_gives_a_place_away_only_if_it_misses_the_standby_itself() {
    for has_returned in [false, true] {
        let mut net = with_stopped_standby();
        let old = net.leader();
        net.members.remove(&old);
        while !net.members.values().any(|member| member.status().leads) {
            net.run(1);
        }

        // The request arrives before the first answer of the standby can.
        let leader = net.leader();
        net.step(leader, Input::Change { token: Token(2), change: join(NEWCOMER) });
        if has_returned {
            net.cut.clear();
        }
        net.run(20);
        let members = &net.members[&leader].state().members;
        let places = [STANDBY, NEWCOMER].map(|id| members.contains_key(&id));
        assert_eq!(places, [has_returned, !has_returned]);
    }
}

#[test]
fn an_early_change_of_the_size_leaves_self_healing_as_the_initial_members_want_it() {
    let on = HealingSettings { is_on: Some(true), members_max: Some(4), ..HealingSettings::default() };
    let off = HealingSettings { is_on: Some(false), ..HealingSettings::default() };
    let size = HealingSettings { size: Some(5), ..HealingSettings::default() };
    for (first, earlier, expected) in [
        (Some(on), None, (true, 4, 5)),
        (None, None, (false, 16, 5)),
        // The member lags, and does not know that an operator has turned it off.
        (Some(on), Some(off), (false, 16, 5)),
    ] {
        let mut net = Net::founded(1..=3);
        if let Some(settings) = earlier {
            net.change(2, MemberChange::Configure { id: 2, settings, only_if_unset: false }).unwrap();
        }
        for change in MemberChange::configure(1, size, false, first) {
            net.change(1, change).unwrap();
        }
        let healing = net.members[&1].state().healing.unwrap();
        assert_eq!((healing.is_on, healing.members_max, healing.size), expected, "{first:?}, {earlier:?}");
    }
}

#[test]
fn a_standby_gets_the_vote_of_a_removed_member_since_version_9() {
    for (version, voters) in [(8, 2), (9, 3)] {
        let mut net = Net::with_programs(&[version; 3]);
        net.run(40);
        for id in 1..=3 {
            net.step(id, Input::Announce { token: Token(1), name: format!("m{id}"), client_urls: vec![] });
            net.run(2);
        }
        let leader = net.leader();
        let settings = HealingSettings { is_on: Some(true), ..HealingSettings::default() };
        net.change(leader, MemberChange::Configure { id: leader, settings, only_if_unset: false }).unwrap();
        net.change(leader, join(STANDBY)).unwrap();
        net.newest.insert(STANDBY, version);
        net.join(STANDBY);
        net.run(20);
        net.step(
            STANDBY,
            Input::Announce { token: Token(1), name: "standby".to_owned(), client_urls: vec![] },
        );
        net.run(2);
        let description = Description { presence: Presence::Running.into(), ..Description::default() };
        net.change(STANDBY, MemberChange::Describe { id: STANDBY, description }).unwrap();

        let dead = leader % 3 + 1;
        net.members.remove(&dead);
        net.change(leader, MemberChange::Remove { id: dead }).unwrap();
        net.run(100);
        let state = net.members[&leader].state();
        assert_eq!(
            (state.healing.unwrap().size, state.membership.voters.len()),
            (voters, voters),
            "version {version}"
        );
    }
}
