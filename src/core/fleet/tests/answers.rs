//! What a member answers a machine of its own history.

use crate::fleet::history_tests::{door, request};
use crate::fleet::*;
use crate::proto::command::{Newcomer, Newcomers};
use crate::proto::peer::Attendance;
use crate::proto::state::StandbyKind;
use crate::replica::{ChangeError, Healing, Lineage, MemberChange, MemberInfo, Outlook, Presence, Safety};
use std::collections::BTreeMap;

const FULL: Verdict = Verdict::Full { sync_interval_ms: 5000 };

/// A voter, and a standby that has not run yet.
fn members() -> BTreeMap<u64, MemberInfo> {
    let info = |name: &str| MemberInfo {
        name: name.into(),
        peer_urls: vec![format!("peer-{name}")],
        client_urls: vec![format!("client-{name}")],
        ..MemberInfo::default()
    };
    let standby = MemberInfo { standby: true, standby_kind: StandbyKind::Spare, ..info("b") };
    BTreeMap::from([(1, MemberInfo { incarnation: 1, ..info("a") }), (2, standby)])
}

/// Each word changes a healthy member of a cluster with free places, or the new machine that asks it.
fn situation<'a>(members: &'a BTreeMap<u64, MemberInfo>, words: &str) -> (Door<'a>, JoinRequest) {
    let (mut door, mut request) = (door(members, Lineage::default(), true), request());
    (door.enabled_version, request.command_version, request.cluster) = (8, 8, Some(door.cluster));
    for word in words.split_whitespace() {
        let healing = door.healing.as_mut().unwrap();
        match word {
            "full" => healing.members_max = members.len(),
            "small" => healing.size = 1,
            "off" => healing.is_on = false,
            "closed" => healing.newcomers = Newcomers::Closed,
            "forming" => door.healing = None,
            "leaderless" => door.is_current = false,
            "unfit" => door.is_unfit = true,
            "users" => door.has_users = true,
            "certified" => door.is_certified = true,
            "listed" => request.id = 2,
            "checks" => request.only_checks = true,
            "probation" => request.needs_entry = true,
            "on-list" => request.is_on_list = true,
            "declines" => request.declines_vote = true,
            "voter" => request.may_be_standby = false,
            "namesake" => request.name = "a".into(),
            "same-address" => request.peer_urls = vec!["peer-a".into()],
            "older" => request.command_version -= 1,
            "newer" => request.command_version += 1,
            "foreign" => request.cluster = Some(door.cluster + 1),
            _ => panic!("{word}"),
        }
    }
    (door, request)
}

#[test]
fn each_situation_has_its_judgement() {
    let members = members();
    for (words, expected) in [
        ("", "Propose"),
        ("foreign", "Answer(Foreign"),
        ("newer", "Propose"),
        ("older", "Answer(Refused"),
        ("older listed", "Answer(Refused"),
        ("forming", "Answer(Wait"),
        ("voter", "Answer(Refused"),
        // Who may join.
        ("closed certified", "Answer(Refused"),
        ("closed listed", "Answer(Admitted"),
        ("users", "Answer(NotCertified"),
        ("users full", "Answer(NotCertified"),
        ("users certified", "Propose"),
        // Only self-healing clears an earlier member of the machine away.
        ("namesake same-address", "Propose"),
        ("off", "Propose"),
        ("off namesake", "Answer(Refused"),
        ("off same-address", "Answer(Replaced"),
        // A full cluster.
        ("full", "Answer(Full"),
        ("full probation", "Propose"),
        ("full probation small", "Answer(Full"),
        ("full on-list certified", "Propose"),
        ("full on-list", "Answer(Full"),
        ("full certified", "Answer(Full"),
    ] {
        let (door, request) = situation(&members, words);
        let judgement = format!("{:?}", door.judge(&request));
        assert!(judgement.starts_with(expected), "{words}: {judgement}");
    }
}

