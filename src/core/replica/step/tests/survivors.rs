//! Which member may continue alone, and what the others do then. The members 1 to 3 vote, and 4 is a standby.

use crate::proto::peer::{RecoveryProof, Report};
use crate::replica::*;
use crate::store::HistoryLimits;
use raft::eraftpb::{ConfState, HardState, Message, MessageType};
use std::time::Duration;

const NOW: Duration = Duration::ZERO;
const SUPERSEDED: Participation = Participation::Ended(Problem::Superseded);

fn state_at(index: u64) -> State {
    let info = |id| MemberInfo {
        name: format!("m{id}"),
        peer_urls: vec![format!("u{id}")],
        incarnation: id,
        standby: id == 4,
        ..MemberInfo::default()
    };
    let limits = HistoryLimits { events: 100, bytes: 1 << 20, v3_bytes: 1 << 20 };
    let mut state = State::founding(7, (1..=4).map(|id| (id, info(id))).collect(), limits);
    state.membership = ConfState::from((vec![1, 2, 3], vec![4]));
    state.applied = LogPosition { index, term: index.min(2) };
    state
}

fn start(id: u64, recovered: Recovered) -> Replica {
    let config = ReplicaConfig {
        id,
        session: id,
        seed: id,
        tick: Duration::from_millis(100),
        election_ticks: 10,
        request_timeout: Duration::from_secs(7),
        incarnation: id,
        strict_reconfig: true,
        hands_over: true,
        log_held_bytes: 1 << 20,
        quota_bytes: 0,
        versions: CommandVersions::default(),
        thresholds: Thresholds::DEFAULT,
    };
    Replica::new(config, recovered, NOW).unwrap()
}

/// A member that has just started, and whose log ends at this index.
fn member(id: u64, index: u64) -> Replica {
    member_with(id, state_at(index))
}

fn member_with(id: u64, state: State) -> Replica {
    let (base, hard_state) = (
        state.applied,
        HardState { term: state.applied.term.max(2), commit: state.applied.index, ..HardState::default() },
    );
    start(id, Recovered { state, base, entries: vec![], hard_state, clock: None, lost_entries: false })
}

/// A member that has continued alone after the index 10. The recovery has its id.
fn survivor(id: u64, invites: bool) -> Replica {
    survivor_of(state_at(10), id, invites)
}

fn survivor_of(state: State, id: u64, invites: bool) -> Replica {
    let order = Survivor {
        id,
        peer_urls: vec![],
        highest: state.applied,
        recovery: id,
        invites,
        answering_urls: vec![],
    };
    let (alone, recovery) = order.continue_alone(state);
    let mut survivor = start(id, alone);
    survivor.restore_recoveries(Recoveries { own: vec![recovery], ..Recoveries::default() });
    survivor
}

fn stranded(id: u64, index: u64) -> (u64, Report) {
    (id, member(id, index).report())
}

fn electing(id: u64) -> (u64, Report) {
    (id, Report { is_stranded: false, ..stranded(id, 10).1 })
}

fn recovered(id: u64) -> (u64, Report) {
    (id, survivor(id, true).report())
}

/// The proof of the recovery of member 4.
fn proof() -> RecoveryProof {
    let recovery = survivor(4, true).recoveries().own.first().cloned();
    RecoveryProof {
        recovery,
        member: 4,
        incarnation: 4,
        peer_urls: vec!["u4".into()],
        ..RecoveryProof::default()
    }
}

/// A member that has joined member 4 after its recovery.
fn heir(id: u64) -> Replica {
    let mut state = survivor(4, true).state().clone();
    let heirs =
        [8, 9].map(|id| (id, MemberInfo { peer_urls: vec![format!("u{id}")], ..MemberInfo::default() }));
    std::sync::Arc::make_mut(&mut state.members).extend(heirs);
    state.membership.learners = vec![8, 9];
    member_with(id, state)
}

/// The report of such a member.
fn witness(proof: RecoveryProof) -> (u64, Report) {
    let recoveries = Some(Recoveries { proofs: vec![proof], ..Recoveries::default() });
    (UNLISTED, Report { recoveries, is_stranded: false, ..heir(8).report() })
}

