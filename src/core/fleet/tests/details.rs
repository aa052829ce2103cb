//! What a machine tells its caller beside its next action, and how long it waits.

use super::{event, run};
use crate::fleet::history_tests::request;
use crate::fleet::*;
use crate::replica::Lineage;
use std::time::Duration;

const MILLISECOND: Duration = Duration::from_millis(1);

#[test]
fn only_a_machine_that_could_forward_asks_for_one_entry_for_its_probation() {
    for (script, needs_entry, has_served) in [
        ("empty running", true, false),
        ("embedded running", false, false),
        ("empty running a:repairing woke", false, false),
        ("empty running a:full woke", false, true),
        ("data lost", true, false),
        ("data dropped", false, true),
    ] {
        let (machine, Action::Ask(question)) = run(script) else { panic!("{script}") };
        assert_eq!(
            (question.request.needs_entry, machine.has_served()),
            (needs_entry, has_served),
            "{script}"
        );
        assert_eq!(machine.can_forward(), !script.starts_with("embedded"));
        assert_eq!(machine.known_urls(), question.urls);
    }
}

#[test]
fn a_machine_needs_the_service_only_if_it_knows_no_address() {
    for (script, expected) in
        [("empty later", true), ("peers later", false), ("empty running silent woke", false)]
    {
        assert!(
            matches!(run(script).1, Action::ReadToken { is_needed } if is_needed == expected),
            "{script}"
        );
    }
}

#[test]
fn a_machine_says_what_keeps_it_from_serving() {
    for (script, expected) in [
        ("empty running a:repairing", "the cluster may not survive"),
        ("empty running a:foreign", "a: this machine is refused"),
        ("data lost a:users", "does not take it back: the cluster has users"),
        ("data lost a:admitted", ""),
    ] {
        let problem = run(script).0.problem().to_owned();
        assert!(
            problem.contains(expected) && problem.is_empty() == expected.is_empty(),
            "{script}: {problem}"
        );
    }
}

#[test]
fn a_route_ends_with_its_member_and_has_its_health() {
    for (rest, number, is_well) in [("b:full", 1, true), ("b:unwell", 1, false), ("silent", 2, false)] {
        let route = run(&format!("empty running a:full woke b:full woke {rest}")).0.route().unwrap();
        assert_eq!((route.number, route.is_well), (number, is_well), "{rest}");
    }
    assert_eq!([vec![], vec!["a".into()]].map(|urls| ClientPath::direct(urls).is_usable()), [false, true]);
}

#[test]
fn a_caller_is_forgotten_after_fifteen_election_timeouts() {
    // The call comes after one second.
    for (later, is_forgotten) in [(Duration::ZERO, false), (MILLISECOND, true)] {
        let (mut machine, _) = run("listed called");
        machine.step(Duration::from_secs(16) + later, event("silent"));
        assert_eq!(machine.has_no_cluster(), is_forgotten);
    }
}

fn machine(election_timeout: Duration) -> Machine {
    Machine::new(Settings { election_timeout, has_peers: false, can_forward: true })
}

fn leads() -> Event {
    Event::Woke(Some(OwnState {
        leader_contact: Some(Duration::ZERO),
        is_on_probation: false,
        peer_urls: vec!["own".into()],
        trusts_token: true,
        lineage: Lineage::default(),
        followers: Some(Vec::new()),
    }))
}

#[test]
fn a_leader_searches_at_its_token_unless_it_was_frozen() {
    let timeout = Duration::from_millis(100);
    let is_half_timeout = |action| matches!(action, Action::Pause(time) if time == timeout / 2);
    let after = |pause| {
        let mut machine = machine(timeout);
        assert!(is_half_timeout(machine.resume(request())));
        assert!(is_half_timeout(machine.step(2 * timeout, leads())));
        let action = machine.step(2 * timeout + pause, leads());
        (machine, action)
    };
    assert!(is_half_timeout(after(3 * timeout + MILLISECOND).1));

    let (mut machine, Action::ReadToken { is_needed: false }) = after(3 * timeout) else { panic!() };
    let Action::Ask(question) = machine.step(5 * timeout, event("foreign")) else { panic!() };
    assert!(question.urls == ["x"] && question.request.leads && question.request.only_checks);
    assert!(is_half_timeout(machine.step(5 * timeout, event("silent"))));
}

#[test]
fn empty_machines_wait_for_a_round_of_calls_and_half_an_election_timeout() {
    let mut machine = machine(Duration::from_secs(2)).with_list(["own", "a", "b"].map(str::to_owned).into());
    machine.seek(Duration::ZERO, request(), 1);
    let action = machine.step(Duration::ZERO, event("a-b-empty"));
    std::assert_matches!(action, Action::Pause(time) if time == (6_500 + 1_000) * MILLISECOND);
}

#[test]
fn a_member_is_alone_only_with_data_and_without_a_cluster_that_may_need_it() {
    use Readiness::{Alone, Needed, Ready};
    for (words, expected) in [
        ("announced", Ready),
        ("data met announced", Ready),
        ("data met announced probation", Needed),
        ("data met probation", Needed),
        ("", Needed),
        ("data", Alone),
        ("data met", Alone),
        ("data probation", Alone),
    ] {
        let [has_data, has_met_cluster, is_announced, is_on_probation] =
            ["data", "met", "announced", "probation"].map(|word| words.contains(word));
        let start = MemberStart { has_data, has_met_cluster, is_announced, is_on_probation };
        assert_eq!(start.readiness(), expected, "{words}");
    }
    let mut signal = StartSignal::default();
    (0..2).for_each(|_| signal.update(Duration::ZERO, Ready));
    assert!(signal.is_given());
}

#[test]
fn the_discovery_service_counts_only_for_an_address_that_is_gone_or_has_never_worked() {
    let now = Duration::from_secs(60);
    for (has_worked, is_present, asks_service) in
        [(true, true, false), (true, false, true), (false, true, true)]
    {
        let mut choice = AddressChoice::new(Duration::ZERO, 'a', has_worked);
        assert_eq!(choice.check(now, false, |_| is_present), Check::Survey { asks_service });
        assert_eq!(choice.has_worked(), has_worked);
        let path = Path { source: 'a', leads_to_member: true, is_open: true, is_same_network: true };
        assert_eq!((choice.choose(now, &[path]), choice.has_worked()), (None, true));
    }
}
