//! This version opens what command version 5 has brought for self-healing: its settings, the descriptions of
//! members, and each kind of automatic change.

use super::limits::quorate;
use super::{CHECKPOINT, DEFAULT_ELECTION, extract, recorded, samples, tar};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;

fn run(member: &Single, line: &str) -> String {
    quorate(&member.data_dir, &member.client_url, line).unwrap()
}

/// The name of each member, and whether it is a learner and a spare standby.
fn roles(member: &Single) -> Vec<String> {
    let status = member.connect().get("/v2/status").unwrap().json();
    let role = |listed: &Value| format!("{} {} {}", listed["name"], listed["isLearner"], listed["isSpare"]);
    let mut roles: Vec<_> = status["members"].as_array().unwrap().iter().map(role).collect();
    roles.sort();
    roles
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let service = Single::start(Product::Quorate, &[]);
    // The URL has the host that the request has named.
    let url = service.connect().get("/new?size=1").unwrap().text();
    let token = format!("--discovery={}", url.replace("http://localhost", &service.client_url));
    let start = |name: &str| {
        let name = format!("--name={name}");
        Single::start(
            Product::Quorate,
            &[CHECKPOINT, DEFAULT_ELECTION, "--initial-cluster=", &token, &name, "--zone=z"],
        )
    };
    let founder = start("founder");
    let mut member = start("m1");
    run(&member, "ctl member add manual --learner --peer-urls http://127.0.0.1:1");
    run(&member, "healing --remove-delay 2s --max-members 9");
    wait_until("a checkpoint", || {
        run(&member, "ctl put /checkpoint v");
        member.process.log_text().contains("wrote a checkpoint")
    });

    // The log has a promotion, a demotion, a drop, a new standby, and new settings.
    founder.process.signal(Signal::TERM);
    wait_until("the founder is dropped", || member.process.log_text().contains("a standby was dropped"));
    run(&member, "healing --remove-delay 1h");
    let _spare = start("spare");
    run(&member, "healing --newcomers closed");
    fs::write(member.data_dir.join("healing.txt"), run(&member, "healing")).unwrap();
    member.process.kill();
    let file = recorded().join(concat!("healing/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    tar(
        &["--create", "--gzip", "--sparse", "--owner=0", "--group=0"],
        &file,
        member.data_dir.parent().unwrap(),
    );
}

#[test]
fn members_keep_their_roles_and_the_cluster_its_settings() {
    for sample in samples("healing") {
        let member = Single::start_with(Product::Quorate, &[DEFAULT_ELECTION], |dir| extract(&sample, dir));
        let settings = fs::read_to_string(member.data_dir.join("healing.txt")).unwrap();
        assert!(settings.contains("max members:   9") && settings.contains("closed"), "{settings}");
        assert_eq!(run(&member, "healing"), settings);
        assert_eq!(roles(&member), [r#""" true false"#, r#""m1" false false"#, r#""spare" true true"#]);
    }
}
