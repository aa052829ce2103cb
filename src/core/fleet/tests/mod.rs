//! The table in the documentation of this module. The simulation tests the same code under faults.

mod answers;
mod details;

use super::*;
use crate::replica::Safety;
use std::collections::BTreeMap;
use std::time::Duration;

const CLUSTER: u64 = 7;
const FOUNDER: u64 = 1;

/// With `+own` or `+c` after its kind, the answer lists that member too.
fn answered(url: &str, kind: &str) -> Event {
    let (kind, added) = kind.split_once('+').map_or((kind, None), |(kind, added)| (kind, Some(added)));
    let verdict = match kind {
        "admitted" => Verdict::Admitted { id: 9 },
        "founder" => Verdict::Admitted { id: FOUNDER },
        "wait" | "awaiting" | "forming" | "young" | "emptied" | "outdated" | "restored" => {
            Verdict::Wait { reason: String::new() }
        }
        "closed" => Verdict::Refused { reason: String::new() },
        "users" => Verdict::NotCertified,
        "foreign" => Verdict::Foreign { member: 2 },
        _ => Verdict::Full { sync_interval_ms: 5000 },
    };
    let member = |(id, name): (u64, &str)| AnsweredMember {
        id,
        name: name.to_owned(),
        peer_urls: vec![name.to_owned()],
        client_urls: vec![if kind == "moved" { "NEW".to_owned() } else { name.to_uppercase() }],
        has_run: !matches!((kind, id), ("forming" | "outdated", _) | ("awaiting", FOUNDER)),
    };
    let own = match kind {
        "admitted" => Some((9, "own")),
        "awaiting" | "forming" | "emptied" | "outdated" => Some((FOUNDER, "own")),
        _ => added.map(|name| (if name == "own" { 9 } else { 4 }, name)),
    };
    let listed = [(2, "a"), (3, "b")].into_iter().chain(own);
    let is_repairing = kind == "repairing";
    let answer = JoinAnswer {
        cluster: CLUSTER,
        heals: !matches!(kind, "awaiting" | "forming" | "young" | "emptied" | "outdated" | "restored"),
        members: listed.map(member).collect(),
        verdict,
        is_unwell: matches!(kind, "unwell" | "outdated" | "restored"),
        offers_place: kind == "offer",
        accepts_tunnels: false,
        applied: if kind == "restored" { crate::replica::LogPosition::FOUNDING.index } else { 5 },
        safety: Some(Safety {
            safe_index: if is_repairing { 0 } else { 5 },
            is_repairing,
            ..Safety::default()
        }),
    };
    let path = |member: &AnsweredMember| match kind {
        "blocked" if member.name == url => (member.id, ClientPath::Unusable),
        _ => (member.id, ClientPath::Direct(member.client_urls.clone())),
    };
    let paths = answer.members.iter().map(path).collect();
    Event::Answered { url: url.to_owned(), answer: Box::new(answer), paths }
}

#[test]
fn a_late_founder_starts_beside_a_member_without_a_quorum_unless_the_token_has_dropped_it() {
    for (stored_id, at_token, kind, starts) in [
        (Some(FOUNDER), "own", "forming", true),
        (Some(FOUNDER), "own", "emptied", false),
        (Some(FOUNDER), "recovered", "forming", false),
        // Its ID may come from its address. Without its key, it may have run, and the member may have missed that.
        (None, "own", "forming", false),
        (Some(5), "own", "forming", false),
    ] {
        let settings =
            Settings { election_timeout: Duration::from_secs(1), has_peers: true, can_forward: true };
        let mut machine = Machine::new(settings);
        machine.set_stored_id(stored_id);
        let request =
            JoinRequest { id: FOUNDER, name: "own".into(), may_be_standby: true, ..JoinRequest::default() };
        machine.seek(Duration::ZERO, request, if stored_id == Some(FOUNDER) { 5 } else { FOUNDER });
        let founders = BTreeMap::from([(FOUNDER, ("own".to_owned(), vec!["own".to_owned()]))]);
        let owner = TokenOwner { id: CLUSTER, founders, present_urls: Some(vec![at_token.to_owned()]) };
        machine.step(Duration::ZERO, Event::Token(Ok(Token::Owned(owner))));
        let action = machine.step(Duration::ZERO, answered("a", kind));
        assert_eq!(
            matches!(action, Action::Found { .. }),
            starts,
            "{stored_id:?} {at_token} {kind}: {action:?}"
        );
    }
}