fn survey(member: &mut Replica, reports: Vec<(u64, Report)>, complete: bool) {
    member.step(NOW, Input::Reports { reports, complete });
    member.flush(NOW).unwrap();
}

#[test]
fn a_recovery_names_a_removed_member_with_a_newer_log() {
    for (index, expected) in [(10, vec![]), (11, vec!["m4".to_owned()])] {
        let (_, mut removed) = stranded(4, index);
        removed.membership.as_mut().unwrap().removed.push(4);
        assert_eq!(member(1, 10).assess_recovery(&[(4, removed)]).unwrap().removed_with_more, expected);
    }
}

/// The others learn of the commit when the removed voter refuses its vote, and then elect a leader.
#[test]
fn voters_that_are_a_quorum_after_a_committed_removal_need_no_recovery() {
    let of_four_voters = |id, index| {
        let mut state = state_at(index);
        state.membership = ConfState::from((vec![1, 2, 3, 4], vec![]));
        member_with(id, state)
    };
    let removed = Report { participates: false, ..of_four_voters(4, 11).report() };
    let reports = [(2, of_four_voters(2, 10).report()), (4, removed)];
    assert_eq!(of_four_voters(1, 10).assess_recovery(&reports), Err(Obstacle::CanElect));
}

#[test]
fn only_the_newest_survivor_without_a_quorum_may_continue_alone() {
    let (_, mut disowning) = stranded(4, 10);
    disowning.membership.as_mut().unwrap().removed.push(1);
    let suspended = Report { participates: false, is_stranded: false, ..stranded(4, 11).1 };
    let abstaining = Report { abstains: true, ..stranded(2, 10).1 };
    let in_term = |id, index, last_term| (id, Report { last_term, ..stranded(id, index).1 });
    for (id, index, reports, expected) in [
        // A later term counts more than a longer log.
        (1, 10, vec![in_term(4, 5, 3)], Err(Obstacle::NewerLog("m4".into()))),
        (1, 10, vec![in_term(4, 20, 1)], Ok(2)),
        (1, 10, vec![(4, suspended)], Ok(2)),
        (1, 10, vec![(2, abstaining)], Ok(2)),
        (1, 10, vec![], Ok(3)),
        (1, 10, vec![stranded(4, 10)], Ok(2)),
        (4, 11, vec![stranded(1, 10)], Ok(2)),
        (1, 10, vec![stranded(4, 11)], Err(Obstacle::NewerLog("m4".into()))),
        (4, 10, vec![stranded(1, 10)], Err(Obstacle::NewerLog("m1".into()))),
        (1, 10, vec![stranded(2, 10)], Err(Obstacle::CanElect)),
        (1, 10, vec![electing(4)], Err(Obstacle::OtherHasLeader("m4".into()))),
        (1, 10, vec![recovered(4)], Err(Obstacle::Recovered("m4".into()))),
        (1, 10, vec![(4, disowning)], Err(Obstacle::Disowned("m4".into()))),
        (1, 1, vec![], Err(Obstacle::NoData)),
        (4, 1, vec![stranded(1, 1)], Err(Obstacle::NoData)),
        (1, 10, vec![witness(proof())], Err(Obstacle::Recovered("m4".into()))),
    ] {
        let missing = member(id, index).assess_recovery(&reports).map(|survivors| survivors.missing.len());
        assert_eq!(missing, expected, "member {id} at {index}");
    }

    let mut follower = member(1, 10);
    let heartbeat =
        Message { msg_type: MessageType::MsgHeartbeat, from: 2, to: 1, term: 2, ..Message::default() };
    follower.step(
        NOW,
        Input::Frame { from: 2, messages: vec![heartbeat], forwarded: vec![], leader_status: None },
    );
    follower.flush(NOW).unwrap();
    assert_eq!(follower.assess_recovery(&[]), Err(Obstacle::HasLeader));
}

