//! What the status says about each fault.

use super::*;
use crate::frontend::status_document::MemberStatus;
use crate::server::{NO_MEMBER_YET, ONE_WAY};

/// Changes the answers of a healthy cluster, which the member `a` leads.
fn report_after(names: &[&str], fault: impl Fn(&mut Vec<MemberStatus>)) -> Report {
    let list = |name: &&str| Listed {
        id: (*name).to_owned(),
        name: (*name).to_owned(),
        peer_urls: vec![format!("http://{name}:7001")],
        connected: Some(true),
        ..Listed::default()
    };
    let listed: Vec<_> = names.iter().map(list).collect();
    let answer = |own: &Listed| MemberStatus {
        id: own.id.clone(),
        name: own.id.clone(),
        leader: Some("a".to_owned()),
        healthy: true,
        members: listed.clone(),
        ..MemberStatus::default()
    };
    let mut answers = listed.iter().map(answer).collect();
    fault(&mut answers);
    let answers: Vec<_> = answers.into_iter().map(|status| Answer { status, ..Answer::default() }).collect();
    Report::new(answers.first().map_or(&[], |first| &first.members), &answers, &[])
}

#[test]
fn a_firewall_is_blamed_only_if_packets_between_two_running_members_are_lost() {
    let one_way = format!("{ONE_WAY}: it timed out");
    for (error, down_for, own_url, is_blamed) in [
        ("it timed out", 60, "http://b:7001", true),
        (&one_way, 60, "http://b:7001", true),
        ("it timed out", 1, "http://b:7001", false),
        ("it timed out", 60, "http://copy:7001", false),
        ("the certificate has expired", 60, "http://b:7001", false),
    ] {
        let report = report_after(&["a", "b"], |all| {
            let link = &mut all[0].members[1];
            (link.connected, link.down_for) = (Some(false), Some(down_for));
            link.connection_error = Some(error.to_owned());
            all[1].peer_urls = vec![own_url.to_owned()];
        });
        assert!(!report.healthy);
        assert_eq!(report.text().contains("Open the peer port"), is_blamed, "{}", report.text());
    }
}

#[test]
fn the_margin_counts_only_voters_that_have_answered() {
    for (answering, margin) in [(5, Some(2)), (4, Some(1)), (3, Some(0)), (2, None)] {
        let report = report_after(&["a", "b", "c", "d", "e"], |all| {
            all.truncate(answering);
            all[0].failures_survived = Some(2);
        });
        assert_eq!(report.failures_survived, margin, "{}", report.text());
    }
}

