//! How machines and members with different histories treat each other.

use crate::fleet::*;
use crate::replica::{Founding, Healing, Lineage, LogPosition, MemberInfo, Outlook};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const CLUSTER: u64 = 7;
const FIRST: Founding = Founding { value: 1, after_index: 4, after_term: 2, is_recovery: false };
const SECOND: Founding = Founding { value: 2, ..FIRST };
const RECOVERY: Founding = Founding { value: 3, after_index: 90, after_term: 2, is_recovery: true };
static NONE_REMOVED: BTreeSet<u64> = BTreeSet::new();

fn at(foundings: &[Founding], index: u64, term: u64) -> Lineage {
    Lineage::new(foundings, LogPosition { index, term })
}

pub(super) fn request() -> JoinRequest {
    JoinRequest { id: 9, peer_urls: vec!["own".into()], may_be_standby: true, ..JoinRequest::default() }
}

pub(super) fn door(members: &BTreeMap<u64, MemberInfo>, lineage: Lineage, is_current: bool) -> Door<'_> {
    Door {
        cluster: CLUSTER,
        id: 1,
        lineage,
        members,
        removed: &NONE_REMOVED,
        healing: Some(Healing { is_on: true, ..Healing::off(3) }),
        enabled_version: 0,
        has_users: false,
        applied: 100,
        outlook: None,
        is_current,
        is_unfit: false,
        is_split: false,
        is_certified: false,
    }
}

fn machine_with_list() -> Machine {
    let settings = Settings { election_timeout: Duration::from_secs(1), has_peers: false, can_forward: true };
    Machine::new(settings).with_list(["own", "a", "b"].map(str::to_owned).into())
}

#[test]
fn a_cluster_admits_only_data_of_its_own_history() {
    let (old, recovered) = (|index| at(&[FIRST], index, 2), at(&[FIRST, RECOVERY], 100, 3));
    for (ours, is_current, theirs, leads, expected) in [
        (old(100), true, Lineage::default(), false, "Propose"),
        (old(100), true, old(50), false, "Propose"),
        (old(100), true, at(&[SECOND], 50, 2), false, "Answer(Foreign"),
        (old(100), true, at(&[], 50, 2), false, "Answer(Foreign"),
        (recovered.clone(), true, old(90), false, "Propose"),
        (recovered.clone(), true, old(91), false, "Answer(Refused"),
        (recovered.clone(), true, old(90), true, "Answer(Foreign"),
        (old(91), false, recovered.clone(), true, "Answer(Wait"),
        (old(90), true, recovered.clone(), false, "Answer(Foreign"),
    ] {
        let request = JoinRequest { incarnation: 1, lineage: theirs, leads, ..request() };
        let members = BTreeMap::new();
        let door = door(&members, ours, is_current);
        let judgement = format!("{:?}", door.judge(&request));
        assert!(judgement.starts_with(expected), "{judgement} for {request:?}");
        assert_eq!(door.answer_at_once(&request).is_some(), expected != "Propose", "{request:?}");
    }
}