fn event(word: &str) -> Event {
    let owned = |id, founder: &str, present: Option<&str>| {
        let founders = BTreeMap::from([(FOUNDER, (founder.to_owned(), vec![founder.to_owned()]))]);
        let present_urls = present.map(|url| vec![url.to_owned()]);
        Event::Token(Ok(Token::Owned(TokenOwner { id, founders, present_urls })))
    };
    let member = |leader_contact| {
        let own = OwnState {
            leader_contact,
            is_on_probation: word != "dropped",
            peer_urls: vec!["old".into()],
            trusts_token: true,
            lineage: crate::replica::Lineage::default(),
            followers: None,
        };
        Event::Woke(Some(own))
    };
    match word {
        "woke" => Event::Woke(None),
        "led" => member(Some(Duration::ZERO)),
        "started" => member(None),
        "lost" | "dropped" => member(Some(Duration::from_secs(3))),
        "open" => Event::Token(Ok(Token::Open)),
        "missing" => Event::Token(Ok(Token::Missing(String::new()))),
        "ours" => owned(CLUSTER, "own", None),
        "running" => owned(CLUSTER, "own", Some("a")),
        "elsewhere" => owned(CLUSTER, "t", Some("t")),
        "foreign" => owned(8, "x", Some("x")),
        "silent" => Event::Unanswered(NoAnswer::default()),
        "unhealing" => {
            Event::Unanswered(NoAnswer { without_healing: vec!["a".into()], ..NoAnswer::default() })
        }
        "refusing" => Event::Unanswered(NoAnswer { refusing: vec!["a".into()], ..NoAnswer::default() }),
        "b-differs" => Event::Unanswered(NoAnswer {
            reasons: vec!["a: it has no cluster yet".into(), "b: it has another list".into()],
            empty: vec!["a".into()],
            ..NoAnswer::default()
        }),
        "a-empty" | "a-b-empty" => Event::Unanswered(NoAnswer {
            empty: word.split('-').map(str::to_owned).collect(),
            ..NoAnswer::default()
        }),
        _ => word.split_once(':').map(|(url, kind)| answered(url, kind)).unwrap(),
    }
}

/// Passes one event per second to a machine. The first word says whether it has `data`, has `peers`, is `embedded`,
/// may only be a `voter`, is `listed` with `a` and `b`, also as `existing`, or is a `further` one beside them.
/// The word `later` lets a minute pass.
fn run(script: &str) -> (Machine, Action) {
    let (kind, events) = script.split_once(' ').unwrap();
    let election_timeout = Duration::from_secs(1);
    let mut machine = Machine::new(Settings {
        election_timeout,
        has_peers: kind == "peers",
        can_forward: kind != "embedded",
    });
    match kind {
        "listed" => machine = machine.with_list(["own", "a", "b"].map(str::to_owned).into()),
        "existing" => machine = machine.with_list(["own", "a", "b"].map(str::to_owned).into()).only_joining(),
        "further" => machine = machine.with_list(["a", "b"].map(str::to_owned).into()),
        _ => {}
    }
    machine = machine.with_names(BTreeMap::from([("b".to_owned(), "n3".to_owned())]));
    let (name, mut now) = ("own".to_owned(), Duration::ZERO);
    let request = JoinRequest {
        id: 9,
        peer_urls: vec![name.clone()],
        name,
        may_be_standby: kind != "voter",
        ..JoinRequest::default()
    };
    let mut action = match kind {
        "data" => machine.resume(JoinRequest { cluster: Some(CLUSTER), incarnation: 1, ..request.clone() }),
        _ => machine.seek(now, request.clone(), FOUNDER),
    };
    for word in events.split(' ') {
        now += election_timeout;
        match word {
            "later" => now += 60 * election_timeout,
            "called" => machine.on_called(now, vec!["leader".into()]),
            "registered" => machine.on_registered(),
            "keep" => machine = machine.keep_route(),
            "restart" => action = machine.seek(now, request.clone(), FOUNDER),
            _ => action = machine.step(now, event(word)),
        }
    }
    (machine, action)
}