/// Its standby may have been recovered meanwhile. This holds after each restart of that standby too.
#[test]
fn the_only_voter_of_two_members_asks_its_standby_before_it_leads() {
    let two_members = || {
        let mut state = state_at(10);
        std::sync::Arc::make_mut(&mut state.members).retain(|id, _| [1, 4].contains(id));
        state.membership = ConfState::from((vec![1], vec![4]));
        state
    };
    let tries_to_lead = |voter: &mut Replica| {
        for _ in 0..30 {
            voter.step(NOW, Input::Tick);
            for write in voter.flush(NOW).unwrap().writes {
                voter.step(NOW, Input::Persisted { number: write.number });
            }
        }
        voter.status().leads
    };
    let mut restarted = member_with(4, survivor(4, true).state().clone());
    restarted.restore_recoveries(survivor(4, true).recoveries().clone());
    for (standby, leads) in [
        (member_with(4, two_members()).report(), true),
        (survivor(4, true).report(), false),
        (restarted.report(), false),
    ] {
        let mut voter = member_with(1, two_members());
        assert!(!tries_to_lead(&mut voter), "it has not asked yet");
        survey(&mut voter, vec![(4, standby)], true);
        assert_eq!(tries_to_lead(&mut voter), leads);
    }
}

#[test]
fn a_recovery_awaits_the_addresses_of_the_members_that_answer() {
    let survivors = member(1, 10).assess_recovery(&[stranded(4, 10)]).unwrap();
    assert_eq!(survivors.answering, ["m4"]);
    assert_eq!(survivors.answering_urls, ["u4"]);
}

/// Member 2 was restored from a copy that lists these members. Member 3 is dead.
#[test]
fn a_voter_that_knows_no_other_present_member_prevents_no_recovery() {
    for (listed, can_elect) in [([2, 7], false), ([2, 1], true), ([2, 4], true)] {
        let mut state = state_at(5);
        let info = |id: u64| (id, MemberInfo { incarnation: id, ..MemberInfo::default() });
        (state.members, state.membership) =
            (std::sync::Arc::new(listed.map(info).into()), (listed, []).into());
        let restored = member_with(2, state).report();
        let assessed = member(1, 10).assess_recovery(&[(2, restored), stranded(4, 10)]);
        assert_eq!(assessed.err(), can_elect.then_some(Obstacle::CanElect), "{listed:?}");
    }
}

#[test]
fn an_election_needs_a_candidate_that_votes_and_a_majority_of_its_voters() {
    // Only member 1 knows the voters, so only it can campaign.
    for (voters, answering, abstains, expected) in [
        (1..=5, 3, false, true),
        (1..=5, 2, false, false),
        (1..=4, 2, false, false),
        (1..=3, 3, true, false),
        (2..=4, 3, false, false),
    ] {
        let (mut candidate, voter) = (Report { abstains, ..stranded(1, 10).1 }, Report::default());
        candidate.membership.as_mut().unwrap().voters = voters.clone().collect();
        let reports = (2..=answering).map(|id| (id, &voter)).chain([(1, &candidate)]).collect();
        assert_eq!(survivors::can_elect(&reports), expected, "{answering} of {voters:?}");
    }
}

/// Passes a message of member 2 to member 1, and returns whether that has voted for it.
fn receive(member: &mut Replica, msg_type: MessageType) -> bool {
    let messages =
        vec![Message { msg_type, from: 2, to: 1, term: 3, index: 10, log_term: 2, ..Message::default() }];
    member.step(NOW, Input::Frame { from: 2, messages, forwarded: vec![], leader_status: None });
    member.flush(NOW).unwrap();
    member.node.raft().vote == 2
}

fn tick(member: &mut Replica, ticks: u32) {
    for _ in 0..ticks {
        member.step(NOW, Input::Tick);
        member.flush(NOW).unwrap();
    }
}

#[test]
fn a_stranded_member_votes_after_a_survey_that_the_candidate_has_answered_or_two_timeouts() {
    for (reports, ticks, votes) in [
        (vec![stranded(2, 10)], 0, true),
        (vec![stranded(3, 10)], 0, false),
        (vec![], 19, false),
        (vec![], 20, true),
    ] {
        let mut member = member(1, 10);
        tick(&mut member, 25);
        assert!(!receive(&mut member, MessageType::MsgRequestVote));
        survey(&mut member, reports, true);
        tick(&mut member, ticks);
        assert_eq!(receive(&mut member, MessageType::MsgRequestVote), votes, "after {ticks} ticks");
    }
}