/// In each row but the first of a rule, one of its conditions is false.
#[test]
fn an_empty_machine_gets_only_a_place_that_waits_for_it() {
    for (listed, machine, expected) in [
        // An operator has added its address.
        ("", "", "Answer(Admitted { id: 5"),
        ("has-run", "", "Propose"),
        ("elsewhere", "", "Propose"),
        ("spare", "", "Propose"),
        ("", "has-data", "Propose"),
        // The place belongs to its name and address.
        ("named", "on-list", "Answer(Admitted { id: 5"),
        ("named", "derived", "Answer(Admitted { id: 5"),
        ("named", "", "Propose"),
        ("named", "on-list renamed", "Propose"),
        ("named has-run", "on-list", "Propose"),
        ("named elsewhere", "on-list", "Propose"),
        // It has the ID of the member.
        ("named elsewhere", "same-id", "Answer(Admitted { id: 5"),
        ("named has-run", "same-id has-data", "Answer(Admitted { id: 5"),
        ("named has-run", "same-id", "Answer(Replaced { id: 5"),
    ] {
        let info = MemberInfo {
            name: if listed.contains("named") { "n" } else { "" }.into(),
            peer_urls: vec![if listed.contains("elsewhere") { "other" } else { "own" }.into()],
            incarnation: listed.contains("has-run").into(),
            standby: listed.contains("spare"),
            standby_kind: crate::proto::state::StandbyKind::Spare,
            ..MemberInfo::default()
        };
        let request = JoinRequest {
            id: if machine.contains("same-id") { 5 } else { 9 },
            name: if machine.contains("renamed") { "other" } else { "n" }.into(),
            incarnation: machine.contains("has-data").into(),
            is_on_list: machine.contains("on-list"),
            derived_id: if machine.contains("derived") { 5 } else { 6 },
            ..request()
        };
        let members = BTreeMap::from([(5, info)]);
        let judgement = format!("{:?}", door(&members, Lineage::default(), true).judge(&request));
        assert!(judgement.starts_with(expected), "{judgement} for {machine:?} at {listed:?}");
    }
}

#[test]
fn a_full_cluster_tells_a_member_that_it_was_removed() {
    let (members, removed) = (BTreeMap::new(), BTreeSet::from([9]));
    let healing = Some(Healing { members_max: 0, ..Healing::off(3) });
    let door = Door { removed: &removed, healing, ..door(&members, Lineage::default(), true) };
    let [removed, dropped] = [9, 8].map(|id| JoinRequest { id, incarnation: 1, ..request() });
    std::assert_matches!(door.answer_at_once(&dropped), Some(Verdict::Full { .. }));
    assert_eq!(door.answer_at_once(&removed), None);
    std::assert_matches!(door.judge(&removed), Judgement::Answer(Verdict::Refused { .. }));
}

#[test]
fn an_address_alone_takes_over_no_place_of_a_founder() {
    let founder = MemberInfo { name: "n".into(), peer_urls: vec!["own".into()], ..MemberInfo::default() };
    let members = BTreeMap::from([(5, founder)]);
    for is_on in [true, false] {
        let healing = Some(Healing { is_on, ..Healing::off(3) });
        let door = Door { healing, ..door(&members, Lineage::default(), true) };
        for (id, derived_id, is_on_list, name, gets_place) in [
            (9, 8, false, "n", false),
            (9, 5, true, "other", false),
            (5, 8, false, "other", true),
            (9, 5, false, "n", true),
            (9, 0, true, "n", true),
        ] {
            let request = JoinRequest { id, derived_id, is_on_list, name: name.into(), ..request() };
            let is_admitted = matches!(door.judge(&request), Judgement::Answer(Verdict::Admitted { id: 5 }));
            assert_eq!(is_admitted, gets_place, "{request:?}, with healing: {is_on}");
        }
    }
}

#[test]
fn during_a_split_a_member_admits_nobody_but_stays_well() {
    let (members, of_leader) = (BTreeMap::new(), Outlook { is_split: true, ..Outlook::default() });
    for (is_split, outlook) in [(true, None), (false, Some(&of_leader))] {
        let door = Door { outlook, is_split, ..door(&members, Lineage::default(), true) };
        let Judgement::Answer(wait @ Verdict::Wait { .. }) = door.judge(&request()) else {
            panic!("it admits the machine")
        };
        assert!(!door.answer(&request(), wait).is_unwell);
    }
}