#[test]
fn each_problem_is_named_once() {
    type Fault = fn(&mut Vec<MemberStatus>);
    fn lose_b(all: &mut Vec<MemberStatus>, ready_standbys: Option<u32>) {
        all.truncate(1);
        (all[0].members[1].connected, all[0].ready_standbys) = (Some(false), ready_standbys);
    }
    fn lose_b_beside_a_standby(all: &mut Vec<MemberStatus>) {
        lose_b(all, Some(1));
        let (id, name, leader) = ("c".to_owned(), "c".to_owned(), Some("a".to_owned()));
        all[0].members.push(Listed {
            id: id.clone(),
            name: name.clone(),
            is_learner: true,
            ..Listed::default()
        });
        all.push(MemberStatus { id, name, leader, healthy: true, ..MemberStatus::default() });
    }
    fn wait_for_founders(all: &mut Vec<MemberStatus>) {
        let problems = [("started".to_owned(), "it waits".to_owned())].into();
        *all = vec![MemberStatus { name: "a".to_owned(), problems, ..MemberStatus::default() }];
    }
    fn hide_b(all: &mut Vec<MemberStatus>, client_host: &str, peer_host: &str) {
        all.truncate(1);
        let b = &mut all[0].members[1];
        b.client_urls = vec![format!("http://{client_host}:4001")];
        b.peer_urls = vec![format!("http://{peer_host}:7001")];
    }
    fn corrupt_b(all: &mut [MemberStatus], self_healing: bool) {
        (all[1].alarms, all[1].self_healing) = (vec!["CORRUPT".to_owned()], self_healing);
    }
    fn lose_quorum(all: &mut Vec<MemberStatus>, survivor: Option<&str>) {
        lose_b(all, None);
        // It is a standby that remembers its leader.
        (all[0].leader, all[0].healthy) = (Some("b".to_owned()), false);
        all[0].problems = [("leader".to_owned(), String::new())].into();
        (all[0].awaited_voters, all[0].survivor) = (vec!["b".to_owned()], survivor.map(str::to_owned));
    }
    fn fail_link(all: &mut [MemberStatus], error: &str) {
        (all[0].members[1].connected, all[0].members[1].connection_error) =
            (Some(false), Some(error.to_owned()));
    }
    const ANOTHER: &str = "the other side has another cluster secret; give all machines the same one";
    let cases: [(Fault, &str); 28] = [
        (|all| fail_link(all, "it timed out"), "a cannot connect to b: it timed out"),
        (
            |all| {
                fail_link(all, "it has closed the connection");
                (all[0].secret, all[1].secret) = (Some("none,1".to_owned()), Some("1".to_owned()));
            },
            "Compare the column SECRET",
        ),
        (
            |all| {
                lose_b(all, Some(1));
                fail_link(all, ANOTHER);
                all[0].members[1].is_spare = true;
            },
            "b (b) runs, but is cut off",
        ),
        (
            |all| {
                lose_quorum(all, Some("a"));
                fail_link(all, ANOTHER);
            },
            "Compare the column SECRET",
        ),
        (
            |all| {
                lose_quorum(all, Some("a"));
                fail_link(all, NO_MEMBER_YET);
            },
            "the machine of b runs without the data",
        ),
        (
            |all| {
                lose_quorum(all, Some("a"));
                fail_link(all, "no route");
            },
            "no connection to b: no route",
        ),
        (|_| (), ""),
        (|all| all.truncate(1), "run it on a"), // it has no client port
        (|all| hide_b(all, "127.0.0.1", "10.0.0.2"), "run it on a"),
        (|all| hide_b(all, "10.0.0.2", "10.0.0.2"), "check its -advertise-client-urls"),
        (|all| hide_b(all, "127.0.0.1", "127.0.0.1"), "check its -advertise-client-urls"),
        (|all| corrupt_b(all, false), "member remove"),
        (|all| corrupt_b(all, true), "move its data directory away"),
        (|all| lose_b(all, None), "If it is lost, replace it"),
        (|all| lose_b(all, Some(0)), "start a new machine with the token"),
        (|all| all[0].token_lost = true, "belongs to another cluster"),
        (|all| (all[0].members[1].connected, all[1].uptime) = (Some(false), Some(1)), "has just started"),
        (lose_b_beside_a_standby, "a standby gets its vote"),
        // The leader still counts a standby that has not answered.
        (|all| lose_b(all, Some(1)), "start a new machine with the token"),
        (|all| all[0].members[1].connected = Some(false), "a cannot connect to b"),
        (|all| all[1].alarms = vec!["QUOTA".to_owned()], "b has the alarm QUOTA"),
        (|all| all[1].healthy = false, "b is not healthy"),
        (|all| all[1].cluster_id = "2".to_owned(), "several clusters"),
        (|all| all.iter_mut().for_each(|answer| answer.leader = None), "no leader"),
        (|all| lose_quorum(all, None), "no quorum without these voters: b"),
        (|all| lose_quorum(all, Some("a")), "run `quorate recover` on a"),
        (wait_for_founders, "a: it waits"),
        (Vec::clear, "no member answers"),
    ];
    for (fault, expected) in cases {
        let report = report_after(&["a", "b"], fault);
        assert_eq!(
            (report.healthy, report.problems.len()),
            (expected.is_empty(), usize::from(!expected.is_empty()))
        );
        assert!(report.text().contains(expected), "{}", report.text());
    }
}