#[test]
fn only_a_complete_survey_without_a_quorum_strands_a_member_that_has_lost_its_leader() {
    for (case, ticks, reports, complete, is_stranded) in [
        ("alone", 60, vec![], true, true),
        ("more answers may come", 60, vec![], false, false),
        ("a quorum", 60, vec![stranded(3, 10)], true, false),
        ("a leader", 0, vec![], true, false),
    ] {
        let mut member = member(1, 10);
        receive(&mut member, MessageType::MsgHeartbeat);
        tick(&mut member, ticks);
        survey(&mut member, reports, complete);
        assert_eq!(member.report().is_stranded, is_stranded, "{case}");
    }
}

#[test]
fn a_recovery_counts_only_from_a_known_data_directory_that_does_not_list_this_member() {
    for (incarnation, has_returned, gives_way) in [(4, false, true), (0, false, false), (4, true, false)] {
        let (mut state, (_, mut report)) = (state_at(10), recovered(4));
        std::sync::Arc::make_mut(&mut state.members).get_mut(&4).unwrap().incarnation = incarnation;
        if has_returned {
            report.membership = stranded(4, 10).1.membership;
        }
        let mut member = member_with(1, state);
        survey(&mut member, vec![(4, report)], true);
        assert_eq!(member.participation() == SUPERSEDED, gives_way, "{incarnation} {has_returned}");
    }
}

#[test]
fn only_a_recovery_without_an_invitation_suspends_a_member_that_has_a_leader() {
    for invites in [true, false] {
        let mut member = member(1, 10);
        receive(&mut member, MessageType::MsgHeartbeat);
        survey(&mut member, vec![(4, survivor(4, invites).report())], true);
        assert_eq!(member.participation() == Participation::Full, invites);
    }
}

#[test]
fn the_only_member_may_continue_alone_if_strangers_have_suspended_it() {
    let mut state = state_at(10);
    std::sync::Arc::make_mut(&mut state.members).retain(|id, _| *id == 1);
    state.membership = ConfState::from((vec![1], vec![]));
    let mut member = member_with(1, state);
    member.suspend_for(NOW, [4].into());
    member.flush(NOW).unwrap();
    assert_eq!(member.assess_recovery(&[]).map(|survivors| survivors.missing.len()), Ok(0));
}

#[test]
fn a_member_gives_way_only_if_nobody_expects_a_leader() {
    let abstaining = (2, Report { abstains: true, ..electing(2).1 });
    let newcomer = (2, Report { membership: recovered(4).1.membership, ..electing(2).1 });
    for (case, reports, complete, gives_way, disputes) in [
        ("a leader of the recovered cluster", vec![recovered(4), newcomer], true, true, false),
        ("alone", vec![recovered(4)], true, true, false),
        ("a stranded quorum", vec![recovered(4), stranded(2, 10)], true, true, false),
        ("more answers may come", vec![recovered(4)], false, false, false),
        ("an election", vec![recovered(4), electing(2)], true, false, true),
        ("an election without a quorum", vec![recovered(4), abstaining], true, false, false),
        ("two recoveries", vec![recovered(4), recovered(2)], true, false, true),
        ("the flag", vec![(4, survivor(4, false).report())], true, false, false),
    ] {
        let mut member = member(1, 10);
        survey(&mut member, reports, complete);
        let found = (member.participation() == SUPERSEDED, member.recoveries().disputed.contains(&4));
        assert_eq!(found, (gives_way, disputes), "{case}");
    }
}

#[test]
fn a_member_that_gives_way_counts_its_newer_entries() {
    for (index, lost_entries) in [(9, 0), (10, 0), (12, 2)] {
        let mut member = member(1, index);
        survey(&mut member, vec![recovered(4)], true);
        assert_eq!(member.successor().map(|it| (it.member, it.lost_entries)), Some((4, lost_entries)));
    }
}