/// Like [`run`], but describes the last action.
fn play(script: &str) -> (Machine, String) {
    let (machine, action) = run(script);
    let text = match action {
        Action::Ask(question) => {
            let verb = if question.request.only_checks { "Check" } else { "Ask" };
            format!("{verb} {}", question.urls.join(" ")).trim().to_owned()
        }
        Action::Quit(refusal) => format!("{refusal:?}"),
        other => format!("{other:?}"),
    };
    (machine, text.split(['(', '{']).next().unwrap().trim().to_owned())
}

#[test]
fn each_case_leads_to_its_role() {
    for (script, expected) in [
        // Founders.
        ("empty open", "Found"),
        ("peers open", "Check"),
        ("peers open silent", "Found"),
        ("empty ours", "Found"),
        ("peers ours a:founder", "Found"),
        ("peers ours a:forming", "Found"),
        ("peers ours a:awaiting", "Found"),
        ("voter elsewhere", "Found"),
        // A machine that knows of the cluster never founds.
        ("peers open a:full", "Ask a b"),
        ("peers open a:young", "Ask a b"),
        ("peers open a:full a:admitted", "Join"),
        ("peers open a:wait a:wait woke open", "Ask a b"),
        ("peers open a:wait silent woke open silent", "Pause"),
        ("peers ours a:wait a:wait woke ours silent", "Pause"),
        ("empty running silent woke open silent", "Pause"),
        ("empty running silent woke running silent woke open", "Ask a"),
        ("empty running silent woke open later silent", "NoAnswer"),
        ("peers open a:wait a:wait woke foreign", "Ask a b"),
        // Machines with a list.
        ("listed later", "Check a b"),
        ("listed a-b-empty", "Pause"),
        ("listed a-b-empty woke a-b-empty", "Found"),
        ("listed a-b-empty called woke a-b-empty woke", "Ask a b leader"),
        ("listed a-b-empty called woke a:wait woke", "Ask a b"),
        ("listed a-b-empty woke later called a-b-empty a-b-empty woke", "Ask a b leader"),
        ("listed a-b-empty called woke a-b-empty woke a-b-empty", "Pause"),
        ("listed a-b-empty called later woke a-b-empty", "Found"),
        ("existing called a-b-empty woke", "Ask a b leader"),
        ("listed a-empty", "Pause"),
        ("listed later silent", "Pause"),
        ("listed a-empty woke a:forming", "Found"),
        ("listed a:outdated", "Pause"),
        ("listed a:emptied", "Ask a b"),
        ("listed a:unwell", "Ask a b"),
        ("listed a:full a:admitted", "Join"),
        ("listed a:wait a:wait woke a-b-empty", "Pause"),
        ("listed b-differs", "Pause"),
        ("listed b-differs woke a-b-empty woke a-b-empty", "Found"),
        ("listed a:restored later woke a:restored", "Pause"),
        ("listed a:restored woke a-empty", "Pause"),
        ("listed a:restored woke a-b-empty woke a-b-empty", "Found"),
        ("existing later", "Ask a b"),
        ("existing a-b-empty", "Pause"),
        ("existing later a-b-empty", "NoAnswer"),
        ("existing a:admitted", "Join"),
        ("existing a:wait", "Pause"),
        ("existing a:young", "NotOffered"),
        ("existing unhealing", "NotOffered"),
        ("existing refusing", "NotOffered"),
        ("further refusing", "Pause"),
        ("further a-b-empty", "Pause"),
        ("further a:admitted", "Join"),
        // Newcomers.
        ("empty running", "Ask a"),
        ("empty elsewhere", "Ask t"),
        ("empty running a:foreign", "Pause"),
        ("empty running a:foreign+c woke running", "Ask a"),
        ("empty running a:admitted", "Join"),
        ("peers missing a:admitted", "Join"),
        ("empty running unhealing", "JoinThroughClientPort"),
        ("peers missing unhealing", "Pause"),
        ("empty running a:users silent", "Refused"),
        ("empty running a:closed", "Refused"),
        ("embedded running a:full", "Full"),
        ("data lost a:closed", "ReportRefusal"),
        ("data lost a:closed+own", "Pause"),
        // Only a decision of a healthy member replaces a list of the members.
        ("empty running a:wait woke running a:wait+c woke running", "Ask a b"),
        ("empty running a:wait woke running a:unwell+c woke", "Check a b"),
        ("empty running a:wait woke running a:full+c woke", "Check a b c"),
        // Forwarders.
        ("empty running a:full", "Forward"),
        ("empty running a:repairing woke", "Ask a b"),
        ("empty running a:repairing woke a:full", "Forward"),
        ("empty running a:full woke", "Check a b"),
        ("empty running a:full woke b:full woke", "Check b"),
        ("empty running a:full woke b:full woke silent", "Check a"),
        ("empty running a:full woke b:full woke silent silent silent", "ReadToken"),
        ("empty running a:full woke b:full woke b:unwell", "Pause"),
        ("empty elsewhere a:full woke b:unwell", "Check a"),
        ("empty elsewhere a:full woke b:full woke silent a:unwell", "Check b t"),
        ("empty running a:full woke b:full woke b:unwell later woke b:unwell", "Check a"),
        ("empty running a:full woke b:offer", "Ask b"),
        ("empty running a:full woke b:offer b:offer", "Pause"),
        ("empty running a:full woke b:offer silent", "Check b"),
        ("empty running a:full woke b:offer b:admitted", "Restart"),
        ("empty running a:full woke b:offer silent silent a:admitted", "Restart"),
        ("empty running a:full woke b:offer silent silent a:admitted keep woke", "Check a"),
        ("empty running a:full woke b:offer b:admitted restart", "Ask a b"),
        ("empty running a:full woke b:offer b:admitted keep woke b:admitted", "Pause"),
        ("empty running a:full woke b:offer b:admitted keep later woke b:offer", "Pause"),
        // Members.
        ("data led", "Pause"),
        ("data lost", "Ask old"),
        ("data lost silent", "ReadToken"),
        ("data lost silent missing", "Pause"),
        ("data lost silent missing lost", "Ask old"),
        ("data lost a:closed lost", "Pause"),
        ("data lost a:wait+own", "ReadToken"),
        ("data lost a:wait+own missing", "Introduce"),
        ("data lost a:wait missing", "Pause"),
        ("data lost silent running", "Ask a"),
        ("data lost silent foreign", "Ask"),
        ("data lost silent running a:admitted", "Introduce"),
        ("data started", "Pause"),
        ("data started started", "Ask old"),
        ("data lost a:repairing", "Pause"),
        ("data lost a:repairing lost", "Ask old"),
        ("data lost a:full woke", "Check a b"),
    ] {
        assert_eq!(play(script).1, expected, "{script}");
    }
}