#[test]
fn a_proposal_has_all_that_the_leader_judges() {
    let members = members();
    let (door, request) = situation(&members, "certified on-list declines");
    let request = JoinRequest { incarnation: 4, zone: "z".into(), ..request };
    let newcomer = Newcomer { incarnation: 4, declines_vote: true, is_certified: true, is_on_list: true };
    let join = MemberChange::Join { id: 9, peer_urls: vec!["own".into()], newcomer, zone: "z".into() };
    assert_eq!(door.judge(&request), Judgement::Propose(join));
}

#[test]
fn an_old_state_admits_nobody_and_turns_nobody_away() {
    let members = members();
    for (words, expected) in [
        ("", None),
        ("listed", None),
        ("full", Some(FULL)),
        ("full leaderless", None),
        ("checks", Some(FULL)),
        ("checks users", Some(Verdict::NotCertified)),
        ("checks listed", Some(Verdict::Admitted { id: 2 })),
        ("checks listed leaderless", Some(FULL)),
    ] {
        let (door, request) = situation(&members, words);
        assert_eq!(door.answer_at_once(&request), expected, "{words}");
    }
}

#[test]
fn a_change_admits_a_machine_only_if_it_is_listed_afterwards() {
    let members = members();
    for (words, result, expected) in [
        ("listed", Ok(()), "Admitted"),
        ("listed", Err(ChangeError::IdExists), "Admitted"),
        ("", Ok(()), "Wait"),
        ("", Err(ChangeError::IdExists), "Refused"),
        ("listed", Err(ChangeError::TooMany), "Full"),
    ] {
        let (door, request) = situation(&members, words);
        assert!(
            format!("{:?}", door.conclude(&request, &result)).starts_with(expected),
            "{words} {result:?}"
        );
    }
}

#[test]
fn an_answer_says_whether_the_member_is_well_and_has_a_place() {
    let members = members();
    for (words, verdict, is_unwell, offers_place) in [
        ("", FULL, false, true),
        ("unfit", FULL, true, true),
        ("leaderless", FULL, true, false),
        ("full", FULL, false, false),
        ("", Verdict::Foreign { member: 1 }, false, false),
    ] {
        let (door, request) = situation(&members, words);
        let answer = door.answer(&request, verdict.clone());
        assert_eq!((answer.is_unwell, answer.offers_place), (is_unwell, offers_place), "{words} {verdict:?}");
        assert_eq!(answer.is_foreign(), verdict != FULL);
    }
}

#[test]
fn a_probation_waits_unless_the_leader_has_found_each_possible_voter_helpless() {
    let (members, outlook) = (members(), Outlook { helpless: vec![1, 2], ..Outlook::default() });
    for (words, waits) in [("", true), ("declines", false), ("declines leaderless", true)] {
        let (door, request) = situation(&members, words);
        let answer = Door { outlook: Some(&outlook), ..door }.answer(&request, FULL);
        assert_eq!(answer.safety, waits.then_some(Safety::UNKNOWN), "{words}");
    }
    let (door, request) = situation(&members, "");
    assert_eq!(Door { healing: Some(Healing::off(3)), ..door }.answer(&request, FULL).safety, None);
}

#[test]
fn an_answer_has_no_client_urls_of_silent_or_stopping_members() {
    for (silent_ms, presence, has_urls) in
        [(0, Presence::Running, true), (1, Presence::Running, false), (0, Presence::Stopping, false)]
    {
        let mut members = members();
        members.get_mut(&2).unwrap().description.set_presence(presence);
        let attendance = vec![Attendance { member: 2, silent_ms, ..Attendance::default() }];
        let (outlook, (door, request)) =
            (Outlook { attendance, ..Outlook::default() }, situation(&members, ""));
        let answer = Door { outlook: Some(&outlook), ..door }.answer(&request, FULL);
        assert_eq!(Vec::from_iter(answer.members.iter().map(|member| member.has_run)), [true, false]);
        let infos = answer.member_infos();
        assert_eq!(infos[&1], MemberInfo { incarnation: 0, ..members[&1].clone() });
        assert_eq!(infos[&2].client_urls == ["client-b"], has_urls, "{silent_ms} {presence:?}");
    }
}