#[test]
fn a_dispute_outlasts_a_restart_and_reaches_the_other_members() {
    let mut first = member(1, 10);
    survey(&mut first, vec![recovered(4), electing(2)], true);
    let mut restarted = member(1, 10);
    restarted.restore_recoveries(first.recoveries().clone());
    survey(&mut restarted, vec![recovered(4)], true);
    assert_ne!(restarted.participation(), SUPERSEDED);

    let mut survivor = survivor(4, true);
    survivor.step(NOW, Input::Disputed { from: 1, recoveries: restarted.roster().disputed });
    let mut third = member(3, 10);
    survey(&mut third, vec![(4, survivor.report())], true);
    assert_ne!(third.participation(), SUPERSEDED);
    for mut member in [survivor, third] {
        member.step(NOW, Input::Tick);
        member.flush(NOW).unwrap();
        assert!(member.split().is_some());
    }
}

#[test]
fn the_only_voter_does_not_elect_itself_while_it_is_about_to_give_way() {
    for (reports, leads) in [(vec![], true), (vec![recovered(4)], false)] {
        let mut state = state_at(10);
        state.membership = ConfState::from((vec![1], vec![2, 3, 4]));
        let mut member = member_with(1, state);
        survey(&mut member, vec![], true);
        survey(&mut member, reports, false);
        for _ in 0..30 {
            member.step(NOW, Input::Tick);
            member.flush(NOW).unwrap();
        }
        assert_eq!(member.status().term > 2, leads);
    }
}

#[test]
fn the_alarm_about_an_unlisted_member_ends_when_that_is_gone() {
    let mut member = member(1, 10);
    member.step(NOW, Input::Introduced { members: [(9, MemberInfo::default())].into() });
    let foreign = Report { conflicts: vec![1], ..stranded(2, 10).1 };
    for (reports, complete, has_alarm) in
        [(vec![(9, foreign)], true, true), (vec![], false, true), (vec![], true, false)]
    {
        survey(&mut member, reports, complete);
        member.step(NOW, Input::Tick);
        member.flush(NOW).unwrap();
        assert_eq!(member.split().is_some(), has_alarm);
    }
}

#[test]
fn any_member_proves_a_recovery_that_a_listed_member_has_signed_at_its_listed_address() {
    let forced = survivor(4, false).recoveries().own.first().cloned();
    let without_state =
        |last_index| (UNLISTED, Report { membership: None, last_index, ..witness(proof()).1 });
    let mut after_flag = witness(RecoveryProof { recovery: forced.clone(), ..proof() });
    let later = proof().recovery.map(|first| Recovery { id: 5, last_term: first.last_term + 1, ..first });
    after_flag.1.recoveries.as_mut().unwrap().proofs.insert(0, RecoveryProof { recovery: later, ..proof() });
    for (case, report, gives_way) in [
        ("the proof", witness(proof()), true),
        ("an empty newcomer", without_state(0), true),
        ("a member with older data", without_state(5), false),
        ("a copy", witness(RecoveryProof { peer_urls: vec!["copy".into()], ..proof() }), false),
        ("another key", witness(RecoveryProof { incarnation: 5, ..proof() }), false),
        ("an unknown member", witness(RecoveryProof { member: 7, ..proof() }), false),
        ("the flag", witness(RecoveryProof { recovery: forced, ..proof() }), false),
        ("a recovery after the flag", after_flag, false),
        ("no signature", (UNLISTED, recovered(4).1), false),
    ] {
        let mut member = member(1, 10);
        survey(&mut member, vec![report, stranded(2, 10)], true);
        let found = (member.participation() == SUPERSEDED, receive(&mut member, MessageType::MsgRequestVote));
        assert_eq!(found, (gives_way, !gives_way), "{case}");
    }
}