#[test]
fn a_leader_asks_the_machines_of_its_list_that_do_not_follow_it() {
    let (mut machine, now) = (machine_with_list(), Duration::from_secs(60));
    machine.resume(JoinRequest { cluster: Some(CLUSTER), incarnation: 1, ..request() });
    let own = OwnState {
        leader_contact: Some(Duration::ZERO),
        is_on_probation: false,
        peer_urls: vec!["own".into(), "a".into()],
        trusts_token: true,
        lineage: at(&[FIRST], 100, 2),
        followers: Some(vec!["own".into(), "a".into()]),
    };
    // It has not run for a minute, so it may have been deposed.
    for seconds in [54, 56, 58] {
        let action = machine.step(Duration::from_secs(seconds), Event::Woke(Some(own.clone())));
        std::assert_matches!(action, Action::Pause(_));
    }
    std::assert_matches!(machine.step(now, Event::Woke(Some(own))), Action::ReadToken { .. });
    let Action::Ask(question) = machine.step(now, Event::Token(Ok(Token::Open))) else {
        panic!("it does not ask")
    };
    assert_eq!(question.urls, ["b"]);

    let members = BTreeMap::new();
    let other = door(&members, at(&[SECOND], 10, 2), true);
    let answer = Box::new(other.answer(&question.request, other.answer_at_once(&question.request).unwrap()));
    std::assert_matches!(
        machine.step(now, Event::Answered { url: "b".into(), answer, paths: BTreeMap::new() }),
        Action::ReportSplit(1)
    );
}

#[test]
fn empty_machines_wait_longer_than_a_leader_needs_to_call_them() {
    for election_timeout in [100, 1_000, 1_500, 5_000].map(Duration::from_millis) {
        let settings = Settings { election_timeout, has_peers: false, can_forward: true };
        let machine = || Machine::new(settings).with_list(["own", "a", "b"].map(str::to_owned).into());
        let mut empty = machine();
        empty.seek(Duration::ZERO, request(), 1);
        let all_are_empty = NoAnswer { empty: vec!["a".into(), "b".into()], ..NoAnswer::default() };
        let Action::Pause(wait) = empty.step(Duration::ZERO, Event::Unanswered(all_are_empty)) else {
            panic!()
        };

        // The leader has left the list, and one of its calls gets no answer.
        let mut leader = machine();
        leader.resume(JoinRequest { peer_urls: vec!["leader".into()], ..request() });
        let own = OwnState {
            leader_contact: Some(Duration::ZERO),
            is_on_probation: false,
            peer_urls: vec!["leader".into()],
            trusts_token: true,
            lineage: Lineage::default(),
            followers: Some(Vec::new()),
        };
        let (mut now, mut event, mut calls) = (Duration::ZERO, Event::Woke(Some(own.clone())), Vec::new());
        while calls.len() < 2 {
            let (time, next) = match leader.step(now, event) {
                Action::Pause(time) => (time, Event::Woke(Some(own.clone()))),
                Action::ReadToken { .. } => (Duration::ZERO, Event::Token(Err(String::new()))),
                Action::Ask(question) => {
                    calls.push(now);
                    (question.limit.unwrap(), Event::Unanswered(NoAnswer::default()))
                }
                other => panic!("{other:?}"),
            };
            (now, event) = (now + time, next);
        }
        assert!(calls[0] + wait > calls[1], "{election_timeout:?}: {wait:?} for {calls:?}");
    }
}

#[test]
fn a_machine_that_has_given_way_asks_the_survivor_and_founds_nothing() {
    let mut machine = machine_with_list();
    machine.follow(CLUSTER, vec!["survivor".into()]);
    let Action::Ask(question) = machine.seek(Duration::ZERO, request(), 1) else { panic!("it does not ask") };
    assert!(question.urls.contains(&"survivor".to_owned()));
    assert!(!machine.has_no_cluster());

    let all_are_empty =
        || Event::Unanswered(NoAnswer { empty: vec!["a".into(), "b".into()], ..NoAnswer::default() });
    for event in [all_are_empty(), Event::Woke(None), all_are_empty()] {
        std::assert_matches!(machine.step(Duration::ZERO, event), Action::Pause(_) | Action::Ask(_));
    }
}
