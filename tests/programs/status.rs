//! `quorate status` finds mistakes in the set-up of a cluster, and the tools notice a wrong port.

use crate::support::member::{Member, QUORATE, new_members};
use crate::support::single::{Product, Single};
use crate::support::wait::HANG_FLAG;
use quorate::internals::member::ids::member_id;
use std::process::Command;
use tempfile::TempDir;

/// Runs a tool with one endpoint. Returns all of its output, as an error if it fails.
fn run(endpoint: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(QUORATE).args(arguments).env("ETCDCTL_ENDPOINTS", endpoint).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
fn wait_for_problem(member: &Member, problem: &str) {
    member.wait_until(problem, || {
        run(&member.client_url, &["status"]).is_err_and(|text| text.contains(problem))
    });
}

#[track_caller]
fn wait_for_no_problem(member: &Member) {
    member.wait_until("a healthy cluster", || run(&member.client_url, &["status"]).is_ok());
}

fn new_token(service: &Single, size: usize) -> String {
    let url = service.connect().get(&format!("/new?size={size}")).unwrap().text();
    url.replace("http://localhost", &service.client_url)
}

#[test]
fn two_voters_beside_a_ready_standby_are_a_problem() {
    let (service, dir) = (Single::start(Product::Quorate, &[]), TempDir::new().unwrap());
    let token = new_token(&service, 2);
    let mut members = new_members(QUORATE, dir.path(), 3);
    // Self-healing counts in election timeouts.
    let flags = ["--election-timeout=1000"];
    members[..2].iter_mut().for_each(|member| member.start(&token, &flags));
    wait_for_no_problem(&members[0]);

    members[2].start(&token, &flags);
    wait_for_problem(&members[0], "quorate healing --size 3");
    run(&members[0].client_url, &["healing", "--size", "3"]).unwrap();
    wait_for_no_problem(&members[0]);
}

#[test]
fn a_lone_member_with_keys_takes_an_unused_token_and_its_size() {
    let (service, dir) = (Single::start(Product::Quorate, &[]), TempDir::new().unwrap());
    let mut member = Member::new(QUORATE, dir.path(), "early");
    member.start_alone(&[]);
    member.wait_until("a write", || run(&member.client_url, &["ctl", "put", "/k", "kept"]).is_ok());

    member.start(&new_token(&service, 3), &[]);
    let has_size = |text: String| text.lines().any(|line| line.split_whitespace().eq(["size:", "3"]));
    member.wait_until("the size of the token", || run(&member.client_url, &["healing"]).is_ok_and(has_size));
    wait_for_no_problem(&member);
    assert!(run(&member.client_url, &["ctl", "get", "/k"]).unwrap().contains("kept"));
}

#[test]
fn the_only_founder_of_a_token_is_no_problem() {
    let (service, dir) = (Single::start(Product::Quorate, &[]), TempDir::new().unwrap());
    let (mut member, token) = (Member::new(QUORATE, dir.path(), "founder"), new_token(&service, 1));
    // etcd and early releases register with an ID that they derive from the URL.
    let (id, url) = (member_id(&[&member.peer_url], &token), &member.peer_url);
    let key = format!("{}/{id:x}", token.strip_prefix(&service.client_url).unwrap());
    assert!(service.connect().put(&key, &format!("value=founder%3D{url}")).unwrap().is_written());
    for _ in 0..2 {
        member.start(&token, &["--self-healing=false", "--election-timeout=1000"]);
        member.wait_until("its start", || member.process.log_text().contains("ready to serve"));
        wait_for_no_problem(&member);
        member.stop();
        assert!(!member.process.log_text().contains("begins again"));

        // The directories of etcd and of early releases have no notes.
        std::fs::remove_dir_all(member.data_dir.join("member/notes")).unwrap();
        std::fs::remove_file(&member.process.log).unwrap();
    }
}

/// Points each tool at the peer port of a member, and expects the text for its protocol.
fn expect_tools_at_peer_port(flags: &[&str], over_http: &str, over_grpc: &str) {
    let (member, dir) = (Single::start(Product::Quorate, flags), TempDir::new().unwrap());
    let backup = dir.path().join("backup");
    let commands: [(&[&str], &str); 8] = [
        (&["status", "--timeout", HANG_FLAG], over_http),
        (&["healing"], over_http),
        (&["backup", "--out", backup.to_str().unwrap()], over_http),
        (&["v2", "--timeout", HANG_FLAG, "--total-timeout", HANG_FLAG, "member", "list"], over_http),
        (&["v2", "--timeout", HANG_FLAG, "--total-timeout", HANG_FLAG, "get", "/k"], over_http),
        (&["v2", "--timeout", HANG_FLAG, "--total-timeout", HANG_FLAG, "set", "/k", "v"], over_http),
        (&["ctl", "get", "/k"], over_grpc),
        // The launcher `etcdctl` of the edition for etcd 3 passes these arguments.
        (&["--launch=etcdctl", "etcdctl", "put", "/k", "v"], over_grpc),
    ];
    std::thread::scope(|scope| {
        for (command, expected) in commands {
            let peer_url = &member.peer_url;
            scope.spawn(move || {
                let error = run(peer_url, command).unwrap_err();
                assert!(error.contains(expected) && !error.contains("errorCode"), "{command:?}: {error}");
            });
        }
    });
}

#[test]
fn the_tools_recognize_a_peer_port() {
    expect_tools_at_peer_port(&[], "this is the peer port", "this is the peer port");
}

#[test]
fn the_tools_recognize_a_peer_port_with_a_secret() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "0123456789abcdef".repeat(4)).unwrap();
    let flags = ["-cluster-secret-file", secret.path().to_str().unwrap()];
    expect_tools_at_peer_port(&flags, "This is a peer port", "If it is a peer port, use the client port");
}