#[test]
fn a_member_that_has_seen_a_proof_never_votes_although_the_next_answers_lack_it() {
    let mut member = member(1, 10);
    survey(&mut member, vec![witness(proof()), recovered(4), witness(proof())], false);
    for _ in 0..2 {
        survey(&mut member, vec![stranded(2, 10)], false);
        assert!(!receive(&mut member, MessageType::MsgRequestVote));
        tick(&mut member, 30);
    }
    survey(&mut member, vec![stranded(2, 10)], true);
    assert_eq!(member.participation(), SUPERSEDED);
    assert!(member.successor().unwrap().peer_urls.contains(&"u9".to_owned()));
}

#[test]
fn the_recovered_cluster_passes_on_its_proof_and_a_dispute() {
    for is_disputed in [false, true] {
        let (mut first, mut second, mut old) = (heir(8), heir(9), member(1, 10));
        survey(&mut first, vec![(4, witness(proof()).1)], true);
        if is_disputed {
            first.step(NOW, Input::Disputed { from: 2, recoveries: vec![4] });
        }
        survey(&mut second, vec![(8, first.report())], true);
        assert_eq!(second.recoveries().proofs, [proof()]);
        assert_eq!((second.split(), second.roster().disputed), (None, vec![]));

        survey(&mut old, vec![(3, second.report())], true);
        assert_eq!((old.participation() == SUPERSEDED, old.recoveries().proofs.len()), (!is_disputed, 0));
    }
}

#[test]
fn a_refused_member_offers_no_recovery_and_votes_only_after_a_complete_survey() {
    let mut member = member(1, 10);
    tick(&mut member, 25);
    member.step(NOW, Input::Refused);
    for (ticks, obstacle) in [(0, Some(Obstacle::Refused)), (299, Some(Obstacle::Refused)), (1, None)] {
        tick(&mut member, ticks);
        assert_eq!(member.assess_recovery(&[]).err(), obstacle);
        assert!(!receive(&mut member, MessageType::MsgRequestVote));
    }
    // The refusal may have come from a copy.
    survey(&mut member, vec![stranded(2, 10)], true);
    assert!(receive(&mut member, MessageType::MsgRequestVote));
}

#[test]
fn the_only_voter_and_a_refused_member_campaign_only_after_a_complete_survey() {
    let campaigns = |member: &mut Replica| {
        tick(member, 100);
        member.node.raft().state != raft::StateRole::Follower
    };
    let mut alone = state_at(10);
    alone.membership = ConfState::from((vec![1], vec![2, 3, 4]));
    let mut refused = member(1, 10);
    survey(&mut refused, vec![stranded(2, 10)], true);
    refused.step(NOW, Input::Refused);

    for mut member in [member_with(1, alone), refused] {
        survey(&mut member, vec![stranded(2, 10)], false);
        assert!(!campaigns(&mut member));
        survey(&mut member, vec![stranded(2, 10)], true);
        assert!(campaigns(&mut member));
    }
    assert!(campaigns(&mut member(1, 10)), "a silent member delays no other candidate");
}

#[test]
fn an_abandoned_member_without_entries_trusts_only_the_listed_address_of_the_recovered_one() {
    let mut of_others = recovered(4);
    of_others.1.recoveries.as_mut().unwrap().own[0].abandoned = vec![2, 3];
    for (report, gives_way) in [
        (recovered(4), true),
        (of_others, false),
        ((UNLISTED, recovered(4).1), false),
        (witness(proof()), false),
    ] {
        let mut state = state_at(1);
        std::sync::Arc::make_mut(&mut state.members).get_mut(&4).unwrap().incarnation = 0;
        let mut member = member_with(1, state);
        survey(&mut member, vec![report], true);
        assert_eq!(member.participation() == SUPERSEDED, gives_way);
    }
}

#[test]
fn a_survivor_is_not_alone_by_choice() {
    let mut lone = super::net::founding_state(1..=1);
    assert!(lone.is_alone_by_choice());
    std::sync::Arc::make_mut(&mut lone.removed).insert(2);
    assert!(lone.is_alone_by_choice());
    assert!(!state_at(10).is_alone_by_choice());
    assert!(!survivor_of(super::net::bootstrapped(state_at(10)), 1, true).state().is_alone_by_choice());
}