#[test]
fn a_machine_that_has_met_its_cluster_never_says_that_it_has_none() {
    for (script, expected) in [
        ("listed silent", true),
        ("listed a:wait silent", false),
        ("existing silent", false),
        ("data lost", false),
    ] {
        assert_eq!(play(script).0.has_no_cluster(), expected, "{script}");
    }
}

#[test]
fn a_founder_that_waits_gives_the_present_reason() {
    for (script, expected) in [
        ("listed a-empty", "waiting for n3 at b (it does not answer). Start all"),
        ("listed b-differs", "waiting for n3 at b (it has another list). Start all"),
        (
            "listed b-differs woke silent",
            "waiting for a (it does not answer) and n3 at b (it does not answer)",
        ),
        ("listed b-differs woke b:outdated", "waiting for n3 at b: it has data but no leader"),
        ("listed b-differs woke b:restored", "waiting for n3 at b: it was restored from a backup"),
        ("listed b-differs woke b:wait", "waiting for a place in the cluster of n3 at b"),
    ] {
        let (machine, _) = play(script);
        assert!(machine.problem().contains(expected), "{script}: {}", machine.problem());
    }
}

#[test]
fn a_silent_machine_of_the_list_gets_more_time_in_each_round() {
    for (script, seconds) in [
        ("listed b-differs", 3),
        ("listed a-empty", 6),
        ("listed silent woke a-empty", 12),
        ("listed silent woke silent woke silent", 12),
    ] {
        let action = play(script).0.step(Duration::from_secs(60), event("woke"));
        let Action::Ask(question) = action else { panic!("{script}: {action:?}") };
        assert_eq!(question.limit, Some(Duration::from_secs(seconds)), "{script}");
    }
}

#[test]
fn only_a_registered_founder_may_be_alone() {
    for (script, expected) in [
        ("empty later", Readiness::Needed),
        ("empty open", Readiness::Needed),
        ("empty open registered", Readiness::Alone),
        ("empty open registered woke", Readiness::Needed),
        ("empty running silent", Readiness::Needed),
        ("empty running a:full", Readiness::Needed),
        ("empty running a:full woke b:full", Readiness::Ready),
    ] {
        assert_eq!(play(script).0.readiness(), expected, "{script}");
    }
}

#[test]
fn a_member_remembers_that_its_cluster_has_a_quorum() {
    for (script, expected) in [
        ("data lost silent", false),
        ("data lost a:wait open", false),
        ("data lost a:admitted", true),
        ("data lost a:closed", true),
        ("data lost a:repairing", true),
        ("data lost a:repairing lost a:repairing", true),
        ("data lost a:repairing lost silent", true),
    ] {
        assert_eq!(play(script).0.has_seen_quorum(), expected, "{script}");
    }
}

#[test]
fn a_connection_needs_a_later_proof_of_the_same_member() {
    // The route 1 leads to `b`, and the connection is opened after the fourth event.
    let (start, opened_at) = ("empty running a:full woke b:full", Duration::from_millis(4500));
    for (rest, is_covered, client_urls) in [
        ("woke", false, "B"),
        ("woke b:full", true, "B"),
        ("woke b:admitted", true, "B"),
        ("woke b:moved", false, "NEW"),
        ("woke b:offer silent silent a:admitted", false, "A"),
        ("woke b:admitted keep woke b:admitted", true, "B"),
        ("woke b:admitted keep woke silent a:admitted", false, "A"),
        ("woke b:blocked a:blocked woke b:full", true, "B"),
        ("woke b:blocked a:full", false, "A"),
        ("woke silent", false, ""),
        ("woke silent a:full", false, "A"),
        ("woke b:unwell later woke b:unwell a:unwell", true, "B"),
        ("woke b:unwell later woke b:unwell a:full", false, "A"),
    ] {
        let (machine, _) = play(&format!("{start} {rest}"));
        let route = machine.route().unwrap();
        assert_eq!(
            (route.covers(1, opened_at), &*route.path.urls().concat()),
            (is_covered, client_urls),
            "{rest}"
        );
    }
}

#[test]
fn the_leader_claims_every_token_that_no_other_cluster_has() {
    for (word, url, expected) in [
        ("missing", "a", Claim::Restore),
        ("open", "a", Claim::Register),
        ("ours", "a", Claim::Register),
        ("running", "a", Claim::Holds),
        ("running", "b", Claim::Update),
        ("foreign", "x", Claim::Lost),
    ] {
        let Event::Token(Ok(token)) = event(word) else { unreachable!() };
        assert_eq!(token.claim(CLUSTER, &[url.to_owned()]), expected, "{word}");
    }
}
